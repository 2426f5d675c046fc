"""Tiered storage beside its four targets, on real processes and MinIO.

    python -m tests.bench.tier [--mib 1024] [--large-mib 10240] [--rounds 3]

It prints ratios, and exits with 1 only if records are wrong. MinIO shares the machine with the brokers.
"""

import argparse
import asyncio
import random
import shutil
import statistics
import tempfile
import time
from pathlib import Path

import psutil

from streamkeep import Consumer, Producer
from streamkeep_common.limits import MIB
from tests.support.tiered_cluster import URL, tiered_cluster

VALUE_BYTES = 16_384
CHUNK = [random.Random(number).randbytes(VALUE_BYTES) for number in range(MIB // VALUE_BYTES)]
IN_FLIGHT = 8
DOWNLOADS = 4
PARTITIONS = 4
LATENCY_LOAD = 0.5
"""The share of the untiered rate at which latencies are compared."""


def settings(mib, *, tier, local_share=0.0, segments=8):
    """Each partition gets about `segments` segments."""
    common = {"retention_ms": -1, "segment_bytes": max(1, mib // PARTITIONS // segments) * MIB}
    local_bytes = max(1, round(mib * MIB * local_share / PARTITIONS))
    return common | (
        {"tier": "on", "tier_upload_ms": 2_000, "local_retention_bytes": local_bytes} if tier else {}
    )


async def produce(tiered, topic, mib, mib_per_s=None):
    """Return MiB/s and the p99 in seconds. With a rate, latency counts from when a chunk was due."""
    numbers, latencies, began = iter(range(mib)), [], time.perf_counter()

    turn = asyncio.Lock()

    async def send(producer):
        for number in numbers:
            due = began + number / mib_per_s if mib_per_s else time.perf_counter()
            await asyncio.sleep(due - time.perf_counter())
            async with turn:  # `send_many` yields between batches, so concurrent calls would interleave.
                deliveries = await producer.send_many(topic, CHUNK, partition=number % PARTITIONS)
            await deliveries
            latencies.append(time.perf_counter() - due)

    async with Producer(tiered.bootstrap, compression="none") as producer:
        await asyncio.gather(*(send(producer) for _ in range(IN_FLIGHT)))
    return mib / (time.perf_counter() - began), sorted(latencies)[int(0.99 * len(latencies))]


async def consume(tiered, topic, mib):
    """Return MiB/s. Each value is compared with what was sent."""
    read, began = [0] * PARTITIONS, time.perf_counter()
    async with Consumer(tiered.bootstrap) as consumer:
        await consumer.assign({(topic, number): "earliest" for number in range(PARTITIONS)})
        async for batch in consumer.batches():
            for offset, value in enumerate(batch.values, read[batch.partition]):
                is_right = value == CHUNK[offset % len(CHUNK)]
                assert is_right, f"{topic}:{batch.partition} has a wrong record at offset {offset}"
            read[batch.partition] += len(batch.values)
            if sum(read) >= mib * len(CHUNK):
                break
    return mib / (time.perf_counter() - began)


async def download(tiered):
    """Return the MiB/s of a plain parallel download of all objects."""
    bucket = tiered.open_bucket(URL)
    objects = [each for each in await bucket.list_objects() if each.name.endswith(".log")]
    remaining, began = iter(objects), time.perf_counter()

    async def fetch():
        for each in remaining:
            await bucket.get(each.name)

    await asyncio.gather(*(fetch() for _ in range(DOWNLOADS)))
    await bucket.close()
    return sum(each.size for each in objects) / MIB / (time.perf_counter() - began)


async def create(tiered, topic, topic_settings):
    replicas = len(tiered.cluster.brokers)
    await tiered.admin.create_topic(
        topic, partitions=PARTITIONS, replication_factor=replicas, settings=topic_settings
    )


async def released(tiered, topic, topic_settings):
    await tiered.uploaded(topic)
    limit = topic_settings["local_retention_bytes"] + topic_settings["segment_bytes"] + MIB
    return await tiered.until(topic, lambda each: each.local_bytes <= limit)


def show(what, ratio, target, figures):
    print(f"{what}: {ratio:.2f} (target: {target}); {figures}", flush=True)


async def reading_and_memory(folder, mib, large_mib):
    async with tiered_cluster(folder, brokers=1) as tiered:
        broker, chosen, resident = tiered.cluster.brokers[1], settings(mib, tier=True), []
        await create(tiered, "t", chosen)
        for before, total in ((0, mib), (mib, large_mib)):
            await produce(tiered, "t", total - before)
            await released(tiered, "t", chosen)
            rate = await consume(tiered, "t", total)
            resident.append(psutil.Process(broker.pid).memory_info().rss / MIB)
            if not before:
                plain = await download(tiered)
                show(
                    "reading / plain download",
                    rate / plain,
                    "at least 0.7",
                    f"{rate:.0f} and {plain:.0f} MiB/s",
                )
        figures = f"{resident[1]:.0f} and {resident[0]:.0f} MiB resident"
        show(f"memory at {large_mib} / {mib} MiB tiered", resident[1] / resident[0], "about 1", figures)


async def produced(folder, mib, *, tier, mib_per_s=None):
    async with tiered_cluster(folder, brokers=3) as tiered:
        await create(tiered, "t", settings(mib, tier=tier, local_share=1))
        result = await produce(tiered, "t", mib, mib_per_s)
    shutil.rmtree(folder)
    return result


async def producing(folder, mib, rounds):
    rates, p99s = {False: [], True: []}, {False: [], True: []}
    for tier in (False, True) * rounds:
        rates[tier].append((await produced(folder, mib, tier=tier))[0])
    off, on = (statistics.median(rates[tier]) for tier in (False, True))
    show("producers' rate with / without uploads", on / off, "at least 0.85", f"{on:.0f} and {off:.0f} MiB/s")
    load = off * LATENCY_LOAD
    for tier in (False, True) * rounds:
        p99s[tier].append((await produced(folder, mib, tier=tier, mib_per_s=load))[1] * 1000)
    off, on = (statistics.median(p99s[tier]) for tier in (False, True))
    figures = f"{on:.0f} and {off:.0f} ms at {load:.0f} MiB/s"
    show("producers' p99 with / without uploads", on / off, "at most 1.5", figures)


async def catching_up(folder, mib, *, tier):
    """Return the seconds from the start of an emptied broker until it is in sync, and the share on disk."""
    async with tiered_cluster(folder, brokers=3) as tiered:
        chosen = settings(mib, tier=tier, local_share=0.05, segments=40)
        broker, share = tiered.cluster.brokers[3], 1
        await create(tiered, "t", chosen)
        await produce(tiered, "t", mib)
        if tier:
            share = sum(each.local_bytes for each in await released(tiered, "t", chosen)) / MIB / mib
        await broker.stop()
        shutil.rmtree(tiered.cluster.data_dir(3))
        await tiered.cluster.start(broker)
        began = time.perf_counter()
        await tiered.admin.wait_until_in_sync("t", timeout_ms=3_600_000)
        seconds = time.perf_counter() - began
        await consume(tiered, "t", mib)
    shutil.rmtree(folder)
    return seconds, share


async def run(folder, arguments):
    await reading_and_memory(folder, arguments.mib, arguments.large_mib)
    shutil.rmtree(folder)
    await producing(folder, arguments.mib, arguments.rounds)
    whole, _ = await catching_up(folder, arguments.mib, tier=False)
    tiered, share = await catching_up(folder, arguments.mib, tier=True)
    figures = f"{whole:.1f} and {tiered:.1f} s, with {1 - share:.0%} only in the bucket"
    show("a replaced broker's time without / with tiering", whole / tiered, "at least 10", figures)


def main():
    parser = argparse.ArgumentParser(prog="make bench ONLY=tier", description=__doc__)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--large-mib", type=int, help="for the memory comparison; default: ten times --mib")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    arguments.large_mib = arguments.large_mib or 10 * arguments.mib
    if not 0 < arguments.mib < arguments.large_mib or arguments.rounds < 1:
        parser.error("--mib and --rounds must be positive, and --large-mib greater than --mib")
    with tempfile.TemporaryDirectory(prefix="streamkeep-tier-") as folder:
        asyncio.run(run(Path(folder) / "run", arguments))


if __name__ == "__main__":
    main()
