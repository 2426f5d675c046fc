"""Writes a cluster with one deleted tiered topic, and one whose deletion waits for its last uploads.

python -m tests.compat.write_deletions FOLDER
"""

import asyncio
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from streamkeep import Admin, Producer
from streamkeep.errors import TimedOutError
from tests.compat.write_data import KEPT, pack
from tests.compat.write_tier import CENTURY_MS
from tests.support.processes.cluster import Cluster

DELETED, CLOSED, TRANSACTIONAL_ID = "deleted", "closed", "shop"
LAST_RECORDS = [b"last of partition 0", b"last of partition 1"]


async def fill(cluster: Cluster, bucket: Path) -> None:
    async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
        await admin.enable_tier(bucket.as_uri(), delete_delay_ms=CENTURY_MS)
        for topic in (DELETED, CLOSED):
            await admin.create_topic(topic, partitions=len(LAST_RECORDS), settings=KEPT)
            for partition, value in enumerate(LAST_RECORDS):
                await producer.send_and_wait(topic, value, partition=partition)
        await admin.delete_topic(DELETED)


async def close_and_crash(cluster: Cluster) -> None:
    """An open transaction holds up the uploads of one partition, and the other's are complete."""
    async with (
        Admin(cluster.bootstrap, request_timeout_ms=5_000) as admin,
        Producer(cluster.bootstrap, transactional_id=TRANSACTIONAL_ID) as producer,
    ):
        transaction = await producer.begin_transaction()
        await (await transaction.send(CLOSED, b"never committed", partition=1))
        with suppress(TimedOutError):
            await admin.delete_topic(CLOSED)
        assert (await admin.describe_topic(CLOSED)).closed_at_ms
        await cluster.brokers[1].kill()
        await transaction.abort()


async def write(release: Path, folder: Path) -> None:
    (bucket := folder / "bucket").mkdir()
    async with Cluster(folder) as cluster:
        await fill(cluster, bucket)
        await close_and_crash(cluster)
    pack(folder, ["bucket", "coordinator-1", "broker-1"], release, "deletions.tar.xz")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        asyncio.run(write(Path(sys.argv[1]).resolve(), Path(name)))
