"""A connector reports when its transforms or its copy no longer match its input."""

import asyncio
import json

import pytest

from streamkeep import Producer
from streamkeep.connect import Refused, testing
from tests.connectors.sql.delivery import SqliteFile
from tests.integration.connect.test_schemas import json_rows, registry, sink
from tests.support import sales
from tests.support.schema_registry import compiled_protobuf
from tests.unit.sdk.test_registry_meanings import record

__all__ = ["registry", "sink"]

MASK = {"type": "mask", "fields": ["ssn"]}
HIDING = [
    [MASK],
    [{"type": "drop", "fields": ["ssn"]}],
    [{"type": "rename", "fields": {"ssn": "s"}}, {"type": "mask", "fields": ["s"]}],
]
COMPACTED = {
    "cleanup_policy": "compact",
    "delete_retention_ms": "100",
    "max_compaction_lag_ms": "100",
    "segment_ms": "1s",
}


class Copy:
    """A SQL sink that is started anew for each run."""

    def __init__(self, cluster, folder, topic):
        self.cluster, self.topic, self.database = cluster, topic, SqliteFile(folder / "copy.db")
        config = {"url": self.database.url, "table": "people", "auto_create": True, "key": ["id"]}
        self.definition = {"name": topic, "connector": "sql", "topics": [topic], "config": config}

    async def send(self, key, row=None):
        """Send a row as the PostgreSQL source does."""
        types = ",".join(f"{it}={'text' if isinstance(row[it], str) else 'integer'}" for it in row or ())
        headers = [("lsn", b"0/1"), ("source", b"shop/public.people"), ("streamkeep.types", types.encode())]
        async with Producer(self.cluster.bootstrap) as producer:
            await producer.send(self.topic, row and json.dumps(row).encode(), key=key, headers=headers)

    def add_columns(self, *names):
        """The sink leaves that to the user if an earlier column would keep outdated values."""
        for name in names:
            self.database.sql(f"alter table people add {name} TEXT")

    async def run(self, row=None, **settings):
        if row:
            await self.send(b"%d" % row["id"], row)
        await testing.run_once(self.cluster.bootstrap, self.definition | settings)
        return self.database.sql("select * from people")


@pytest.fixture
async def copy(cluster, tmp_path):
    return Copy(cluster, tmp_path, await cluster.topic(partitions=1, settings=COMPACTED))


@pytest.mark.parametrize("hiding", HIDING)
async def test_a_sink_stops_before_it_writes_a_renamed_hidden_column(copy, hiding):
    await copy.run({"id": 1, "ssn": "private"}, transform=hiding)
    for row in ({"id": 2, "tax": "private", "note": ""}, None):
        with pytest.raises(Refused, match=r"'ssn'.*'tax'"):
            await copy.run(row, transform=hiding)
    copy.add_columns("tax", "note")
    rows = await copy.run(transform=[*hiding, MASK | {"fields": ["tax"]}])
    assert (len(rows), "private" in str(rows)) == (2, False)


@pytest.mark.parametrize("later", [{}, {"age": 5}, {"note": "x"}])
async def test_a_dropped_column_stops_no_mask(copy, caplog, later):
    mask = MASK | {"unrelated": ["note", "age"]}
    await copy.run({"id": 1, "ssn": "private"}, transform=mask)
    copy.add_columns(*later)
    assert len(await copy.run({"id": 2} | later, transform=mask)) == 2
    assert "ssn" not in caplog.text


async def test_a_new_type_does_not_disguise_a_rename(copy):
    await copy.run({"ssn": 5, "id": 1}, transform=MASK)
    with pytest.raises(Refused, match="'tax'"):
        await copy.run({"tax": "5", "id": 2}, transform=MASK)


async def test_a_field_is_missed_only_once_every_topic_has_shown_its_columns(cluster, copy, caplog):
    topics = [copy.topic, await cluster.topic()]
    await copy.run({"id": 1}, transform=MASK, topics=topics)
    assert "ssn" not in caplog.text
    copy.topic = topics[1]
    await copy.run({"id": 2}, transform=MASK, topics=topics)
    assert "names the field 'ssn'" in caplog.text


@pytest.mark.parametrize(
    ("files", "action", "warning"),
    [
        ({"a.csv": "id,name\n1,x\n"}, testing.check, "names the field 'ssn'"),
        ({"a.csv": "id,name\n1,x\n"}, testing.run_once, "names the field 'ssn'"),
        ({"a.csv": "id,ssn\n1,x\n", "b.csv": "id\n1\n"}, testing.run_once, None),
        ({"a.jsonl": '{"tax": 1}\n'}, testing.run_once, "names the field 'ssn'"),
        ({"a.jsonl": '{"id": 1}\n{"id": 2, "ssn": 3}\n'}, testing.run_once, None),
    ],
)
async def test_a_source_reports_a_field_that_its_files_lack(
    cluster, tmp_path, caplog, *, files, action, warning
):
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    config = {"path": str(tmp_path), "topic": await cluster.topic(), "settle_seconds": 0}
    await action(
        cluster.bootstrap,
        {"name": config["topic"], "connector": "files", "transform": MASK, "config": config},
    )
    assert warning in caplog.text if warning else "ssn" not in caplog.text


def person(kind, name, earlier):
    if kind == "AVRO":
        return record("Person", {"name": name, "type": "string", "aliases": earlier}, id="int")
    return compiled_protobuf(f'syntax = "proto3"; message Person {{ int32 id = 1; string {name} = 2; }}')


@pytest.mark.parametrize("hiding", HIDING)
@pytest.mark.parametrize("kind", ["AVRO", "PROTOBUF"])
def test_a_field_stays_hidden_through_every_version(cluster, registry, sink, tmp_path, *, kind, hiding):
    values = [
        sales.encoded(registry, person(kind, name, earlier), json.dumps({"id": 1, name: "private"}), kind)
        for name, earlier in [("ssn", []), ("tax", ["ssn"]), ("number", ["tax"])]
    ]
    definition = asyncio.run(sink("files-sink", [(None, it) for it in values[::-1]], path=str(tmp_path)))
    asyncio.run(testing.run_once(cluster.bootstrap, definition | {"transform": hiding}))
    assert (len(json_rows(tmp_path)), "private" in str(json_rows(tmp_path))) == (3, False)


async def test_only_a_sink_that_had_the_row_suspects_a_missed_deletion(cluster, copy, tmp_path, caplog):
    lake = {"name": f"{copy.topic}-lake", "connector": "objects", "config": {"url": str(tmp_path)}}
    await copy.run({"id": 1})
    await copy.run(**lake)
    await copy.send(b"1")
    await copy.send(b"2", {"id": 2})
    while [each.key for each in await cluster.records(copy.topic)] != [b"2"]:
        await asyncio.sleep(0.1)
    for settings in ({}, {}, lake):
        with pytest.raises(Refused, match="missed deletions"):
            await copy.run(on_missed_deletions="refuse", **settings)
    caplog.clear()
    assert await copy.run() == [(1,), (2,)]
    await copy.run(on_missed_deletions="refuse")
    await copy.run(name=f"{copy.topic}-new")
    await copy.run(**lake | {"name": f"{copy.topic}-new-lake", "config": {"url": str(tmp_path / "new")}})
    assert caplog.text.count("missed deletions") == 1


async def test_a_wider_key_and_a_dropped_table_are_reported(copy, caplog):
    await copy.send(b'{"ID":1}', {"id": 1})
    await copy.run()
    assert "--reset" not in caplog.text
    copy.database.sql("drop table people")
    await copy.send(b'{"day":2,"id":1}', {"id": 1})
    await copy.run()
    assert "the key ['day', 'id']" in caplog.text
    assert "people was missing" in caplog.text


async def test_a_tombstones_binary_key_is_named_as_the_cause(copy):
    await copy.run({"id": 1})
    await copy.send((1).to_bytes(4))
    with pytest.raises(Refused, match="key is binary"):
        await copy.run()


def test_a_column_whose_type_is_guessed_for_a_union_is_reported(cluster, registry, sink, tmp_path, caplog):
    value = sales.encoded(registry, record("Sale", id="int", size=["long", "string"]), '{"id":1,"size":2}')
    config = {"url": SqliteFile(tmp_path / "copy.db").url, "auto_create": True, "key": ["id"]}
    asyncio.run(testing.run_once(cluster.bootstrap, asyncio.run(sink("sql", [(None, value)], **config))))
    assert "'size' can hold values of several types" in caplog.text


async def test_the_sql_sink_never_drops_renames_or_retypes_a_column(copy):
    columns = "select name, type from pragma_table_info('people')"
    await copy.run({"id": 1, "dropped": "a", "renamed": "b", "retyped": "c", "n": 1})
    before = copy.database.sql(columns)
    with pytest.raises(Refused, match="would keep outdated values"):
        await copy.run({"id": 2, "new_name": "b", "retyped": 7, "n": 2})
    copy.add_columns("new_name")
    rows = await copy.run()
    assert rows == [(1, "a", "b", "c", 1, None), (2, None, None, "7", 2, "b")]
    with pytest.raises(Refused, match="column 'n'"):
        await copy.run({"id": 3, "n": "many"})
    assert copy.database.sql(columns) == [*before, ("new_name", "TEXT")]
