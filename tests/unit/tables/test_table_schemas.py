"""Registered schemas in tables: their history, each record's type, and writing with them."""

import io
import json
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID

import fastavro
import pyarrow as pa
import pytest
from google.protobuf.message_factory import GetMessageClass

from streamctl.errors import CommandError
from streamkeep._schema_formats import Schema, parse
from streamkeep.connect.connectors.files.sink import FilesSink
from streamkeep.connect.records import Record
from streamkeep.connect.schemas import RegistrySettings, schema_decoder
from streamkeep.serializers import JSON
from streamkeep.serializers.registry import RegistrySerializer
from streamkeep.serializers.registry.formats import DescriptorFormat
from streamkeep.serializers.registry.protobuf_resolving import later_json, later_typed
from streamkeep.tables import TopicTable
from streamkeep_proto.v1.errors_pb2 import Error
from tests.unit.sdk.test_registry_serializer import DATE, ID, MONEY, TIME, shop_class
from tests.unit.tables import test_sql_types
from tests.unit.tables.test_sql_types import avro, record
from tests.unit.tables.test_topic_table import COMPACTED, put, send

registry, view, session_of = test_sql_types.registry, test_sql_types.view, test_sql_types.session_of
PAID, REFUNDED = (record(n="int") | {"name": f"shop.{each}"} for each in ("Paid", "Refunded"))


@pytest.fixture
def on_hold(registry):
    """A value with a symbol that the newest version lacks."""

    def order(*symbols):
        status = {"type": "enum", "name": "Status", "symbols": ["UNKNOWN", *symbols], "default": "UNKNOWN"}
        return record(status=["null", status], past={"type": "array", "items": "Status"})

    value = RegistrySerializer(registry.url, "held", order("HELD")).encode(
        {"status": "HELD", "past": ["HELD"]}
    )
    registry.add("held", order())
    return value


@pytest.mark.parametrize("types", ["basic", "full"])
def test_a_retired_avro_symbol_is_kept(session_of, on_hold, types):
    session, run = session_of([on_hold], types=types)
    assert (run("select status, past from TOPIC"), session.warnings()) == ([("HELD", '["HELD"]')], [])


def test_files_keep_a_retired_symbol_and_other_sinks_warn_once(registry, on_hold, caplog):
    files = schema_decoder(FilesSink(path="out", schema_registry=registry.url), None)
    assert json.loads(files(Record("t", on_hold)).value)["status"] == "HELD" and "HELD" not in caplog.text
    other = schema_decoder(RegistrySettings(schema_registry=registry.url), None)
    assert json.loads(other(Record("t", on_hold)).value)["status"] == "UNKNOWN"
    assert caplog.text.count("HELD") == 1


@pytest.mark.parametrize("syntax", ["proto2", "proto3"])
def test_a_retired_protobuf_symbol_is_kept_beside_renamed_ones(syntax):
    def order(symbols):
        fields = "optional S one = 1; repeated S many = 2; map<string, S> named = 3; optional O inner = 4;"
        text = f'syntax = "{syntax}"; enum S {{ NONE = 0; {symbols} }} message O {{ {fields} }}'
        return DescriptorFormat(parse(Schema("PROTOBUF", text)).descriptor, {}).message_named("O")

    old = GetMessageClass(order("PAYED = 1; HELD = 2;"))(one=2, many=[1, 2], named={"a": 2}, inner={"one": 2})
    later = order("PAID = 1; reserved 2;")
    for value in (later_json(old, later), later_typed(old, later)[1]):
        assert value.pop("inner")["one"] == "HELD"
        assert value == {"one": "HELD", "many": ["PAID", "HELD"], "named": {"a": "HELD"}}


@pytest.mark.parametrize("option", ["key_serializer", "value_serializer"])
def test_latest_values_warn_of_a_second_key_schema_outside_the_sample(
    cluster, client, registry, view, option
):
    topic, notices = cluster.topic(settings=COMPACTED), []
    options = {option: view, "types": "basic"}
    old, new = (avro(registry, record(id=each), {"id": 1}) for each in ("int", "long"))
    put(client, topic, [b"{}"] * 600, keys=[old] * 599 + [bytes(8)])
    TopicTable(client, topic, on_notice=notices.append, **options).to_arrow()
    put(client, topic, [None] + [b"{}"] * 600, keys=[new] + [old] * 600)
    TopicTable(client, topic, on_notice=notices.append, latest=False, **options).to_arrow()
    assert "schema ids" not in str(notices)
    TopicTable(client, topic, on_notice=notices.append, **options).to_arrow()
    assert str(notices).count("schema ids") == 1


def test_bytes_in_json_output_get_a_warning(session_of, registry):
    session, _ = session_of([avro(registry, record(token="bytes"), {"token": b"9f86"})])
    (topic,) = session._topics
    list(session.run(f'from "{topic}"'))
    list(session.run(f'select * replace (to_base64(token) as token) from "{topic}"', as_json=True))
    assert not session.warnings()
    list(session.run(f"select token, [{{'a': token}}] as nested from \"{topic}\"", as_json=True))
    assert [each.split("'")[1] for each in session.warnings()] == ["token", "nested"]


def events(registry):
    titled = RegistrySerializer(registry.url, "titled", {"title": "Sent"}, schema_type="JSON")
    line = shop_class("shop.Sale.Line")
    return {
        "shop.Paid": avro(registry, PAID, {"n": 1}),
        "shop.Refunded": avro(registry, [PAID, REFUNDED], ("shop.Refunded", {"n": 2})),
        "Sent": titled.encode({"n": 3}),
        "shop.Sale.Line": RegistrySerializer(registry.url, "line", line).encode(line(count=1)),
        None: b'{"n": 4}',
    }


@pytest.mark.parametrize("types", ["basic", "full"])
def test_a_query_has_the_record_type_only_if_it_names_it(session_of, registry, types):
    values = events(registry)
    _, run = session_of([*values.values(), None], keys=[b"%d" % each for each in range(6)], types=types)
    whole = run("from TOPIC")
    assert run("select _record_type from TOPIC") == [(each,) for each in (*values, None)]
    assert run("select n from latest.TOPIC t where t._RECORD_TYPE = 'shop.Refunded'") == [("2",)]
    assert run("select count(*) from TOPIC a join TOPIC b using (_record_type)") == [("4",)]
    assert run("select lower(_record_type) as _record_type from TOPIC limit 1") == [("shop.paid",)]
    assert run("select count(*) from TOPIC group by _record_type order by _record_type limit 1") == [("1",)]
    assert run("select n from TOPIC group by n having min(_record_type) = 'Sent'") == [("3",)]
    assert run("select * exclude (_record_type) from TOPIC where _record_type = 'shop.Paid'") == whole[:1]
    assert run("from TOPIC") == whole


def test_the_record_type_needs_a_registry_and_gives_way_to_a_field(session_of, client):
    assert session_of([b'{"_record_type": "own"}'])[1]("select _record_type from TOPIC") == [("own",)]
    with pytest.raises(CommandError, match="needs a schema registry"):
        session_of([b"{}"], value_serializer=None)[1]("select _record_type from TOPIC")
    with pytest.raises(ValueError, match="needs a RegistrySerializer"):
        TopicTable(client, "any", record_type=True)


def test_a_table_is_written_with_avro_schemas_and_survives_a_round_trip(cluster, client, registry):
    schema = record(id=ID, at=TIME, day=DATE, price=MONEY, token="bytes", n=["null", "long"], f="float")
    row = {"id": UUID(int=5), "at": datetime(2024, 3, 1, tzinfo=UTC), "day": date(2024, 3, 1)}
    row |= {"price": Decimal("1.50"), "token": b"\xff", "n": 2**62 + 1, "f": 0.10000000149011612}
    rows, topic = [row, row | {"n": None}], cluster.topic()
    serializers = {
        "key_serializer": RegistrySerializer(registry.url, f"{topic}-key", record(day=DATE)),
        "value_serializer": RegistrySerializer(registry.url, f"{topic}-value", schema),
    }
    send(client, topic, pa.Table.from_pylist(rows), key=["day"], **serializers)
    assert [
        fastavro.schemaless_reader(io.BytesIO(it.value[5:]), schema) for it in cluster.records(topic)
    ] == rows
    put(client, topic, [None], keys=[cluster.records(topic)[0].key])
    stored = [(it.key, it.value, []) for it in cluster.records(topic)]
    table = TopicTable(client, topic, types="full", record_type=True, **serializers)
    assert table.to_arrow()["_record_type"].to_pylist() == ["R", "R", None]
    for source in (
        table,
        table.to_arrow(),
        table.to_arrow().to_pandas(),
        TopicTable(client, topic, **serializers),
    ):
        send(client, copy := cluster.topic(), source, **serializers)
        assert [(it.key, it.value, list(it.headers)) for it in cluster.records(copy)] == stored


def test_a_table_is_written_with_protobuf_and_a_subjects_latest_json_schema(cluster, client, registry):
    topic, table = cluster.topic(), pa.table({"message": ["a", None]})
    registry.add(topic, {"properties": {"message": {"type": "string"}}}, "JSON")
    send(client, topic, table, value_serializer=RegistrySerializer(registry.url, topic))
    send(client, topic, table[:1], value_serializer=(errors := RegistrySerializer(registry.url, "e", Error)))
    first, second, third = (each.value for each in cluster.records(topic))
    assert (first[5:], second[5:], third) == (b'{"message":"a"}', b"{}", errors.encode(Error(message="a")))


def test_what_does_not_fit_the_schema_is_refused_by_row_and_field(cluster, client, registry):
    topic, paid = cluster.topic(), RegistrySerializer(registry.url, "paid", PAID)
    for columns, options, message in [
        ({"n": [1, 1.5]}, {"value_serializer": paid}, r"row 1: the value .*\$\.n"),
        ({"n": [1], "m": [1]}, {"value_serializer": paid}, "no field 'm'"),
        ({"n": [1]}, {"key_serializer": paid, "key": "n"}, "row 0: the key"),
        ({"n": [1]}, {"key_serializer": paid}, "needs a key"),
        ({"n": [1]}, {"value_serializer": RegistrySerializer(registry.url)}, "needs a subject"),
        ({"n": [1]}, {"value_serializer": JSON}, "takes a RegistrySerializer"),
    ]:
        with pytest.raises((ValueError, TypeError), match=message):
            send(client, topic, pa.table(columns), **options)
    assert not cluster.records(topic)


def test_a_copy_of_decoded_records_warns_and_one_without_serializers_is_exact(
    cluster, client, registry, view, caplog
):
    put(client, topic := cluster.topic(), [value := avro(registry, PAID, {"n": 1})])
    send(client, copy := cluster.topic(), TopicTable(client, topic))
    send(client, copy, TopicTable(client, topic, value_serializer=view))
    assert [each.value for each in cluster.records(copy)] == [value, b'{"n":1}']
    assert caplog.text.count("not as they are stored") == 1
