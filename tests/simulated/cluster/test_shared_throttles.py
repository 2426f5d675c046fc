"""Kafka's replication throttle belongs to the broker, so the moves that are left share all of it."""

import pytest

from streamkeep import Producer
from streamkeep_broker.kafka.wire.configs import INCREMENTAL_ALTER_CONFIGS
from tests.support.kafka.requests import build
from tests.support.kafka.simulated import run_kafka_world
from tests.support.kafka.transactions import first_error

TOPIC, BROKER, RATE = 2, 4, 600_000


async def configure(world, kind, resource, name, value):
    fields = {"resource_type": kind, "resource_name": resource, "name": name, "value": value}
    request = build(INCREMENTAL_ALTER_CONFIGS.request, 1, fields)
    assert not first_error(await world.connect().call(INCREMENTAL_ALTER_CONFIGS, request, 1))


@pytest.mark.parametrize("ending", ["completed", "cancelled", "deleted"])
def test_a_move_that_ends_leaves_its_share_to_those_without_a_rate_of_their_own(ending):
    async def story(world):
        admin = world.admin

        async def rates():
            return {each.topic_partition.topic: each.rate_bytes for each in await admin.list_reassignments()}

        for name in ("ends", "stays", "own"):
            await admin.create_topic(name, partitions=1, replication_factor=1)
            async with Producer(world.client()) as producer:
                await producer.send(name, b"x")
            await admin.reassign_partitions({(name, 0): [1]})
            await configure(world, TOPIC, name, "leader.replication.throttled.replicas", "*")
        await admin.wait_until_moved()
        await configure(world, BROKER, "1", "leader.replication.throttled.rate", str(RATE))
        world.brokers[2].machine.workers.delay_s = (0.2, 0.2)
        world.brokers[3].machine.workers.delay_s = (5, 5)
        await admin.reassign_partitions({("ends", 0): [2], ("stays", 0): [3]})
        await admin.reassign_partitions({("own", 0): [3]}, rate_bytes=7_000)
        assert await rates() == {"ends": RATE // 3, "stays": RATE // 3, "own": 7_000}
        if ending == "cancelled":
            await admin.cancel_reassignments([("ends", 0)])
        elif ending == "deleted":
            await admin.delete_topic("ends")
        await admin.wait_until_moved(("ends", 0))
        assert await rates() == {"stays": RATE // 2, "own": 7_000}

    run_kafka_world(story, brokers=3)
