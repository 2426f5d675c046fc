"""The messages of DescribeQuorum."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import (
    NO_UUID,
    Api,
    Int16,
    Int32,
    Int64,
    Uint16,
    Uuid,
    field,
    message,
)

METADATA_TOPIC: Final = "__cluster_metadata"


@message
class QuorumPartition:
    partition_index: Int32


@message
class QuorumTopic:
    topic_name: str
    partitions: Sequence[QuorumPartition]


@message
class DescribeQuorumRequest:
    topics: Sequence[QuorumTopic]


@message
class ReplicaState:
    replica_id: Int32
    replica_directory_id: Uuid = field(since=2, default=NO_UUID)
    log_end_offset: Int64
    last_fetch_timestamp: Int64 = field(since=1, default=-1)
    last_caught_up_timestamp: Int64 = field(since=1, default=-1)


@message
class QuorumPartitionResult:
    partition_index: Int32
    error_code: Int16 = 0
    error_message: str | None = field(since=2, default=None)
    leader_id: Int32 = 0
    leader_epoch: Int32 = 0
    high_watermark: Int64 = 0
    current_voters: Sequence[ReplicaState] = ()
    observers: Sequence[ReplicaState] = ()


@message
class QuorumTopicResult:
    topic_name: str
    partitions: Sequence[QuorumPartitionResult]


@message
class QuorumListener:
    name: str
    host: str
    port: Uint16


@message
class QuorumNode:
    node_id: Int32
    listeners: Sequence[QuorumListener]


@message
class DescribeQuorumResponse:
    error_code: Int16 = 0
    error_message: str | None = field(since=2, default=None)
    topics: Sequence[QuorumTopicResult] = ()
    nodes: Sequence[QuorumNode] = field(since=2, default=())


DESCRIBE_QUORUM: Final = Api(
    key=55,
    name="DescribeQuorum",
    min_version=0,
    max_version=2,
    flexible_since=0,
    request=DescribeQuorumRequest,
    response=DescribeQuorumResponse,
)
