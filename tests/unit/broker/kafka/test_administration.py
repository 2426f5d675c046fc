"""Managing topics and their configs through the Kafka protocol."""

import itertools

import pytest

from streamkeep import Admin
from streamkeep.testing import Cluster
from streamkeep_broker.kafka.wire import configs, topics
from streamkeep_broker.kafka.wire.configs import ConfigOperation, ConfigSource, ResourceType
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.log_dirs import (
    DESCRIBE_LOG_DIRS,
    DescribableLogDirTopic,
    DescribeLogDirsRequest,
)
from streamkeep_broker.kafka.wire.metadata import METADATA, MetadataRequest, MetadataRequestTopic
from streamkeep_broker.kafka.wire.topics import CreatableTopic, CreatableTopicConfig, DeleteTopicState
from tests.support.kafka.cluster import InProcessKafkaCluster
from tests.support.kafka.raw_client import RawClient

_numbers = itertools.count()


@pytest.fixture(scope="module")
def cluster():
    with Cluster(kafka=True, brokers=2, coordinator_settings={"default_partitions": "2"}) as cluster:
        yield cluster


@pytest.fixture
async def client(cluster):
    async with RawClient(cluster.kafka_bootstrap.split(",")[1]) as client:
        yield client


@pytest.fixture
def name():
    return f"topic.{next(_numbers)}"


async def create(client, *new, version=None, **options):
    request = topics.CreateTopicsRequest(topics=new, **options)
    return (await client.call(topics.CREATE_TOPICS, request, version)).topics


async def delete(client, *listed):
    return (await client.call(topics.DELETE_TOPICS, topics.DeleteTopicsRequest(topics=listed))).responses


async def grow(client, name, count, assignments=None, **options):
    topic = topics.CreatePartitionsTopic(name=name, count=count, assignments=assignments)
    request = topics.CreatePartitionsRequest(topics=[topic], **options)
    return (await client.call(topics.CREATE_PARTITIONS, request)).results[0].error_code


async def look_up(client, *names, create=False):
    wanted = [MetadataRequestTopic(name=name) for name in names]
    request = MetadataRequest(topics=wanted, allow_auto_topic_creation=create)
    found = (await client.call(METADATA, request)).topics
    return [each.error_code or len(each.partitions) * "p" for each in found]


async def describe(client, name, kind=ResourceType.TOPIC, keys=None, **options):
    resource = configs.DescribeConfigsResource(
        resource_type=kind, resource_name=name, configuration_keys=keys
    )
    request = configs.DescribeConfigsRequest(resources=[resource], **options)
    return (await client.call(configs.DESCRIBE_CONFIGS, request)).results[0]


async def overrides(client, name):
    described = (await describe(client, name)).configs
    return {each.name: each.value for each in described if each.config_source == ConfigSource.TOPIC}


async def alter(client, name, *changes, kind=ResourceType.TOPIC, **options):
    listed = [configs.IncrementalConfig(config_operation=op, name=key, value=v) for op, key, v in changes]
    resource = configs.IncrementalResource(resource_type=kind, resource_name=name, configs=listed)
    request = configs.IncrementalAlterConfigsRequest(resources=[resource], **options)
    return (await client.call(configs.INCREMENTAL_ALTER_CONFIGS, request)).responses[0].error_code


@pytest.mark.parametrize("version", topics.CREATE_TOPICS.versions)
async def test_a_created_topic_is_in_the_next_metadata_response(client, name, version):
    (result,) = await create(
        client, CreatableTopic(name=name, num_partitions=3), version=version, timeout_ms=0
    )

    assert (result.error_code, await look_up(client, name)) == (ErrorCode.NONE, ["ppp"])


async def test_creation_reports_the_defaults_and_configs_that_the_topic_got(client, name):
    config = CreatableTopicConfig(name="cleanup.policy", value="compact")
    (result,) = await create(client, CreatableTopic(name=name, configs=[config]))

    assert (result.num_partitions, result.replication_factor) == (2, 2)
    assert [
        (each.name, each.value) for each in result.configs if each.config_source == ConfigSource.TOPIC
    ] == [("cleanup.policy", "compact")]


async def test_a_new_topic_gets_the_last_value_of_a_repeated_config(client, name):
    repeated = [CreatableTopicConfig(name="retention.ms", value=value) for value in ("1000", "2000")]
    await create(client, CreatableTopic(name=name, configs=repeated))

    assert await overrides(client, name) == {"retention.ms": "2000"}


async def test_each_topic_of_a_request_succeeds_or_fails_by_itself(cluster, client, name):
    assignment = topics.CreatableReplicaAssignment(partition_index=0, broker_ids=[9])
    expected = [
        (CreatableTopic(name=await cluster.aio.topic()), ErrorCode.TOPIC_ALREADY_EXISTS),
        (CreatableTopic(name="a b"), ErrorCode.INVALID_TOPIC_EXCEPTION),
        (CreatableTopic(name="x" * 5_000), ErrorCode.INVALID_TOPIC_EXCEPTION),
        (CreatableTopic(name="__consumer_offsets"), ErrorCode.INVALID_TOPIC_EXCEPTION),
        (CreatableTopic(name=name), ErrorCode.NONE),
        (CreatableTopic(name="a", num_partitions=0), ErrorCode.INVALID_PARTITIONS),
        (CreatableTopic(name="b", num_partitions=2**31 - 1), ErrorCode.INVALID_PARTITIONS),
        (CreatableTopic(name="c", replication_factor=0), ErrorCode.INVALID_REPLICATION_FACTOR),
        (CreatableTopic(name="d", replication_factor=3), ErrorCode.INVALID_REPLICATION_FACTOR),
        (CreatableTopic(name="e", assignments=[assignment]), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
        (
            CreatableTopic(name="f", configs=[CreatableTopicConfig(name="x", value="1")]),
            ErrorCode.INVALID_CONFIG,
        ),
        (CreatableTopic(name="twice"), ErrorCode.INVALID_REQUEST),
    ]
    results = await create(client, *(topic for topic, _ in expected), CreatableTopic(name="twice"))

    assert [(each.name, each.error_code) for each in results] == [(t.name, code) for t, code in expected]
    assert all(bool(each.error_message) == bool(each.error_code) for each in results)


async def test_a_request_may_list_more_topics_than_the_coordinator_takes_in_one_call(client):
    results = await delete(client, *(DeleteTopicState(name=f"missing-{n}") for n in range(1_001)))

    assert [each.error_code for each in results] == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION] * 1_001


async def test_validate_only_changes_nothing(cluster, client, name):
    existing = await cluster.aio.topic()
    (result,) = await create(client, CreatableTopic(name=name), validate_only=True)
    assert (result.error_code, result.num_partitions) == (ErrorCode.NONE, 2)
    assert not await grow(client, existing, 5, validate_only=True)
    assert not await alter(client, existing, (ConfigOperation.SET, "retention.ms", "1"), validate_only=True)

    assert await look_up(client, name, existing) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "p"]
    assert await overrides(client, existing) == {}


async def test_topics_are_deleted_by_name_or_by_id(client, name):
    first, second = await create(client, CreatableTopic(name=name), CreatableTopic(name=f"{name}.2"))
    results = await delete(
        client,
        DeleteTopicState(topic_id=first.topic_id),
        DeleteTopicState(topic_id=b"x" * 16),
        DeleteTopicState(name=second.name),
        DeleteTopicState(name="x" * 5_000),
        DeleteTopicState(name="both", topic_id=b"y" * 16),
        DeleteTopicState(),
    )

    assert {(each.name, each.topic_id, each.error_code) for each in results} == {
        (first.name, first.topic_id, ErrorCode.NONE),
        (None, b"x" * 16, ErrorCode.UNKNOWN_TOPIC_ID),
        (second.name, second.topic_id, ErrorCode.NONE),
        ("x" * 5_000, bytes(16), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("both", b"y" * 16, ErrorCode.INVALID_REQUEST),
        (None, bytes(16), ErrorCode.INVALID_REQUEST),
    }
    assert await look_up(client, first.name, second.name) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION] * 2


async def test_the_partition_count_can_only_grow(client, name):
    await create(client, CreatableTopic(name=name, num_partitions=1))

    assert (await grow(client, name, 3), await look_up(client, name)) == (ErrorCode.NONE, ["ppp"])
    assert [await grow(client, name, count) for count in (3, 2, 0, -1)] == [ErrorCode.INVALID_PARTITIONS] * 4
    assert await grow(client, "missing", 2) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assignments = [topics.CreatePartitionsAssignment(broker_ids=[1])]
    assert await grow(client, name, 4, assignments) == ErrorCode.INVALID_REPLICA_ASSIGNMENT


async def test_incremental_changes_leave_other_configs_alone_and_are_atomic(client, name):
    await create(client, CreatableTopic(name=name))
    assert not await alter(
        client, name, (ConfigOperation.SET, "retention.ms", "5"), (ConfigOperation.SET, "segment.ms", "6")
    )
    assert not await alter(
        client,
        name,
        (ConfigOperation.DELETE, "segment.ms", None),
        (ConfigOperation.APPEND, "cleanup.policy", "compact"),
    )
    refused = await alter(
        client, name, (ConfigOperation.SET, "retention.ms", "7"), (ConfigOperation.SET, "segment.ms", "x")
    )

    assert refused == ErrorCode.INVALID_CONFIG
    assert await overrides(client, name) == {"retention.ms": "5", "cleanup.policy": "delete,compact"}


async def test_configs_read_back_as_they_were_set_until_the_setting_is_changed(cluster, client, name):
    given = {"compression.type": "lz4", "max.message.bytes": "10485760", "cleanup.policy": "delete,compact"}
    listed = [CreatableTopicConfig(name=key, value=value) for key, value in given.items()]
    (result,) = await create(client, CreatableTopic(name=name, configs=listed))
    assert await overrides(client, name) == given
    assert given.items() <= {(each.name, each.value) for each in result.configs}

    async with Admin(cluster.bootstrap) as admin:
        in_effect = {each.name: each.value for each in (await admin.describe_topic(name)).settings}
        assert in_effect["max_batch_bytes"] == "8388608"
        await admin.alter_topic_settings(name, set={"max_batch_bytes": "2048"}, unset=["cleanup_policy"])
    changes = (ConfigOperation.DELETE, "compression.type", None), (ConfigOperation.SET, "flush.ms", "5")
    assert not await alter(client, name, *changes)
    assert await overrides(client, name) == {"max.message.bytes": "2048", "flush.ms": "5"}


async def test_alter_configs_resets_the_configs_that_it_does_not_list(client, name):
    given = [CreatableTopicConfig(name=key, value="6") for key in ("segment.ms", "flush.ms")]
    await create(client, CreatableTopic(name=name, configs=given))
    listed = [configs.AlterableConfig(name="retention.ms", value="5")]
    resource = configs.AlterConfigsResource(
        resource_type=ResourceType.TOPIC, resource_name=name, configs=listed
    )
    await client.call(configs.ALTER_CONFIGS, configs.AlterConfigsRequest(resources=[resource]))

    assert await overrides(client, name) == {"retention.ms": "5"}


async def test_synonyms_and_documentation_are_sent_only_on_request(client, name):
    await create(
        client, CreatableTopic(name=name, configs=[CreatableTopicConfig(name="segment.ms", value="6")])
    )
    (plain,) = (await describe(client, name, keys=["segment.ms", "unknown"])).configs
    details = {"include_synonyms": True, "include_documentation": True}
    (detailed,) = (await describe(client, name, keys=["segment.ms"], **details)).configs

    assert (plain.synonyms, plain.documentation) == ([], None)
    assert [each.value for each in detailed.synonyms] == ["6", "604800000"] and detailed.documentation


async def test_a_broker_describes_its_own_configs_and_the_defaults_for_topics(cluster, client):
    values = {each.name: each.value for each in (await describe(client, "2", ResourceType.BROKER)).configs}

    assert {
        "broker.id": "2",
        "auto.create.topics.enable": "true",
        "num.partitions": "2",
        "default.replication.factor": "2",
    }.items() <= values.items()
    assert values["advertised.listeners"] == f"KAFKA://{cluster.kafka_bootstrap.split(',')[1]}"
    assert (await describe(client, "1", ResourceType.BROKER)).error_code == ErrorCode.INVALID_REQUEST
    assert (await describe(client, "", ResourceType.BROKER)).configs == []
    assert (await describe(client, "g", 16)).error_code == ErrorCode.INVALID_REQUEST
    change = (ConfigOperation.SET, "log.retention.ms", "1")
    assert await alter(client, "2", change, kind=ResourceType.BROKER) == ErrorCode.INVALID_REQUEST
    no_throttle = (ConfigOperation.DELETE, "leader.replication.throttled.rate", None)
    assert not await alter(client, "2", no_throttle, kind=ResourceType.BROKER)


async def test_log_directories_list_the_requested_partitions(client, name):
    await create(client, CreatableTopic(name=name))
    request = DescribeLogDirsRequest(topics=[DescribableLogDirTopic(topic=name, partitions=[1, 7])])

    async def listed():
        (directory,) = (await client.call(DESCRIBE_LOG_DIRS, request)).results
        return [(each.name, [it.partition_index for it in each.partitions]) for each in directory.topics]

    while not (found := await listed()):  # The broker creates the logs in the background.
        pass
    assert found == [(name, [1])]


async def test_metadata_creates_a_missing_topic_if_the_client_allows_it(client, name):
    assert await look_up(client, name) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
    assert await look_up(client, name, "a b", "__transaction_state", create=True) == [
        "pp",
        ErrorCode.INVALID_TOPIC_EXCEPTION,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]


async def test_metadata_creates_no_topic_unless_the_broker_allows_it():
    with InProcessKafkaCluster() as cluster:
        async with RawClient(cluster.kafka_address) as client:
            assert await look_up(client, "new", create=True) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
