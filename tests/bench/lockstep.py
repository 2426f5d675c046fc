"""`make bench ONLY=lockstep`: what three brokers spend on a replication round, and on each batch in it.

Under an open load, group commit spends any CPU time that is saved on smaller groups, which hides the saving.
Here the batching is fixed. One request carries 1 or 32 batches of one record, and the next follows when all
of them are acknowledged and consumed. The two sizes give the cost per round and the cost per batch.
drivers/lockstep_clients.py then measures the SDK's producer and consumer in the same way.
"""

import argparse
import asyncio
import operator
import os
import statistics
import subprocess
import time
from collections import Counter
from contextlib import AsyncExitStack, ExitStack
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
from tests.bench.driver import DRIVERS
from tests.bench.peers.release import RELEASE, Release
from tests.bench.peers.streamkeep import Streamkeep

PARTITIONS = 100
MANY = 32
REQUESTS = {1: 180, MANY: 72}
"""How many requests of each size one measurement has."""
TURN = 6
"""How many requests one system gets before the next has its turn."""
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


async def connect(system, stack, partitions=PARTITIONS):
    """Create the topic, and return a subscribed Leader for each broker."""
    async with Admin(system.bootstrap) as admin:
        while len(brokers := (await admin.describe_cluster()).brokers) < 3 or any(b.fenced for b in brokers):
            await asyncio.sleep(0.1)
        await admin.create_topic("lockstep", partitions=partitions, replication_factor=3)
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


async def spent_us(systems, work):
    """Await `work`, and return its result, its duration and the CPU time of each system's brokers."""
    before_us, began_s = [cpu_us(each.pids("broker")) for each in systems], time.perf_counter()
    result = await work
    await asyncio.sleep(0.1)  # for work that a broker has put off
    after_us = [cpu_us(each.pids("broker")) for each in systems]
    return result, time.perf_counter() - began_s, list(map(operator.sub, after_us, before_us))


async def take_turns(clusters, batches):
    """Return the acknowledgement times in each cluster. Short turns let all meet the same noise."""
    times_s = [[] for _ in clusters]
    for _ in range(REQUESTS[batches] // TURN):
        for leaders, own_s in zip(clusters, times_s, strict=True):
            own_s += [await each.replicate(batches) for each in islice(cycle(leaders), TURN)]
    return times_s


async def measure(systems, clusters):
    """Return each system's cost, without what its brokers spend while idle."""
    _, idle_s, idle_us = await spent_us(systems, asyncio.sleep(1))
    costs_us, times_s = {}, {}
    for batches, requests in REQUESTS.items():
        times_s[batches], took_s, all_us = await spent_us(systems, take_turns(clusters, batches))
        pairs = zip(all_us, idle_us, strict=True)
        costs_us[batches] = [(each - idle * took_s / idle_s) / requests for each, idle in pairs]
    costs = []
    for one_us, many_us, lone_s in zip(costs_us[1], costs_us[MANY], times_s[1], strict=True):
        batch_us = (many_us - one_us) / (MANY - 1)
        costs.append(Cost(one_us - batch_us, batch_us, statistics.median(lone_s) * 1_000))
    return costs


async def compare(systems, rounds):
    """Return each system's cost in each round, after a round of warm-up."""
    async with AsyncExitStack() as stack:
        clusters = [await connect(each, stack) for each in systems.values()]
        _, *costs = [await measure(systems.values(), clusters) for _ in range(rounds + 1)]
    return dict(zip(systems, zip(*costs, strict=True), strict=True))


def start_clients(system, stack):
    """Start the system's own SDK, and return a function that runs rounds and returns both clients' costs."""
    environment = {**os.environ, **system.variables} if isinstance(system, Release) else None
    command = [system.python, DRIVERS / "lockstep_clients.py", system.bootstrap, "lockstep"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    clients = stack.enter_context(subprocess.Popen(command, env=environment, **pipes))

    def run(batches, rounds):
        print(batches, rounds, file=clients.stdin, flush=True)
        if not (line := clients.stdout.readline()):
            raise SystemExit("the SDK's clients failed")
        return [float(each) / rounds for each in line.split()]

    return run


def measure_clients(runs):
    """Return what each SDK's producer and consumer spend on a round and on a batch, in that order."""
    costs_us = {}
    for batches, requests in REQUESTS.items():
        turns = [[run(batches, TURN) for run in runs] for _ in range(requests // TURN)]
        costs_us[batches] = [
            [statistics.median(each) for each in zip(*own, strict=True)] for own in zip(*turns, strict=True)
        ]
    costs = []
    for ones_us, manys_us in zip(costs_us[1], costs_us[MANY], strict=True):
        batches_us = [(many - one) / (MANY - 1) for one, many in zip(ones_us, manys_us, strict=True)]
        costs.append([*map(operator.sub, ones_us, batches_us), *batches_us])
    return costs


def report_clients(names, rounds):
    labels = [f"the {who}, {unit}" for unit in ("a round", "a batch") for who in ("producer", "consumer")]
    for index, label in enumerate(labels):
        costs_us = [statistics.median(each[index] for each in own) for own in zip(*rounds, strict=True)]
        ratio = f", {costs_us[0] / costs_us[1]:.2f} of {RELEASE}'s" if RELEASE in names else ""
        print(f"{label}: {costs_us[0]:.0f} µs{ratio}")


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
            system.start()
        costs = asyncio.run(compare(systems, arguments.rounds))
        runs = [start_clients(system, stack) for system in systems.values()]
        client_costs = [measure_clients(runs) for _ in range(arguments.rounds // 2 + 1)]
    for name, rounds in costs.items():
        print(f"{name:10} {Cost(*map(statistics.median, zip(*rounds, strict=True)))}")
    if RELEASE in costs:
        for index, what in enumerate(("a round", "a batch", "a lone ack")):
            ratios = [ours[index] / theirs[index] for ours, theirs in zip(*costs.values(), strict=True)]
            spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
            print(f"{what}, relative to {RELEASE}: {statistics.median(ratios):.2f} ({spread})")
    report_clients(systems, client_costs)


if __name__ == "__main__":
    main()
