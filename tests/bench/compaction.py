"""How fast the cleaner is, and what producers and consumers notice of it.

    python -m tests.bench.compaction [ROUNDS]

A coordinator and three brokers as real processes. Each round fills a partition of three replicas with
1,000,000 updates of 10,000 keys, rests, and then turns compaction on, so that three cleaners work at once.
A record is produced to another topic every 5 ms and consumed; its latencies at rest and during compaction are
pooled over the rounds.
"""

from __future__ import annotations

import asyncio
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from streamkeep import Admin, Consumer, Producer, TopicPartition
from tests.support.processes.cluster import Cluster
from tests.trials.replication.pace import PacedWriter, Written

UPDATES, KEYS, VALUE_BYTES, CHUNK = 1_000_000, 10_000, 100, 10_000
SETTLE_S, REST_S, POLL_S, WITHIN_S = 1.0, 4.0, 0.1, 120.0
MOST_TIMES_SLOWER = 1.5
LIVE = "live"

Span = tuple[float, float]


async def fill(bootstrap: str, topic: str) -> None:
    rng = random.Random(topic)
    values = [rng.randbytes(VALUE_BYTES) for _ in range(CHUNK)]
    keys = [b"key %d" % number for number in range(KEYS)]
    async with Producer(bootstrap) as producer:
        for _ in range(UPDATES // CHUNK):
            await (await producer.send_many(topic, values, keys=rng.choices(keys, k=CHUNK)))


async def is_compacted(admin: Admin, topic: str) -> bool:
    await asyncio.sleep(POLL_S)
    replicas = (await admin.replica_sizes())[TopicPartition(topic, 0)]
    return all(each.compacted_end == UPDATES for each in replicas.values())


async def one_round(bootstrap: str, admin: Admin, topic: str) -> tuple[Span, Span]:
    """When the brokers rested, and when they compacted. They are polled alike in both."""
    await admin.create_topic(topic, partitions=1, replication_factor=3)
    await fill(bootstrap, topic)
    await asyncio.sleep(SETTLE_S)
    rested_s = time.perf_counter()
    while time.perf_counter() < rested_s + REST_S:
        await is_compacted(admin, topic)
    began_s = time.perf_counter()
    await admin.alter_topic_settings(topic, set={"cleanup_policy": "compact"})
    async with asyncio.timeout(WITHIN_S):
        while not await is_compacted(admin, topic):
            pass
    ended_s = time.perf_counter()
    print(f"{topic}: compacted in {ended_s - began_s:.1f} s", flush=True)
    await asyncio.sleep(SETTLE_S)
    return (rested_s, began_s), (began_s, ended_s)


async def consume(bootstrap: str, received_s: list[float]) -> None:
    async with Consumer(bootstrap) as consumer:
        await consumer.assign([(LIVE, 0)], start="earliest")
        async for batch in consumer.batches():
            received_s += [time.perf_counter()] * len(batch)


def report(who: str, records: Sequence[Written], resting: Sequence[Span], working: Sequence[Span]) -> None:
    p99_ms = []
    for name, spans in (("without", resting), ("with", working)):
        times = [(done - sent) * 1e3 for sent, done in records if any(a <= sent < b for a, b in spans)]
        cuts = statistics.quantiles(times, n=100)
        p99_ms.append(cuts[98])
        print(
            f"{who} {name} compaction: p50 {cuts[49]:.2f} ms, p99 {cuts[98]:.2f} ms of {len(times)} records"
        )
    print(f"{who}: p99 is {p99_ms[1] / p99_ms[0]:.2f} times as long (target: at most {MOST_TIMES_SLOWER})")


async def run(folder: Path, rounds: int) -> None:
    received_s: list[float] = []
    async with (
        Cluster(folder, brokers=3, broker_flags={"compaction-check-ms": "100"}) as cluster,
        Admin(cluster.bootstrap) as admin,
    ):
        await admin.create_topic(LIVE, partitions=1, replication_factor=3)
        async with asyncio.TaskGroup() as group, PacedWriter(cluster.bootstrap, LIVE) as writer:
            consuming = group.create_task(consume(cluster.bootstrap, received_s))
            spans = [await one_round(cluster.bootstrap, admin, f"table-{each}") for each in range(rounds)]
            consuming.cancel()
    resting, working = zip(*spans, strict=True)
    took_s = statistics.median(ended_s - began_s for began_s, ended_s in working)
    print(
        f"{UPDATES:,} updates compacted in {took_s:.1f} s: {UPDATES / took_s:,.0f} a second on each replica"
    )
    produced = sorted(writer.written)
    consumed = [Written(each.sent_s, at_s) for each, at_s in zip(produced, received_s, strict=False)]
    report("producer", produced, resting, working)
    report("consumer", consumed, resting, working)


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    with tempfile.TemporaryDirectory(prefix="streamkeep-compaction-") as folder:
        asyncio.run(run(Path(folder), rounds))


if __name__ == "__main__":
    main()
