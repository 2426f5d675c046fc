"""A cluster grows from 3 to 6 brokers and shrinks back under traffic: `python -m tests.trials.growth`.

`streamctl cluster rebalance` runs as a process. While the cluster grows, it is interrupted, cancelled and
resumed. In both directions a broker is killed while it copies. In the end every acknowledged record must be
at its offset, exactly once, and the replicas must be identical. The optional argument is a seed.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import signal
import sys
import tempfile
from collections import Counter
from pathlib import Path

from streamctl.errors import ExitCode
from streamkeep import Admin, Consumer, Producer
from tests.support.cli.program import STREAMCTL, Streamctl
from tests.support.processes.cluster import Cluster

TOPICS = {"bulk": 2, "clicks": 6, "orders": 24}
BULK_RECORDS, BULK_BYTES = 100, 500_000
"""The partitions of `bulk` take several seconds to copy at RATE, which leaves time to disturb them."""
RATE = "32MiB"


class Trial:
    def __init__(self, cluster, admin, producer, rng):
        self.cluster, self.admin, self.producer, self.rng = cluster, admin, producer, rng
        self.environment = Streamctl(cluster.folder, cluster.bootstrap).environment
        self.sent = []
        self.numbers = itertools.count()

    async def send(self, topic, size):
        number = next(self.numbers)
        partition = number % TOPICS[topic]
        value = b"%d " % number + os.urandom(size)
        self.sent.append(
            (topic, partition, number, await self.producer.send(topic, value, partition=partition))
        )

    async def traffic(self):
        while True:
            await self.send(self.rng.choice(list(TOPICS)), 100)
            await asyncio.sleep(0.01)

    async def start(self, *words):
        pipe = asyncio.subprocess.PIPE
        return await asyncio.create_subprocess_exec(
            *STREAMCTL,
            *words,
            env=self.environment,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=pipe,
        )

    async def end(self, process, code=0):
        _, said = await process.communicate()
        print(*(f"    {line}" for line in said.decode().splitlines()), sep="\n", flush=True)
        assert process.returncode == code, f"streamctl exited with {process.returncode}, not {code}"

    async def streamctl(self, *words, code=0):
        print("  streamctl", *words, flush=True)
        await self.end(await self.start(*words), code)

    async def rebalance_until_copying(self, rate=RATE, attempts=3):
        """Start a rebalance, and return its process and a large move that is in progress."""
        print(f"  streamctl cluster rebalance --yes --rate {rate}", flush=True)
        process = await self.start("cluster", "rebalance", "--yes", "--rate", rate, "--timeout", "90")
        while not (moves := [each for each in await self.admin.list_reassignments(["bulk"]) if each.adding]):
            if process.returncode is not None:  # a busy machine can cost the coordinators their quorum
                await self.end(process, ExitCode.UNAVAILABLE)
                assert attempts > 1, "the cluster stays unavailable"
                return await self.rebalance_until_copying(rate, attempts - 1)
            await asyncio.sleep(0.05)
        return process, moves[0]

    async def rebalance_through_a_kill(self):
        process, move = await self.rebalance_until_copying()
        victim = self.cluster.brokers[self.rng.choice([move.leader, *move.adding])]
        await victim.kill()
        print(f"    killed {victim.name} during the move of {move.topic_partition}", flush=True)
        await asyncio.sleep(3)
        await victim.restart()
        await self.end(process)

    async def check_even(self, members):
        await self.admin.wait_until_in_sync(timeout_ms=120_000)
        await self.admin.elect_leaders()
        partitions = [each for topic in await self.admin.describe_topics() for each in topic.partitions]
        for what, counts in (
            ("replicas", Counter(number for each in partitions for number in each.replicas)),
            ("leaders", Counter(each.leader for each in partitions)),
        ):
            print(f"  {what}: {dict(sorted(counts.items()))}", flush=True)
            assert set(counts) == set(members)
            assert max(counts.values()) - min(counts.values()) <= 1
        assert all(len({number % 3 for number in each.replicas}) == 3 for each in partitions)

    async def grow(self):
        print("growing from 3 to 6 brokers", flush=True)
        for number in (4, 5, 6):
            await self.cluster.start(self.cluster.brokers[number])
        await self.streamctl("cluster", "rebalance", code=2)
        process, move = await self.rebalance_until_copying("1MiB")
        process.send_signal(signal.SIGINT)
        await self.end(process, 130)
        await self.streamctl("cluster", "rebalance", "--cancel", "--yes")
        assert not await self.admin.list_reassignments()
        reverted = (await self.admin.describe_topic("bulk")).partitions[move.topic_partition.partition]
        assert sorted(reverted.replicas) == [1, 2, 3]
        await self.rebalance_through_a_kill()
        await self.check_even(range(1, 7))

    async def shrink(self):
        print("shrinking to 3 brokers", flush=True)
        for number in (4, 5, 6):
            await self.admin.drain_broker(number)
        await self.rebalance_through_a_kill()
        for number in (4, 5, 6):
            await self.cluster.brokers[number].stop()
            await self.streamctl("broker", "decommission", str(number), "--yes")
        await self.check_even(range(1, 4))

    async def check_records(self):
        await self.producer.flush()
        acknowledged = {(topic, p, (await sent).offset): number for topic, p, number, sent in self.sent}
        stored = {}
        async with Consumer(self.cluster.bootstrap, idle_timeout_ms=10_000) as consumer:
            await consumer.assign((topic, each) for topic, count in TOPICS.items() for each in range(count))
            async for each in consumer:
                stored[each.topic, each.partition, each.offset] = int(each.value.partition(b" ")[0])
        assert len(acknowledged) == len(self.sent)
        assert stored == acknowledged, "the stored records differ from the acknowledged ones"
        committed = (await self.admin.list_group_offsets(["billing"])).succeeded["billing"]
        assert [each.offset for each in committed.values()] == [7]
        await self.streamctl("partition", "verify")
        print(f"passed: all {len(stored):,} acknowledged records are stored once, at their offsets")


async def main(folder, seed):
    cluster = Cluster(folder, coordinators=3, brokers=6)
    for number, broker in cluster.brokers.items():
        broker.flags["rack"] = f"rack-{number % 3}"
    later = {number: cluster.brokers.pop(number) for number in (4, 5, 6)}
    async with cluster, Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        for broker in later.values():
            broker.flags["coordinators"] = cluster.bootstrap
        cluster.brokers |= later
        await admin.wait_for_brokers(3)
        for topic, partitions in TOPICS.items():
            await admin.create_topic(topic, partitions=partitions)
        trial = Trial(cluster, admin, producer, random.Random(seed))
        for _ in range(BULK_RECORDS):
            await trial.send("bulk", BULK_BYTES)
        await producer.flush()
        await admin.alter_group_offsets("billing", {("orders", 0): 7})
        async with asyncio.TaskGroup() as tasks:
            traffic = tasks.create_task(trial.traffic())
            await trial.grow()
            await trial.shrink()
            traffic.cancel()
        await trial.check_records()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(main(Path(temporary), int(sys.argv[1]) if sys.argv[1:] else 1))
