"""A firewall that has forgotten a connection drops its packets, but lets a new one through."""

import asyncio

import pytest

from streamkeep import Admin, Consumer, Producer
from tests.support.processes.cluster import Cluster
from tests.support.processes.links import Links
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process


async def test_producers_and_group_members_replace_connections_that_a_firewall_has_forgotten(tmp_path):
    lost = []
    async with (
        asyncio.timeout(DEADLINE_S),
        Cluster(tmp_path, links=Links()) as cluster,
        Admin(cluster.bootstrap) as admin,
        Producer(cluster.bootstrap) as producer,
        Consumer(cluster.bootstrap, group="readers") as consumer,
    ):
        await admin.create_topic("events", partitions=1)
        await consumer.subscribe("events", on_lost=lost.append)
        records = aiter(consumer)
        await producer.send_and_wait("events", b"before")
        assert (await anext(records)).value == b"before"

        cluster.links.forget_record_connections()

        async with asyncio.timeout(30):  # The proxy acknowledges packets, so the kernel never gives up.
            assert (await producer.send_and_wait("events", b"after")).offset == 1
            assert (await anext(records)).value == b"after"
            await consumer.commit()
    assert not lost
