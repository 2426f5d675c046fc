"""A sink that appends gets a table's rows twice only if it was told to, and its advice works."""

import itertools
import json
import re
import sqlite3
from contextlib import closing

import pytest

from streamkeep import Admin, Consumer, Producer, TopicPartition
from streamkeep.connect import Refused
from streamkeep.connect.connectors.http.sink import HttpSink
from streamkeep.connect.connectors.sql.sink import Sql
from streamkeep.connect.testing import delete, run_once
from tests.integration.connect.web_server import WebServer

FIRST, SECOND = "0/1", "0/2 column tax was added with values"
STOP = r"shop/public\.sales was copied again \(column tax was added"
_names = itertools.count()


class Pipeline:
    def __init__(self, cluster, topic, server, file):
        self.cluster, self.topic, self.server, self.file = cluster, topic, server, file

    def define(self, kind):
        http = {"url": self.server.url, "batch_wait_s": 0}
        sql = {"url": f"sqlite:///{self.file}", "table": "sales", "auto_create": True, "mode": "insert"}
        files = {"path": str(self.file.parent)}
        self.config = {"record": http, "jsonl": http | {"format": "jsonl"}, "sql": sql, "files": files}[kind]
        self.definition = {"name": f"copies{next(_names)}", "topics": [self.topic], "config": self.config}
        self.definition["connector"] = {"sql": "sql", "files": "files-sink"}.get(kind, "http")
        return self

    async def send(self, *ids, op="r", copy="", table="shop/public.sales"):
        named = {"op": op, "lsn": "1", "source": table} | ({"copy": copy} if copy else {})
        headers = [(name, text.encode()) for name, text in named.items()]
        async with Producer(self.cluster.bootstrap) as producer:
            for each in ids:
                value = None if op == "d" else b'{"id":%d}' % each
                await producer.send(self.topic, value, key=b"%d" % each, headers=headers)

    async def run(self):
        await run_once(self.cluster.bootstrap, self.definition)

    def sql(self, statement):
        with closing(sqlite3.connect(self.file)) as connection, connection:
            return connection.execute(statement).fetchall()

    def files(self):
        return sorted(self.file.parent.rglob("*.jsonl"))

    def ids(self):
        if self.definition["connector"] == "files-sink":
            return [json.loads(line)["id"] for each in self.files() for line in each.read_bytes().split()]
        if self.definition["connector"] == "sql":
            return [each for (each,) in self.sql("select id from sales order by rowid")]
        return [json.loads(line)["id"] for each in self.server.requests for line in each.body.splitlines()]


@pytest.fixture
async def pipeline(cluster, tmp_path):
    async with WebServer().listening() as server:
        yield Pipeline(cluster, await cluster.topic(), server, tmp_path / "copy.db")


@pytest.mark.parametrize("kind", ["record", "jsonl", "sql"])
async def test_a_sink_that_appends_stops_just_before_a_second_copy(pipeline, kind):
    await pipeline.define(kind).send(1, copy=FIRST)
    await pipeline.run()
    await pipeline.send(2, copy=FIRST)
    await pipeline.send(3, op="c")
    await pipeline.send(1, 2, copy=SECOND)
    for _ in range(2):
        with pytest.raises(Refused, match=STOP) as error:
            await pipeline.run()
    assert pipeline.ids() == [1, 2, 3]
    pipeline.config["on_second_copy"] = re.search('on_second_copy = "(.*?)"', str(error.value))[1]
    await pipeline.run()
    del pipeline.config["on_second_copy"]
    await pipeline.send(3, copy=SECOND)
    await pipeline.run()
    assert pipeline.ids() == [1, 2, 3] * 2


async def test_an_emptied_table_takes_the_copy(pipeline):
    await pipeline.define("sql").send(1, 2, copy=FIRST)
    await pipeline.send(1, 2, copy=SECOND)
    with pytest.raises(Refused, match="empty the table sales"):
        await pipeline.run()
    pipeline.sql("delete from sales")
    await pipeline.run()
    assert pipeline.ids() == [1, 2]


async def test_a_table_of_several_partitions_is_not_to_be_emptied(pipeline, cluster):
    pipeline.topic = await cluster.topic(partitions=2)
    await pipeline.define("sql").send(1, copy=FIRST)
    await pipeline.send(1, copy=SECOND)
    with pytest.raises(Refused, match=STOP) as error:
        await pipeline.run()
    assert "empty" not in str(error.value)


@pytest.mark.parametrize(
    ("kind", "config"), [("record", {"envelope": True}), ("sql", {"mode": "upsert", "key": ["id"]})]
)
async def test_a_sink_that_replaces_rows_takes_every_copy(pipeline, kind, config):
    pipeline.define(kind).config.update(config)
    await pipeline.send(1, copy=FIRST)
    await pipeline.send(1, copy=SECOND)
    await pipeline.run()


async def test_a_tables_first_rows_stop_nothing(pipeline):
    await pipeline.define("sql").send(9, op="d")  # Compaction has removed the first copy.
    await pipeline.run()
    await pipeline.send(1, copy=SECOND)
    await pipeline.send(2, copy="0/3", table="shop/public.refunds")
    await pipeline.run()
    assert pipeline.ids() == [1, 2]


@pytest.mark.parametrize(("kind", "sink"), [("record", HttpSink), ("sql", Sql)])
async def test_a_sink_of_an_earlier_release_goes_on_until_a_copy(pipeline, monkeypatch, kind, sink):
    await pipeline.define(kind).send(1)
    with monkeypatch.context() as patched:
        patched.setattr(sink, "repeats_rows", False, raising=False)
        await pipeline.run()
    await pipeline.run()
    await pipeline.send(1, copy=SECOND)
    with pytest.raises(Refused, match=STOP):
        await pipeline.run()
    assert pipeline.ids() == [1]


@pytest.mark.parametrize("remedy", ["empty", "append"])
async def test_a_new_file_sink_stops_before_it_repeats_a_folders_records(pipeline, remedy):
    await pipeline.define("files").send(1, 2)
    await pipeline.run()
    await pipeline.define("files").send(3)
    for _ in range(2):
        with pytest.raises(Refused, match="already has records"):
            await pipeline.run()
    if remedy == "empty":
        pipeline.files()[0].unlink()
    else:
        pipeline.config["on_second_copy"] = "append"
    await pipeline.run()
    assert pipeline.ids() == ([1, 2, 3] if remedy == "empty" else [1, 2, 1, 2, 3])


@pytest.mark.parametrize("remedy", ["empty", "append"])
async def test_a_reset_sql_sink_stops_before_it_inserts_its_rows_again(pipeline, cluster, remedy):
    await pipeline.define("sql").send(1, 2, op="c")
    await pipeline.run()
    for _ in range(2):
        await delete(cluster.bootstrap, pipeline.definition)
        with pytest.raises(Refused, match="empty the table sales"):
            await pipeline.run()
    if remedy == "empty":
        pipeline.sql("delete from sales")
    else:
        pipeline.config["on_second_copy"] = "append"
    await pipeline.run()
    pipeline.config.pop("on_second_copy", None)
    await pipeline.send(3, op="c")
    await pipeline.run()
    assert pipeline.ids() == ([1, 2, 3] if remedy == "empty" else [1, 2, 1, 2, 3])


@pytest.mark.parametrize("remedy", ["empty", "append"])
async def test_a_sql_sink_under_a_new_id_stops_before_it_inserts_rows_again(pipeline, remedy):
    """Another name gives it one, and so does a reset by force, which leaves the offsets table as it is."""
    await pipeline.define("sql").send(1, 2, op="c")
    await pipeline.run()
    pipeline.define("sql")
    for _ in range(2):
        with pytest.raises(Refused, match="empty the table sales"):
            await pipeline.run()
    if remedy == "empty":
        pipeline.sql("delete from sales")
    else:
        pipeline.config["on_second_copy"] = "append"
    await pipeline.run()
    pipeline.config.pop("on_second_copy", None)
    await pipeline.send(3, op="c")
    await pipeline.run()
    assert pipeline.ids() == ([1, 2, 3] if remedy == "empty" else [1, 2, 1, 2, 3])


async def test_a_new_sql_sink_adds_another_topics_rows_to_a_table(pipeline, cluster):
    await pipeline.define("sql").send(1, op="c")
    await pipeline.run()
    pipeline.topic = await cluster.topic()
    await pipeline.define("sql").send(2, op="c")
    await pipeline.run()
    assert pipeline.ids() == [1, 2]


@pytest.mark.parametrize("remedy", ["remove", "move back"])
async def test_a_file_sink_whose_group_was_rewound_stops_before_it_repeats_records(pipeline, cluster, remedy):
    async def move_group(offset):
        async with Consumer(cluster.bootstrap, group=f"connect.{pipeline.definition['name']}") as consumer:
            await consumer.assign([partition := TopicPartition(pipeline.topic, 0)])
            await consumer.commit({partition: offset})

    pipeline.define("files")
    for each in (1, 2):
        await pipeline.send(each, op="c")
        await pipeline.run()
    await pipeline.send(3, op="c")
    await move_group(1)
    for _ in range(2):
        with pytest.raises(Refused, match="already has records"):
            await pipeline.run()
    if remedy == "remove":
        pipeline.files()[1].unlink()
    else:
        await move_group(2)
    await pipeline.run()
    assert pipeline.ids() == [1, 2, 3]


async def test_a_file_sink_continues_beside_the_files_of_a_deleted_topic(pipeline, cluster):
    await pipeline.define("files").send(1)
    await pipeline.run()
    async with Admin(cluster.bootstrap) as admin:
        await admin.delete_topic(pipeline.topic)
    await cluster.create_topic(pipeline.topic)
    await pipeline.send(2)
    await pipeline.run()
    assert sorted(pipeline.ids()) == [1, 2]


async def test_the_files_sink_writes_no_update_as_another_row_unless_it_is_told_to(pipeline):
    await pipeline.define("files").send(1, 2, op="c")
    await pipeline.send(1, op="u")
    with pytest.raises(Refused, match="metadata = true"):
        await pipeline.run()
    assert pipeline.ids() == [1, 2]
    pipeline.config["metadata"] = False
    await pipeline.run()
    assert pipeline.ids() == [1, 2, 1]


async def test_the_files_sink_asks_for_metadata_before_it_writes_a_compacted_topic(pipeline, cluster):
    pipeline.topic += "-table"
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(pipeline.topic, partitions=1, settings={"cleanup_policy": "compact"})
    await pipeline.define("files").send(1)
    with pytest.raises(Refused, match="metadata = true"):
        await pipeline.run()
    assert not pipeline.files()
    pipeline.config["metadata"] = True
    await pipeline.run()
    assert pipeline.ids() == [1]
