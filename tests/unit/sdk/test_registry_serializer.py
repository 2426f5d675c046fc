"""RegistrySerializer against a mock registry: the formats of Confluent's serializers, and every failure."""

import asyncio
import json
from base64 import b64encode
from datetime import UTC, date, datetime, time
from decimal import Decimal
from ipaddress import ip_address
from math import inf, nan
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from cryptography import x509
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2

from streamkeep import Consumer, Producer, QueueConsumer, blocking
from streamkeep.errors import RecordDecodeError, RecordEncodeError
from streamkeep.serializers.registry import (
    JsonView,
    RegistrySerializer,
    SchemaRegistryError,
    SchemaRegistryUnavailableError,
)
from streamkeep.streams import App
from streamkeep.tables import TopicTable
from streamkeep.testing import Cluster
from streamkeep_local.certificates import Authority
from streamkeep_proto.v1.errors_pb2 import Error
from streamkeep_proto.v1.group_records_pb2 import ConsumerMemberRecord
from streamkeep_proto.v1.groups_pb2 import Subscription
from tests.support.schema_registry import MockRegistry
from tests.support.waiting import DEADLINE_S

CONTEXT = SerializationContext("orders", MessageField.VALUE)
SUBJECT = "orders-value"
TIME = {"type": "long", "logicalType": "timestamp-millis"}
DATE = {"type": "int", "logicalType": "date"}
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}
ID = {"type": "string", "logicalType": "uuid"}
JSON_SCHEMA = {
    "type": "object",
    "title": "Order",
    "properties": {"n": {"type": "integer"}},
    "required": ["n"],
}
MEMBER = ConsumerMemberRecord(client_id="größe", subscription=Subscription(topics=["a"]))
SHOP_PROTO = """
name: "shop.proto" package: "shop" syntax: "proto3" dependency: "google/protobuf/timestamp.proto"
message_type {
  name: "Sale"
  field { name: "at" number: 1 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" }
  nested_type { name: "Unused" }
  nested_type { name: "Line" field { name: "count" number: 1 type: TYPE_INT32 } }
}
"""


def shop_class(name):
    pool, file = descriptor_pool.DescriptorPool(), descriptor_pb2.FileDescriptorProto()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    pool.AddSerializedFile(text_format.Parse(SHOP_PROTO, file).SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


def record(*fields, name="Order"):
    return {"type": "record", "name": name, "fields": [{"name": "n", "type": "int"}, *fields]}


@pytest.fixture
def registry():
    with MockRegistry() as registry:
        yield registry


@pytest.fixture
def confluent(registry):
    with SchemaRegistryClient({"url": registry.url}) as client:
        yield client


# --- formats ---


@pytest.mark.parametrize(
    ("schema", "value"),
    [
        (record({"name": "at", "type": ["null", TIME]}), {"n": -1, "at": datetime(2013, 1, 1, tzinfo=UTC)}),
        ("string", "größe"),
        ("bytes", b"\0\xff"),
    ],
)
def test_avro_passes_both_ways(registry, confluent, schema, value):
    ours = RegistrySerializer(registry.url, SUBJECT, json.dumps(schema))

    assert AvroDeserializer(confluent)(ours.encode(value), CONTEXT) == value
    theirs = AvroSerializer(confluent, json.dumps(schema))(value, CONTEXT)
    assert RegistrySerializer(registry.url).decode(theirs) == ours.decode(theirs) == value


@pytest.mark.parametrize(
    ("schema", "value", "payload"),
    [
        (["shop.Refund", "shop.Order"], {"n": 1}, b"\2\2"),
        ({"type": "array", "items": "shop.Order"}, [{"n": 1}], b"\2\2\0"),
        ({"type": "map", "values": "shop.Refund"}, {"k": {"n": 1, "of": {"n": 2}}}, b"\2\2k\2\4\0"),
        ("shop.Order", {"n": 1}, b"\2"),
    ],
)
def test_any_avro_type_may_refer_to_other_subjects(registry, schema, value, payload):
    order, refund = ({"name": f"shop.{each}", "subject": each, "version": 1} for each in ("Order", "Refund"))
    registry.add("Order", record(name="shop.Order"))
    registry.add("Refund", record({"name": "of", "type": "Order"}, name="shop.Refund"), references=[order])
    data = registry.add(SUBJECT, json.dumps(schema), references=[order, refund]).to_bytes(5) + payload

    assert RegistrySerializer(registry.url).decode(data) == value
    assert RegistrySerializer(registry.url, SUBJECT).encode(value) == data


@pytest.mark.parametrize(
    ("schema", "value", "message"),
    [({"type": "string", "logicalType": "uuid"}, "none", "UUID"), ({"type": "double"}, 10**400, "too large")],
    ids=["uuid", "double"],
)
def test_a_value_that_avro_cannot_represent_is_refused(registry, schema, value, message):
    with pytest.raises(ValueError, match=message):
        RegistrySerializer(registry.url, SUBJECT, schema).encode(value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("float", 1e300),
        ("float", 1e-300),
        ("double", 2**60 + 1),
        (["double", "long"], 2**60 + 1),
        ({"type": "map", "values": {"type": "array", "items": ["null", "float"]}}, {"k": [None, -1e300]}),
        (["null", "float"], ("float", 1e300)),
        (TIME, datetime(2013, 1, 1, microsecond=1, tzinfo=UTC)),
        (TIME, datetime(2013, 1, 1)),
        ({"type": "long", "logicalType": "local-timestamp-millis"}, datetime(2013, 1, 1, tzinfo=UTC)),
        ({"type": "int", "logicalType": "time-millis"}, time(12, microsecond=1)),
        (DATE, datetime(2013, 1, 1, 12, tzinfo=UTC)),
    ],
)
def test_a_value_that_avro_would_change_is_refused_with_its_field(registry, kind, value):
    serializer = RegistrySerializer(registry.url, SUBJECT, record({"name": "x", "type": kind}))
    with pytest.raises(ValueError, match=r"value\.x.* would be stored as"):
        serializer.encode({"n": 1, "x": value})


@pytest.mark.parametrize(
    ("kind", "value", "stored"),
    [
        ("float", 0.1, 0.10000000149011612),
        ("float", -inf, -inf),
        ("double", nan, nan),
        ("double", 2**60, 2.0**60),
        (["double", "long"], ("long", 2**60 + 1), 2**60 + 1),
        ({"type": "array", "items": ["string", "double"]}, ("a", 1.5), ["a", 1.5]),
        (TIME, 0, datetime(1970, 1, 1, tzinfo=UTC)),
        (
            TIME,
            datetime(2013, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
            datetime(2013, 10, 27, 1, 30, tzinfo=UTC),
        ),
        (DATE, "2013-01-01", date(2013, 1, 1)),
        (MONEY, Decimal("1.5"), Decimal("1.50")),
        (ID, str(UUID(int=1)), UUID(int=1)),
    ],
)
def test_avro_accepts_exact_values_and_ordinary_rounding_to_float(registry, kind, value, stored):
    serializer = RegistrySerializer(registry.url, SUBJECT, record({"name": "x", "type": kind}))
    assert repr(serializer.decode(serializer.encode({"n": 1, "x": value}))["x"]) == repr(stored)


@pytest.mark.parametrize(
    ("kind", "default", "expected"),
    [
        (DATE, 1, date(1970, 1, 2)),
        ([TIME, "null"], 0, datetime(1970, 1, 1, tzinfo=UTC)),
        (["null", TIME], None, None),
        (
            {"type": "map", "values": {"type": "array", "items": MONEY}},
            {"k": ["ÿ"]},
            {"k": [Decimal("-0.01")]},
        ),
        (
            record({"name": "on", "type": DATE}, name="Part"),
            {"n": 2, "on": 0},
            {"n": 2, "on": date(1970, 1, 1)},
        ),
        (ID, str(UUID(int=1)), UUID(int=1)),
        (ID, "", ""),
    ],
)
def test_a_readers_default_has_its_logical_type(registry, kind, default, expected):
    old, new = record(), record({"name": "x", "type": kind, "default": default})
    for nest, wrap in (
        (lambda it: it, lambda it: it),
        (lambda it: {"type": "array", "items": it}, lambda it: [it]),
    ):
        data = RegistrySerializer(registry.url, SUBJECT, nest(old)).encode(wrap({"n": 1}))
        assert RegistrySerializer(registry.url, SUBJECT, nest(new)).decode(data) == wrap(
            {"n": 1, "x": expected}
        )


def test_an_unresolved_json_reference_is_a_fault_of_the_schema(registry):
    with pytest.raises(SchemaRegistryError, match=r"refers to 'other\.json'"):
        RegistrySerializer(registry.url, SUBJECT, {"$ref": "other.json"}, schema_type="JSON").encode({})


def test_json_passes_both_ways(registry, confluent):
    ours, text = (
        RegistrySerializer(registry.url, SUBJECT, JSON_SCHEMA, schema_type="JSON"),
        json.dumps(JSON_SCHEMA),
    )

    assert JSONDeserializer(text, schema_registry_client=confluent)(ours.encode({"n": 1}), CONTEXT) == {
        "n": 1
    }
    assert ours.decode(JSONSerializer(text, confluent)({"n": 2}, CONTEXT)) == {"n": 2}


@pytest.mark.parametrize(
    "message",
    [MEMBER, shop_class("shop.Sale")(at={"seconds": 1}), shop_class("shop.Sale.Line")(count=2)],
    ids=["references", "built-in imports", "nested"],
)
def test_protobuf_passes_both_ways_with_or_without_the_class(registry, confluent, message):
    ours = RegistrySerializer(registry.url, SUBJECT, type(message))
    data = ours.encode(message)

    assert ProtobufDeserializer(type(message), schema_registry_client=confluent)(data, CONTEXT) == message
    assert ProtobufSerializer(type(message), confluent)(message, CONTEXT) == data
    assert ours.decode(data) == message
    dynamic = RegistrySerializer(registry.url).decode(data)
    assert (dynamic.DESCRIPTOR.full_name, str(dynamic)) == (message.DESCRIPTOR.full_name, str(message))


def test_a_protobuf_schema_that_was_registered_as_text_is_fetched_as_a_descriptor(registry):
    data = RegistrySerializer(registry.url, SUBJECT, Error).encode(Error(message="full"))
    registry.schemas[0]["schema"] = text = 'syntax = "proto3"; message Error {}'
    with pytest.raises(SchemaRegistryError, match="pass the message class"):
        RegistrySerializer(registry.url).decode(data)

    registry.serialized[text] = b64encode(Error.DESCRIPTOR.file.serialized_pb).decode()
    assert json.loads(JsonView(RegistrySerializer(registry.url)).decode(data))["message"] == "full"


def test_an_avro_schema_is_also_the_readers_schema(registry):
    old = RegistrySerializer(registry.url, SUBJECT, record())
    new = RegistrySerializer(
        registry.url, SUBJECT, record({"name": "note", "type": "string", "default": "none"})
    )

    assert new.decode(old.encode({"n": 1})) == {"n": 1, "note": "none"}
    assert old.decode(new.encode({"n": 1, "note": "new"})) == {"n": 1}


@pytest.mark.parametrize(
    ("kind", "part", "whole"),
    [
        ("AVRO", record(name="Part"), record({"name": "part", "type": "Part"})),
        ("JSON", JSON_SCHEMA, {"properties": {"part": {"$ref": "Part"}}}),
    ],
)
def test_without_a_schema_the_latest_version_and_its_references_are_used(registry, kind, part, whole):
    registry.add("parts", part, kind)
    registry.add(SUBJECT, record())
    schema_id = registry.add(SUBJECT, whole, kind, [{"name": "Part", "subject": "parts", "version": 1}])
    serializer, value = RegistrySerializer(registry.url, SUBJECT), {"n": 1, "part": {"n": 2}}

    data = serializer.encode(value)
    assert (data[:5], serializer.decode(data)) == (schema_id.to_bytes(5), value)
    with pytest.raises(ValueError, match=r"part|Part"):
        serializer.encode({"n": 1, "part": {"n": "two"}})


@pytest.mark.parametrize("value", [{"n": "1"}, {"n": 2**40}, {}, {"n": 1, "typo": 2}, [1]])
def test_a_value_that_does_not_match_its_avro_schema_is_refused(registry, value):
    with pytest.raises(ValueError, match=r"n|typo"):
        RegistrySerializer(registry.url, SUBJECT, record()).encode(value)


def test_damaged_records_raise_value_error_and_a_view_leaves_them_unchanged(registry):
    avro = RegistrySerializer(registry.url, SUBJECT, record()).encode({"n": 1_000})
    proto = RegistrySerializer(registry.url, "errors", Error).encode(Error())[:5]
    reader, unknown = RegistrySerializer(registry.url), b"\0\0\0\0\x63data"
    damaged = [b"", b"text", bytes(8), b"\0\xff\xff\xff\xff", unknown, avro[:-1], avro + b"!"]
    for data in (*damaged, proto, proto + b"\x02\x7e", proto + b"\x01", proto + b"\0\xff"):
        with pytest.raises(ValueError):
            reader.decode(data)
        assert JsonView(reader).decode(data) == data

    assert registry.requests.count("GET /schemas/ids/99") == 2


# --- the registry ---


def test_arguments_are_checked_at_once(registry):
    for arguments, reason in (
        ({"schema": JSON_SCHEMA}, 'pass schema_type="JSON"'),
        ({"schema": {"type": "nothing"}, "schema_type": "JSON"}, "not a valid JSON schema"),
        ({"schema": "{"}, "not a valid AVRO schema"),
        ({"user": "alice"}, "a user and a password"),
        ({"token": "a\nb"}, "one line"),
        ({"ca_file": "ca.crt"}, "needs an https"),
    ):
        with pytest.raises(ValueError, match=reason):
            RegistrySerializer(registry.url, SUBJECT, **arguments)
    with pytest.raises(SchemaRegistryError, match="can only read"):
        RegistrySerializer(registry.url).encode(1)
    assert registry.requests == []


def test_without_registering_the_subject_must_have_the_schema(registry):
    serializer = RegistrySerializer(registry.url, "a/b c", record(), register=False)
    with pytest.raises(SchemaRegistryError, match="Register the schema first"):
        serializer.encode({"n": 1})

    assert registry.add("a/b c", record()).to_bytes(5) == serializer.encode({"n": 1})[:5]


def test_credentials_are_sent_and_a_refusal_or_a_wrong_path_is_not_blamed_on_the_record(registry):
    registry.authorization = f"Basic {b64encode(b'alice:secret').decode()}"
    credentials = {"user": "alice", "password": "secret"}
    data = RegistrySerializer(registry.url, SUBJECT, record(), **credentials).encode({"n": 1})

    with pytest.raises(SchemaRegistryError, match="HTTP 401"):
        RegistrySerializer(registry.url).decode(data)
    with pytest.raises(SchemaRegistryError, match="HTTP 404"):
        RegistrySerializer(f"{registry.url}/wrong", **credentials).decode(data)


@pytest.mark.parametrize("status", [0, 429, 503])
def test_an_unavailable_registry_is_given_up_after_the_timeout_or_replaced_by_the_next(registry, status):
    data = RegistrySerializer(registry.url, SUBJECT, record()).encode({"n": 1})
    with MockRegistry() as broken:
        broken.status = status
        with pytest.raises(SchemaRegistryUnavailableError):
            RegistrySerializer(broken.url, timeout_ms=50).decode(data)
        assert RegistrySerializer(f"{broken.url},{registry.url}").decode(data) == {"n": 1}


# --- clients ---


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def topic(cluster, registry, request):
    """A topic with the Avro values 0, 1 and 2. The last has a schema of its own."""
    name = request.node.originalname[:100]
    cluster.create_topic(name, partitions=1)
    for schema, numbers in ((record(), [0, 1]), (record() | {"doc": "new"}, [2])):
        serializer = RegistrySerializer(registry.url, SUBJECT, schema)
        with blocking.Producer(cluster.bootstrap, value_serializer=serializer) as producer:
            producer.send_many(name, [{"n": each} for each in numbers]).result()
    return name


async def outage(registry, during):
    """Run a coroutine, with the registry down until it has failed several requests. Return its result."""
    registry.status, registry.requests = 503, []
    task = asyncio.ensure_future(during)
    async with asyncio.timeout(DEADLINE_S):
        while len(registry.requests) < 5 and not task.done():
            await asyncio.sleep(0.01)
        registry.status = None
        return await task


def impatient(registry):
    """Return a serializer whose own timeout ends during an outage."""
    return RegistrySerializer(registry.url, timeout_ms=250)


async def test_a_consumer_waits_out_an_outage_and_skips_nothing(cluster, registry, topic):
    options = {"group": topic, "value_serializer": impatient(registry), "idle_timeout_ms": 20}
    async with Consumer(cluster.bootstrap, **options) as consumer:
        await consumer.subscribe(topic)

        async def read():
            values = []
            while len(values) < 3:
                values += [each["n"] for batch in await consumer.next_batches() for each in batch.values]
            return values

        assert await outage(registry, read()) == [0, 1, 2]


async def test_a_queue_worker_waits_out_an_outage_and_makes_no_dead_letter(cluster, registry, topic):
    async with QueueConsumer(
        cluster.bootstrap, topic, queue="q", value_serializer=impatient(registry)
    ) as worker:

        async def work():
            values = []
            while len(values) < 3:
                jobs = await worker.take(3)
                values += [job.value["n"] for job in jobs]
                await jobs.ack()
            return values

        assert sorted(await outage(registry, work())) == [0, 1, 2]


async def test_a_streams_application_waits_out_an_outage_and_skips_nothing(cluster, registry, topic):
    app = App("waiting", errors="skip")
    app.stream(topic, value=impatient(registry)).map(lambda value: value["n"]).to("numbers")
    await outage(registry, asyncio.to_thread(app.run, cluster.bootstrap, until="end"))

    assert [each.value for each in await asyncio.to_thread(cluster.records, "numbers")] == [b"0", b"1", b"2"]


def test_streams_and_tables_fail_instead_of_skipping_when_the_registry_refuses(cluster, registry, topic):
    app, reader = App("refused", errors="skip"), RegistrySerializer(registry.url)
    table = TopicTable(cluster.bootstrap, topic, value_serializer=reader)
    assert table.to_arrow().column("n").to_pylist() == [0, 1, 2]
    app.stream(topic, value=reader).to("copies", value=RegistrySerializer(registry.url, "copies", record()))
    registry.status = 403

    with pytest.raises(SchemaRegistryError, match="HTTP 403"):
        app.run(cluster.bootstrap, until="end")
    with pytest.raises(SchemaRegistryError, match="HTTP 403"):
        TopicTable(
            cluster.bootstrap, topic, value_serializer=RegistrySerializer(registry.url), on_error="null"
        )


def test_a_blocking_consumer_stays_at_a_refused_record_and_skips_a_damaged_one(cluster, registry, topic):
    with blocking.Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, [b"\0\0\0\0\x63", None]).result()
    registry.status = 401
    with blocking.Consumer(cluster.bootstrap, value_serializer=RegistrySerializer(registry.url)) as consumer:
        consumer.assign({(topic, 0): 0})
        with pytest.raises(SchemaRegistryError, match="HTTP 401"):
            next(consumer)
        registry.status = None
        assert [next(consumer).value["n"] for _ in range(3)] == [0, 1, 2]
        with pytest.raises(RecordDecodeError, match="no schema with id 99"):
            next(consumer)
        assert next(consumer).value is None


async def test_a_producer_registers_when_it_starts_and_retries_an_outage(cluster, registry, topic):
    def producer():
        return Producer(cluster.bootstrap, key_serializer=RegistrySerializer(registry.url, "keys", '"long"'))

    registry.status = 409
    with pytest.raises(SchemaRegistryError, match="compatible"):
        async with producer():
            pytest.fail("the producer started")
    patient = producer()
    try:
        await outage(registry, patient.start())
        registry.status = 503
        assert (await patient.send_and_wait(topic, b"value", key=7)).offset == 3
        with pytest.raises(RecordEncodeError, match="key"):
            await patient.send(topic, b"value", key="seven")
    finally:
        await patient.close()


# --- HTTPS ---


def test_https_needs_a_trusted_certificate_for_the_registrys_address(tmp_path):
    authority = Authority(tmp_path)
    right = authority.issue("right", names=[x509.IPAddress(ip_address("127.0.0.1"))])
    with MockRegistry(right) as registry:
        ours = RegistrySerializer(registry.url, SUBJECT, record(), ca_file=authority.ca_file)
        assert ours.decode(ours.encode({"n": 1})) == {"n": 1}
        with pytest.raises(SchemaRegistryError, match="is not trusted"):
            RegistrySerializer(registry.url, SUBJECT, record()).encode({"n": 1})
    with MockRegistry(authority.issue("wrong", names=[x509.DNSName("other.test")])) as registry:
        ours = RegistrySerializer(registry.url, SUBJECT, record(), token="secret", ca_file=authority.ca_file)
        with pytest.raises(SchemaRegistryError, match="is not trusted"):
            ours.encode({"n": 1})
        assert registry.requests == []


def test_https_to_a_plain_registry_is_an_error_and_not_an_outage(registry):
    ours = RegistrySerializer(registry.url.replace("http:", "https:"), SUBJECT, record(), timeout_ms=5_000)
    with pytest.raises(SchemaRegistryError, match="does not use TLS") as raised:
        ours.encode({"n": 1})
    assert not isinstance(raised.value, SchemaRegistryUnavailableError)


@pytest.mark.parametrize("name", ["missing.crt", "text.crt"])
def test_an_unusable_ca_file_is_named(tmp_path, name):
    (tmp_path / "text.crt").write_text("not a certificate")
    with pytest.raises(ValueError, match=name):
        RegistrySerializer("https://localhost", ca_file=tmp_path / name)
