"""The three benchmarks: write throughput, read throughput and end-to-end latency."""

from __future__ import annotations

import asyncio
import math
import os
from contextlib import aclosing
from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING

from streamctl.commands.bench.figures import Setup
from streamctl.commands.bench.live import live_line
from streamctl.commands.bench.measurement import Measurement
from streamctl.errors import CommandError, ExitCode
from streamkeep import Consumer, Deliveries, Producer, TopicPartition
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.tasks import cancel_and_wait

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.producer.options import Compression

CHUNK_RECORDS = 1_000
"""The maximum number of records that are sent and timed together."""
CHUNK_S = 0.1
"""With a limited rate, a chunk holds only the records that are due in this time, but at least one."""
MARK_BYTES = 16
"""The size of the value prefix that identifies a latency test record: a random id and a sequence number."""


@dataclass(frozen=True, slots=True)
class Load:
    """A benchmark's workload. It ends after `records` records or, if `records` is None, after `seconds`.

    `rate` is in records per second; None means unlimited.
    """

    size_bytes: int
    seconds: float
    records: int | None = None
    rate: float | None = None
    compression: Compression = "none"


async def find_setup(cluster: Cluster, topic: str) -> Setup:
    """Return the topic's configuration. Raises CommandError if the topic does not exist."""
    found = await cluster.topic(topic)
    settings = {setting.name: setting.value for setting in found.settings}
    replicas = min(len(partition.replicas) for partition in found.partitions)
    required = min(int(settings["min_insync_replicas"]), replicas)
    return Setup(topic, len(found.partitions), replicas, required, settings["durability"])


async def produce(
    cluster: Cluster, measurement: Measurement, topic: str, load: Load, *, timeout_ms: int
) -> None:
    """Send random records without keys, timing each chunk until its last record is acknowledged."""
    clock, progress = measurement.clock, measurement.progress
    progress.total = load.records or 0
    chunk = max(int(min(CHUNK_RECORDS, load.rate * CHUNK_S)), 1) if load.rate else CHUNK_RECORDS
    values = [os.urandom(load.size_bytes) for _ in range(min(load.records or chunk, chunk))]

    async def settled(deliveries: Deliveries, sent_s: float) -> None:
        await deliveries
        measurement.times_ms["acknowledged"].append((clock.monotonic() - sent_s) * 1_000)
        progress.records += len(deliveries)
        progress.size_bytes += len(deliveries) * load.size_bytes

    producer = Producer(cluster.client, compression=load.compression, delivery_timeout_ms=timeout_ms)
    async with producer, live_line(progress):
        sent = 0
        with measurement.timed("acknowledged"):
            async with asyncio.TaskGroup() as group:
                while await _wait_to_send(measurement, load, sent):
                    some = values if load.records is None else values[: load.records - sent]
                    sent_s = clock.monotonic()
                    group.create_task(settled(await producer.send_many(topic, some), sent_s))
                    sent += len(some)


async def _wait_to_send(measurement: Measurement, load: Load, sent: int) -> bool:
    """Wait until the next record is due after `sent` records. Returns False if the workload ends first.

    Other tasks get to run even if the record is already due.
    """
    if sent == load.records:
        return False
    due_s = sent / load.rate if load.rate else 0.0
    end_s = load.seconds if load.records is None else math.inf
    await asyncio.sleep(max(min(due_s, end_s) - measurement.seconds, 0.0))
    return max(due_s, measurement.seconds) < end_s


async def consume(cluster: Cluster, measurement: Measurement, topic: str, records: int | None) -> None:
    """Read the whole topic, or about `records` records, timing the wait for each batch."""
    clock, progress = measurement.clock, measurement.progress
    async with Consumer(cluster.client) as consumer:
        starts, ends = await _spans(consumer, topic)
        progress.total = records or sum(end - starts[each] for each, end in ends.items())
        await consumer.assign(starts)
        waited_from_s = clock.monotonic()
        with measurement.timed("batch"):
            async with live_line(progress), aclosing(consumer.batches(until=ends)) as batches:
                async for batch in batches:
                    now_s = clock.monotonic()
                    measurement.times_ms["batch"].append((now_s - waited_from_s) * 1_000)
                    waited_from_s = now_s
                    progress.records += len(batch.offsets)
                    progress.size_bytes += batch.size_bytes
                    if progress.records >= progress.total:
                        break


async def _spans(
    consumer: Consumer, topic: str
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
    """Return the start and end offsets of the non-empty partitions. Raises CommandError if all are empty."""
    partitions = await consumer.partitions_for(topic)
    starts = await consumer.beginning_offsets(partitions)
    ends = await consumer.end_offsets(partitions)
    full = [each for each in partitions if ends[each] > starts[each]]
    if not full:
        raise CommandError(
            f"topic '{topic}' holds no records; `streamctl bench produce {topic}` writes some",
            ExitCode.NOT_FOUND,
        )
    return {each: starts[each] for each in full}, {each: ends[each] for each in full}


async def latency(
    cluster: Cluster, measurement: Measurement, topic: str, load: Load, *, timeout_ms: int
) -> None:
    """Send one record at a time at the given rate, timing each until it is acknowledged and read."""
    clock, progress = measurement.clock, measurement.progress
    progress.total = load.records or 0
    run, sent_s = os.urandom(MARK_BYTES // 2), dict[bytes, float]()
    producer = Producer(
        cluster.client, compression=load.compression, linger_ms=0, delivery_timeout_ms=timeout_ms
    )
    async with producer, Consumer(cluster.client) as consumer, live_line(progress):
        ends = await consumer.end_offsets(await consumer.partitions_for(topic))
        await consumer.assign(ends)
        with measurement.timed("acknowledged", "read"):
            reading = asyncio.create_task(_read(consumer, sent_s, measurement.times_ms["read"]))
            try:
                for number in count():
                    if not await _wait_to_send(measurement, load, number):
                        break
                    mark = run + number.to_bytes(MARK_BYTES // 2, "big")
                    sent_s[mark] = now_s = clock.monotonic()
                    await (await producer.send(topic, mark.ljust(load.size_bytes, b".")))
                    measurement.times_ms["acknowledged"].append((clock.monotonic() - now_s) * 1_000)
                    progress.records, progress.size_bytes = number + 1, (number + 1) * load.size_bytes
                async with asyncio.timeout(timeout_ms / 1_000):
                    while sent_s:
                        if reading.done():
                            reading.result()
                        await asyncio.sleep(0.001)
            finally:
                await cancel_and_wait(reading)


async def _read(consumer: Consumer, sent_s: dict[bytes, float], read_ms: list[float]) -> None:
    """Consume the benchmark's records, and append each one's end-to-end latency to `read_ms`.

    `sent_s` maps the value prefix of each record in flight to its send time. Other records are ignored.
    """
    clock = RealClock()
    async for batch in consumer.batches():
        now_s = clock.monotonic()
        for value in batch.values:
            sent = sent_s.pop((value or b"")[:MARK_BYTES], None)
            if sent is not None:
                read_ms.append((now_s - sent) * 1_000)
