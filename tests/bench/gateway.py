"""`make bench ONLY=gateway`: the gateway's CPU time and latency beside the SDK's, and its memory.

One broker and one gateway run with default settings. Records have a key and 100 bytes. The gateway's CPU time
is that of its process, without its caller's. The median of all rounds but the first counts.
"""

import argparse
import asyncio
import http.client
import json
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path

import grpc

from streamkeep import Client, Consumer, Producer, QueueConsumer
from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep.gateway.v1.gateway_pb2_grpc import GatewayServiceStub
from streamkeep.testing import Cluster
from tests.support.waiting import DEADLINE_S
from tests.trials.gateway.programs import Gateway

BATCH = 500
KEYS, VALUES = [b"key-%d" % n for n in range(BATCH)], [b"x" * 100] * BATCH
LONE_RECORDS = 1_000
SINGLE_JOBS = 3_000
BACKLOG_MIB = 4
"""What each stream has to read. It exceeds the buffers between the gateway and a client that has stopped."""
LARGE_VALUE = b"x" * 2**14
STREAMS_PER_CONNECTION = 10
CPU_TARGET, LATENCY_TARGET_MS, MEMORY_TARGET_MIB = 3, 1, 300
SINGLE_ACK_TARGET_US, OPENING_TARGET = 525, 12


def channel_to(gateway, *options):
    own = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    return grpc.aio.insecure_channel(gateway.grpc, [*own, *options])


class Direct:
    """The workloads on the SDK, which runs in this process."""

    def __init__(self, client, producer):
        self._client, self._producer = client, producer
        self.cpu_s = time.process_time

    async def publish(self, topic, count):
        for _ in range(0, count, BATCH):
            await (await self._producer.send_many(topic, VALUES, keys=KEYS))

    async def publish_one(self, topic):
        await (await self._producer.send(topic, VALUES[0], key=KEYS[0]))

    async def read(self, topic, count):
        async with Consumer(self._client) as consumer:
            await consumer.assign([(topic, each) for each in range(3)], start="earliest")
            await self._iterate(consumer, count)

    async def group(self, topic, count):
        async with Consumer(self._client, group=topic, commit_interval_ms=100) as consumer:
            await consumer.subscribe(topic)
            await self._iterate(consumer, count)

    async def queue(self, topic, count):
        async with QueueConsumer(self._client, topic, queue=f"{topic}-jobs") as worker:
            while count > 0:
                count -= len(jobs := await worker.take(BATCH))
                await jobs.ack()

    @staticmethod
    async def _iterate(consumer, count):
        async for _ in consumer:
            if not (count := count - 1):
                return


class Remote:
    """The same workloads through a gateway."""

    def __init__(self, gateway, channel, connection):
        self._stub, self._http = GatewayServiceStub(channel), connection
        self._pid, self._threads_ns = gateway.process.pid, {}
        self._records = [pb.NewRecord(key=key, value=value) for key, value in zip(KEYS, VALUES, strict=True)]

    def cpu_s(self):
        """Add up the threads' times, because the process's own is counted in ticks of 10 ms."""
        for each in Path(f"/proc/{self._pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                self._threads_ns[each] = int((each / "schedstat").read_text().split()[0])
        return sum(self._threads_ns.values()) / 1e9

    async def publish(self, topic, count):
        request = pb.PublishRequest(topic=topic, records=self._records)
        for _ in range(0, count, BATCH):
            assert len((await self._stub.Publish(request)).positions) == BATCH

    async def publish_json(self, topic, count):
        records = [{"key": each.key.decode(), "value": each.value.decode()} for each in self._records]
        body = json.dumps({"records": records}).encode()
        for _ in range(0, count, BATCH):
            self._post(f"/v1/topics/{topic}/batches", body)
        self._http.close()  # Until the next round it would be idle for longer than the gateway allows.

    async def publish_one(self, topic):
        await self._stub.Publish(pb.PublishRequest(topic=topic, records=self._records[:1]))

    async def post_one(self, topic):
        self._post(f"/v1/topics/{topic}/records?key={KEYS[0].decode()}", VALUES[0])

    async def read(self, topic, count):
        stream = self._stub.Read(pb.ReadRequest(topic=topic, start="earliest"))
        await receive(stream, count)
        stream.cancel()

    async def group(self, topic, count):
        await self._consume(pb.Join(topics=[topic], group=topic, max_unacked=2 * BATCH), count)

    async def queue(self, topic, count):
        await self._consume(pb.Join(topics=[topic], queue=f"{topic}-jobs", max_unacked=BATCH), count)

    async def acknowledge_singly(self, topic, count, window):
        join = pb.Join(topics=[topic], queue=f"{topic}-{window}", max_unacked=window)
        await self._consume(join, count, acks_per_message=1)

    async def open_streams(self, topic, count):
        """Return the CPU time that it takes to open them, one after the other."""
        streams, before_s = [], self.cpu_s()
        for _ in range(count):
            streams.append(self._stub.Read(pb.ReadRequest(topic=topic)))
            await streams[-1].read()
        cost_s = self.cpu_s() - before_s
        for each in streams:
            each.cancel()
        while self.cpu_s() - before_s > 0.02:  # Until the gateway has closed them.
            before_s = self.cpu_s()
            await asyncio.sleep(0.2)
        return cost_s

    async def _consume(self, join, count, acks_per_message=2 * BATCH):
        stream = self._stub.Consume()
        await stream.write(pb.ConsumeRequest(join=join))
        while count > 0:
            count -= len(records := (await stream.read()).records)
            ack_ids = [each.ack_id for each in records]
            for start in range(0, len(ack_ids), acks_per_message):
                await stream.write(pb.ConsumeRequest(acks=ack_ids[start : start + acks_per_message]))
        await stream.done_writing()
        while (response := await stream.read()) is not grpc.aio.EOF:
            assert not response.records, "records were repeated"

    def _post(self, path, body):
        self._http.request("POST", path, body, {"content-type": "application/json"})
        answer = self._http.getresponse()
        text = answer.read()
        assert answer.status == 200, text


async def receive(stream, count):
    while count > 0:
        count -= len((await stream.read()).records)
    assert count == 0, "records were repeated"


def verdict(value, target, unit):
    return f"target {target}{unit}" + ", MISSED" * (value > target)


async def cpu_time(cluster, direct, remote, rounds, records):
    costs = defaultdict(list)
    for _ in range(rounds + 1):
        for side in (direct, remote):
            topic = await cluster.topic(partitions=3)
            more = [remote.publish_json] * (side is remote)
            for work in (side.publish, side.read, side.group, side.queue, *more):
                before_s = side.cpu_s()
                await work(topic, records)
                costs[side, work.__name__].append((side.cpu_s() - before_s) / records * 1e6)
    print(f"CPU time per record, in batches of {BATCH}:")
    for name in ("publish", "publish_json", "read", "group", "queue"):
        sdk = statistics.median(costs[direct, name.removesuffix("_json")][1:])
        ours = statistics.median(costs[remote, name][1:])
        ratio = f"{ours / sdk:.1f}x ({verdict(ours / sdk, CPU_TARGET, 'x')})"
        print(f"  {name:<13} SDK {sdk:5.2f} us, gateway {ours:5.2f} us: {ratio}")


async def latency(cluster, direct, remote):
    topic, times_ms = await cluster.topic(), defaultdict(list)
    ways = {"SDK": direct.publish_one, "gRPC": remote.publish_one, "HTTP": remote.post_one}
    for _ in range(LONE_RECORDS):
        for name, publish in ways.items():
            began_s = time.perf_counter()
            await publish(topic)
            times_ms[name].append((time.perf_counter() - began_s) * 1e3)
    sdk = statistics.median(times_ms.pop("SDK"))
    print(f"A lone publish, median: SDK {sdk:.2f} ms")
    for name, each in times_ms.items():
        added = statistics.median(each) - sdk
        print(f"  {name} adds {added:.2f} ms ({verdict(added, LATENCY_TARGET_MS, ' ms')})")


async def single_acks(cluster, producer, remote, rounds):
    costs_us = defaultdict(list)
    for _ in range(rounds):
        topic = await cluster.topic(partitions=3)
        await (await producer.send_many(topic, VALUES[:1] * SINGLE_JOBS))
        for window in (1, 10):
            before_s = remote.cpu_s()
            await remote.acknowledge_singly(topic, SINGLE_JOBS, window)
            costs_us[window].append((remote.cpu_s() - before_s) / SINGLE_JOBS * 1e6)
    print("CPU time per job that is acknowledged in a message of its own:")
    for window, each in costs_us.items():
        cost_us = statistics.median(each)
        print(
            f"  max_unacked {window:<2} {cost_us:4.0f} us ({verdict(cost_us, SINGLE_ACK_TARGET_US, ' us')})"
        )


async def opening(cluster, remote, rounds, count):
    topic, counts = await cluster.topic(partitions=3), (max(1, count // 10), count)
    await remote.open_streams(topic, 1)
    costs_s = [[await remote.open_streams(topic, each) for each in counts] for _ in range(rounds)]
    few_s, many_s = map(statistics.median, zip(*costs_s, strict=True))
    print(f"CPU time to open streams: {few_s:.2f} s for {counts[0]:,}, {many_s:.2f} s for {count:,}:")
    print(f"  {many_s / few_s:.1f}x ({verdict(many_s / few_s, OPENING_TARGET, 'x')})")


async def memory(cluster, producer, gateway, count):
    """All streams follow one topic. Those that read must get all of it, although the others have stopped."""
    topic, records = await cluster.topic(partitions=3), BACKLOG_MIB * 2**20 // len(LARGE_VALUE)
    idle, streams = peak_mib(gateway), []
    async with AsyncExitStack() as stack, asyncio.timeout(4 * DEADLINE_S):
        for number in range(count):
            if number % STREAMS_PER_CONNECTION == 0:
                # Otherwise this process would buffer megabytes for each stream, in the gateway's place.
                channel = await stack.enter_async_context(channel_to(gateway, ("grpc.http2.bdp_probe", 0)))
            streams.append(GatewayServiceStub(channel).Read(pb.ReadRequest(topic=topic)))
            await streams[-1].read()
        began_s = time.perf_counter()
        await (await producer.send_many(topic, [LARGE_VALUE] * records))
        await asyncio.gather(*(receive(each, records) for each in streams[::2]))
    peak, taken_s = peak_mib(gateway), time.perf_counter() - began_s
    print(f"{count:,} streams: half have stopped, half read {BACKLOG_MIB} MiB in {taken_s:.0f} s:")
    print(f"  {idle:.0f} MiB before, {peak:.0f} MiB at the peak ({verdict(peak, MEMORY_TARGET_MIB, ' MiB')})")


def peak_mib(gateway):
    status = Path(f"/proc/{gateway.process.pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) / 1024


async def measure(folder, options):
    async with (
        Cluster(processes=True) as cluster,
        Client(cluster.bootstrap) as client,
        Producer(client) as producer,
    ):
        with (
            Gateway(folder, "gateway", cluster.bootstrap, python=options.python) as gateway,
            closing(http.client.HTTPConnection(gateway.http)) as connection,
        ):
            gateway.wait_until_ready()
            async with channel_to(gateway) as channel:
                sides = Direct(client, producer), Remote(gateway, channel, connection)
                await cpu_time(cluster, *sides, options.rounds, options.batches * BATCH)
                await latency(cluster, *sides)
                await single_acks(cluster, producer, sides[1], options.rounds)
                await opening(cluster, sides[1], options.rounds, options.streams)
        with Gateway(folder, "fresh", cluster.bootstrap, python=options.python) as gateway:
            gateway.wait_until_ready()
            await memory(cluster, producer, gateway, options.streams)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.bench.gateway", description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="counted rounds (default 3)")
    parser.add_argument("--batches", type=int, default=400, help="in each workload (default 400)")
    parser.add_argument("--streams", type=int, default=1_000, help="the most at a time (default 1,000)")
    parser.add_argument("--python", default=sys.executable, help="runs the gateway, as of another release")
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(Path(folder), parser.parse_args()))


if __name__ == "__main__":
    main()
