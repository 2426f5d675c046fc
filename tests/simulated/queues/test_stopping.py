"""A stopping worker finishes its jobs, and waits for a broker only if they would run again."""

import asyncio
from contextlib import suppress

import pytest

from streamkeep import Reject, Retry
from tests.simulated.queues.world import numbered, on_cluster


async def stop_without_broker(world, count, error=None, **options):
    """Return the task of a worker whose jobs end just after it was stopped and its broker was killed."""

    async def handle(_job):
        await may_end.wait()
        if error:
            raise error

    async def work():
        async with queue:
            await queue.run(handle, concurrency=5)

    may_end, queue = asyncio.Event(), world.consumer(**options)
    await world.admin.create_queue("q", "t")
    await world.send(numbered(count))
    working = asyncio.create_task(work())
    await world.described(lambda info: info.members and info.leased == count)
    await asyncio.sleep(1)
    queue.stop()
    world.cluster.brokers[1].kill()
    may_end.set()
    return working


@pytest.mark.parametrize(("error", "outcome"), [(None, "acknowledged"), (Retry, "retried"), (Reject, "dead")])
def test_the_last_outcomes_are_stored_if_a_broker_returns_within_minutes(error, outcome):
    async def story(world):
        working = await stop_without_broker(world, 3, error)
        await asyncio.sleep(120)
        await world.cluster.start_broker(1)
        await working
        assert (await world.admin.describe_queue("q")).outcomes[outcome] == 3

    on_cluster(story)


@pytest.mark.parametrize(("count", "timeout_ms", "limit_s"), [(0, None, 15), (3, 40_000, 45), (3, None, 320)])
def test_a_worker_leaves_although_no_broker_returns(count, timeout_ms, limit_s):
    async def story(world):
        working = await stop_without_broker(world, count, close_timeout_ms=timeout_ms)
        await asyncio.sleep(limit_s)
        assert working.done() and not working.exception()

    on_cluster(story)


def test_a_stopping_worker_finishes_a_long_job_and_takes_no_other():
    async def story(world):
        async def handle(job):
            started.append(job.offset)
            await asyncio.sleep(120)

        started = []
        await world.send(numbered(2))
        async with world.working(handle):
            await world.until(lambda: started)
        assert (started, (await world.admin.describe_queue("q")).acknowledged) == ([0], 1)

    on_cluster(story)


def test_a_stopping_worker_does_not_wait_for_a_handler_that_ignores_its_time_limit():
    async def story(world):
        async def handle(job):
            started.append(job.offset)
            while not may_end.is_set():
                with suppress(asyncio.CancelledError):
                    await may_end.wait()

        started, may_end = [], asyncio.Event()
        await world.send(numbered(1))
        async with asyncio.timeout(30), world.working(handle, max_processing_ms=10_000):
            await world.until(lambda: started)
        may_end.set()
        assert (await world.admin.describe_queue("q")).outcomes["retried"] == 1

    on_cluster(story)
