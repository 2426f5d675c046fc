"""What Kafka's admin clients set is stored only once every server can read it."""

from streamkeep_broker.kafka.wire import users
from streamkeep_broker.kafka.wire.configs import ConfigOperation
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.topics import CreatableReplicaAssignment, CreatableTopic
from streamkeep_common.image import KAFKA_ADMIN_FEATURE_LEVEL
from streamkeep_common.image.records import to_records
from tests.support.kafka.batches import fetch, kafka_batch, produce
from tests.support.kafka.simulated import run_kafka_world
from tests.unit.broker.kafka.test_administration import alter, create, overrides

CHANGES = [
    (ConfigOperation.SET, "compression.type", "lz4"),
    (ConfigOperation.SET, "max.message.bytes", "10485760"),
]


async def try_everything(world):
    client = world.connect()
    assert not await alter(client, "t", *CHANGES)
    assignment = CreatableReplicaAssignment(partition_index=0, broker_ids=[1])
    (assigned,) = await create(client, CreatableTopic(name="assigned", assignments=[assignment]))
    credential = users.ScramCredentialUpsertion(
        name="alice", mechanism=2, iterations=4_096, salt=b"salt", salted_password=bytes(64)
    )
    request = users.AlterUserScramCredentialsRequest(upsertions=[credential])
    (user,) = (await client.call(users.ALTER_USER_SCRAM_CREDENTIALS, request)).results
    in_snapshot = sum(each.HasField("kafka_config") for each in to_records(world.broker.watch.image))
    return assigned.error_code, user.error_code, await overrides(client, "t"), in_snapshot


def test_nothing_new_is_stored_until_the_upgrade(monkeypatch):
    async def story(world):
        await world.admin.create_topic("t", partitions=1)
        refused = ErrorCode.INVALID_REQUEST
        assert await try_everything(world) == (refused, refused, {"max.message.bytes": "8388608"}, 0)
        await world.admin.upgrade_features()
        await world.sleep(1)
        assert await try_everything(world) == (0, 0, {name: value for _, name, value in CHANGES}, 2)

    monkeypatch.setattr(
        "streamkeep_coordinator.metadata.cluster.MAX_FEATURE_LEVEL", KAFKA_ADMIN_FEATURE_LEVEL - 1
    )
    run_kafka_world(story)


def test_an_empty_cleanup_policy_waits_for_the_upgrade_and_then_keeps_every_record(monkeypatch):
    async def story(world):
        client, keep = world.connect(), (ConfigOperation.SUBTRACT, "cleanup.policy", "delete")
        await world.admin.create_topic("t", partitions=1, settings={"retention_ms": "1s", "segment_ms": "1s"})
        assert await alter(client, "t", keep)
        await world.admin.upgrade_features()
        assert not await alter(client, "t", keep)
        assert (await overrides(client, "t"))["cleanup.policy"] == ""
        await produce(client, "t", kafka_batch([b"kept"]))
        await world.sleep(15)
        assert (await fetch(client, "t")).records

        assert not await alter(client, "t", (ConfigOperation.APPEND, "cleanup.policy", "delete"))
        await world.sleep(15)
        assert (await fetch(client, "t")).error_code == ErrorCode.OFFSET_OUT_OF_RANGE

    monkeypatch.setattr(
        "streamkeep_coordinator.metadata.cluster.MAX_FEATURE_LEVEL", KAFKA_ADMIN_FEATURE_LEVEL - 1
    )
    run_kafka_world(story, broker_settings={"retention_check_ms": "1s"})
