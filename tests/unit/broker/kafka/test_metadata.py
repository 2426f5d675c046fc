"""ApiVersions, Metadata and DescribeCluster, as clients see them."""

from unittest.mock import Mock

import pytest
from confluent_kafka.admin import AdminClient

from streamkeep_broker.kafka.handlers import metadata as handler
from streamkeep_broker.kafka.registry import ADVERTISED
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.handshake import API_VERSIONS, ApiVersionsRequest
from streamkeep_broker.kafka.wire.metadata import (
    DESCRIBE_CLUSTER,
    METADATA,
    DescribeClusterRequest,
    MetadataRequest,
    MetadataRequestTopic,
)
from tests.support.kafka.cluster import InProcessKafkaCluster
from tests.support.kafka.raw_client import RawClient, decode_response


@pytest.fixture(scope="module")
def cluster():
    with InProcessKafkaCluster() as cluster:
        cluster.create_topic("orders", partitions=3)
        yield cluster


@pytest.fixture
async def client(cluster):
    async with RawClient(cluster.kafka_address) as client:
        yield client


def asking_for(*names):
    return MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in names])


def test_a_real_client_lists_brokers_and_partitions(cluster):
    metadata = AdminClient({"bootstrap.servers": cluster.kafka_address}).list_topics(timeout=60)

    assert [f"{each.host}:{each.port}" for each in metadata.brokers.values()] == [cluster.kafka_address]
    assert [each.leader for each in metadata.topics["orders"].partitions.values()] == [1, 1, 1]
    assert metadata.controller_id == 1


async def test_a_newer_api_versions_request_is_answered_in_version_0_with_the_list(client):
    client.send(API_VERSIONS, ApiVersionsRequest(), version=99)
    _, refusal = decode_response(API_VERSIONS, 0, await client.receive_bytes())

    assert (refusal.error_code, tuple(refusal.api_keys)) == (ErrorCode.UNSUPPORTED_VERSION, ADVERTISED)
    assert tuple((await client.call(API_VERSIONS, ApiVersionsRequest())).api_keys) == ADVERTISED


@pytest.mark.parametrize(
    ("version", "topics", "is_listed"), [(0, [], True), (1, [], False), (1, None, True), (12, [], False)]
)
async def test_null_means_all_topics_and_so_does_empty_in_version_0(client, version, topics, is_listed):
    response = await client.call(METADATA, MetadataRequest(topics=topics), version)

    assert ("orders" in [each.name for each in response.topics]) == is_listed


async def test_each_named_topic_is_answered_once_with_its_own_error(client):
    response = await client.call(METADATA, asking_for("orders", "missing", "not valid", "", "orders"))

    assert [(each.name, each.error_code) for each in response.topics] == [
        ("orders", ErrorCode.NONE),
        ("missing", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ("not valid", ErrorCode.INVALID_TOPIC_EXCEPTION),
        ("", ErrorCode.INVALID_TOPIC_EXCEPTION),
    ]


@pytest.mark.parametrize("no_name", [None, ""])
async def test_topics_are_found_by_id(client, no_name):
    topic_id = (await client.call(METADATA, asking_for("orders"))).topics[0].topic_id
    wanted = [MetadataRequestTopic(topic_id=each, name=no_name) for each in (topic_id, b"x" * 16)]

    found, missing = (await client.call(METADATA, MetadataRequest(topics=wanted))).topics

    assert (found.name, len(found.partitions)) == ("orders", 3)
    assert (missing.error_code, missing.name) == (ErrorCode.UNKNOWN_TOPIC_ID, None)


async def test_describe_cluster_agrees_with_metadata(client):
    metadata = await client.call(METADATA, asking_for())
    described = await client.call(DESCRIBE_CLUSTER, DescribeClusterRequest())

    assert (described.cluster_id, described.controller_id) == (metadata.cluster_id, 1)
    assert [each.port for each in described.brokers] == [each.port for each in metadata.brokers]


async def test_a_client_that_expects_a_controller_is_told_that_this_is_a_broker(client):
    response = await client.call(DESCRIBE_CLUSTER, DescribeClusterRequest(endpoint_type=2))

    assert response.error_code == ErrorCode.MISMATCHED_ENDPOINT_TYPE


async def test_a_listing_encodes_only_the_topics_that_changed(cluster, client, monkeypatch):
    everything = MetadataRequest(topics=None)
    before = await client.call(METADATA, everything)
    describe = Mock(wraps=handler._describe_partition)
    monkeypatch.setattr(handler, "_describe_partition", describe)

    assert (await client.call(METADATA, everything)).topics == before.topics
    assert describe.call_count == 0
    cluster.create_topic("later", partitions=2)
    after = await client.call(METADATA, everything)

    assert {each.name for each in after.topics} == {"later", *(each.name for each in before.topics)}
    assert describe.call_count == 2
