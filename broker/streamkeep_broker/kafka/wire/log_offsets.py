"""The messages about positions in a log: ListOffsets, OffsetForLeaderEpoch and DeleteRecords."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import Api, Int8, Int16, Int32, Int64, field, message

# The special timestamps of ListOffsets.
LATEST_TIMESTAMP: Final = -1
EARLIEST_TIMESTAMP: Final = -2
MAX_TIMESTAMP: Final = -3
EARLIEST_LOCAL_TIMESTAMP: Final = -4
LATEST_TIERED_TIMESTAMP: Final = -5


@message
class ListOffsetsPartition:
    partition_index: Int32
    current_leader_epoch: Int32 = field(since=4, default=-1)
    timestamp: Int64
    max_num_offsets: Int32 = field(until=0, default=1)


@message
class ListOffsetsTopic:
    name: str
    partitions: Sequence[ListOffsetsPartition]


@message
class ListOffsetsRequest:
    replica_id: Int32 = -1
    isolation_level: Int8 = field(since=2, default=0)
    topics: Sequence[ListOffsetsTopic]


@message
class ListOffsetsPartitionResponse:
    partition_index: Int32
    error_code: Int16 = 0
    old_style_offsets: Sequence[Int64] = field(until=0, default=())
    timestamp: Int64 = field(since=1, default=-1)
    offset: Int64 = field(since=1, default=-1)
    leader_epoch: Int32 = field(since=4, default=-1)


@message
class ListOffsetsTopicResponse:
    name: str
    partitions: Sequence[ListOffsetsPartitionResponse]


@message
class ListOffsetsResponse:
    throttle_time_ms: Int32 = field(since=2, default=0)
    topics: Sequence[ListOffsetsTopicResponse]


LIST_OFFSETS: Final = Api(
    key=2,
    name="ListOffsets",
    min_version=0,
    max_version=9,
    flexible_since=6,
    request=ListOffsetsRequest,
    response=ListOffsetsResponse,
)


@message
class OffsetForLeaderPartition:
    partition: Int32
    current_leader_epoch: Int32 = field(since=2, default=-1)
    leader_epoch: Int32


@message
class OffsetForLeaderTopic:
    topic: str
    partitions: Sequence[OffsetForLeaderPartition]


@message
class OffsetForLeaderEpochRequest:
    replica_id: Int32 = field(since=3, default=-2)
    topics: Sequence[OffsetForLeaderTopic]


@message
class EpochEndOffset:
    error_code: Int16 = 0
    partition: Int32
    leader_epoch: Int32 = field(since=1, default=-1)
    end_offset: Int64 = -1


@message
class OffsetForLeaderTopicResult:
    topic: str
    partitions: Sequence[EpochEndOffset]


@message
class OffsetForLeaderEpochResponse:
    throttle_time_ms: Int32 = field(since=2, default=0)
    topics: Sequence[OffsetForLeaderTopicResult]


OFFSET_FOR_LEADER_EPOCH: Final = Api(
    key=23,
    name="OffsetForLeaderEpoch",
    min_version=0,
    max_version=4,
    flexible_since=4,
    request=OffsetForLeaderEpochRequest,
    response=OffsetForLeaderEpochResponse,
)


@message
class DeleteRecordsPartition:
    partition_index: Int32
    offset: Int64


@message
class DeleteRecordsTopic:
    name: str
    partitions: Sequence[DeleteRecordsPartition]


@message
class DeleteRecordsRequest:
    topics: Sequence[DeleteRecordsTopic]
    timeout_ms: Int32


@message
class DeleteRecordsPartitionResult:
    partition_index: Int32
    low_watermark: Int64 = -1
    error_code: Int16 = 0


@message
class DeleteRecordsTopicResult:
    name: str
    partitions: Sequence[DeleteRecordsPartitionResult]


@message
class DeleteRecordsResponse:
    throttle_time_ms: Int32 = 0
    topics: Sequence[DeleteRecordsTopicResult]


DELETE_RECORDS: Final = Api(
    key=21,
    name="DeleteRecords",
    min_version=0,
    max_version=2,
    flexible_since=2,
    request=DeleteRecordsRequest,
    response=DeleteRecordsResponse,
)
