import asyncio
import logging
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest

from streamkeep import Admin
from streamkeep.connect import Batch, Record, Refused, Source, TopicSpec, Unavailable
from streamkeep.connect.testing import delete, kill_at_every_await, run_once, running
from streamkeep.testing import Cluster
from tests.integration.connect import samples
from tests.integration.connect.samples import Counter, Guarded
from tests.support.waiting import until


def scripted(*steps, **attributes):
    """A source that yields these batches and raises these errors, once over all its instances."""
    left = iter(steps)

    async def read(self, part, offset):
        self.starts.append(offset)
        for step in left:
            if isinstance(step, BaseException):
                raise step
            yield step

    return dataclass(type("Scripted", (Source,), {"read": read, "starts": [], **attributes}))


async def test_a_source_killed_at_every_await_writes_each_record_once(cluster, define, numbers):
    @asynccontextmanager
    async def scenario():
        topic = await cluster.topic()
        yield define(Counter, {"topic": topic, "count": 3, "pause_s": 0.01})
        assert await numbers(topic) == [0, 1, 2]

    assert await kill_at_every_await(cluster.bootstrap, scenario) > 10


async def test_each_await_gets_its_kill_though_rounds_differ_in_their_other_waits(cluster, define):
    rounds, unfinished = [], set()

    @dataclass
    class Uneven(Source):
        async def read(self, part, offset):
            for _ in range(3 if len(rounds) % 2 else 0):
                await asyncio.sleep(0)
            for step in range(6):
                rounds[-1].append(step)
                await asyncio.sleep(0)
                rounds[-1].pop()
            return
            yield

    @asynccontextmanager
    async def scenario():
        rounds.append([])
        yield define(Uneven)
        unfinished.update(rounds[-1])

    await kill_at_every_await(cluster.bootstrap, scenario)
    assert unfinished == set(range(6))


async def test_parts_have_their_own_offsets_until_the_connector_is_deleted(cluster, define, numbers):
    definition = define(Counter, {"topic": "parts", "count": 1, "names": ["a", "a/b", "ü\n" * 200]})
    await run_once(cluster.bootstrap, definition)
    definition["config"]["count"] = 2
    await run_once(cluster.bootstrap, definition)
    assert await numbers("parts") == [0, 0, 0, 1, 1, 1]
    await delete(cluster.bootstrap, definition)
    await run_once(cluster.bootstrap, definition)
    assert len(await numbers("parts")) == 12


async def test_small_batches_share_transactions_and_are_acknowledged_after_the_commit(
    cluster, define, numbers
):
    acknowledged = []

    class Acknowledging(Counter):
        async def stored(self, part, offset):
            acknowledged.append(offset)
            assert await numbers(self.topic) == list(range(offset))

    await run_once(cluster.bootstrap, define(Acknowledging, {"topic": "small", "count": 500}))
    assert acknowledged[-1] == 500 and len(acknowledged) < 100


async def test_a_failure_keeps_complete_batches_and_drops_partial_ones(cluster, define, numbers):
    def batch(number, **options):
        return Batch([Record("partial", b"%d" % number)], number, **options)

    kind = scripted(batch(1), batch(2, partial=True), OSError("gone"), batch(3, partial=True), Batch([], 4))
    definition = define(kind)
    with pytest.raises(OSError, match="gone"):
        await run_once(cluster.bootstrap, definition)
    await run_once(cluster.bootstrap, definition)
    await run_once(cluster.bootstrap, definition)
    assert await numbers("partial") == [1, 3]
    assert kind.starts == [None, 1, 4]


async def test_an_offset_that_is_advanced_in_place_is_stored_as_it_was_yielded(cluster, define):
    @dataclass
    class InPlace(Source):
        async def read(self, part, offset):
            offset = {"at": 1}
            yield Batch([], offset)
            offset["at"] = 2

    (status,) = await run_once(cluster.bootstrap, define(InPlace))
    assert status.offset == {"at": 1}


async def test_incremental_offsets_are_merged(cluster, define):
    changes = {"a/b": 1, "c": 2}, {"c": None, "\udcff": [3]}
    kind = scripted(*(Batch([], each) for each in changes), incremental_offsets=True)
    definition = define(kind)
    await run_once(cluster.bootstrap, definition)
    await run_once(cluster.bootstrap, definition)
    assert kind.starts == [None, {"a/b": 1, "\udcff": [3]}]


async def test_a_new_reader_fences_the_old_one(cluster, define, numbers):
    definition = define(Counter, {"topic": await cluster.topic(), "pause_s": 0.01})
    async with running(cluster.bootstrap, definition) as old:
        await until(lambda: old.statuses[0].records)
        async with running(cluster.bootstrap, definition) as new:
            await old.wait_for("retrying")
            await until(lambda: new.statuses[0].records)
    written = await numbers(definition["config"]["topic"])
    assert written == list(range(len(written)))


async def test_what_cannot_be_sent_becomes_a_dead_letter(cluster, define, numbers):
    topic = await cluster.topic(settings={"cleanup_policy": "compact", "max_batch_bytes": "4096"})
    bad = [
        Record(topic, b"no key"),
        Record(topic, "text", b"k"),
        Record(topic, bytes(5_000), b"k"),
        Record(topic, bytes(9 << 20), b"k"),
        Record(topic, b"future", b"k", timestamp_ms=2**50),
        Record(topic, b"no partition", b"k", partition=7),
        Record("no name", b""),
        Record("__connect", b"{}", b"connector/x"),
    ]
    good = [Record(topic, b"%d" % number, b"k") for number in range(2_000)]
    kind = scripted(Batch([good[0], *bad, *good[1:]], 1, rejected=[(Record(topic, b"x"), "line 3")]))
    (status,) = await run_once(cluster.bootstrap, define(kind, dead_letters="unsent"))
    letters = await cluster.records("unsent")
    assert await numbers(topic) == list(range(2_000))
    assert (status.records, status.rejected, len(letters)) == (2_000, 9, 9)
    assert dict(letters[-1].headers)["error.message"] == b"line 3"


async def test_a_record_that_a_transform_fails_on_stops_the_task_or_is_put_aside(cluster, define, numbers):
    definition = define(Counter, {"topic": "inverted", "count": 3}, transform=f"{samples.__name__}:inverted")
    with pytest.raises(Refused, match=r"ZeroDivisionError.*set 'dead_letters'"):
        await run_once(cluster.bootstrap, definition)
    await run_once(cluster.bootstrap, definition | {"dead_letters": "zero"})
    assert (await numbers("inverted"), await numbers("zero")) == ([6, 3], [0])
    assert ("error.offset", b"1") in (await cluster.records("zero"))[0].headers


async def test_a_routed_topic_is_created_as_the_source_and_the_file_ask(cluster, define):
    class Table(Counter):
        async def initial_topics(self):
            return ["empty"]

        def topic_spec(self, topic):
            assert topic in ("empty", "full")
            return TopicSpec(2, {"cleanup_policy": "compact"})

    route = {"type": "route", "topic": r"db.\1"}
    await run_once(
        cluster.bootstrap,
        define(Table, {"topic": "full", "count": 1}, transform=route, new_topics={"partitions": 3}),
    )
    async with Admin(cluster.bootstrap) as admin:
        for topic in await admin.describe_topics(["db.empty", "db.full"]):
            assert len(topic.partitions) == 3
            assert (await admin.describe_topic_settings(topic.name))["cleanup_policy"].value == "compact"


@pytest.mark.parametrize(
    "error", [Unavailable("503"), KeyError("bug"), asyncio.CancelledError(), SystemExit(1)]
)
async def test_any_failure_is_shown_and_retried(cluster, define, error):
    async with running(cluster.bootstrap, define(scripted(error, Batch([], 1)))) as run:
        status = await run.wait_for("retrying")
        assert status.attempts == 1 and status.next_try_ms > status.since_ms and status.traceback
        assert (await run.wait_for("running")).offset == 1


async def test_a_secret_is_never_shown_and_is_read_again_for_a_retry(cluster, define, tmp_path, caplog):
    (tmp_path / "secret").write_text("hunter2\n")
    config = {"topic": "t", "count": 0, "slot": tmp_path / "slot", "password": f"${{file:{tmp_path}/secret}}"}
    async with running(cluster.bootstrap, define(Guarded, config)) as run:
        status = await run.wait_for("retrying")
        logging.getLogger("library").error("with %s", "hunter2", exc_info=ValueError("hunter2"))
        (tmp_path / "secret").write_text("correct-horse\n")
        await run.wait_for("running")
    assert status.error == "PermissionError: wrong password '[hidden]'"
    assert "hunter2" not in repr(status) + caplog.text and "with [hidden]" in caplog.text


async def test_an_offsets_topic_that_retention_would_empty_is_refused(define):
    async with Cluster() as cluster:
        await cluster.create_topic("__connect_offsets", partitions=12)
        with pytest.raises(Refused, match="cleanup_policy=compact"):
            await run_once(cluster.bootstrap, define(Counter, {"topic": "t", "count": 1}))


async def test_parts_come_and_go(cluster, define):
    names = ["a"]

    class Changing(Counter):
        async def parts(self):
            return names

    async with running(
        cluster.bootstrap, define(Changing, {"topic": "t", "count": 1}, poll_interval_s=0.02)
    ) as run:
        await until(lambda: [(each.part, each.records) for each in run.statuses] == [("a", 1)])
        names[:] = ["b"]
        await until(lambda: [(each.part, each.records) for each in run.statuses] == [("b", 1)])


async def test_old_records_get_a_topic_that_keeps_them_or_a_warning(cluster, define):
    existing = await cluster.topic(settings={"retention_ms": "7d"})
    records = [Record(topic, b"", timestamp_ms=1_400_000_000_000) for topic in ("history", existing)]
    (status,) = await run_once(cluster.bootstrap, define(scripted(Batch(records, 1))))
    assert f"retention_ms of '{existing}'" in status.details["retention"]
    async with Admin(cluster.bootstrap) as admin:
        assert (await admin.describe_topic_settings("history"))["retention_ms"].value == "-1"
