"""Kafka's admin clients can switch a topic's cleanup off, and on again."""

from streamkeep_broker.kafka.wire.configs import ConfigOperation
from streamkeep_broker.kafka.wire.errors import ErrorCode
from tests.support.kafka.batches import fetch, kafka_batch, produce
from tests.support.kafka.simulated import run_kafka_world
from tests.unit.broker.kafka.test_administration import alter, overrides


def test_an_empty_cleanup_policy_keeps_every_record():
    async def story(world):
        client, keep = world.connect(), (ConfigOperation.SUBTRACT, "cleanup.policy", "delete")
        await world.admin.create_topic("t", partitions=1, settings={"retention_ms": "1s", "segment_ms": "1s"})
        assert not await alter(client, "t", keep)
        assert (await overrides(client, "t"))["cleanup.policy"] == ""
        await produce(client, "t", kafka_batch([b"kept"]))
        await world.sleep(15)
        assert (await fetch(client, "t")).records

        assert not await alter(client, "t", (ConfigOperation.APPEND, "cleanup.policy", "delete"))
        await world.sleep(15)
        assert (await fetch(client, "t")).error_code == ErrorCode.OFFSET_OUT_OF_RANGE

    run_kafka_world(story, broker_settings={"retention_check_ms": "1s"})
