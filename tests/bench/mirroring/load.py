"""The clients that run beside the source cluster of the mirror benchmark. Each prints its result as JSON.

python -m tests.bench.mirroring.load fill|pace|transact BOOTSTRAP TOPIC NUMBER...
"""

import asyncio
import itertools
import json
import os
import statistics
import sys
import time
from contextlib import aclosing

from streamkeep import Client, Producer
from streamkeep.mirror import Endpoint, LinkConfig
from streamkeep.mirror.copying.leader import ROUND_S
from streamkeep.mirror.sources.cluster import ClusterSource

PARTITIONS, RECORD_BYTES = 6, 1_000
VALUES = [os.urandom(RECORD_BYTES) for _ in range(250)]
CHUNK_MB = len(VALUES) * RECORD_BYTES / 1e6
TRANSACTIONAL_PRODUCERS, WARM_UP_S = 4, 2.0


async def fill(bootstrap, topic, size_mb):
    return await pace(bootstrap, topic, size_mb, float("inf"))


async def pace(bootstrap, topic, size_mb, rate_mb):
    """Write `size_mb` at `rate_mb` a second, and return the rate that was achieved."""
    async with Producer(bootstrap) as producer:
        began_s, sent = time.perf_counter(), []
        for number in range(round(size_mb / CHUNK_MB)):
            await asyncio.sleep(began_s + number * CHUNK_MB / rate_mb - time.perf_counter())
            sent.append(await producer.send_many(topic, VALUES, partition=number % PARTITIONS))
        for each in sent:
            await each
        return size_mb / (time.perf_counter() - began_s)


async def transact(bootstrap, topic, rounds):
    """Commit transactions without pause, and take a restore point at the start of each of the link's rounds.

    A point holds commits for at most a quarter of a round. The second half of each round therefore shows the
    source without points, and is measured so close in time that the machine's drift cancels out.
    """
    ended = []
    async with asyncio.TaskGroup() as tasks:
        writers = [
            tasks.create_task(_commit_forever(bootstrap, topic, f"bench-{each}", ended))
            for each in range(TRANSACTIONAL_PRODUCERS)
        ]
        await asyncio.sleep(WARM_UP_S)
        began_s = await _take_points(bootstrap, topic, int(rounds))
        for each in writers:
            each.cancel()
    halves = [[] for _ in range(2 * int(rounds))]
    for end_s, duration_s in ended:
        if 0 <= (half := (end_s - began_s) // (ROUND_S / 2)) < len(halves):
            halves[int(half)].append(duration_s)
    quiet = statistics.mean(map(len, halves[1::2]))
    costs = [
        (len(after) - len(during)) / (2 * quiet)
        for during, after in zip(halves[::2], halves[1::2], strict=True)
    ]
    return {
        "rate": quiet / (ROUND_S / 2),
        "cost": statistics.mean(costs),
        "error": statistics.stdev(costs) / len(costs) ** 0.5,
        "p99_s": [statistics.quantiles(itertools.chain(*each), n=100)[-1] for each in (halves[1::2], halves)],
    }


async def _commit_forever(bootstrap, topic, name, ended):
    async with Producer(bootstrap, transactional_id=name) as producer:
        while True:
            began_s = time.perf_counter()
            async with producer.transaction() as transaction:
                for partition in range(3):
                    await transaction.send(topic, VALUES[0], partition=partition)
            ended.append((time.perf_counter(), time.perf_counter() - began_s))


async def _take_points(bootstrap, topic, rounds):
    """Take points as a link does, and return the time of the first one that counts."""
    ends = {"source": Endpoint(bootstrap), "destination": Endpoint("unused.invalid:1")}
    config = LinkConfig(name="bench", topics=(topic,), **ends)
    async with Client(bootstrap) as client, aclosing(ClusterSource(client, config)) as source:
        topics = (await source.describe()).topics.values()
        await source.take_point(topics)
        began_s = time.perf_counter() + ROUND_S
        for number in range(rounds + 1):
            await asyncio.sleep(began_s + number * ROUND_S - time.perf_counter())
            await source.take_point(topics)
    return began_s


if __name__ == "__main__":
    job = {"fill": fill, "pace": pace, "transact": transact}[sys.argv[1]]
    print(json.dumps(asyncio.run(job(*sys.argv[2:4], *map(float, sys.argv[4:])))))
