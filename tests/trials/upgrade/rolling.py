"""The upgrade guide, from the last release and under small writes: `make trial NAME=upgrade`.

The coordinators and three brokers are upgraded, rolled back and upgraded again, one at a time. Then the
feature level is raised and all brokers are killed. If there is a new level, the last release must refuse it.
Both releases' SDKs and librdkafka write throughout, a group reads, and workers of both releases share a
queue. In the end every acknowledged record must be at its offset, exactly once, and have run once as a job.
The replicas must be identical, and no broker may have been set aside.
The optional argument is the number of coordinators, and RELEASE names another commit to upgrade from.
"""

import asyncio
import os
import sys
import tempfile
from asyncio.subprocess import PIPE
from collections import Counter, defaultdict
from pathlib import Path

from streamkeep import Admin, Consumer
from streamkeep_common.image.features import MAX_FEATURE_LEVEL
from tests.bench.peers.release import RELEASE, unpack_release
from tests.support.ports import reserve_address
from tests.support.processes.cluster import Cluster, logged_by_coordinators
from tests.support.release import LAST_FEATURE_LEVEL
from tests.support.source import ROOT
from tests.support.waiting import eventually, until
from tests.trials.upgrade.writer import PARTITIONS, TOPIC

PATIENCE_S = 90


class Client:
    """A process that runs `writer.py` or `worker.py`, and the records that it has reported."""

    def __init__(self, name, process):
        self.name, self._process = name, process
        self.records = []
        self._reading = asyncio.create_task(self._read())

    @classmethod
    async def start(cls, name, variables, program, *arguments):
        command = [sys.executable, "-m", f"tests.trials.upgrade.{program}", *arguments]
        options = {"stdin": PIPE, "stdout": PIPE, "cwd": ROOT, "env": os.environ | variables}
        return cls(name, await asyncio.create_subprocess_exec(*command, **options))

    async def _read(self):
        async for line in self._process.stdout:
            partition, offset, value = line.split()
            self.records.append((int(partition), int(offset), value))

    async def progress(self):
        wanted = len(self.records) + 3
        await until(lambda: len(self.records) >= wanted or self._reading.done(), PATIENCE_S)
        assert not self._reading.done(), f"the client {self.name} has failed"

    async def finish(self):
        self._process.stdin.close()
        await self._reading
        assert await self._process.wait() == 0, f"the client {self.name} has failed"

    def abandon(self):
        if self._process.returncode is None:
            self._process.kill()


class Trial:
    def __init__(self, cluster, admin, released):
        self.cluster, self.admin, self.released = cluster, admin, released
        self.writers, self.workers = [], []
        self.consumed = set()

    async def start_clients(self):
        native = self.cluster.bootstrap
        kafka = ",".join(each.flags["listeners.kafka.listen"] for each in self.cluster.brokers.values())
        for kind, name, address, variables in (
            ("plain", "old", native, self.released),
            ("plain", "new", native, {}),
            ("transactions", "old-transactions", native, self.released),
            ("kafka", "librdkafka", kafka, {}),
        ):
            self.writers.append(await Client.start(name, variables, "writer", kind, name, address))
        for name, variables in (("old-worker", self.released), ("new-worker", {})):
            self.workers.append(await Client.start(name, variables, "worker", native))

    async def consume(self):
        async with Consumer(self.cluster.bootstrap, group="billing") as consumer:
            await consumer.subscribe(TOPIC)
            async for each in consumer:
                self.consumed.add((each.partition, each.offset, each.value))

    async def progress(self):
        await asyncio.gather(*(each.progress() for each in self.writers))

    async def settle(self):
        await self.admin.wait_for_brokers(3, timeout_ms=PATIENCE_S * 1000)
        await self.admin.wait_until_in_sync(timeout_ms=PATIENCE_S * 1000)
        await self.progress()

    async def roll(self, what, servers, variables):
        print(what, flush=True)
        for server in servers:
            await server.stop()
            server.variables = variables
            await server.start()
            await self.settle()

    async def raise_the_level(self):
        print("raising the feature level", flush=True)
        await eventually(self.admin.upgrade_features)
        await self.progress()

    async def try_the_release(self, number):
        if MAX_FEATURE_LEVEL == LAST_FEATURE_LEVEL:
            return
        broker = self.cluster.brokers[number]
        command = [sys.executable, "-m", "streamkeep_broker", "--listen", broker.address]
        command += [f"--{name}={value}" for name, value in broker.flags.items()]
        process = await asyncio.create_subprocess_exec(
            *command, stdout=PIPE, stderr=PIPE, env=os.environ | self.released
        )
        try:
            _, said = await asyncio.wait_for(process.communicate(), PATIENCE_S)
        finally:
            if process.returncode is None:
                process.kill()
        is_refused = process.returncode > 0 and b"feature level" in said
        assert is_refused, f"{RELEASE} was not refused: {said.decode()}"

    async def roll_back_too_late(self):
        print(f"starting {RELEASE} on the directories of a stopped broker, and of killed ones", flush=True)
        brokers = self.cluster.brokers
        await brokers[1].stop()
        await self.try_the_release(1)
        await brokers[1].start()
        await self.settle()
        await asyncio.gather(*(each.kill() for each in brokers.values()))
        await asyncio.gather(*map(self.try_the_release, brokers))
        await asyncio.gather(*(each.start() for each in brokers.values()))
        await self.settle()

    async def check_records(self):
        await asyncio.gather(*(each.finish() for each in self.writers))
        acknowledged = sorted(record for each in self.writers for record in each.records)
        partitions = [(TOPIC, each) for each in range(PARTITIONS)]
        async with Consumer(self.cluster.bootstrap, idle_timeout_ms=5_000) as consumer:
            await consumer.assign(partitions)
            stored = sorted([(each.partition, each.offset, each.value) async for each in consumer])
        assert stored == acknowledged, f"acknowledged or stored, not both: {set(stored) ^ set(acknowledged)}"
        numbers = defaultdict(list)
        for partition, _, value in stored:
            name, number = value.split(b":")
            numbers[partition, name].append(int(number))
        assert all(each == sorted(each) for each in numbers.values()), "a writer's records were reordered"
        await until(lambda: len(self.consumed) >= len(stored), PATIENCE_S)
        assert self.consumed == set(stored), "the group has read records that are not stored"
        await self.check_jobs(stored)
        assert all(each.identical for each in await self.admin.verify_replicas())
        assert not (verdicts := logged_by_coordinators(self.cluster.folder, "is set aside")), verdicts
        print(f"passed: all {len(stored):,} acknowledged records are stored once, and ran once as jobs")

    async def check_jobs(self, stored):
        await until(lambda: {job for each in self.workers for job in each.records} >= set(stored), PATIENCE_S)
        await asyncio.gather(*(each.finish() for each in self.workers))
        assert all(each.records for each in self.workers), "the workers of one release got no job"
        extra = Counter(job for each in self.workers for job in each.records) - Counter(stored)
        assert not extra, f"these jobs ran twice, or are not stored: {extra}"

    async def run(self):
        coordinators, brokers = list(self.cluster.coordinators.values()), list(self.cluster.brokers.values())
        await self.settle()
        await self.roll("upgrading", coordinators + brokers, {})
        await self.roll(f"rolling back to {RELEASE}", brokers + coordinators, self.released)
        await self.roll("upgrading again", coordinators + brokers, {})
        await self.raise_the_level()
        await self.roll_back_too_late()
        await self.check_records()


async def main(folder, coordinators):
    released = unpack_release(folder)
    cluster = Cluster(
        folder, coordinators=coordinators, brokers=3, broker_flags={"listeners.kafka.protocol": "kafka"}
    )
    for broker in cluster.brokers.values():
        broker.flags["listeners.kafka.listen"] = reserve_address()
    for server in cluster.servers:
        server.variables = released
    async with cluster, Admin(cluster.bootstrap) as admin, asyncio.TaskGroup() as tasks:
        await admin.wait_for_brokers(3)
        await admin.create_topic(TOPIC, partitions=PARTITIONS, settings={"segment_bytes": "16KiB"})
        trial = Trial(cluster, admin, released)
        consuming = tasks.create_task(trial.consume())
        try:
            await trial.start_clients()
            await trial.run()
        finally:
            consuming.cancel()
            for client in (*trial.writers, *trial.workers):
                client.abandon()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(main(Path(temporary), int(sys.argv[1]) if sys.argv[1:] else 3))
