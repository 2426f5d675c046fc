"""Decoded values keep their meaning in the SDK, Streams and sinks, also for schemas of laxer registries."""

import asyncio
import copy
import io
import json
import sqlite3
from base64 import b64encode
from contextlib import closing
from datetime import UTC, date, datetime

import fastavro
import pytest
import yaml
from google.protobuf.any_pb2 import Any as AnyMessage

from streamkeep.connect import Context, Record
from streamkeep.connect.schemas import RegistrySettings, schema_decoder
from streamkeep.serializers import SchemaRegistryError
from streamkeep.serializers.registry import JsonView, RegistrySerializer
from streamkeep.serializers.registry.json_writer import JsonWriter
from streamkeep.streams.codecs import UNTYPED, key_codec, state_codec
from tests.support.schema_registry import MockRegistry, compiled_protobuf


def record(name, *more, **fields):
    listed = [{"name": field, "type": kind} for field, kind in fields.items()]
    return {"type": "record", "name": name, "fields": [*listed, *more]}


EVENT = [record("shop.Shipped", id="long"), record("shop.Cancelled", id="long")]
ENVELOPE = record("Envelope", event=EVENT, n=["double", "long"])
CANCELLED = {"event": ("shop.Cancelled", {"id": 1}), "n": ("long", 5)}


@pytest.fixture
def registry():
    with MockRegistry() as registry:
        yield registry


def test_a_branch_survives_copies_changes_and_state_stores(registry, caplog):
    serializer = RegistrySerializer(registry.url, "s", ENVELOPE)
    value = serializer.decode(data := serializer.encode(CANCELLED))
    assert repr(value) == "{'event': {'id': 1}, 'n': 5}"
    copies = [{**value}, value | {"event": value["event"] | {"id": 1}}, copy.deepcopy(value)]
    copies += [each.decode(each.encode_state(value)) for each in (state_codec(dict), UNTYPED)]
    assert [serializer.encode(each) for each in copies] == [data] * len(copies) and not caplog.records
    assert json.loads(UNTYPED.encode(value)) == json.loads(key_codec(dict).encode(value)) == value


def test_a_value_that_fits_several_records_is_refused(registry):
    serializer = RegistrySerializer(registry.url, "s", EVENT)
    with pytest.raises(ValueError, match=r"fits shop\.Shipped and shop\.Cancelled"):
        serializer.encode({**serializer.decode(serializer.encode(("shop.Cancelled", {"id": 1})))})


def test_a_record_with_exactly_the_values_fields_comes_before_one_that_needs_a_default(registry):
    note = {"name": "note", "type": "string", "default": ""}
    noted = {"type": "record", "name": "Noted", "fields": [*EVENT[0]["fields"], note]}
    serializer = RegistrySerializer(registry.url, "s", [noted, EVENT[0]])
    assert serializer.decode(serializer.encode({"id": 1})).avro_branch == "shop.Shipped"


def test_a_value_that_fits_a_record_and_a_map_is_refused(registry):
    serializer = RegistrySerializer(registry.url, "s", [EVENT[0], {"type": "map", "values": "long"}])
    with pytest.raises(ValueError, match=r"fits shop\.Shipped and map"):
        serializer.encode({"id": 1})


def test_an_older_record_gets_its_branch_in_the_wider_union_of_the_readers_schema(registry, caplog):
    old = RegistrySerializer(registry.url, "s", ["null", EVENT[1]]).encode({"id": 1})
    serializer = RegistrySerializer(registry.url, "s", ["null", *EVENT])
    assert serializer.encode(serializer.decode(old))[5:] == b"\4\2" and not caplog.records


TIME = {"type": "long", "logicalType": "timestamp-millis"}
DAY = {"type": "int", "logicalType": "date"}
ENUM = {"type": "enum", "name": "E", "symbols": ["A"]}


@pytest.mark.parametrize(
    ("union", "branch", "value", "is_plain"),
    [
        (["int", "long"], "long", 2**40, True),
        (["int", "long"], "long", 5, False),
        ([ENUM, "string"], "string", "other", True),
        ([ENUM, "string"], "string", "A", False),
        (["double", TIME], "long", datetime(2024, 3, 25, 8, tzinfo=UTC), True),
        ([DAY, TIME], "long", datetime(2024, 3, 25, 8, tzinfo=UTC), False),
        ([TIME, DAY], "int", date(2024, 3, 25), True),
    ],
)
def test_a_scalar_is_plain_unless_another_branch_would_take_it(registry, *, union, branch, value, is_plain):
    serializer = RegistrySerializer(registry.url, "s", union)
    fastavro.schemaless_writer(out := io.BytesIO(), union, (branch, value))
    decoded = serializer.decode(data := registry.add("s", union).to_bytes(5) + out.getvalue())
    assert (decoded, type(decoded) is type(value), serializer.encode(decoded)) == (value, is_plain, data)


@pytest.mark.parametrize(
    ("old", "new", "value", "was"),
    [
        (["null", "long"], ["null", "int", "long"], 5, None),
        (["string", ENUM], ["string", "int"], ("E", "A"), "E"),
        (["int", "long"], ["int", "long"], 5, None),
    ],
)
def test_only_a_scalar_that_loses_its_remembered_branch_gives_a_warning(
    registry, caplog, *, old, new, value, was
):
    data = RegistrySerializer(registry.url, "s", record("R", n=old)).encode({"n": value})
    writer = RegistrySerializer(registry.url, "t", record("R", n=new))
    for _ in range(2):
        writer.encode(RegistrySerializer(registry.url).decode(data))
    assert [f"read as {was}" in each.getMessage() for each in caplog.records] == [True] * bool(was)


@pytest.mark.parametrize(
    ("union", "chosen"),
    [
        (["string", ENUM], ("E", "A")),
        (["bytes", {"type": "fixed", "name": "F", "size": 1}], ("F", b"a")),
        ([DAY, TIME], ("long", datetime(2024, 3, 25, 8, tzinfo=UTC))),
        ([EVENT[0], {"type": "map", "values": "long"}], ("map", {"id": 1})),
        (["string", {"type": "array", "items": "long"}], ("array", [1])),
    ],
)
def test_a_program_can_choose_any_kind_of_branch(registry, caplog, union, chosen):
    schema = record("R", n=["null", {"type": "array", "items": union}])
    serializer = RegistrySerializer(registry.url, "s", schema)
    fastavro.schemaless_writer(out := io.BytesIO(), union, chosen)
    assert serializer.encode({"n": [chosen]})[5:] == b"\2\2" + out.getvalue() + b"\0" and not caplog.records
    with pytest.raises(ValueError, match="expected"):
        serializer.encode({"n": [(chosen[0], 1.5)]})


def test_pyyaml_and_sqlite3_take_values_that_remember_their_branches(registry, monkeypatch):
    serializer = RegistrySerializer(registry.url, "s", record("R", event=EVENT, at=[DAY, TIME]))
    plain = {"event": {"id": 1}, "at": datetime(2024, 3, 25, 8, tzinfo=UTC)}
    value = serializer.decode(serializer.encode({"event": CANCELLED["event"], "at": ("long", plain["at"])}))
    assert yaml.dump(value) == yaml.safe_dump(value) == yaml.dump(plain)
    monkeypatch.setitem(sqlite3.adapters, (datetime, sqlite3.PrepareProtocol), str)
    with closing(sqlite3.connect(":memory:")) as database:
        assert database.execute("select ?", [value["at"]]).fetchone() == (str(plain["at"]),)


def test_plain_unions_have_exact_types_and_no_wrapper(registry):
    serializer = copy.copy(RegistrySerializer(registry.url, "s", ENVELOPE, plain_unions=True))
    data = serializer.encode(CANCELLED)
    assert list(map(type, serializer.decode(data).values())) == [dict, int]
    assert JsonView(serializer).decode(data) == b'{"event":{"id":1},"n":5}'


def test_only_records_that_could_be_confused_are_shown_with_their_names(registry):
    serializer = RegistrySerializer(registry.url, "s", [*EVENT, record("shop.Note", text="string")])
    values = [("shop.Cancelled", {"id": 1}), {"text": "a"}]
    shown = [JsonView(serializer).decode(serializer.encode(each)) for each in values]
    assert shown == [b'{"shop.Cancelled":{"id":1}}', b'{"text":"a"}']


@pytest.fixture
def sink(registry):
    decoder = schema_decoder(
        RegistrySettings(schema_registry=registry.url), Context(name="c", id="0" * 16, client=None)
    )

    def decode(data):
        asyncio.run(decoder.fetch_schemas([given := Record("sales", data)]))
        return json.loads(decoder(given).value)

    return decode


def test_a_running_sink_follows_a_schema_as_soon_as_it_meets_its_newer_version(registry, sink):
    def written(schema, value):
        return RegistrySerializer(registry.url, "sales-value", schema).encode(value)

    assert (
        sink(old := written(record("Sale", amt="long", note="string"), {"amt": 1, "note": "a"}))["amt"] == 1
    )
    amount, shop = {"name": "amount", "type": "long", "aliases": ["amt"]}, {"name": "shop", "type": "string"}
    assert (
        sink(written(record("Sale", amount, shop | {"default": "web"}), {"amount": 2, "shop": "b"}))["amount"]
        == 2
    )
    assert sink(old) == {"amount": 1, "note": "a", "shop": "web"}


@pytest.mark.parametrize("newest", ["double", ["null", "double"]])
@pytest.mark.parametrize("other", ["int", "float", "double"])
def test_a_long_of_an_old_union_is_not_rounded(registry, sink, caplog, newest, other):
    old = RegistrySerializer(registry.url, "sales-value", record("Sale", n=["long", other]))
    values = [old.encode({"n": each}) for each in (("long", 2**53 + 1), (other, 1))]
    registry.add("sales-value", record("Sale", {"name": "shop", "type": "int", "default": 0}, n=newest))
    assert list(map(sink, values)) == [{"n": 2**53 + 1, "shop": 0}, {"n": 1, "shop": 0}]
    assert not caplog.records


def test_a_record_that_cannot_be_resolved_keeps_its_own_schema_with_one_warning(registry, sink, caplog):
    old = RegistrySerializer(registry.url, "sales-value", record("Sale", amt="long")).encode({"amt": 1})
    registry.add("sales-value", record("Sale", total="long"))
    assert [sink(old), sink(old)] == [{"amt": 1}] * 2
    assert ["field total has no default" in each.getMessage() for each in caplog.records] == [True]


@pytest.mark.parametrize(
    "field",
    [
        {"name": "x", "type": ["null", "int"], "default": "null"},
        {"name": "x", "type": "string", "default": None},
        {"name": "x-y", "type": {"type": "enum", "name": "a-b", "symbols": ["1st choice"]}},
        {"name": "x", "type": {"type": "bytes", "logicalType": "decimal", "precision": 1, "scale": 2}},
    ],
)
def test_a_stored_avro_schema_need_not_be_valid(registry, field):
    text = "/* licence */" + json.dumps(record("R", field))
    value = RegistrySerializer(registry.url).decode(data := registry.add("s", text).to_bytes(5) + b"\0")
    assert RegistrySerializer(registry.url, "s").encode(value) == data


@pytest.mark.parametrize(
    ("pattern", "good", "bad"),
    [
        (r"^\p{L}+$", "Größe", "a1"),
        (r"^[\p{Lu}\d_]\P{Alpha}$", "Ä1", "Äa"),
        (r"^(?<a>.)\k<a>[^]$", "aa\n", "abc"),
    ],
)
def test_json_patterns_may_be_those_of_ecmascript_and_java(registry, pattern, good, bad):
    registry.add("name", {"$schema": "http://json-schema.org/draft-07/schema#", "pattern": pattern}, "JSON")
    schema = {"$id": "https://shop.example/order.json", "items": {"$ref": "name.json"}}
    registry.add("s", schema, "JSON", [{"name": "name.json", "subject": "name", "version": 1}])
    serializer = RegistrySerializer(registry.url, "s")
    assert serializer.decode(serializer.encode([good])) == [good]
    with pytest.raises(ValueError) as refused:
        serializer.encode([bad])
    assert repr(pattern) in str(refused.value)


def test_a_pattern_that_cannot_be_translated_is_blamed_on_the_schema(registry):
    registry.add("s", {"pattern": r"\p{Script=Greek}"}, "JSON")
    with pytest.raises(SchemaRegistryError, match="cannot be used to validate"):
        RegistrySerializer(registry.url, "s").encode("a")


def test_an_any_of_a_foreign_type_is_shown_in_base64_and_can_be_written_again(registry):
    text = 'syntax = "proto3"; import "google/protobuf/any.proto";'
    text += "message E { repeated google.protobuf.Any d = 1; }"
    schema_id = registry.add("s", compiled_protobuf(text), "PROTOBUF")

    def event(url, value):
        packed = AnyMessage(type_url=url, value=value).SerializeToString()
        return b"\x0a%c%b" % (len(packed), packed)

    data = schema_id.to_bytes(5) + b"\0" + event("t/E", event("t/shop.Order", b"\x08\x07"))
    shown = JsonView(RegistrySerializer(registry.url)).decode(data)
    foreign = {"@type": "t/shop.Order", "value": b64encode(b"\x08\x07").decode()}
    assert json.loads(shown) == {"d": [{"@type": "t/E", "d": [foreign]}]}
    assert JsonWriter(registry.url).encoder(schema_id)(shown.decode()) == data
