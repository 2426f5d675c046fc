"""The cluster's defaults under Kafka's names, resets, and the calls with which admin clients list things."""

from streamkeep import Admin, Producer
from streamkeep_broker.kafka.wire import configs
from streamkeep_broker.kafka.wire.configs import ConfigOperation, ConfigSource, ResourceType
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.metadata import DESCRIBE_CLUSTER, DescribeClusterRequest
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings
from streamkeep_proto.v1.metadata_pb2 import HOLD_RECOVERY
from tests.support.kafka.simulated import run_kafka_world
from tests.unit.broker.kafka.test_administration import alter, describe
from tests.unit.broker.kafka.test_groups import commit, committed
from tests.unit.broker.kafka.test_replica_administration import create, three_brokers

SET, DELETE, BROKER = ConfigOperation.SET, ConfigOperation.DELETE, ResourceType.BROKER
CLUSTER_WIDE = ConfigSource.DYNAMIC_DEFAULT_BROKER


async def replace_all(client, name, values, kind=ResourceType.TOPIC):
    listed = [configs.AlterableConfig(name=key, value=value) for key, value in values.items()]
    resource = configs.AlterConfigsResource(resource_type=kind, resource_name=name, configs=listed)
    response = await client.call(configs.ALTER_CONFIGS, configs.AlterConfigsRequest(resources=[resource]))
    return response.responses[0].error_code


async def told(client, name, key=None, kind=ResourceType.TOPIC):
    described = await describe(client, name, kind, key and [key])
    return [(each.value, each.config_source) for each in described.configs]


@three_brokers
async def test_a_cluster_wide_broker_config_is_the_default_of_topics(world, client):
    await create(client, {0: [1]})
    assert not await alter(client, "", (SET, "log.retention.ms", "+5000"), kind=BROKER)
    assert not await alter(client, "t", (SET, "retention.ms", "9000"))
    (config,) = (await describe(client, "t", keys=["retention.ms"], include_synonyms=True)).configs
    assert [(each.name, each.value, each.source) for each in config.synonyms] == [
        ("retention.ms", "9000", ConfigSource.TOPIC),
        ("log.retention.ms", "+5000", CLUSTER_WIDE),
        ("log.retention.ms", "604800000", ConfigSource.DEFAULT),
    ]

    assert not await replace_all(client, "t", {"segment.ms": "1000"})
    for name, key, kind in (("t", "retention.ms", 2), ("1", "log.retention.ms", BROKER), ("", None, BROKER)):
        assert await told(client, name, key, kind) == [("+5000", CLUSTER_WIDE)]
    assert world.broker.watch.image.topic("t").settings["retention_ms"] == "5000"

    assert not await alter(client, "", (DELETE, "log.retention.ms", None), kind=BROKER)
    assert await told(client, "t", "retention.ms") == [("604800000", ConfigSource.DEFAULT)]


@three_brokers
async def test_replacing_the_clusters_configs_spares_the_defaults_that_kafka_cannot_name(world, client):
    async with world.client() as native:
        await Admin(native).alter_topic_defaults(set={"durability": "os", "segment_ms": "1h"})
    assert not await replace_all(client, "", {"log.cleanup.policy": "compact"}, BROKER)
    assert world.broker.watch.image.defaults.cluster == {"durability": "os", "cleanup_policy": "compact"}


@three_brokers
async def test_a_broker_config_that_would_have_no_effect_is_refused(world, client):
    for name, key in (("", "log.retention.hours"), ("", "log.flush.interval.ms"), ("1", "log.retention.ms")):
        assert await alter(client, name, (SET, key, "1"), kind=BROKER) == ErrorCode.INVALID_REQUEST
    assert await alter(client, "", (SET, "log.retention.ms", "7d"), kind=BROKER) == ErrorCode.INVALID_REQUEST
    assert not await alter(client, "", (SET, "log.retention.ms", "1"), kind=BROKER, validate_only=True)
    assert await told(client, "", kind=BROKER) == []
    assert all(
        each.documentation
        for each in (await describe(client, "1", BROKER, include_documentation=True)).configs
    )


@three_brokers
async def test_the_compaction_lags_are_compared_with_their_defaults(world, client):
    await create(client, {0: [1]})
    least, greatest = "min.compaction.lag.ms", "max.compaction.lag.ms"
    assert not await alter(client, "", (SET, f"log.cleaner.{least}", "5000"), kind=BROKER)
    assert await replace_all(client, "t", {greatest: "1000"}) == ErrorCode.INVALID_CONFIG
    assert not await replace_all(client, "t", {least: "0", greatest: "1000"})
    assert await alter(client, "t", (DELETE, least, None)) == ErrorCode.INVALID_CONFIG


@three_brokers
async def test_a_limit_on_unflushed_records_is_refused_where_nothing_flushes(world, client):
    await create(client, {0: [1]})
    unflushed, limit = (SET, "streamkeep.durability", "os"), (SET, "flush.messages", "1")
    assert await alter(client, "t", unflushed, limit) == ErrorCode.INVALID_CONFIG
    assert not await alter(client, "t", limit)
    assert await alter(client, "t", unflushed) == ErrorCode.INVALID_CONFIG


@three_brokers
async def test_config_resources_and_fenced_brokers_are_listed(world, client):
    async def resources(*kinds, version=1):
        request = configs.ListConfigResourcesRequest(**({"resource_types": kinds} if version else {}))
        response = await client.call(configs.LIST_CONFIG_RESOURCES, request, version)
        return response.error_code or [each.resource_name for each in response.config_resources]

    async def brokers(**options):
        response = await client.call(DESCRIBE_CLUSTER, DescribeClusterRequest(**options))
        return [(each.broker_id, each.is_fenced) for each in response.brokers]

    await create(client, {0: [1]})
    assert (await resources(), await resources(2), await resources(version=0)) == ([*"t123"], ["t"], [])
    assert await resources(3) == ErrorCode.UNSUPPORTED_VERSION
    world.brokers[3].cut_power()
    await world.sleep(10)
    assert await brokers() == [(1, False), (2, False)]
    assert await brokers(include_fenced_brokers=True) == [(1, False), (2, False), (3, True)]


def test_committing_the_earliest_offset_moves_a_group_to_the_log_start():
    async def story(world):
        client = world.connect()
        await create(client, {0: [1]})
        async with world.client() as native, Producer(native) as producer:
            for _ in range(10):
                await (await producer.send("t", b"record"))
            await Admin(native).delete_records({("t", 0): 3})
            await Admin(native).alter_group_offsets("g", {("t", 0): 8})
        assert await commit(client, "g", {("t", 0): -2}) == [0]
        assert await committed(client, "g", [("t", 0)]) == [3]

    run_kafka_world(story, brokers=1)


@three_brokers
async def test_a_tool_that_reconciles_a_topics_configs_never_ends_its_hold(world, client):
    await create(client, {0: [1]})
    held = AlterTopicSettings(name="t", set={"retention_ms": "5000"}, deletion_hold={"cause": HOLD_RECOVERY})
    async with world.client() as native:
        admin = Admin(native)
        await admin.alter_settings_of_topics([held])
        await describe(client, "t")
        for values in ({"retention.ms": "5000"}, {}, {"retention.ms": "9"}):
            assert not await replace_all(client, "t", values)
        assert not await alter(client, "t", (DELETE, "retention.ms", None), (SET, "retention.bytes", "9"))
        assert (await admin.describe_topic("t")).HasField("deletion_hold")


@three_brokers
async def test_a_tool_that_deletes_unknown_configs_releases_no_unread_records(world, client):
    await create(client, {0: [1]})
    name = "streamkeep.retain.for"
    assert not await alter(client, "t", (SET, name, "billing"))
    assert await alter(client, "t", (DELETE, name, None)) == ErrorCode.INVALID_CONFIG
    assert not await alter(client, "t", (SET, "retention.ms", "9"))
    assert not await alter(client, "t", (SET, name, ""))
    assert not await alter(client, "t", (DELETE, name, None))
