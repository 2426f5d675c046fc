"""Health warns of ready jobs that nobody takes, and of no jobs that wait on purpose or for a busy worker."""

import asyncio
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.problems import warnings
from streamctl.reports.workloads import workload_problems
from streamkeep import PauseQueue, Producer, QueueConsumer, Retry, Schedule
from streamkeep_broker.groups.queues.reader import TopicReader
from tests.simulated.mirror_operations.scenes import fail_over
from tests.simulated.queues.test_redefinition import restart
from tests.simulated.queues.test_share_sessions import ACCEPT, QUEUE, with_group
from tests.simulated.queues.world import numbered, on_cluster
from tests.simulator.regions import in_two_regions

NO_WORKERS, STALLED = [("queue-without-workers", "q")], [("queue-stalled", "q")]
DAY = timedelta(days=1)


async def warned(world):
    cluster = Cluster(world.client, world.admin, pytest.fail)
    topics = [each.name for each in await world.admin.list_topics()]
    found = await workload_problems(cluster, topics, [], timeout_s=30)
    return [(each.code, each.name) for each in warnings(found)]


async def stays_calm(world, seconds):
    for _ in range(seconds // 10):
        await asyncio.sleep(10)
        assert await warned(world) == []


async def warns_after_a_minute(world, expected):
    await stays_calm(world, 50)
    await asyncio.sleep(25)
    assert await warned(world) == expected


async def succeed(_job):
    pass


def taking(seconds):
    async def handler(_job):
        await asyncio.sleep(seconds)

    return handler


async def ends_with_a_worker(world, **options):
    async with world.working(succeed, **options):
        await asyncio.sleep(3)
        assert await warned(world) == []


@pytest.mark.parametrize("clock_ms", [0, -3_600_000, 3_600_000], ids=["right", "behind", "ahead"])
def test_jobs_without_a_worker_are_reported_whatever_their_producers_clock(clock_ms):
    async def story(world):
        await world.admin.create_queue("q", "t")
        await stays_calm(world, 70)
        await world.producer.send_and_wait("t", b"", timestamp_ms=world.client.clock.now_ms() + clock_ms)
        await warns_after_a_minute(world, NO_WORKERS)
        await ends_with_a_worker(world)

    on_cluster(story, partitions=3)


@pytest.mark.parametrize("order", [None, "key"])
def test_a_worker_that_hangs_is_reported(order):
    async def story(world):
        repaired = asyncio.Event()

        async def hang(_job):
            await repaired.wait()

        async with world.working(hang, concurrency=2, order=order):
            await world.send(numbered(5), keys=[b"same"] * 5)
            await warns_after_a_minute(world, STALLED)
            repaired.set()
            await world.drained()
            assert await warned(world) == []

    on_cluster(story)


def test_the_job_of_a_worker_that_has_died_is_reported():
    async def story(world):
        machine = world.spawn_worker("worker", taking(1_000), session_timeout_ms=10_000)
        await world.send([b""])
        await asyncio.sleep(2)
        machine.kill()
        await warns_after_a_minute(world, NO_WORKERS)
        await ends_with_a_worker(world)

    on_cluster(story)


@pytest.mark.parametrize(("count", "job_s"), [(1, 150), (5, 30)], ids=["one long job", "overdue backlog"])
def test_a_busy_worker_is_no_fault(count, job_s):
    async def story(world):
        async with world.working(taking(job_s)):
            await world.send(numbered(count), due=[timedelta(seconds=2)] * count)
            await stays_calm(world, 160)

    on_cluster(story)


def test_unread_jobs_for_later_and_markers_are_no_fault_but_a_ready_job_behind_them_is():
    async def story(world):
        await world.admin.create_queue("q", "t")
        async with Producer(world.client, transactional_id="shop") as producer:
            for _ in range(20):
                async with producer.transaction() as transaction:
                    await transaction.send("t", b"later", due=DAY)
        await stays_calm(world, 90)
        await world.send([b"later", b"now"], due=[DAY, None])
        await warns_after_a_minute(world, NO_WORKERS)
        await ends_with_a_worker(world)

    on_cluster(story)


@pytest.mark.parametrize("wait", ["delay", "due time", "backoff"])
def test_the_minute_begins_when_a_job_is_due(wait):
    async def story(world):
        options = {"delay_ms": 100_000} if wait == "delay" else {"order": "key"}
        await world.admin.create_queue("q", "t", **options)
        due = timedelta(seconds=100) if wait == "due time" else None
        await world.send([b"", b""], keys=[b"same"] * 2, due=[due] * 2)
        if wait == "backoff":

            async def fail(_job):
                raise Retry(after_ms=100_000)

            async with world.working(fail, **options):
                await world.described(lambda info: info.waiting and info.blocked)
        await stays_calm(world, 100)
        await warns_after_a_minute(world, NO_WORKERS)
        await ends_with_a_worker(world, **options)

    on_cluster(story)


def test_dead_letters_count_once_they_are_redriven():
    async def story(world):
        await world.send([b""])
        async with world.consumer() as queue:
            await (await queue.take()).reject()
        await stays_calm(world, 90)
        await world.admin.redrive_queue("q")
        await warns_after_a_minute(world, NO_WORKERS)
        await ends_with_a_worker(world)

    on_cluster(story)


def test_the_minute_begins_again_after_a_pause_and_on_a_new_host():
    async def story(world):
        await world.admin.create_queue("q", "t")
        await world.admin.pause_queue("q")
        await world.send([b""], due=[timedelta(seconds=1)])
        await stays_calm(world, 90)
        await world.admin.resume_queue("q")
        await warns_after_a_minute(world, NO_WORKERS)
        await restart(world)
        await warns_after_a_minute(world, NO_WORKERS)

    on_cluster(story)


@pytest.mark.parametrize("cause", ["rate", "handler's pause"])
def test_the_pace_is_no_fault(cause):
    async def story(world):
        async def pause(_job):
            raise PauseQueue(after_ms=200_000)

        await world.admin.create_queue("q", "t", rate="1/h" if cause == "rate" else None)
        async with world.working(succeed if cause == "rate" else pause):
            await world.send(numbered(5), due=[timedelta(seconds=1)] * 5)
            await stays_calm(world, 150)

    on_cluster(story)


def test_timers_without_a_worker_are_reported_with_their_missed_tick_unless_they_are_paused():
    async def story(world):
        schedules = [Schedule("beat", b"", every=timedelta(seconds=20))]
        async with world.working(succeed, schedules=schedules):
            await stays_calm(world, 70)
        await stays_calm(world, 110)
        await asyncio.sleep(40)
        assert await warned(world) == [("queue-without-workers", "q.schedules"), ("tick-missed", "q")]
        await world.admin.pause_queue("q.schedules")
        assert await warned(world) == []
        await world.admin.resume_queue("q.schedules")
        await ends_with_a_worker(world, schedules=schedules)

    on_cluster(story)


def test_a_share_group_is_reported_until_a_consumer_polls():
    async def story(group):
        world, session = SimpleNamespace(client=group.world.client(), admin=group.admin), group.session()
        await session.poll()
        await session.acknowledge({}, closes=True)
        await group.send(3)
        await warns_after_a_minute(world, [("queue-without-workers", QUEUE)])
        session = group.session()
        await session.poll(dict.fromkeys(await session.poll(), ACCEPT))
        assert await warned(world) == []

    with_group(story)


@in_two_regions
async def test_the_jobs_of_a_mirror_count_only_after_a_failover(regions):
    east, west, config = regions.east, regions.west, regions.config("*")
    await east.admin.create_topic("jobs", partitions=1)
    await east.write("jobs", [b"done", b"waiting", b"unread"])
    async with QueueConsumer(east.client, "jobs", queue="q") as queue:
        done, waiting = await queue.take(2)
        await asyncio.gather(done.ack(), waiting.release())
    await regions.stop_link(await regions.run_link(config))
    assert await west.admin.list_queues() == ["q"]
    await stays_calm(west, 90)
    await regions.operate(fail_over, config)
    await warns_after_a_minute(west, NO_WORKERS)


def test_jobs_for_later_are_searched_once_however_often_their_queue_is_described():
    async def story(world):
        await world.admin.create_queue("q", "t")
        for due in (DAY, timedelta(seconds=150), DAY):
            await world.send([b"later"], due=[due])
        await stays_calm(world, 40)
        with patch.object(TopicReader, "old_frame", side_effect=AssertionError("a batch was read again")):
            await stays_calm(world, 110)
        await warns_after_a_minute(world, NO_WORKERS)

    on_cluster(story)
