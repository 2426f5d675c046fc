"""A cluster of real processes for the scale benchmark, and ways to measure what its brokers use."""

from __future__ import annotations

import asyncio
import tempfile
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

from confluent_kafka import OFFSET_END, TopicPartition
from confluent_kafka import Consumer as KafkaConsumer

from streamkeep import Admin, Consumer
from tests.bench import metadata_rate
from tests.support.ports import reserve_address
from tests.support.processes.cluster import Cluster
from tests.trials.memory import resident_mib

PATIENCE_MS = 600_000
IDLE_S = 10.0
"""Long enough for two checkpoints, so that periodic work is included."""


def cpu_s(server):
    """The CPU time of a process with all its threads."""
    return metadata_rate.cpu_s(server.pid)


class Rig:
    """`figures` collects the results by name. Each name ends with its unit."""

    def __init__(self, cluster, admin, idle_s):
        self.cluster, self.admin, self.idle_s = cluster, admin, idle_s
        self.bootstrap, self.first = cluster.bootstrap, cluster.brokers[1]
        self.kafka_address = self.first.flags["listeners.kafka.listen"]
        self.figures = {}

    @contextmanager
    def cpu(self, name, servers=None, *, scale=1.0):
        """Measure the mean CPU time of the servers, by default the brokers, multiplied by `scale`."""
        servers = servers or list(self.cluster.brokers.values())
        before = sum(map(cpu_s, servers))
        yield
        self.figures[name] = (sum(map(cpu_s, servers)) - before) / len(servers) * scale

    async def idle(self, name):
        await asyncio.sleep(self.idle_s / 2)
        with self.cpu(f"{name}, % of a core", scale=100 / self.idle_s):
            await asyncio.sleep(self.idle_s)

    def memory(self):
        self.figures["memory, MiB"] = resident_mib(self.first.pid)

    def open_files(self):
        self.figures["open files"] = len(list(Path(f"/proc/{self.first.pid}/fd").iterdir()))

    async def in_sync(self):
        await self.admin.wait_until_in_sync(timeout_ms=PATIENCE_MS)
        await self.admin.wait_until_ready(timeout_ms=PATIENCE_MS)

    async def start_again(self, name, then=None):
        """Start broker 1, and measure its CPU time until it is in sync and `then` has returned."""
        await self.first.restart()
        await self.in_sync()
        if then is not None:
            await then()
        self.figures[f"{name}, s"] = cpu_s(self.first)

    @asynccontextmanager
    async def sdk_consumer(self, topic, partitions):
        async def read():
            async for _ in consumer:
                pass

        async with Consumer(self.bootstrap) as consumer:
            await consumer.assign([(topic, each) for each in range(partitions)], start="latest")
            reading = asyncio.create_task(read())
            try:
                yield
            finally:
                reading.cancel()
                await asyncio.wait([reading])

    @contextmanager
    def kafka_consumer(self, topic, partitions):
        """librdkafka fetches in its own threads, without being polled."""
        settings = {"bootstrap.servers": self.kafka_address, "group.id": "idle", "enable.auto.commit": False}
        consumer = KafkaConsumer(settings)
        try:
            consumer.assign([TopicPartition(topic, each, OFFSET_END) for each in range(partitions)])
            yield
        finally:
            consumer.close()


@asynccontextmanager
async def rig(brokers, size):
    """A shortened run (`size` below 1) also shortens the idle periods."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(
            Path(folder),
            brokers=brokers,
            coordinator_flags={"session-timeout-ms": "30s"},
            broker_flags={
                "replica-lag-ms": "30s",
                "disk-stall-ms": "60s",
                "listeners.kafka.protocol": "kafka",
            },
        )
        for broker in cluster.brokers.values():
            broker.flags["listeners.kafka.listen"] = reserve_address()
            broker.flags["metrics-listen"] = reserve_address()
        async with cluster, Admin(cluster.bootstrap, request_timeout_ms=PATIENCE_MS) as admin:
            await admin.wait_for_brokers(brokers)
            yield Rig(cluster, admin, IDLE_S * min(size, 1))
