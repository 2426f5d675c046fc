"""A new partition takes writes whenever min ISR of its replicas have room, and keeps all its replicas."""

import asyncio

import pytest

from streamkeep import Admin, Producer
from streamkeep.errors import DeliveryTimeoutError
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster
from tests.support.waiting import eventually

RESERVE_BYTES = 1 << 20


async def wait_for_isr(admin, topic, expected):
    async def check():
        assert {*(await admin.describe_topic(topic)).partitions[-1].isr} == expected

    await eventually(check, 30)


def with_a_full_disk(story):
    """Run the story on three brokers, of which the first is full, and then give all of them room."""

    async def whole(simulation):
        cluster = WholeCluster(simulation, brokers=3, broker_settings={"min_free_bytes": str(RESERVE_BYTES)})
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin:
            await admin.create_topic("earlier", partitions=1)
            fill(cluster, 1)
            await wait_for_isr(admin, "earlier", {2, 3})
            topic = await story(cluster, client, admin)
            make_room(cluster, 1)
            await wait_for_isr(admin, topic, {1, 2, 3})

    run_simulation(1, whole)


def fill(cluster, number):
    disk = cluster.brokers[number].disk
    disk.set_capacity(disk.used() + RESERVE_BYTES // 2)


def make_room(cluster, number):
    cluster.brokers[number].disk.set_capacity(1 << 40)


async def write(client, topic, partition=0):
    async with Producer(client, delivery_timeout_ms=31_000) as producer:
        await producer.send_and_wait(topic, b"record", partition=partition)


@pytest.mark.parametrize("topic", ["new", "earlier"], ids=["a new topic", "an added partition"])
def test_one_full_disk_of_three_refuses_no_write(topic):
    async def story(_cluster, client, admin):
        if topic == "new":
            await admin.create_topic(topic, partitions=2)
        else:
            await admin.add_partitions(topic, 2)
        await write(client, topic, partition=1)
        return topic

    with_a_full_disk(story)


def test_with_two_full_disks_writes_wait_only_until_one_has_room():
    async def story(cluster, client, admin):
        fill(cluster, 2)
        await asyncio.sleep(15)
        await admin.create_topic("new", partitions=1)
        with pytest.raises(DeliveryTimeoutError, match="is full"):
            await write(client, "new")
        make_room(cluster, 2)
        await write(client, "new")
        return "new"

    with_a_full_disk(story)
