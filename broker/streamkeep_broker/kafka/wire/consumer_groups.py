"""The messages of the consumer group protocol of KIP-848."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.metadata import NO_OPERATIONS
from streamkeep_broker.kafka.wire.schema import Api, Int8, Int16, Int32, Uuid, field, message

CONSUMER_MEMBER: Final = 1
"""The `member_type` of a member that does not use the classic protocol."""


@message
class TopicIdPartitions:
    topic_id: Uuid
    partitions: Sequence[Int32]


@message
class ConsumerGroupHeartbeatRequest:
    group_id: str
    member_id: str
    member_epoch: Int32
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: Int32 = -1
    subscribed_topic_names: Sequence[str] | None = None
    subscribed_topic_regex: str | None = field(since=1, default=None)
    server_assignor: str | None = None
    topic_partitions: Sequence[TopicIdPartitions] | None = None


@message
class ConsumerGroupAssignment:
    topic_partitions: Sequence[TopicIdPartitions]


@message
class ConsumerGroupHeartbeatResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    member_id: str | None = None
    member_epoch: Int32 = 0
    heartbeat_interval_ms: Int32 = 0
    assignment: ConsumerGroupAssignment | None = None


CONSUMER_GROUP_HEARTBEAT: Final = Api(
    key=68,
    name="ConsumerGroupHeartbeat",
    min_version=0,
    max_version=1,
    flexible_since=0,
    request=ConsumerGroupHeartbeatRequest,
    response=ConsumerGroupHeartbeatResponse,
)


@message
class ConsumerGroupDescribeRequest:
    group_ids: Sequence[str]
    include_authorized_operations: bool = False


@message
class NamedTopicPartitions:
    topic_id: Uuid
    topic_name: str
    partitions: Sequence[Int32]


@message
class DescribedAssignment:
    topic_partitions: Sequence[NamedTopicPartitions]


@message
class DescribedConsumer:
    member_id: str
    instance_id: str | None
    rack_id: str | None
    member_epoch: Int32
    client_id: str
    client_host: str
    subscribed_topic_names: Sequence[str]
    subscribed_topic_regex: str | None
    assignment: DescribedAssignment
    target_assignment: DescribedAssignment
    member_type: Int8 = field(since=1, default=CONSUMER_MEMBER)


@message
class DescribedConsumerGroup:
    error_code: Int16 = 0
    error_message: str | None = None
    group_id: str
    group_state: str = ""
    group_epoch: Int32 = 0
    assignment_epoch: Int32 = 0
    assignor_name: str = ""
    members: Sequence[DescribedConsumer] = ()
    authorized_operations: Int32 = NO_OPERATIONS


@message
class ConsumerGroupDescribeResponse:
    throttle_time_ms: Int32 = 0
    groups: Sequence[DescribedConsumerGroup]


CONSUMER_GROUP_DESCRIBE: Final = Api(
    key=69,
    name="ConsumerGroupDescribe",
    min_version=0,
    max_version=1,
    flexible_since=0,
    request=ConsumerGroupDescribeRequest,
    response=ConsumerGroupDescribeResponse,
)
