"""Queues in trouble, and handlers that end badly: the real servers and the real SDK, in virtual time."""

import asyncio
from contextlib import suppress

import pytest

from streamkeep import Consumer, QueueConsumer, Retry
from streamkeep.errors import (
    GroupNotEmptyError,
    InconsistentGroupProtocolError,
    StreamkeepError,
    UnknownGroupError,
    UnknownTopicError,
)
from streamkeep_broker.groups.queues import dispatcher, state
from streamkeep_broker.groups.queues.frames import FrameCache
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.simulated.queues.world import numbered, on_cluster


async def ignore(job):
    pass


def test_a_deleted_topic_ends_the_workers_and_its_successor_is_read_from_the_start():
    async def story(world):
        await world.send(numbered(5))
        async with world.consumer() as queue:
            running = asyncio.create_task(queue.run(ignore))
            await world.drained()
            await world.admin.delete_topic("t")
            with pytest.raises(UnknownTopicError, match="was deleted"):
                await running
        assert (await world.admin.describe_queue("q")).problems == ["topic t does not exist"]
        with pytest.raises(UnknownTopicError):
            await world.consumer().__aenter__()
        await world.admin.create_topic("t", partitions=1)
        await world.send([b"again"])
        async with world.consumer() as queue:
            assert (await queue.take()).offsets == [0]

    on_cluster(story)


def test_records_that_retention_takes_are_counted_and_logged(caplog):
    async def story(world):
        await world.send(numbered(10))
        async with world.consumer() as queue:
            first, second = await queue.take(2)
            await first.retry(after_ms=60_000)
            await second.ack()
        (await world.admin.delete_records({("t", 0): 6})).values_or_raise()
        await world.described(lambda info: info.expired == 5)
        async with world.consumer() as queue:
            assert (await queue.take(1)).offsets == [6]

    on_cluster(story)
    assert "queue q never finished 5 records of t-0" in caplog.text


def test_a_new_queue_reports_no_problem_with_records_that_were_deleted_before_it():
    async def story(world):
        await world.send(numbered(10))
        (await world.admin.delete_records({("t", 0): 6})).values_or_raise()
        await world.admin.create_queue("late", topic="t")
        for _ in range(20):
            assert (await world.admin.describe_queue("late")).problems == []
        while (info := await world.admin.describe_queue("late")).is_incomplete:
            await asyncio.sleep(0.01)
        assert (info.backlog, info.problems) == (4, [])

    on_cluster(story)


def test_a_job_stays_leased_while_its_dead_letter_cannot_be_written(caplog):
    async def story(world):
        await world.admin.create_topic("q.dead", partitions=1, settings={"cleanup_policy": "compact"})
        await world.send([b"without the key that a compacted topic requires"])
        async with world.consumer() as queue:
            (job,) = await queue.take()
            with pytest.raises(StreamkeepError, match="key"):
                await job.reject("bad")
            await asyncio.sleep(30)
            assert (await world.admin.describe_queue("q")).leased == 1
            await world.admin.delete_topic("q.dead")
            await world.drained()
        assert len(await world.read("q.dead")) == 1

    on_cluster(story)
    assert "cannot write the dead letter for offset 0 of t-0" in caplog.text


def test_a_queue_has_one_definition_and_is_not_a_consumer_group():
    async def story(world):
        await world.admin.create_queue("q", "t", order="key")
        with pytest.raises(InconsistentGroupProtocolError, match=r"has .*order='key'.* not .*order=None"):
            await world.consumer().__aenter__()
        async with Consumer(world.client, group="q") as consumer:
            with pytest.raises(InconsistentGroupProtocolError, match="workers of a queue"):
                await join_and_poll(consumer)
        await world.admin.alter_group_offsets("g", {("t", 0): 0})
        with pytest.raises(InconsistentGroupProtocolError, match="consumer group"):
            await QueueConsumer(world.client, "t", queue="g").__aenter__()
        with pytest.raises(UnknownGroupError, match="no queue g"):
            await world.admin.delete_queue("g")
        async with world.consumer(order="key"):
            with pytest.raises(GroupNotEmptyError):
                await world.admin.delete_queue("q")

    async def join_and_poll(consumer):
        await consumer.subscribe("t")
        await consumer.next_batches()

    on_cluster(story)


def test_failing_jobs_beyond_the_limit_are_reported_and_none_is_lost(monkeypatch):
    """The limits and the cache are scaled down here. `make trial NAME=queues` fails a million jobs."""
    limits = dispatcher.Limits(ranges=200, records=300)
    monkeypatch.setattr(dispatcher, "Limits", lambda: limits)
    monkeypatch.setattr(FrameCache.__init__, "__defaults__", (1,))

    async def story(world):
        done, is_broken = [], True

        async def handle(job):
            if is_broken:
                raise Retry
            done.append(job.offset)

        for _ in range(10):
            await world.send(numbered(100))
        async with world.working(handle, concurrency=10, max_failures=None):
            assert (await world.described(lambda info: info.is_at_limit)).backlog > 0
            is_broken = False
            assert not (await world.drained()).is_at_limit
        assert sorted(done) == list(range(1_000))

    on_cluster(story)


def test_a_broker_that_takes_over_a_full_queue_keeps_serving_its_other_tasks(monkeypatch):
    """A broker that blocks its event loop misses heartbeats and is fenced, and so is each successor."""
    limits, steps = dispatcher.Limits(turn_records=20), [0]
    monkeypatch.setattr(dispatcher, "Limits", lambda: limits)
    monkeypatch.setattr(state, "ROWS_PER_STEP", 20)

    def counted(method):
        def call(*arguments):
            if not steps[-1]:
                asyncio.get_running_loop().call_soon(steps.append, 0)
            steps[-1] += 1
            return method(*arguments)

        return call

    async def story(world):
        async def handle(job):
            if job.delivery_count == 1:
                raise Retry(after_ms=20_000 + job.offset % 2)  # Each job becomes a separate range.

        await world.send(numbered(1_000))
        async with world.working(handle, concurrency=10):
            await world.described(lambda info: info.waiting == 1_000)
        await asyncio.sleep(25)
        for name in ("_overwrite", "at"):
            monkeypatch.setattr(state.QueueState, name, counted(getattr(state.QueueState, name)))
        world.cluster.brokers[await world.host()].kill()
        async with world.working(handle, concurrency=10):
            await world.drained()

    on_cluster(story, nodes=3)
    assert sum(steps) > 1_000
    assert max(steps) < 200, "the most operations on ranges without yielding to the event loop"


def test_after_an_unclean_election_the_records_that_replace_lost_ones_are_delivered():
    async def story(world):
        await world.admin.create_queue("q", "t")
        leader, stale = sorted(set(range(1, 6)) - set(await offsets_replicas(world)))
        await world.admin.reassign_partitions({("t", 0): [leader, stale]})
        await world.admin.wait_until_moved()
        await world.send([b"kept"])
        world.cluster.brokers[stale].kill()
        await world.send([b"lost", b"lost"])
        values = []

        async def handle(job):
            values.append(job.value)

        async with world.working(handle):
            await world.drained()
            world.cluster.brokers[leader].kill()
            await world.cluster.start_broker(stale)
            await world.send([b"new"] * 3)
            await world.until(lambda: len(values) == 6)
        assert values == [b"kept", b"lost", b"lost", b"new", b"new", b"new"]

    async def offsets_replicas(world):
        return (await world.admin.describe_topic(OFFSETS_TOPIC)).partitions[partition_of_group("q")].replicas

    on_cluster(story, nodes=5, settings={"min_insync_replicas": 1, "unclean_leader_election": "on"})


# --- handlers ---


async def raises(job):
    raise OSError("failed")


async def cancels_itself(job):
    asyncio.current_task().cancel()
    await asyncio.sleep(1)


async def hangs(job):
    await asyncio.Event().wait()


async def hides_its_cancellation(job):
    with suppress(asyncio.CancelledError):
        await asyncio.Event().wait()


@pytest.mark.parametrize("handler", [raises, cancels_itself, hangs, hides_its_cancellation])
def test_a_handler_that_fails_or_times_out_does_not_acknowledge(handler):
    async def story(world):
        await world.send([b"job"])
        async with world.working(handler, max_processing_ms=2_000, max_failures=2):
            await world.described(lambda info: info.dead == 1)
        assert dict((await world.read("q.dead"))[0].headers)["error.deliveries"] == b"2"

    on_cluster(story)


@pytest.mark.parametrize("handler", [hangs, hides_its_cancellation])
@pytest.mark.parametrize("ending", ["stop", "cancel"])
def test_a_handler_that_is_interrupted_hands_its_job_back_uncounted(handler, ending):
    async def story(world):
        await world.send([b"job"])
        async with world.consumer(close_timeout_ms=3_000) as queue:
            running = asyncio.create_task(queue.run(handler))
            await world.described(lambda info: info.leased)
            await asyncio.sleep(1)
            queue.stop() if ending == "stop" else running.cancel()
            await asyncio.wait([running])
        async with world.consumer() as queue:
            assert [job.delivery_count for job in await queue.take()] == [1]

    on_cluster(story)


def test_stop_lets_running_handlers_finish():
    async def story(world):
        done = []

        async def handle(job):
            queue.stop()
            await asyncio.sleep(10)
            done.append(job.offset)

        await world.send(numbered(5))
        async with world.consumer() as queue:
            await queue.run(handle)
        async with world.consumer() as queue:
            assert (done, (await queue.take(1)).offsets) == ([0], [1])

    on_cluster(story)


def test_taken_jobs_count_as_failed_if_an_exception_closes_the_consumer():
    async def story(world):
        async def crash():
            async with world.consumer() as queue:
                await queue.take()
                raise KeyError

        await world.send([b"job"])
        with pytest.raises(KeyError):
            await crash()
        async with world.consumer() as queue:
            (job,) = await queue.take()
            assert job.delivery_count == 2
            await job.ack()
            await job.ack()
            with pytest.raises(RuntimeError, match="already acknowledged"):
                await job.retry()

    on_cluster(story)


def test_a_handler_that_cancels_its_own_task_does_not_fail_the_next_job():
    async def story(world):
        deliveries = []

        async def handle(job):
            deliveries.append(job.offset)
            if job.offset % 2:
                await asyncio.sleep(0)
            else:
                asyncio.current_task().cancel()

        await world.send(numbered(50))
        async with world.consumer() as queue:
            await queue.run(handle, concurrency=1, until="empty")
        assert deliveries == list(range(50))

    on_cluster(story)
