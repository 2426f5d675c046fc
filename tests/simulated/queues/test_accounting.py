"""Each job has one identity, is counted somewhere, and takes bounded memory: in virtual time."""

import asyncio
import os

import pytest

from streamkeep import Consumer, Producer, QueueConsumer, Reject
from streamkeep.admin.queues import alter_queue, is_empty
from streamkeep.errors import (
    GroupNotEmptyError,
    InconsistentGroupProtocolError,
    InvalidRequestError,
    LeaseLostError,
    StreamkeepError,
)
from streamkeep.queues import demand
from streamkeep.queues.copies import RawJob
from streamkeep.topic_partition import TopicPartition
from streamkeep_broker.groups.queues import links
from streamkeep_broker.groups.queues.letters import Letters
from streamkeep_broker.groups.queues.state import WAITING, Cursor, Header, Range, encode
from streamkeep_broker.streaming.stream_service import ResponseSender
from streamkeep_common.limits import KIB
from streamkeep_proto.v1.groups_pb2 import MemberResponse
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest, JoinQueue, RestoreQueue
from tests.simulated.queues.world import numbered, on_cluster

DAY_MS = 86_400_000


async def reject_all(world, count, **options):
    async with world.consumer(**options) as queue:
        for _ in range(count):
            await (await queue.take(1)).reject()


@pytest.mark.parametrize("settings", [None, {"retention_ms": "1d"}])
def test_a_job_keeps_its_id_through_retries_and_redrives_and_shares_it_with_no_other(settings):
    async def story(world):
        if settings:
            await world.admin.create_topic("q.dead", partitions=1, settings=settings)
        await world.send([b"same", b"same"])
        async with world.consumer() as queue:
            (first,) = await queue.take(1)
            await first.ack()
            ids = []
            for settle in ("retry", "reject", "reject", "ack"):
                (job,) = await queue.take(1)
                ids.append(job.id)
                await getattr(job, settle)()
                await world.admin.redrive_queue("q")
        await world.admin.delete_topic("t")
        await world.admin.create_topic("t", partitions=1)
        async with Producer(world.client) as world.producer, world.consumer() as queue:
            await world.send([b"same"])
            (successor,) = await queue.take(1)
        assert ids == [ids[0]] * 4
        assert len({first.id, ids[0], successor.id}) == 3

    on_cluster(story)


def test_jobs_at_one_position_that_differ_only_in_a_header_have_different_ids():
    def id_with(*headers):
        return RawJob("t", 0, 0, 1_000, None, b"", headers, 1, is_redriven=False).id

    assert len({id_with(), id_with(("task", b"a")), id_with(("task", b"b")), id_with(("taska", b""))}) == 4
    assert id_with(("task", None)) == id_with(("task", b""), ("error.cause", b"rejected"))


@pytest.mark.parametrize("settings", [{}, {"retention_ms": "-1", "timestamp_before_max_ms": "1h"}])
def test_the_letter_of_an_old_job_is_as_young_as_its_topic_needs(settings):
    async def story(world):
        await world.admin.create_topic("q.dead", partitions=1, settings=settings)
        began_ms = world.client.clock.now_ms()
        await world.send([b"old"], timestamps_ms=[began_ms - 8 * DAY_MS])
        await reject_all(world, 1)
        (letter,) = await world.read("q.dead")
        assert letter.timestamp_ms >= began_ms
        assert int(dict(letter.headers)["error.timestamp"]) == began_ms - 8 * DAY_MS

    on_cluster(story, settings={"retention_ms": "-1"})


def test_letters_that_are_deleted_before_anybody_deals_with_them_count_as_expired():
    async def story(world):
        await world.send(numbered(4))
        await reject_all(world, 4)
        assert await world.admin.discard_dead_letters("q", until=1) == 1
        (await world.admin.delete_records({("q.dead", 0): 3})).values_or_raise()
        info = await world.described(lambda info: info.expired)
        assert (info.discarded, info.expired, info.dead, info.acknowledged) == (1, 2, 1, 0)

    on_cluster(story)


@pytest.mark.parametrize("has_read_them", [True, False])
def test_the_letters_of_a_deleted_topic_count_as_expired(has_read_them, monkeypatch):
    async def story(world):
        await world.send(numbered(6))
        await reject_all(world, 3)
        assert await world.admin.discard_dead_letters("q", until=1) == 1
        assert await world.admin.redrive_queue("q", until=2) == 1
        async with world.consumer() as queue:
            while jobs := await queue.take(timeout_ms=2_000):
                await jobs.postpone(after_ms=DAY_MS)
        if not has_read_them:
            monkeypatch.setattr(Letters, "count", lambda *_arguments: 0)
        await world.send(numbered(2))
        await reject_all(world, 2)
        await world.admin.delete_topic("q.dead")
        info = await world.described(lambda info: info.expired)
        assert (info.discarded, info.expired, info.waiting, info.dead, info.backlog) == (1, 4, 3, 0, 0)

    on_cluster(story)


@pytest.mark.parametrize("order", [None, "key"])
def test_jobs_that_a_reset_skips_or_a_deleted_topic_takes_along_are_counted(order):
    async def story(world):
        await world.send(numbered(8), keys=[b"a", b"b"] * 4)
        async with world.consumer(order=order) as queue:
            await (await queue.take(1)).ack()
            await (await queue.take(3)).postpone(after_ms=DAY_MS)
            await queue.take(timeout_ms=1_000)
        await world.admin.alter_group_offsets("q", {("t", 0): 5})
        assert (await world.admin.describe_queue("q")).discarded == 4
        async with world.consumer(order=order) as queue:
            await queue.take(3)
        await world.send(numbered(2))
        await asyncio.sleep(1)
        await world.admin.delete_topic("t")
        info = await world.described(lambda info: info.expired)
        assert (info.acknowledged, info.discarded, info.expired, info.waiting + info.blocked) == (1, 4, 5, 0)

    on_cluster(story)


@pytest.mark.parametrize(("offset", "discarded"), [(0, 0), (6, 2), (1_000, 6)])
def test_a_reset_counts_only_the_jobs_that_exist(offset, discarded):
    async def story(world):
        await world.send(numbered(10))
        async with world.consumer() as queue:
            await (await queue.take(4)).ack()
        (await world.admin.delete_records({("t", 0): 4})).values_or_raise()
        await asyncio.sleep(3)
        for _ in range(2):
            await world.admin.alter_group_offsets("q", {("t", 0): offset})
            await asyncio.sleep(3)
            info = await world.admin.describe_queue("q")
            assert (info.discarded, info.backlog, info.expired) == (discarded, 6 - discarded, 0)

    on_cluster(story)


def test_a_job_from_a_deleted_dead_letter_topic_cannot_settle_the_next_one_at_its_offset():
    async def story(world):
        await world.send([b"old"])
        await reject_all(world, 1)
        await world.admin.redrive_queue("q")
        async with world.consumer() as queue:
            (old,) = await queue.take(1)
            await world.admin.delete_topic("q.dead")
            await world.described(lambda info: not info.leased)
            await world.send([b"new"])
            await (await queue.take(1)).reject()
            await world.admin.redrive_queue("q")
            (new,) = await queue.take(1)
            with pytest.raises(LeaseLostError):
                await old.ack()
            await new.retry()
            assert (await queue.take(1)).values == [b"new"]

    on_cluster(story)


@pytest.mark.parametrize("limit", ["1KiB", "16KiB", "128KiB"])
def test_a_letter_is_cut_to_fit_its_topic(limit):
    async def story(world):
        await world.admin.create_topic("q.dead", partitions=1, settings={"max_batch_bytes": limit})
        await world.send([os.urandom(200 * KIB), b"small"])
        async with world.consumer() as queue:
            jobs = [*await queue.take(1), *await queue.take(1)]
            await asyncio.gather(jobs[0].reject(os.urandom(2_000).hex()), jobs[1].reject())
        letters = {
            dict(each.headers)["error.offset"]: dict(each.headers) for each in await world.read("q.dead")
        }
        assert ("error.truncated" in letters[b"0"], "error.truncated" in letters[b"1"]) == (True, False)

    on_cluster(story)


def test_a_letter_keeps_a_null_header():
    async def story(world):
        await world.send([b"job"], headers=[[("null", None), ("empty", b"")]])
        await reject_all(world, 1)
        await world.admin.redrive_queue("q")
        async with world.consumer() as queue:
            (job,) = await queue.take()
        assert job.headers[:2] == [("null", b""), ("empty", b"")]
        assert job.__reduce__()[1][0].headers[:2] == [("null", None), ("empty", b"")]

    on_cluster(story)


def test_a_worker_whose_letters_are_refused_stops_and_says_why():
    async def story(world):
        async def reject(job):
            raise Reject

        await world.admin.create_topic("q.dead", partitions=1, settings={"cleanup_policy": "compact"})
        await world.send([b"without the key that a compacted topic requires"])
        async with world.consumer() as queue:
            with pytest.raises(StreamkeepError, match="key"):
                await queue.run(reject)
        assert (await world.admin.describe_queue("q")).waiting == 1

    on_cluster(story)


def test_queues_that_share_a_dead_letter_topic_count_and_redrive_only_their_own_letters():
    async def story(world):
        await world.send(numbered(3))
        async with (
            QueueConsumer(world.client, "t", queue="other", dead_letters="q.dead") as other,
            world.consumer() as queue,
        ):
            for _ in range(3):
                await (await other.take(1)).reject()
                (job,) = await queue.take(1)
                await (job.reject() if job.offset == 1 else job.ack())
            await asyncio.sleep(2)
            assert [(await world.admin.describe_queue(each)).dead for each in ("q", "other")] == [1, 3]
            assert await world.admin.redrive_queue("q") == 1
            jobs = await queue.take()
            assert [dict(job.headers)["error.queue"] for job in jobs] == [b"q"]
            await jobs.ack()
            assert not await queue.take(timeout_ms=3_000)
        assert (await world.drained()).acknowledged == 3

    on_cluster(story)


def test_a_queue_that_is_created_again_has_none_of_its_predecessors_letters():
    async def story(world):
        await world.send(numbered(2))
        await reject_all(world, 2)
        await world.admin.delete_queue("q")
        await world.admin.create_queue("q", "t")
        await reject_all(world, 1)
        assert await world.admin.redrive_queue("q") == 1

    on_cluster(story)


def test_a_consumers_commit_does_not_move_a_queue():
    async def story(world):
        await world.admin.create_queue("q", "t")
        await world.send(numbered(5))
        async with Consumer(world.client, group="q") as consumer:
            await consumer.assign({("t", 0): 0})
            with pytest.raises(InconsistentGroupProtocolError, match="is a queue"):
                await consumer.commit({("t", 0): 5})
        async with world.consumer() as queue:
            assert (await queue.take(1)).offsets == [0]

    on_cluster(story)


def test_a_description_says_why_jobs_will_not_be_delivered():
    async def story(world):
        await world.admin.create_queue("q", "t", delay_ms=30 * DAY_MS)
        async with Producer(world.client, transactional_id="p") as slow, slow.transaction() as transaction:
            await transaction.send_and_wait("t", b"undecided")
            await world.send(numbered(5))
            info = await world.described(lambda info: info.backlog == 6)
        assert info.undecided == 6
        assert "retention_ms" in info.problems[0]

    on_cluster(story)


def test_a_queue_is_not_empty_while_a_job_waits_behind_an_open_transaction():
    async def story(world):
        partitions = [TopicPartition("t", 0)]
        await world.admin.create_queue("q", "t")
        await asyncio.sleep(3)
        assert await is_empty(world.client, "q", partitions)
        async with Producer(world.client, transactional_id="p") as slow, slow.transaction() as transaction:
            await transaction.send_and_wait("t", b"undecided")
            await world.send([b"job"])
            assert not await is_empty(world.client, "q", partitions)

    on_cluster(story)


# --- memory ---


def test_a_worker_holds_few_bytes_of_jobs_that_it_has_not_started(monkeypatch):
    monkeypatch.setattr(demand, "MAX_UNSTARTED_BYTES", 100 * KIB)

    async def story(world):
        async with Producer(world.client, compression="zstd") as world.producer:
            for _ in range(10):
                await world.send([bytes(10 * KIB)] * 10)
        taken = 0
        async with world.consumer() as queue:
            while taken < 100:
                jobs = await queue.take(500)
                taken += len(jobs)
                await asyncio.sleep(0.2)
                assert max(len(jobs), queue.metrics().unstarted) <= 11

    on_cluster(story)


@pytest.mark.parametrize("part", ["key", "value", "header"])
def test_the_large_jobs_of_a_batch_count_with_their_own_size(part, monkeypatch):
    monkeypatch.setattr(demand, "MAX_UNSTARTED_BYTES", 25 * KIB)
    large = [bytes(10 * KIB)] + [b""] * 19
    small = [b""] * 20

    async def story(world):
        for _ in range(10):
            await world.send(
                large if part == "value" else small,
                keys=large if part == "key" else None,
                headers=[[("name", each)] for each in large] if part == "header" else None,
            )
        async with world.consumer() as queue:
            while jobs := await queue.take(500, timeout_ms=1_000):
                await asyncio.gather(*(job.postpone(after_ms=60_000) for job in jobs if not job.offset % 20))
                await jobs.ack()
        await asyncio.sleep(61)
        async with world.consumer() as queue:
            assert len(await queue.take(500)) <= 3

    on_cluster(story)


def test_a_host_buffers_few_bytes_for_a_worker_that_does_not_read(monkeypatch):
    monkeypatch.setattr(links, "MEMBER_UNSENT_BYTES", 50 * KIB)

    may_write = asyncio.Event()

    async def stall(sender, message, send=ResponseSender.send):
        if isinstance(message, MemberResponse) and message.queue.leases:
            await may_write.wait()
        await send(sender, message)

    monkeypatch.setattr(ResponseSender, "send", stall)

    async def story(world):
        async with world.consumer() as queue:
            taking = asyncio.create_task(queue.take(500))
            await world.send([os.urandom(10 * KIB)] * 100)
            await asyncio.sleep(1)
            assert 0 < (await world.admin.describe_queue("q")).leased <= 6
            may_write.set()
            await taking
            await world.described(lambda info: info.leased == 100)

    on_cluster(story)


# --- state from another cluster ---


async def restore(world, rows, cursors, **options):
    definition = (await world.admin.describe_queue("q")).definition
    queue = JoinQueue(definition=definition, topic_id=(await world.admin.describe_topic("t")).topic_id)
    state = encode(Header(acknowledged=3), cursors, {}, rows)
    await alter_queue(
        world.client, AlterQueueRequest(queue="q", restore=RestoreQueue(queue=queue, state=state, **options))
    )


def test_a_restored_queue_delivers_only_what_was_unfinished():
    async def story(world):
        await world.send(numbered(5))
        await world.admin.create_queue("q", "t")
        state = [Range(0, 1, 2, WAITING, failures=4)], {0: Cursor(4)}
        await restore(world, *state, validate_only=True)
        assert (await world.admin.describe_queue("q")).acknowledged == 0
        await restore(world, *state)
        assert (await world.admin.list_group_offsets(["q"]))["q"]["t", 0].offset == 1
        async with world.consumer() as queue:
            jobs = [*await queue.take(1), *await queue.take(1)]
            assert sorted((job.offset, job.delivery_count) for job in jobs) == [(1, 5), (4, 1)]
            with pytest.raises(GroupNotEmptyError):
                await restore(world, *state)

    on_cluster(story)


def test_a_state_that_no_queue_could_have_is_not_restored():
    async def story(world):
        await world.admin.create_queue("q", "t")
        for rows, cursors in (
            ([Range(0, 0, 9, WAITING)], {0: Cursor(4)}),
            ([Range(0, 0, 2, WAITING), Range(0, 1, 3, WAITING)], {0: Cursor(4)}),
            ([Range(0, 0, 1, 1)], {0: Cursor(4)}),
            ([Range(0, 0, 1, WAITING, key=7)], {0: Cursor(4)}),
            ([], {1: Cursor(4)}),
            ([], {0: Cursor(-5)}),
        ):
            with pytest.raises(InvalidRequestError, match="cannot be restored"):
                await restore(world, rows, cursors)
        assert (await world.admin.describe_queue("q")).acknowledged == 0

    on_cluster(story)


@pytest.mark.parametrize("waits_for", ["a worker", "its retry", "its delay"])
def test_a_job_that_compaction_removes_while_it_waits_is_not_delivered_from_the_cache(waits_for):
    async def story(world):
        await world.send([b"deleted"], keys=[b"gone"])
        delay_ms = 200_000 if waits_for == "its delay" else None
        await world.admin.create_queue("q", "t", delay_ms=delay_ms)
        if waits_for != "a worker":
            async with world.consumer(delay_ms=delay_ms) as queue:
                for job in await queue.take(1, timeout_ms=2_000):
                    await job.retry(after_ms=200_000)
        await asyncio.sleep(2)
        await world.send([None, b"last"], keys=[b"gone", b"last"])
        await asyncio.sleep(210)
        assert [record.value for record in await world.read("t")] == [b"last"]
        assert (await world.admin.describe_queue("q")).oldest.timestamp_ms

        values = []
        async with world.consumer(delay_ms=delay_ms) as queue:
            while jobs := await queue.take(10, timeout_ms=2_000):
                values += [job.value for job in jobs]
                await jobs.ack()
        assert values == [b"last"]
        info = await world.drained()
        assert (info.acknowledged, info.superseded) == (1, 2)

    settings = {"cleanup_policy": "compact", "max_compaction_lag_ms": "5s", "delete_retention_ms": "10s"}
    on_cluster(story, settings=settings)
