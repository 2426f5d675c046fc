"""The messages that manage topics: CreateTopics, DeleteTopics and CreatePartitions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import NO_UUID, Api, Int8, Int16, Int32, Uuid, field, message

CLUSTER_DEFAULT: Final = -1
"""The partition count or replication factor that leaves the choice to the cluster."""


@message
class CreatableReplicaAssignment:
    partition_index: Int32
    broker_ids: Sequence[Int32]


@message
class CreatableTopicConfig:
    name: str
    value: str | None


@message
class CreatableTopic:
    name: str
    num_partitions: Int32 = CLUSTER_DEFAULT
    replication_factor: Int16 = CLUSTER_DEFAULT
    assignments: Sequence[CreatableReplicaAssignment] = ()
    configs: Sequence[CreatableTopicConfig] = ()


@message
class CreateTopicsRequest:
    topics: Sequence[CreatableTopic]
    timeout_ms: Int32 = 60_000
    validate_only: bool = field(since=1, default=False)


@message
class CreatableTopicConfigs:
    name: str
    value: str | None
    read_only: bool
    config_source: Int8
    is_sensitive: bool = False


@message
class CreatableTopicResult:
    name: str
    topic_id: Uuid = field(since=7, default=NO_UUID)
    error_code: Int16 = 0
    error_message: str | None = field(since=1, default=None)
    topic_config_error_code: Int16 = field(since=5, tag=0, default=0)
    num_partitions: Int32 = field(since=5, default=-1)
    replication_factor: Int16 = field(since=5, default=-1)
    configs: Sequence[CreatableTopicConfigs] | None = field(since=5, default=())


@message
class CreateTopicsResponse:
    throttle_time_ms: Int32 = field(since=2, default=0)
    topics: Sequence[CreatableTopicResult]


CREATE_TOPICS: Final = Api(
    key=19,
    name="CreateTopics",
    min_version=0,
    max_version=7,
    flexible_since=5,
    request=CreateTopicsRequest,
    response=CreateTopicsResponse,
)


@message
class DeleteTopicState:
    name: str | None = None
    topic_id: Uuid = NO_UUID


@message
class DeleteTopicsRequest:
    topics: Sequence[DeleteTopicState] = field(since=6, default=())
    topic_names: Sequence[str] = field(until=5, default=())
    timeout_ms: Int32 = 60_000


@message
class DeletableTopicResult:
    name: str | None = field(nullable_since=6)
    topic_id: Uuid = field(since=6, default=NO_UUID)
    error_code: Int16 = 0
    error_message: str | None = field(since=5, default=None)


@message
class DeleteTopicsResponse:
    throttle_time_ms: Int32 = field(since=1, default=0)
    responses: Sequence[DeletableTopicResult]


DELETE_TOPICS: Final = Api(
    key=20,
    name="DeleteTopics",
    min_version=0,
    max_version=6,
    flexible_since=4,
    request=DeleteTopicsRequest,
    response=DeleteTopicsResponse,
)


@message
class CreatePartitionsAssignment:
    broker_ids: Sequence[Int32]


@message
class CreatePartitionsTopic:
    name: str
    count: Int32
    assignments: Sequence[CreatePartitionsAssignment] | None = None


@message
class CreatePartitionsRequest:
    topics: Sequence[CreatePartitionsTopic]
    timeout_ms: Int32 = 60_000
    validate_only: bool = False


@message
class CreatePartitionsTopicResult:
    name: str
    error_code: Int16 = 0
    error_message: str | None = None


@message
class CreatePartitionsResponse:
    throttle_time_ms: Int32 = 0
    results: Sequence[CreatePartitionsTopicResult]


CREATE_PARTITIONS: Final = Api(
    key=37,
    name="CreatePartitions",
    min_version=0,
    max_version=3,
    flexible_since=2,
    request=CreatePartitionsRequest,
    response=CreatePartitionsResponse,
)
