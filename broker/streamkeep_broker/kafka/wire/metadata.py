"""The messages that describe the cluster: Metadata and DescribeCluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import NO_UUID, Api, Int8, Int16, Int32, Uuid, field, message

NO_OPERATIONS: Final = -(2**31)
"""The value of an `authorized_operations` field that the client did not ask for."""
BROKER_ENDPOINTS: Final = 1


@message
class MetadataRequestTopic:
    topic_id: Uuid = field(since=10, default=NO_UUID)
    name: str | None = field(nullable_since=10)


@message
class MetadataRequest:
    topics: Sequence[MetadataRequestTopic] | None = field(nullable_since=1)
    allow_auto_topic_creation: bool = field(since=4, default=True)
    include_cluster_authorized_operations: bool = field(since=8, until=10, default=False)
    include_topic_authorized_operations: bool = field(since=8, default=False)


@message
class MetadataResponseBroker:
    node_id: Int32
    host: str
    port: Int32
    rack: str | None = field(since=1, default=None)


@message
class MetadataResponsePartition:
    error_code: Int16
    partition_index: Int32
    leader_id: Int32
    leader_epoch: Int32 = field(since=7, default=-1)
    replica_nodes: Sequence[Int32]
    isr_nodes: Sequence[Int32]
    offline_replicas: Sequence[Int32] = field(since=5, default=())


@message
class MetadataResponseTopic:
    error_code: Int16 = 0
    name: str | None = field(nullable_since=12)
    topic_id: Uuid = field(since=10, default=NO_UUID)
    is_internal: bool = field(since=1, default=False)
    partitions: Sequence[MetadataResponsePartition] = ()
    topic_authorized_operations: Int32 = field(since=8, default=NO_OPERATIONS)


@message
class MetadataResponse:
    throttle_time_ms: Int32 = field(since=3, default=0)
    brokers: Sequence[MetadataResponseBroker]
    cluster_id: str | None = field(since=2, default=None)
    controller_id: Int32 = field(since=1, default=-1)
    topics: Sequence[MetadataResponseTopic]
    cluster_authorized_operations: Int32 = field(since=8, until=10, default=NO_OPERATIONS)


METADATA: Final = Api(
    key=3,
    name="Metadata",
    min_version=0,
    max_version=12,
    flexible_since=9,
    request=MetadataRequest,
    response=MetadataResponse,
)


@message
class DescribeClusterRequest:
    include_cluster_authorized_operations: bool = False
    endpoint_type: Int8 = field(since=1, default=BROKER_ENDPOINTS)
    include_fenced_brokers: bool = field(since=2, default=False)


@message
class DescribeClusterBroker:
    broker_id: Int32
    host: str
    port: Int32
    rack: str | None
    is_fenced: bool = field(since=2, default=False)


@message
class DescribeClusterResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    endpoint_type: Int8 = field(since=1, default=BROKER_ENDPOINTS)
    cluster_id: str = ""
    controller_id: Int32 = -1
    brokers: Sequence[DescribeClusterBroker] = ()
    cluster_authorized_operations: Int32 = NO_OPERATIONS


DESCRIBE_CLUSTER: Final = Api(
    key=60,
    name="DescribeCluster",
    min_version=0,
    max_version=2,
    flexible_since=0,
    request=DescribeClusterRequest,
    response=DescribeClusterResponse,
)
