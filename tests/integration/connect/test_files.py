"""The files connectors in the real runtime."""

import itertools
import json
from contextlib import asynccontextmanager

import pytest

from streamkeep import Admin, Producer
from streamkeep.connect import Refused
from streamkeep.connect.connectors.files.reading import text_reader
from streamkeep.connect.connectors.files.writing import layout
from streamkeep.connect.connectors.files.writing.folder import Folder
from streamkeep.connect.tasks.layouts import Layouts
from streamkeep.connect.testing import kill_at_every_await, run_once, running
from tests.support.documents import Typist
from tests.support.waiting import until

NULL = "__HIVE_DEFAULT_PARTITION__"
_numbers = itertools.count()


def source(folder, **config):
    name = f"in{next(_numbers)}"
    config = {"path": str(folder), "topic": name, "settle_seconds": 0} | config
    return {"name": name, "connector": "files", "config": config, "poll_interval_s": 0.05}


async def numbers(cluster, definition):
    return [json.loads(each.value)["n"] for each in await cluster.records(definition["name"])]


async def test_the_source_killed_at_every_await_gives_each_row_once(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(text_reader, "CHUNK_BYTES", 6)
    (tmp_path / "a.csv").write_text("n\n1\n2\n3\n")
    (tmp_path / "b.jsonl").write_text('{"n":4}\n')

    @asynccontextmanager
    async def scenario():
        yield (definition := source(tmp_path))
        assert await numbers(cluster, definition) == [1, 2, 3, 4]

    assert await kill_at_every_await(cluster.bootstrap, scenario) > 10


async def test_the_sink_killed_at_every_await_writes_each_row_once(cluster, tmp_path):
    topic = await cluster.topic()
    async with Producer(cluster.bootstrap) as producer:
        await (await producer.send_many(topic, [b'{"n":%d}' % n for n in range(3)]))

    @asynccontextmanager
    async def scenario():
        folder = tmp_path / f"out{next(_numbers)}"
        config = {"path": str(folder), "format": "csv", "partition_by": ["n"], "flush_records": 2}
        yield {"name": folder.name, "connector": "files-sink", "topics": [topic], "config": config}
        rows = [row for file in folder.rglob("*.csv") for row in file.read_bytes().split()[1:]]
        assert sorted(rows) == [b"0", b"1", b"2"]

    assert await kill_at_every_await(cluster.bootstrap, scenario) > 10


@pytest.mark.parametrize("level", ["m.c", "c"])
async def test_a_write_that_0_8_0_has_begun_is_finished_in_its_folders(cluster, tmp_path, monkeypatch, level):
    """That release followed no dots, and did not look into a tombstone's key."""
    topic = await cluster.topic(partitions=1)
    config = {"path": str(tmp_path), "partition_by": [level], "metadata": True}
    definition = {"name": topic, "connector": "files-sink", "topics": [topic], "config": config}
    current, create = Layouts._current, Folder.create

    def earlier_layout(self, versions):
        return {name: it for name, it in current(self, versions).items() if name in ("config", "transform")}

    def earlier_folder(_levels, row, *_):
        return f"{level}={row.get(level) if 'm' in row and level in row else NULL}/"

    async def create_and_stop(self, name, data):
        await create(self, name, data)
        if name.endswith(".jsonl"):
            raise Refused("killed")

    async with Producer(cluster.bootstrap) as producer:
        for value in (b'{"c":"x","m":{"c":"x"}}', None):
            await (await producer.send(topic, value, key=b'{"c":"x"}'))
        with monkeypatch.context() as patched:
            patched.setattr(Layouts, "_current", earlier_layout)
            patched.setattr(layout, "folder_of", earlier_folder)
            patched.setattr(layout.Layout, "needs_catalog", lambda *_: False)
            patched.setattr(Folder, "create", create_and_stop)
            with pytest.raises(Refused, match="killed"):
                await run_once(
                    cluster.bootstrap, definition | {"config": config | {"optional_fields": [level]}}
                )
        await producer.send(topic, b'{"c":"y","m":{"c":"y"}}')
    await run_once(cluster.bootstrap, definition)
    rows = [(file, json.loads(it)) for file in tmp_path.rglob("*.jsonl") for it in file.read_bytes().split()]
    found = sorted((row["_offset"], file.parent.name.partition("=")[2]) for file, row in rows)
    assert found == [(0, "x" if level == "c" else NULL), (1, NULL), (2, "y")]


async def test_a_running_source_follows_a_file_through_rotation(cluster, tmp_path):
    definition = source(tmp_path, settle_seconds=60)
    async with running(cluster.bootstrap, definition) as run:
        await run.wait_for("running")
        (tmp_path / "a.csv").write_text("n\n1\n2")
        await until(lambda: run.statuses[0].records == 1)
        with (tmp_path / "a.csv").rename(tmp_path / "a.csv.1").open("a") as rotated:
            rotated.write("0\n")
        (tmp_path / "a.csv").write_text("n\n3\n")
        await until(lambda: run.statuses[0].records == 3)
    assert sorted(await numbers(cluster, definition)) == [1, 3, 20]


async def test_after_a_bad_row_is_corrected_nothing_is_repeated(cluster, tmp_path):
    definition = source(tmp_path)
    (tmp_path / "a.csv").write_text("n\n1\n2\n")
    await run_once(cluster.bootstrap, definition)
    (tmp_path / "a.csv").write_text("n\n1\n2\n3\nfour\n5\n")
    with pytest.raises(Refused, match=r"a\.csv, line 5: 'four'"):
        await run_once(cluster.bootstrap, definition)
    (tmp_path / "a.csv").write_text("n\n1\n2\n3\n4\n5\n")
    await run_once(cluster.bootstrap, definition)
    assert await numbers(cluster, definition) == [1, 2, 3, 4, 5]


async def test_rows_with_old_timestamps_do_not_expire(cluster, tmp_path):
    (tmp_path / "a.csv").write_text("n,at\n1,2013-01-01\n")
    await run_once(cluster.bootstrap, definition := source(tmp_path, timestamp="at"))
    async with Admin(cluster.bootstrap) as admin:
        assert (await admin.describe_topic_settings(definition["name"]))["retention_ms"].value == "-1"
    assert await numbers(cluster, definition) == [1]


@pytest.mark.process
def test_the_guide_does_what_it_says(tmp_path):
    typist = Typist(tmp_path)
    try:
        assert "Zoë" in "".join(typist.follow("docs/guides/connect-files.md").values())
    finally:
        typist.shell(".venv/bin/streamctl dev stop")
