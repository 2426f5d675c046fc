"""Sinks decode registry records with their types, and never blame a record for the registry's failure."""

import asyncio
import json
from datetime import UTC, datetime
from decimal import Decimal

import pyarrow.parquet as pq
import pytest

from streamkeep import Producer
from streamkeep.connect import Refused, schemas, testing
from streamkeep.connect.tasks.layouts import Layouts
from streamkeep.connect.tasks.sink_writer import SinkWriter
from streamkeep.serializers import SchemaRegistryError
from streamkeep.serializers.registry import RegistrySerializer, protobuf_resolving
from tests.connectors.sql.delivery import SqliteFile
from tests.support import sales
from tests.support.cli.connect import Operator
from tests.support.schema_registry import MockRegistry, compiled_protobuf


@pytest.fixture
def registry():
    with MockRegistry() as registry:
        yield registry


@pytest.fixture
def sink(cluster, registry):
    async def sink(connector, records, **config):
        topic = await cluster.topic(partitions=1)
        async with Producer(cluster.bootstrap) as producer:
            for key, value in records:
                await producer.send(topic, value, key=key)
        settings = {"name": topic, "connector": connector, "topics": [topic], "dead_letters": f"{topic}.dead"}
        return settings | {"config": {"schema_registry": registry.url, **config}}

    return sink


def verified(cluster, definition, folder, **options):
    lines = [f"{name} = {json.dumps(each)}" for name, each in definition.items() if name != "config"]
    lines += ["[config]", *(f"{name} = {json.dumps(each)}" for name, each in definition["config"].items())]
    (file := folder / "sink.toml").write_text("\n".join(lines))
    return Operator(folder, cluster.bootstrap)("verify", str(file), **options)


def json_rows(folder):
    return [
        json.loads(line) for file in sorted(folder.rglob("*.jsonl")) for line in file.read_text().splitlines()
    ]


@pytest.mark.parametrize("kind", sales.KINDS)
async def test_parquet_has_the_types_of_the_schema(cluster, registry, sink, tmp_path, kind):
    records = [(sales.key(registry, "tea"), sales.sale(registry, kind))]
    await testing.run_once(cluster.bootstrap, await sink("objects", records, url=str(tmp_path)))
    (file,) = tmp_path.rglob("*.parquet")
    (row,) = pq.ParquetFile(file).read(["_key", *sales.FIELDS]).to_pylist()
    at = datetime(2024, 3, 25, 8, tzinfo=UTC)
    assert list(row.values()) == ["tea", "007", Decimal(sales.PRICE), at, b"\0\xff", ["a"]]


def order_with(kind, *symbols):
    if kind == "PROTOBUF":
        values = "".join(f"{name} = {number};" for number, name in enumerate(["UNKNOWN", *symbols]))
        enum = f"enum Status {{ {values} }}"
        return compiled_protobuf(f'syntax = "proto3"; message Order {{ Status status = 1; }} {enum}')
    status = {"type": "enum", "name": "Status", "symbols": ["UNKNOWN", *symbols], "default": "UNKNOWN"}
    return {"type": "record", "name": "Order", "fields": [{"name": "status", "type": status}]}


@pytest.mark.parametrize("is_upgrade", [True, False])
@pytest.mark.parametrize(("kind", "earlier_form"), [("AVRO", "UNKNOWN"), ("PROTOBUF", "1")])
async def test_an_interrupted_write_of_a_retired_symbol_is_repeated_in_the_same_folder(
    cluster, registry, sink, tmp_path, monkeypatch, *, is_upgrade, kind, earlier_form
):
    def layout_of_0_6(*_, **__):
        return {"config": {"url": str(tmp_path), "partition_by": ["status"]}, "transform": []}

    async def store_and_fail(*arguments):
        await store(*arguments)
        raise Refused("interrupted")

    schema_id = registry.add("held", order_with(kind, "HELD"), kind)
    value = b"\0" + schema_id.to_bytes(4) + {"AVRO": b"\x02", "PROTOBUF": b"\0\x08\x01"}[kind]
    registry.add("held", order_with(kind), kind)
    definition = await sink("objects", [(None, value)], url=str(tmp_path), partition_by=["status"])
    store = SinkWriter._store
    with monkeypatch.context() as patch, pytest.raises(Refused, match="interrupted"):
        patch.setattr(SinkWriter, "_store", store_and_fail)
        if is_upgrade:
            patch.setattr(Layouts, "_current", layout_of_0_6)
            patch.setattr(schemas, "PlannedSink", ())
            patch.setattr(protobuf_resolving, "_fields_with_dropped_symbols", lambda *_: [])
        await testing.run_once(cluster.bootstrap, definition)
    await testing.run_once(cluster.bootstrap, definition)
    expected = earlier_form if is_upgrade else "HELD"
    assert [each.parent.name for each in tmp_path.rglob("*.parquet")] == [f"status={expected}"]


@pytest.mark.parametrize("part", ["key", "value"])
@pytest.mark.parametrize("is_older", [False, True])
async def test_an_interrupted_write_is_repeated_with_the_schema_versions_that_it_began_with(
    cluster, registry, sink, tmp_path, monkeypatch, *, part, is_older
):
    def order(**region):
        fields = [{"name": "id", "type": "int"}, {"name": "region", "type": "string", **region}]
        return {"type": "record", "name": "Order", "fields": fields[: 2 if region else 1]}

    async def store_and_fail(*arguments):
        await store(*arguments)
        raise Refused("interrupted")

    data = RegistrySerializer(registry.url, "orders", order()).encode({"id": 1})
    record, column = ((data, b"{}"), "_key") if part == "key" else ((None, data), "region")
    if is_older:
        registry.add("orders", order(default="north"))
    config = {"partition_by": [column], "optional_fields": ["region"]}
    definition = await sink("objects", [record], url=str(tmp_path), **config)
    store = SinkWriter._store
    with monkeypatch.context() as patch, pytest.raises(Refused, match="interrupted"):
        patch.setattr(SinkWriter, "_store", store_and_fail)
        await testing.run_once(cluster.bootstrap, definition)
    (first,) = tmp_path.rglob("*.parquet")
    registry.add("orders", order(default="south"))
    async with Producer(cluster.bootstrap) as producer:
        await producer.send(definition["name"], record[1], key=record[0])
    await testing.run_once(cluster.bootstrap, definition)
    (second,) = set(tmp_path.rglob("*.parquet")) - {first}
    assert "south" in second.parent.name and pq.ParquetFile(second).read()["_offset"].to_pylist() == [1]


async def test_declared_nanoseconds_and_columns_without_values_keep_their_types(
    cluster, registry, sink, tmp_path
):
    fields = {
        "at": {"type": "long", "logicalType": "timestamp-nanos"},
        "day": ["null", {"type": "int", "logicalType": "date"}],
        "rate": "double",
        "empty": {"type": "record", "name": "Empty", "fields": []},
    }
    schema = {"type": "record", "name": "R", "fields": [{"name": it, "type": fields[it]} for it in fields]}
    value = sales.encoded(registry, schema, '{"at":1,"day":null,"rate":"NaN","empty":{}}')
    definition = await sink("files-sink", [(None, value)], path=str(tmp_path), format="parquet")
    definition["config"]["columns"] = {"at": "timestamp_ns"}
    await testing.run_once(cluster.bootstrap, definition)
    table = pq.ParquetFile(next(tmp_path.rglob("*.parquet"))).read()
    assert list(map(str, table.schema.types[:3])) == ["timestamp[ns, tz=UTC]", "date32[day]", "double"]
    assert table["at"].cast("int64").to_pylist() == [1]


@pytest.mark.parametrize("ids", [("a", '"b"'), (1, 2)])
def test_decoded_keys_upsert_and_delete_rows_that_verify_accepts(cluster, registry, sink, tmp_path, ids):
    database, value = SqliteFile(tmp_path / "copy.db"), sales.sale(registry)
    database.sql("create table sales (id primary key, price text)")  # No number of SQLite holds that price.
    gone, kept = (sales.key(registry, each) for each in ids)
    config = {"url": database.url, "table": "sales", "key": ["id"], "auto_create": True}
    definition = asyncio.run(sink("sql", [(gone, value), (kept, value), (gone, None)], **config))
    asyncio.run(testing.run_once(cluster.bootstrap, definition))
    assert database.sql("select id, item, price, raw from sales") == [(ids[1], "007", sales.PRICE, b"\0\xff")]
    assert "No differences" in verified(cluster, definition, tmp_path).err


def test_verify_accepts_rows_from_before_a_schema_change_with_a_notice(cluster, registry, sink, tmp_path):
    def schema(*fields):
        return {"type": "record", "name": "Sale", "fields": [{"name": "id", "type": "int"}, *fields]}

    old = RegistrySerializer(registry.url, "sales", schema({"name": "amt", "type": "int"}))
    database = SqliteFile(tmp_path / "copy.db")
    records = [(b"%d" % key, old.encode({"id": key, "amt": amt})) for key, amt in ((1, 4), (1, 5), (2, 6))]
    config = {"url": database.url, "table": "sales", "key": ["id"], "auto_create": True}
    definition = asyncio.run(sink("sql", records, **config))
    asyncio.run(testing.run_once(cluster.bootstrap, definition))
    amount = {"name": "amount", "type": "int", "aliases": ["amt"]}
    registry.add("sales", schema(amount, {"name": "shop", "type": "string", "default": "web"}))
    assert "2 of the rows of sales match their records, but" in verified(cluster, definition, tmp_path).err
    database.sql("update sales set amt = 4 where id = 1")
    said = verified(cluster, definition, tmp_path, expect=10).err
    assert "1 of the rows" in said and "found 1 difference" in said


def test_verify_accepts_a_row_under_the_middle_name_of_a_field(cluster, registry, sink, tmp_path):
    def schema(name, *aliases):
        fields = [{"name": "id", "type": "int"}, {"name": name, "type": "int", "aliases": aliases}]
        return {"type": "record", "name": "Sale", "fields": fields}

    value = RegistrySerializer(registry.url, "sales", schema("amt")).encode({"id": 1, "amt": 4})
    registry.add("sales", schema("amount", "amt"))
    database = SqliteFile(tmp_path / "copy.db")
    config = {"url": database.url, "table": "sales", "key": ["id"], "auto_create": True}
    definition = asyncio.run(sink("sql", [(b"1", value)], **config))
    asyncio.run(testing.run_once(cluster.bootstrap, definition))
    registry.add("sales", schema("total", "amt", "amount"))
    assert "No differences" in verified(cluster, definition, tmp_path).err
    database.sql("update sales set amount = 5")
    assert "found 1 difference" in verified(cluster, definition, tmp_path, expect=10).err


async def test_transforms_see_json_and_dead_letters_keep_the_stored_bytes(cluster, registry, sink, tmp_path):
    good, unknown = sales.sale(registry), (99).to_bytes(5) + b"abc"
    uncastable = sales.encoded(registry, sales.AVRO, sales.SALE.replace("007", "tea"))
    bad = [
        (None, good[:-3]),
        (None, unknown),
        (unknown, good),
        (None, uncastable),
        (None, sales.key(registry, 1)),
    ]
    definition = await sink("files-sink", [(b"k", good), *bad, (None, b'{"item":"8"}')], path=str(tmp_path))
    await testing.run_once(
        cluster.bootstrap, definition | {"transform": {"type": "cast", "fields": {"item": "int"}}}
    )
    assert [each["item"] for each in json_rows(tmp_path)] == [7, 8]
    assert [(each.key, each.value) for each in await cluster.records(definition["dead_letters"])] == bad


@pytest.mark.parametrize("status", [0, 503, 401, 404])
async def test_a_failing_registry_rejects_no_record(
    cluster, registry, sink, tmp_path, monkeypatch, *, status
):
    definition = await sink("files-sink", [(None, sales.sale(registry))], path=str(tmp_path))
    registry.status = status
    with monkeypatch.context() as patch:
        patch.setattr(schemas, "TIMEOUT_MS", 50)
        for attempt in (testing.check, testing.run_once):
            with pytest.raises(SchemaRegistryError, match="schema registry at"):
                await attempt(cluster.bootstrap, definition)
    registry.status = None
    await testing.run_once(cluster.bootstrap, definition)
    assert (len(json_rows(tmp_path)), await cluster.records(definition["dead_letters"])) == (1, [])


async def test_without_the_setting_a_sink_decodes_nothing_and_says_what_to_set(
    cluster, registry, sink, tmp_path
):
    definition = await sink("files-sink", [(None, sales.sale(registry))], path=str(tmp_path))
    del definition["config"]["schema_registry"], definition["dead_letters"]
    with pytest.raises(Refused, match=r"not a JSON object; .* set schema_registry"):
        await testing.run_once(cluster.bootstrap, definition)
