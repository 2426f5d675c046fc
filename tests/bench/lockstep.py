"""`make bench ONLY=lockstep`: what three brokers spend on a replication round, and on each batch in it.

Under an open load, group commit spends any CPU time that is saved on smaller groups, which hides the saving.
Here the batching is fixed. One request carries 1 or 32 batches of one record, and the next follows when all
of them are acknowledged and consumed. The two sizes give the cost per round and the cost per batch.
"""

import argparse
import asyncio
import os
import signal
import statistics
import time
from collections import Counter
from contextlib import AsyncExitStack, ExitStack, contextmanager
from itertools import cycle, islice
from typing import NamedTuple

from streamkeep import Admin
from streamkeep_common.methods import FETCH, FIND_RECORD_PORT, PRODUCE
from streamkeep_common.records import records_crc
from streamkeep_common.records.frame import produced_values
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.seams.tcp import TcpNetwork
from streamkeep_proto.v1.broker_pb2 import READ_COMMITTED, FetchRequest, FindRecordPortRequest, ProduceRequest
from streamkeep_proto.v1.records_pb2 import RecordBatch, Records
from tests.bench.__main__ import WORK
from tests.bench.peers.release import RELEASE, Release
from tests.bench.peers.streamkeep import Streamkeep

PARTITIONS = 100
MANY = 32
REQUESTS = {1: 150, MANY: 45}
"""How many requests of each size one measurement has."""
PAYLOAD = Records(keys=[b"k" * 10], values=[b"v" * 500]).SerializeToString()


class Cost(NamedTuple):
    round_us: float
    batch_us: float
    lone_ms: float

    def __str__(self):
        lone = f"a lone ack {self.lone_ms:.2f} ms"
        return f"{self.round_us:6.0f} µs a round, {self.batch_us:4.0f} µs a batch, {lone}"


class Leader:
    """A producer and a consumer of the partitions that one broker leads, on its own TCP streams."""

    def __init__(self, channel, topic, broker_id):
        self._topic_id = topic.topic_id
        self._led = [each for each in topic.partitions if each.leader == broker_id]
        self._next_partitions = cycle(self._led)
        self._sequences = Counter()
        self._produce, self._fetch = channel.open(PRODUCE), channel.open(FETCH)

    async def subscribe(self):
        request = FetchRequest()
        for number, each in enumerate(self._led, start=1):
            start = request.start.add(subscription=number, topic_id=self._topic_id, partition=each.partition)
            start.credit_bytes, start.isolation = 2**40, READ_COMMITTED
        await self._fetch.send(request)

    async def replicate(self, batches):
        """Write and read back this many batches, and return the seconds until all were acknowledged."""
        request = ProduceRequest()
        for each in islice(self._next_partitions, batches):
            item = request.batches.add(topic_id=self._topic_id, partition=each.partition)
            item.leader_epoch = each.leader_epoch
            item.batch.CopyFrom(self._batch(each.partition))
        began_s, answered, fetched = time.perf_counter(), 0, 0
        await self._produce.send(request)
        while answered < batches:
            results = (await self._produce.receive()).results
            if failed := [each.error for each in results if each.error.code]:
                raise SystemExit(f"a batch failed: {failed[0]}")
            answered += len(results)
        took_s = time.perf_counter() - began_s
        while fetched < batches:
            fetched += sum(len(each.data.batches) for each in (await self._fetch.receive()).partitions)
        return took_s

    def _batch(self, partition):
        batch = RecordBatch(record_count=1, producer_id=1, base_sequence=self._sequences[partition])
        batch.base_timestamp_ms = batch.max_timestamp_ms = time.time_ns() // 1_000_000
        batch.records, batch.records_crc32c = PAYLOAD, records_crc(produced_values(batch), PAYLOAD)
        self._sequences[partition] += 1
        return batch


async def connect(system, stack):
    """Create the topic, and return a subscribed Leader for each broker."""
    async with Admin(system.bootstrap) as admin:
        while len(brokers := (await admin.describe_cluster()).brokers) < 3 or any(b.fenced for b in brokers):
            await asyncio.sleep(0.1)
        await admin.create_topic("lockstep", partitions=PARTITIONS, replication_factor=3)
        await admin.wait_until_in_sync("lockstep")
        topic = await admin.describe_topic("lockstep")
    leaders = []
    for broker in brokers:
        control = GrpcNetwork().dial(broker.address)
        found = await control.call(FIND_RECORD_PORT, FindRecordPortRequest(), timeout_s=30)
        await control.close()
        channel = TcpNetwork().dial(f"127.0.0.1:{found.port}")
        stack.push_async_callback(channel.close)
        leaders.append(Leader(channel, topic, broker.broker_id))
        await leaders[-1].subscribe()
    return leaders


def cpu_us(pids):
    """Return the CPU time of these processes. Linux derives the id of a process's clock from its pid."""
    return sum(time.clock_gettime_ns(~pid << 3 | 2) for pid in pids) / 1_000


async def measure(pids, leaders):
    """Return the brokers' cost, without what they spend while idle."""
    idle_us = -cpu_us(pids)
    await asyncio.sleep(1)
    idle_us += cpu_us(pids)
    costs_us, times_s = {}, {}
    for batches, requests in REQUESTS.items():
        before_us, began_s = cpu_us(pids), time.perf_counter()
        times_s[batches] = [await each.replicate(batches) for each in islice(cycle(leaders), requests)]
        costs_us[batches] = (cpu_us(pids) - before_us - idle_us * (time.perf_counter() - began_s)) / requests
    batch_us = (costs_us[MANY] - costs_us[1]) / (MANY - 1)
    return Cost(costs_us[1] - batch_us, batch_us, statistics.median(times_s[1]) * 1_000)


def signal_all(system, number):
    for pid in system.pids():
        os.kill(pid, number)


@contextmanager
def turn_of(system):
    """Let the system run, and suspend it afterwards, so that it takes no CPU time from the next one."""
    signal_all(system, signal.SIGCONT)
    try:
        yield
    finally:
        signal_all(system, signal.SIGSTOP)


async def compare(systems, rounds):
    """Return each system's cost in each round. The first round is a warm-up."""
    leaders, costs = {}, {name: [] for name in systems}
    async with AsyncExitStack() as stack:
        for _ in range(rounds + 1):
            for name, system in systems.items():
                with turn_of(system):
                    if name not in leaders:
                        leaders[name] = await connect(system, stack)
                    await asyncio.sleep(0.3)  # for the timers that expired while it was suspended
                    costs[name].append(await measure(system.pids("broker"), leaders[name]))
    return {name: each[1:] for name, each in costs.items()}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--peers", default="release", choices=["release", "none"])
    arguments = parser.parse_args()
    systems = {"Streamkeep": Streamkeep(WORK / "lockstep", 3)}
    if arguments.peers == "release":
        systems[RELEASE] = Release(WORK)
    with ExitStack() as stack:
        for system in systems.values():
            stack.callback(system.stop)
            stack.callback(signal_all, system, signal.SIGCONT)
            system.start()
        costs = asyncio.run(compare(systems, arguments.rounds))
    for name, rounds in costs.items():
        print(f"{name:10} {Cost(*map(statistics.median, zip(*rounds, strict=True)))}")
    if RELEASE in costs:
        for index, what in enumerate(("a round", "a batch", "a lone ack")):
            ratios = [ours[index] / theirs[index] for ours, theirs in zip(*costs.values(), strict=True)]
            spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
            print(f"{what}, relative to {RELEASE}: {statistics.median(ratios):.2f} ({spread})")


if __name__ == "__main__":
    main()
