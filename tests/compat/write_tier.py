"""Writes a cluster whose first records are only in its bucket, which also holds a backup.

python -m tests.compat.write_tier FOLDER
"""

import asyncio
import sys
import tempfile
from pathlib import Path

from streamkeep import Admin, Client, Consumer, Producer
from streamkeep.backup import create_backup
from tests.compat.write_data import pack
from tests.support.processes.cluster import Cluster
from tests.support.waiting import DEADLINE_S, until

TOPIC, GROUP, COMMITTED_OFFSET = "events", "billing", 50
BACKED_UP = [b"committed %d" % number for number in range(300)]
LATER = [b"after the backup"]
CENTURY_MS = 100 * 365 * 86_400_000


async def write_records(client):
    async with Producer(client, transactional_id="shop") as producer:
        for start in range(0, len(BACKED_UP), 100):
            async with producer.transaction() as transaction:
                await transaction.send_many(TOPIC, BACKED_UP[start : start + 100])
            aborted = await producer.begin_transaction()
            await producer.send_and_wait(TOPIC, b"aborted")
            await aborted.abort()
    async with Consumer(client, group=GROUP) as consumer:
        await consumer.assign([(TOPIC, 0)])
        await consumer.commit({(TOPIC, 0): COMMITTED_OFFSET})


async def fill(client, bucket):
    async with Admin(client) as admin:
        await admin.enable_tier(bucket.as_uri(), delete_delay_ms=CENTURY_MS)
        settings = {"tier": "on", "retention_ms": -1, "local_retention_ms": 1}
        await admin.create_topic(TOPIC, partitions=1, settings=settings)
        await write_records(client)
        await create_backup(client)
        [first_segment] = bucket.parent.glob(f"broker-1/{TOPIC}-0.*/{0:020}.log")
        await until(lambda: not first_segment.exists(), DEADLINE_S)  # It is deleted after a minute.


async def write(release, folder):
    (bucket := folder / "bucket").mkdir()
    flags = {"retention-check-ms": "100", "checkpoint-ms": "100", "journal-bytes": "1MiB"}
    async with Cluster(folder, broker_flags=flags) as cluster, Client(cluster.bootstrap) as client:
        await fill(client, bucket)
    # No checkpoint may sync the last record before the broker is killed, or the journal would give it up.
    flags["checkpoint-ms"] = "3600000"
    async with Cluster(folder, broker_flags=flags) as cluster, Producer(cluster.bootstrap) as producer:
        await producer.send_and_wait(TOPIC, *LATER)
    pack(folder, ["bucket", "coordinator-1", "broker-1"], release, "tier.tar.xz")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        asyncio.run(write(Path(sys.argv[1]).resolve(), Path(name)))
