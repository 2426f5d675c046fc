"""Writes a cluster that has replaced a lost one, and the bucket that holds the backups of both.

python -m tests.compat.write_history FOLDER
"""

import asyncio
import sys
import tempfile
from pathlib import Path

from streamkeep import Acl, Admin, Client, Producer
from streamkeep.backup import Archive, create_backup, open_bucket, restore_backup
from tests.compat.write_data import pack
from tests.compat.write_tier import CENTURY_MS
from tests.support.processes.cluster import Cluster
from tests.support.waiting import until

TOPIC, BEFORE_THE_LOSS, AFTER_THE_RESTORE = "orders", b"before the loss", b"after the restore"
USER = "shop"
EXPORT = Acl("User:*", "export-users", "cluster")
DEFAULTS = {"segment_bytes": 64 * 2**20}
BACKUP_INTERVAL_MS = 3_600_000


async def send_and_back_up(client, value):
    async with Producer(client) as producer:
        await producer.send_and_wait(TOPIC, value)
    await create_backup(client, users=True)


async def run_the_lost_cluster(folder, url):
    async with Cluster(folder) as cluster, Client(cluster.bootstrap) as client, Admin(client) as admin:
        await admin.enable_tier(url, delete_delay_ms=CENTURY_MS)
        await admin.alter_topic_defaults(set=DEFAULTS)
        await admin.create_user(USER, "a password of then")
        await admin.add_acls([EXPORT])
        await admin.create_topic(TOPIC, partitions=1, settings={"tier": "on", "retention_ms": -1})
        await send_and_back_up(client, BEFORE_THE_LOSS)


async def run_the_successor(folder, url):
    async with Cluster(folder) as cluster, Client(cluster.bootstrap) as client, Admin(client) as admin:
        async with Archive(open_bucket(url)) as archive:
            await restore_backup(client, archive)
        await admin.enable_tier(url, delete_delay_ms=CENTURY_MS, backup_interval_ms=BACKUP_INTERVAL_MS)
        await admin.alter_topic_settings(TOPIC, set={"tier": "on"})
        await send_and_back_up(client, AFTER_THE_RESTORE)
        await until(lambda: any(folder.glob(f"broker-1/{TOPIC}-*/origin")))  # A timer writes it.


async def write(release, folder):
    (bucket := folder / "bucket").mkdir()
    (lost := folder / "lost").mkdir()
    await run_the_lost_cluster(lost, bucket.as_uri())
    await run_the_successor(folder, bucket.as_uri())
    pack(folder, ["bucket", "coordinator-1", "broker-1"], release, "history.tar.xz")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        asyncio.run(write(Path(sys.argv[1]).resolve(), Path(name)))
