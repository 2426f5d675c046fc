"""A compacted topic under updates, readers and kill -9: the last value of each key is never lost.

    python -m tests.trials.compaction [UPDATES] [KEYS] [SEED]

A coordinator and three brokers as real processes, three replicas. So many updates (1,000,000) of so many keys
(10,000), a tenth of them deletions, are written while brokers are killed and started again, and a reader
reads the topic from its beginning again and again and compares it with a dict. In the end exactly one record
of each key that has a value must be left, and the replicas must agree. Exit code 1 if anything is wrong.
"""

from __future__ import annotations

import asyncio
import random
import sys
import tempfile
import time
from pathlib import Path

from streamkeep import Admin
from tests.support.processes.cluster import Cluster
from tests.trials.replication.status import all_in_sync, differing_replicas, topic_when
from tests.trials.replication.table import TABLE, Table

PARTITIONS, CHUNK = 3, 2_000
PAUSE_S = 0.03
"""After each chunk, so that the updates last through many passes and kills."""
DELETE_RETENTION_S = 5
SETTINGS = {
    "cleanup_policy": "compact",
    "segment_bytes": "4MiB",
    "max_compaction_lag_ms": "2s",
    "delete_retention_ms": f"{DELETE_RETENTION_S}s",
}
BROKER_FLAGS = {"compaction-check-ms": "500"}
WITHIN_S = 120.0


async def keep_killing(cluster: Cluster, table: Table, rng: random.Random) -> int:
    """Until the writer stops. Returns how many brokers were killed."""
    kills = 0
    while not table.stopping:
        await asyncio.sleep(rng.uniform(1.0, 4.0))
        broker = cluster.brokers[rng.randint(1, 3)]
        await broker.kill()
        kills += 1
        await asyncio.sleep(rng.uniform(0.0, 2.0))
        await cluster.start(broker)
    return kills


async def records_left(table: Table) -> int:
    """Once only last values are left, or time is up."""
    deadline_s = time.perf_counter() + WITHIN_S
    while (left := await table.compare()) > table.live_keys and time.perf_counter() < deadline_s:
        await asyncio.sleep(1)
    return left


async def run(folder: Path, updates: int, keys: int, seed: int) -> list[str]:
    """What is wrong."""
    async with (
        Cluster(folder, brokers=3, broker_flags=BROKER_FLAGS) as cluster,
        Admin(cluster.bootstrap) as admin,
    ):
        await admin.create_topic(TABLE, partitions=PARTITIONS, replication_factor=3, settings=SETTINGS)
        table = Table(
            cluster.bootstrap, random.Random(seed), keys=keys, delete_retention_s=DELETE_RETENTION_S
        )
        async with asyncio.TaskGroup() as group:
            group.create_task(table.write(updates, chunk=CHUNK, pause_s=PAUSE_S))
            group.create_task(table.keep_comparing(pause_s=0.5))
            kills = await keep_killing(cluster, table, random.Random(seed))
        print(f"{updates:,} updates of {keys:,} keys, {kills} brokers killed meanwhile", flush=True)
        await topic_when(admin, TABLE, all_in_sync, within_s=WITHIN_S)
        left = await records_left(table)
        print(f"{table.comparisons} readings from the beginning were compared with a dict")
        print(f"{left:,} records are left, and {table.live_keys:,} keys have a value")
        if left > table.live_keys:
            table.findings.append(f"compaction did not end within {WITHIN_S:.0f} s")
        return [*table.findings, *await differing_replicas(admin, TABLE, table.ends, within_s=WITHIN_S)]


def main() -> int:
    """Run it and say what is wrong."""
    updates, keys, seed = (
        int(text) for text in [*sys.argv[1:], *("1000000", "10000", "1")[len(sys.argv) - 1 :]]
    )
    with tempfile.TemporaryDirectory(prefix="streamkeep-compaction-") as folder:
        faults = asyncio.run(run(Path(folder), updates, keys, seed))
    for fault in faults[:20]:
        print(f"WRONG: {fault}")
    print("every last value is there, and all replicas agree" if not faults else f"{len(faults)} faults")
    return bool(faults)


if __name__ == "__main__":
    sys.exit(main())
