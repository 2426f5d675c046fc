"""The messages for the membership and administration of share groups (KIP-932)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.consumer_groups import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupHeartbeatResponse,
    DescribedAssignment,
)
from streamkeep_broker.kafka.wire.metadata import NO_OPERATIONS
from streamkeep_broker.kafka.wire.schema import Api, Int16, Int32, Int64, Uuid, field, message

ShareGroupHeartbeatResponse = ConsumerGroupHeartbeatResponse
ShareGroupDescribeRequest = ConsumerGroupDescribeRequest


@message
class ShareGroupHeartbeatRequest:
    group_id: str
    member_id: str
    member_epoch: Int32
    rack_id: str | None = None
    subscribed_topic_names: Sequence[str] | None = None


SHARE_GROUP_HEARTBEAT: Final = Api(
    key=76,
    name="ShareGroupHeartbeat",
    min_version=1,
    max_version=1,
    flexible_since=0,
    request=ShareGroupHeartbeatRequest,
    response=ShareGroupHeartbeatResponse,
)


@message
class DescribedShareMember:
    member_id: str
    rack_id: str | None
    member_epoch: Int32
    client_id: str
    client_host: str
    subscribed_topic_names: Sequence[str]
    assignment: DescribedAssignment


@message
class DescribedShareGroup:
    error_code: Int16 = 0
    error_message: str | None = None
    group_id: str
    group_state: str = ""
    group_epoch: Int32 = 0
    assignment_epoch: Int32 = 0
    assignor_name: str = ""
    members: Sequence[DescribedShareMember] = ()
    authorized_operations: Int32 = NO_OPERATIONS


@message
class ShareGroupDescribeResponse:
    throttle_time_ms: Int32 = 0
    groups: Sequence[DescribedShareGroup]


SHARE_GROUP_DESCRIBE: Final = Api(
    key=77,
    name="ShareGroupDescribe",
    min_version=1,
    max_version=1,
    flexible_since=0,
    request=ShareGroupDescribeRequest,
    response=ShareGroupDescribeResponse,
)


@message
class RequestedTopic:
    topic_name: str
    partitions: Sequence[Int32]


@message
class RequestedGroup:
    group_id: str
    topics: Sequence[RequestedTopic] | None = None


@message
class DescribeShareGroupOffsetsRequest:
    groups: Sequence[RequestedGroup]


@message
class PartitionProgress:
    partition_index: Int32
    start_offset: Int64 = -1
    leader_epoch: Int32 = 0
    lag: Int64 = field(since=1, default=-1)
    error_code: Int16 = 0
    error_message: str | None = None


@message
class TopicProgress:
    topic_name: str
    topic_id: Uuid
    partitions: Sequence[PartitionProgress]


@message
class GroupProgress:
    group_id: str
    topics: Sequence[TopicProgress] = ()
    error_code: Int16 = 0
    error_message: str | None = None


@message
class DescribeShareGroupOffsetsResponse:
    throttle_time_ms: Int32 = 0
    groups: Sequence[GroupProgress]


DESCRIBE_SHARE_GROUP_OFFSETS: Final = Api(
    key=90,
    name="DescribeShareGroupOffsets",
    min_version=0,
    max_version=1,
    flexible_since=0,
    request=DescribeShareGroupOffsetsRequest,
    response=DescribeShareGroupOffsetsResponse,
)


@message
class PartitionStart:
    partition_index: Int32
    start_offset: Int64


@message
class TopicStarts:
    topic_name: str
    partitions: Sequence[PartitionStart]


@message
class AlterShareGroupOffsetsRequest:
    group_id: str
    topics: Sequence[TopicStarts]


@message
class AlteredPartition:
    partition_index: Int32
    error_code: Int16 = 0
    error_message: str | None = None


@message
class AlteredTopic:
    topic_name: str
    topic_id: Uuid
    partitions: Sequence[AlteredPartition]


@message
class AlterShareGroupOffsetsResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    responses: Sequence[AlteredTopic] = ()


ALTER_SHARE_GROUP_OFFSETS: Final = Api(
    key=91,
    name="AlterShareGroupOffsets",
    min_version=0,
    max_version=0,
    flexible_since=0,
    request=AlterShareGroupOffsetsRequest,
    response=AlterShareGroupOffsetsResponse,
)


@message
class NamedTopic:
    topic_name: str


@message
class DeleteShareGroupOffsetsRequest:
    group_id: str
    topics: Sequence[NamedTopic]


@message
class DeletedTopic:
    topic_name: str
    topic_id: Uuid
    error_code: Int16 = 0
    error_message: str | None = None


@message
class DeleteShareGroupOffsetsResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    responses: Sequence[DeletedTopic] = ()


DELETE_SHARE_GROUP_OFFSETS: Final = Api(
    key=92,
    name="DeleteShareGroupOffsets",
    min_version=0,
    max_version=0,
    flexible_since=0,
    request=DeleteShareGroupOffsetsRequest,
    response=DeleteShareGroupOffsetsResponse,
)
