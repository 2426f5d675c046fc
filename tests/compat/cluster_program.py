"""Fills, reads and recovers a cluster with the code of whichever release is on PYTHONPATH, and prints JSON.

It uses only what every release since 0.1.0 has, and imports nothing from the tests. Release 0.1.0 had no
groups, users or ACLs, and had not yet reserved the names of the internal topics.
"""

import asyncio
import base64
import json
import random
import sys
from pathlib import Path

import streamkeep
from streamkeep import Admin, Consumer, Producer, TopicPartition
from streamkeep_common.image import ClusterImage, SnapshotBuilder, apply, to_records
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_coordinator.storage.force import recover_by_force
from streamkeep_coordinator.storage.storage import Storage
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry, MetadataSnapshot

HAS_GROUPS = hasattr(Admin, "list_group_offsets")
TOPICS = ["orders", "payments"]
RESERVED = ["__consumer_offsets", "__transaction_state"]
IN_THE_WAY = "consumer_offsets.renamed"
GROUPS = ["billing", "audit"]


async def fill(bootstrap):
    async with Admin(bootstrap) as admin:
        await admin.wait_for_brokers(3)
        for topic in TOPICS if HAS_GROUPS else [*TOPICS, *RESERVED, IN_THE_WAY]:
            await admin.create_topic(topic, partitions=3, replication_factor=3, settings={"retention_ms": -1})
        await produce(bootstrap)
        if HAS_GROUPS:
            for offset, group in enumerate(GROUPS, start=2):
                offsets = {("orders", 0): offset, ("payments", 2): offset + 1}
                (await admin.alter_group_offsets(group, offsets)).values_or_raise()
            await admin.create_user("shop", "the shop's password")
            await admin.create_user("intern", "the intern's password")
            allowed = streamkeep.Acl("User:shop", "write", "topic", "ord", prefix=True)
            denied = streamkeep.Acl("User:intern", "read", "topic", "payments", deny=True)
            await admin.add_acls([allowed, denied])


async def produce(bootstrap):
    """Add five records to each partition, and wait until every replica has them."""
    async with Admin(bootstrap) as admin:
        topics = await user_topics(admin)
        await admin.wait_until_in_sync(*topics)
        async with Producer(bootstrap) as producer:
            for topic in topics:
                for number in range(15):
                    value = f"{topic} {number}".encode()
                    await (await producer.send(topic, value, key=b"%d" % number, partition=number % 3))


async def read(bootstrap, groups=GROUPS):
    async with Admin(bootstrap) as admin:
        topics = await user_topics(admin)
        await admin.wait_until_in_sync(*topics)
        found = {
            "level": (await admin.describe_cluster()).feature_level,
            "records": {
                topic: [await records(bootstrap, admin, TopicPartition(topic, each)) for each in range(3)]
                for topic in topics
            },
            "offsets": [],
            "users": [],
            "acls": [],
        }
        if HAS_GROUPS:
            by_group = (await admin.list_group_offsets(groups)).values_or_raise()
            found["offsets"] = sorted(
                [group, *place, committed.offset]
                for group, offsets in by_group.items()
                for place, committed in offsets.items()
            )
            found["users"] = await admin.list_users()
            found["acls"] = [
                [each.principal, each.operation, each.name, each.prefix, each.deny]
                for each in await admin.list_acls()
            ]
        return found


async def user_topics(admin):
    return sorted(each.name for each in await admin.describe_topics() if not getattr(each, "internal", False))


async def records(bootstrap, admin, place):
    end = (await admin.list_offsets({place: "latest"})).values_or_raise()[place].offset
    async with Consumer(bootstrap) as consumer:
        await consumer.assign([place], start="earliest")
        return [
            f"{each.offset} {each.leader_epoch} {each.timestamp_ms} {each.key.decode()} {each.value.decode()}"
            async for each in consumer.records(until={place: end})
        ]


def replayed(directory):
    """Return the image that a stopped coordinator's snapshot and log result in."""
    storage = Storage(RealDisk(), Path(directory))
    found = storage.examine()
    storage.close()
    image = ClusterImage()
    if found.snapshot is not None:
        builder = SnapshotBuilder()
        for chunk in found.snapshot_chunks:
            builder.add(chunk.records)
        image = builder.finish(found.snapshot.index)
    for entry in found.entries:
        image, _ = apply(image, MetadataEntry.FromString(entry.data).records, entry.index)
    return image


def numbers(image):
    """Return what a recovery changes, in a form that people can read."""
    return {
        "index": image.index,
        "cluster_epoch": image.quorum.cluster_epoch,
        "next_producer_id": image.next_producer_id,
        "leaders_and_epochs": {
            topic.name: " ".join(
                f"{it.leader}/{it.leader_epoch}/{it.partition_epoch}" for it in topic.partitions
            )
            for topic in image.topics.values()
        },
    }


async def replay(directory):
    image = replayed(directory)
    whole = MetadataSnapshot(records=to_records(image)).SerializeToString()
    return {"numbers": numbers(image), "snapshot": base64.b64encode(whole).decode()}


async def recover(directory):
    recover_by_force(RealDisk(), Path(directory), random.Random(1), now_ms=RealClock().now_ms())


if __name__ == "__main__":
    step = {each.__name__: each for each in (fill, produce, read, replay, recover)}[sys.argv[1]]
    print(json.dumps(asyncio.run(step(sys.argv[2]))))
