"""A restored topic under a hold on deletion, used on two days.

    python hold_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import asyncio
import sys
import tempfile
from pathlib import Path

from streamkeep import Admin, Client, Consumer, Producer
from streamkeep.backup import Archive, apply_retention, create_backup, open_bucket, restore_backup
from streamkeep.testing import Cluster

DAY, EAST, WEST, KAFKA = sys.argv[1:]
HOUR_MS = "3600000"


async def back_up_another_cluster(url):
    async with (
        Cluster(processes=True) as cluster,
        Client(cluster.bootstrap) as client,
        Admin(client) as admin,
        Producer(client) as producer,
    ):
        await admin.enable_tier(url)
        await admin.create_topic("receipts", partitions=1, settings={"tier": "on", "retention_ms": HOUR_MS})
        await producer.send_and_wait("receipts", b"tea")
        await create_backup(client)


async def monday():
    with tempfile.TemporaryDirectory() as bucket:
        url = Path(bucket).as_uri()
        await back_up_another_cluster(url)
        async with Client(WEST) as client, Archive(open_bucket(url)) as archive:
            await restore_backup(client, archive, topics=["receipts"])


async def tuesday():
    async with Client(WEST) as client, Consumer(client) as consumer:
        await consumer.assign([("receipts", 0)], start="earliest")
        ends = await consumer.end_offsets([("receipts", 0)])
        assert [each.value async for each in consumer.records(until=ends)] == [b"tea"]
        applied = await apply_retention(client)
        assert {topic: limits["retention_ms"] for topic, limits in applied.items()} == {"receipts": HOUR_MS}
        assert await apply_retention(client) == {}


asyncio.run({"monday": monday, "tuesday": tuesday}[DAY]())
