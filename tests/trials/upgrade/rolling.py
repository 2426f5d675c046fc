"""The upgrade guide, from the last release and under small writes: `make trial NAME=upgrade`.

The coordinators and three brokers are upgraded, rolled back and upgraded again, one at a time. Then the
feature level is raised, all brokers are killed, and the last release must refuse to run on their directories.
Both releases' SDKs and librdkafka write throughout, and a group reads. In the end every acknowledged record
must be at its offset, exactly once, the replicas must be identical, and no broker may have been set aside.
The optional argument is the number of coordinators, and RELEASE names another commit to upgrade from.
"""

import asyncio
import os
import sys
import tempfile
from asyncio.subprocess import PIPE
from collections import defaultdict
from pathlib import Path

from streamkeep import Admin, Consumer
from tests.bench.peers.release import RELEASE, unpack_release
from tests.support.ports import reserve_address
from tests.support.processes.cluster import Cluster, logged_by_coordinators
from tests.support.source import ROOT
from tests.support.waiting import eventually, until
from tests.trials.upgrade.writer import PARTITIONS, TOPIC

PATIENCE_S = 90


class Writer:
    """A process that runs `writer.py`, and the values that it was told are at each partition and offset."""

    def __init__(self, name, process):
        self.name, self._process = name, process
        self.acknowledged = []
        self._reading = asyncio.create_task(self._read())

    @classmethod
    async def start(cls, kind, name, address, variables):
        command = [sys.executable, "-m", "tests.trials.upgrade.writer", kind, name, address]
        options = {"stdin": PIPE, "stdout": PIPE, "cwd": ROOT, "env": os.environ | variables}
        return cls(name, await asyncio.create_subprocess_exec(*command, **options))

    async def _read(self):
        async for line in self._process.stdout:
            partition, offset, value = line.split()
            self.acknowledged.append((int(partition), int(offset), value))

    async def progress(self):
        wanted = len(self.acknowledged) + 3
        await until(lambda: len(self.acknowledged) >= wanted or self._reading.done(), PATIENCE_S)
        assert not self._reading.done(), f"the writer {self.name} has failed"

    async def finish(self):
        self._process.stdin.close()
        await self._reading
        assert await self._process.wait() == 0, f"the writer {self.name} has failed"

    def abandon(self):
        if self._process.returncode is None:
            self._process.kill()


def files_under(directory):
    return {path: hash(path.read_bytes()) for path in directory.rglob("*") if path.is_file()}


class Trial:
    def __init__(self, cluster, admin, released):
        self.cluster, self.admin, self.released = cluster, admin, released
        self.writers = []
        self.consumed = set()
        self.released_journals = 0

    async def start_writers(self):
        native = self.cluster.bootstrap
        kafka = ",".join(each.flags["listeners.kafka.listen"] for each in self.cluster.brokers.values())
        for writer in (
            ("plain", "old", native, self.released),
            ("plain", "new", native, {}),
            ("transactions", "old-transactions", native, self.released),
            ("kafka", "librdkafka", kafka, {}),
        ):
            self.writers.append(await Writer.start(*writer))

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

    def journals(self):
        return list(self.cluster.folder.glob("broker-*/journal"))

    async def raise_the_level(self):
        print("raising the feature level", flush=True)
        assert len(self.journals()) == self.released_journals, "the journals changed before the level did"
        await eventually(self.admin.upgrade_features)
        await until(lambda: len(self.journals()) == 3, PATIENCE_S)
        await self.progress()

    async def try_the_release(self, number):
        broker, directory = self.cluster.brokers[number], self.cluster.data_dir(number)
        before = files_under(directory)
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
        # A release that has journals opens the directory, and learns of the level from the coordinators.
        reason = b"feature level" if self.released_journals else b"identity"
        assert process.returncode > 0 and reason in said, f"{RELEASE} was not refused: {said.decode()}"
        assert self.released_journals or files_under(directory) == before, f"{RELEASE} changed {directory}"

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
        acknowledged = sorted(record for each in self.writers for record in each.acknowledged)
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
        assert all(each.identical for each in await self.admin.verify_replicas())
        assert not (verdicts := logged_by_coordinators(self.cluster.folder, "is set aside")), verdicts
        print(f"passed: all {len(stored):,} acknowledged records are stored once, at their offsets")

    async def run(self):
        coordinators, brokers = list(self.cluster.coordinators.values()), list(self.cluster.brokers.values())
        await self.settle()
        self.released_journals = len(self.journals())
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
            await trial.start_writers()
            await trial.run()
        finally:
            consuming.cancel()
            for writer in trial.writers:
                writer.abandon()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(main(Path(temporary), int(sys.argv[1]) if sys.argv[1:] else 3))
