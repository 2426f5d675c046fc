"""A queue's jobs keep their identities and their counts through an unplanned failover to a mirror."""

import asyncio
from collections import Counter

import pytest

from streamkeep import QueueConsumer
from streamkeep.mirror.operations.plans import DEFAULT_SKIP
from tests.simulated.mirror_operations.scenes import fail_over
from tests.simulator.regions import in_two_regions

END = 3 + DEFAULT_SKIP + 1


async def failed_over(regions):
    """Leave a finished, a dead, a waiting and a new job in the west, and return the first three's ids."""
    east, config = regions.east, regions.config("*")
    await east.admin.create_topic("jobs", partitions=1)
    await east.write("jobs", [b"done", b"dead", b"waiting"], headers=[[("a", b"1"), ("b", None)]] * 3)
    async with QueueConsumer(east.client, "jobs", queue="q") as queue:
        done, dead, waiting = await queue.take(3)
        await asyncio.gather(done.ack(), dead.reject(), waiting.release())
    await regions.stop_link(await regions.run_link(config))
    await regions.operate(fail_over, config)
    await regions.west.write("jobs", [b"new"])
    return done.id, dead.id, waiting.id


async def counts(region):
    await asyncio.sleep(3)  # The host hears of changes to the log with the leader's next heartbeat.
    info = await region.admin.describe_queue("q")
    names = ("backlog", "leased", "waiting", "acknowledged", "dead", "discarded", "expired", "superseded")
    return Counter({name: getattr(info, name) for name in names})


@in_two_regions
async def test_jobs_keep_their_ids_and_the_skipped_offsets_are_no_jobs(regions):
    async def note(job):
        ids[job.value] = job.id

    (done, dead, waiting), west, ids = await failed_over(regions), regions.west, {}
    assert await counts(west) == Counter(acknowledged=1, dead=1, waiting=1, backlog=1)
    assert await west.admin.redrive_queue("q") == 1
    async with QueueConsumer(west.client, "jobs", queue="q") as queue:
        await queue.run(note, until="empty")
    assert ids.pop(b"new") not in (done, dead, waiting)
    assert ids == {b"dead": dead, b"waiting": waiting}
    assert await counts(west) == Counter(acknowledged=4)


@pytest.mark.parametrize("loss", ["reset", "retention", "deletion"])
def test_the_skipped_offsets_are_not_counted_among_jobs_that_are_dropped(loss):
    @in_two_regions
    async def story(regions):
        await failed_over(regions)
        west = regions.west
        await counts(west)
        if loss == "reset":
            await west.admin.alter_group_offsets("q", {("jobs", 0): END})
        elif loss == "retention":
            (await west.admin.delete_records({("jobs", 0): END})).values_or_raise()
        else:
            await west.admin.delete_topic("jobs")
            await west.admin.delete_topic("q.dead")
        dropped = {
            "reset": Counter(dead=1, discarded=2),
            "retention": Counter(dead=1, expired=2),
            "deletion": Counter(expired=3),
        }
        assert await counts(west) == Counter(acknowledged=1) + dropped[loss]

    story()
