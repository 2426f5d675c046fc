"""`make bench ONLY=idle`: what idle queues and idle group members cost one broker, beside the last release.

One system runs at a time, with this version's SDK. The figures include the broker's own idle cost.
"""

import argparse
import asyncio
import os
from contextlib import AsyncExitStack
from typing import NamedTuple

from streamkeep import Admin, Client
from tests.bench.__main__ import WORK, resident_mib
from tests.bench.groups import subscribed
from tests.bench.lockstep import cpu_us
from tests.bench.peers.release import RELEASE, unpack_release
from tests.bench.peers.streamkeep import Streamkeep

QUEUES = 450
GROUPS = 500
MEMBERS = 4
AT_ONCE = 25
SETTLE_S = 6
IDLE_S = 12
"""A multiple of the heartbeats' intervals."""


class Cost(NamedTuple):
    percent: float
    descriptors: int
    mib: float

    def __str__(self):
        return f"{self.percent:.1f} % of a core, {self.descriptors} more descriptors, {self.mib:.0f} MiB more"


async def queues(_cluster, admin, _stack):
    """Queues without workers."""
    for first in range(0, QUEUES, AT_ONCE):
        numbers = range(first, min(first + AT_ONCE, QUEUES))
        await asyncio.gather(*(admin.create_queue(f"idle-{each}", "idle") for each in numbers))


async def members(cluster, _admin, stack):
    """Each member has a partition, and with it a fetch stream beside its session."""
    for first in range(0, GROUPS, AT_ONCE):
        groups = [f"idle-{each}" for each in range(first, min(first + AT_ONCE, GROUPS))]
        client = await stack.enter_async_context(Client(cluster.bootstrap))  # one has 1,000 streams
        await subscribed(stack, client, "idle", groups * MEMBERS)


ROWS = {"queues": queues, "members": members}


def descriptors(pid):
    return len(os.listdir(f"/proc/{pid}/fd"))  # noqa: PTH208


async def measure(cluster, populate):
    (broker,) = cluster.pids("broker")
    async with Admin(cluster.bootstrap) as admin, AsyncExitStack() as stack:
        await admin.create_topic("idle", partitions=MEMBERS)
        before_descriptors, before_mib = descriptors(broker), resident_mib([broker])
        await populate(cluster, admin, stack)
        await asyncio.sleep(SETTLE_S)
        before_us = cpu_us([broker])
        await asyncio.sleep(IDLE_S)
        percent = (cpu_us([broker]) - before_us) / IDLE_S / 10_000
        return Cost(percent, descriptors(broker) - before_descriptors, resident_mib([broker]) - before_mib)


def run(populate, variables):
    cluster = Streamkeep(WORK / "idle", environment=variables)
    try:
        cluster.start()
        return asyncio.run(measure(cluster, populate))
    finally:
        cluster.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", nargs="+", default=list(ROWS), choices=ROWS)
    parser.add_argument("--peers", default="release", choices=["release", "none"])
    arguments = parser.parse_args()
    titles = {"queues": f"{QUEUES} idle queues", "members": f"{GROUPS} idle groups of {MEMBERS}"}
    for row in arguments.rows:
        ours = run(ROWS[row], {})
        print(f"{titles[row]}: {ours}")
        if arguments.peers == "release":
            theirs = run(ROWS[row], unpack_release(WORK))
            print(f"  {RELEASE}: {theirs}")
            cpu, files = ours.percent / theirs.percent, ours.descriptors / theirs.descriptors
            print(f"  relative to {RELEASE}: {cpu:.2f} of the CPU time, {files:.2f} of the descriptors")


if __name__ == "__main__":
    main()
