"""A mirror that remembers the offsets which its source's failover has skipped, on two days.

    python skipped_offsets_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
It must run after registry_days.py, because a new registry starts at a random id after a failover.
"""

import asyncio
import sys
from contextlib import asynccontextmanager

from streamkeep import Admin, Producer
from streamkeep.mirror import Endpoint, LinkConfig, run_link

DAY, EAST, WEST, KAFKA = sys.argv[1:]
COPIED = {
    "name": "spare",
    "topics": ("crates", "packing.dead"),
    "exclude_topics": ("__schemas",),
    "groups": ("packing",),
}
TO_EAST = LinkConfig(source=Endpoint(WEST), destination=Endpoint(EAST), **COPIED)
TO_WEST = LinkConfig(source=Endpoint(EAST), destination=Endpoint(WEST), **COPIED)


async def send_three(bootstrap):
    async with Producer(bootstrap) as producer:
        for _ in range(3):
            await producer.send_and_wait("crates", b"crate")


@asynccontextmanager
async def mirroring(config, destination):
    """Run the link, and wait until it has copied what was written before."""
    link, now = asyncio.create_task(run_link(config)), asyncio.get_running_loop().time
    began = now()
    while True:
        links = [each for each in await destination.list_mirrors() if each.name == config.name]
        lags = [topic.lag_s for each in links for topic in each.topics]
        if len(lags) == len(config.topics) and all(lag is not None and lag < now() - began for lag in lags):
            break
        assert not link.done(), link.exception()
        await asyncio.sleep(0.1)
    yield
    link.cancel()
    await asyncio.gather(link, return_exceptions=True)


async def backlog(admin):
    info = await admin.describe_queue("packing")
    assert not info.may_count_gaps, info
    return info.backlog


async def monday(east, west):
    for topic in TO_EAST.topics:
        await west.create_topic(topic, partitions=1, settings={"retention_ms": -1})
    await west.create_queue("packing", "crates")
    await send_three(WEST)
    async with mirroring(TO_EAST, east):
        pass
    await east.failover(TO_EAST.name)
    await send_three(EAST)
    await east.failback(TO_EAST)
    async with mirroring(TO_WEST, west):
        assert await backlog(west) == 6


async def tuesday(east, west):
    assert (await backlog(east), await backlog(west)) == (6, 6)
    async with mirroring(TO_WEST, west):
        await west.switchover(TO_WEST)
    await send_three(WEST)
    while (count := await backlog(west)) < 9:
        await asyncio.sleep(0.1)
    assert count == 9, count


async def main():
    async with Admin(EAST) as east, Admin(WEST) as west:
        await {"monday": monday, "tuesday": tuesday}[DAY](east, west)


asyncio.run(main())
