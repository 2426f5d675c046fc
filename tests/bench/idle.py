"""`make bench ONLY=idle`: what idle queues, members and readers cost one broker, beside the last release.

Both systems are filled with this version's SDK, and then idle side by side. The figures include the broker's
own idle cost.
"""

import argparse
import asyncio
import os
from contextlib import AsyncExitStack, ExitStack
from typing import NamedTuple

from streamkeep import Admin, Client, Producer
from tests.bench.__main__ import WORK, resident_mib
from tests.bench.groups import subscribed
from tests.bench.lockstep import cpu_us
from tests.bench.peers.release import RELEASE, unpack_release
from tests.bench.peers.streamkeep import Streamkeep

QUEUES = 450
GROUPS = 500
MEMBERS = 4
TOPICS = 300
PARTITIONS = 10
READERS = 1_000
AT_ONCE = 25
SETTLE_S = 6
IDLE_S = 12
"""A multiple of the heartbeats' intervals."""
RETENTION_CHECK_S = 300
"""The brokers' default. A window of this length contains one check."""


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


async def readers(cluster, admin, _stack):
    """Each partition has a record, which stopped groups have yet to read."""
    topics = [f"unread-{each}" for each in range(TOPICS)]
    async with Producer(cluster.bootstrap) as producer:
        for topic in topics:
            await admin.create_topic(topic, partitions=PARTITIONS)
            for partition in range(PARTITIONS):
                await producer.send(topic, b"unread", partition=partition)
    for number in range(READERS):
        offsets = {(topics[number % TOPICS], partition): 0 for partition in range(PARTITIONS)}
        await admin.alter_group_offsets(f"stopped-{number}", offsets)


ROWS = {"queues": queues, "members": members, "readers": readers}


def descriptors(pid):
    return len(os.listdir(f"/proc/{pid}/fd"))  # noqa: PTH208


async def measure(clusters, populate):
    """Return the cost in each cluster."""
    brokers = [pid for cluster in clusters for pid in cluster.pids("broker")]
    idle_s = RETENTION_CHECK_S if populate is readers else IDLE_S
    async with AsyncExitStack() as stack:
        empty = {}
        for cluster, broker in zip(clusters, brokers, strict=True):
            admin = await stack.enter_async_context(Admin(cluster.bootstrap))
            await admin.create_topic("idle", partitions=MEMBERS)
            empty[broker] = descriptors(broker), resident_mib([broker])
            await populate(cluster, admin, stack)
        await asyncio.sleep(SETTLE_S)
        before_us = {broker: cpu_us([broker]) for broker in brokers}
        await asyncio.sleep(idle_s)
        return [
            Cost(
                (cpu_us([broker]) - before_us[broker]) / idle_s / 10_000,
                descriptors(broker) - empty_descriptors,
                resident_mib([broker]) - empty_mib,
            )
            for broker, (empty_descriptors, empty_mib) in empty.items()
        ]


def run(populate, environments):
    clusters = [Streamkeep(WORK / f"idle-{n}", environment=each) for n, each in enumerate(environments)]
    with ExitStack() as stack:
        for cluster in clusters:
            stack.callback(cluster.stop)
            cluster.start()
        return asyncio.run(measure(clusters, populate))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", nargs="+", default=list(ROWS), choices=ROWS)
    parser.add_argument("--peers", default="release", choices=["release", "none"])
    arguments = parser.parse_args()
    titles = {
        "queues": f"{QUEUES} idle queues",
        "members": f"{GROUPS} idle groups of {MEMBERS}",
        "readers": f"{TOPICS * PARTITIONS:,} partitions and {READERS:,} stopped groups",
    }
    environments = [{}, unpack_release(WORK)] if arguments.peers == "release" else [{}]
    for row in arguments.rows:
        ours, *peers = run(ROWS[row], environments)
        print(f"{titles[row]}: {ours}")
        for theirs in peers:
            print(f"  {RELEASE}: {theirs}")
            cpu, files = ours.percent / theirs.percent, ours.descriptors / theirs.descriptors
            print(f"  relative to {RELEASE}: {cpu:.2f} of the CPU time, {files:.2f} of the descriptors")


if __name__ == "__main__":
    main()
