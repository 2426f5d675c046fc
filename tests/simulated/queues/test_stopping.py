"""A stopping worker waits for a broker only while that keeps jobs from running again."""

import asyncio

import pytest

from streamkeep import Reject, Retry
from tests.simulated.queues.world import numbered, on_cluster


async def stop_without_broker(world, count, error=None):
    """Return the task of a worker whose jobs end just after it was stopped and its broker was killed."""

    async def handle(_job):
        await may_end.wait()
        if error:
            raise error

    async def work():
        async with queue:
            await queue.run(handle, concurrency=5)

    may_end, queue = asyncio.Event(), world.consumer(close_timeout_ms=40_000)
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
def test_the_last_outcomes_are_stored_if_a_broker_returns_within_the_close_timeout(error, outcome):
    async def story(world):
        working = await stop_without_broker(world, 3, error)
        await asyncio.sleep(20)
        await world.cluster.start_broker(1)
        await working
        assert (await world.admin.describe_queue("q")).outcomes[outcome] == 3

    on_cluster(story)


@pytest.mark.parametrize(("count", "limit_s"), [(0, 15), (3, 45)])
def test_a_worker_leaves_although_no_broker_returns(count, limit_s):
    async def story(world):
        working = await stop_without_broker(world, count)
        await asyncio.sleep(limit_s)
        assert working.done() and not working.exception()

    on_cluster(story)
