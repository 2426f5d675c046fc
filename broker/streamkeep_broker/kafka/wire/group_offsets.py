"""The messages that commit, fetch and delete a group's offsets."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import Api, Int16, Int32, Int64, field, message


@message
class PartitionResult:
    partition_index: Int32
    error_code: Int16


@message
class TopicResult:
    """The outcome for one topic in OffsetCommit, TxnOffsetCommit and OffsetDelete."""

    name: str
    partitions: Sequence[PartitionResult]


@message
class OffsetCommitRequestPartition:
    partition_index: Int32
    committed_offset: Int64
    committed_leader_epoch: Int32 = field(since=6, default=-1)
    commit_timestamp: Int64 = field(since=1, until=1, default=-1)
    committed_metadata: str | None = None


@message
class OffsetCommitRequestTopic:
    name: str
    partitions: Sequence[OffsetCommitRequestPartition]


@message
class OffsetCommitRequest:
    group_id: str
    generation_id_or_member_epoch: Int32 = field(since=1, default=-1)
    member_id: str = field(since=1, default="")
    group_instance_id: str | None = field(since=7, default=None)
    retention_time_ms: Int64 = field(since=2, until=4, default=-1)
    topics: Sequence[OffsetCommitRequestTopic]


@message
class OffsetCommitResponse:
    throttle_time_ms: Int32 = field(since=3, default=0)
    topics: Sequence[TopicResult]


OFFSET_COMMIT: Final = Api(
    key=8,
    name="OffsetCommit",
    min_version=0,
    max_version=9,
    flexible_since=8,
    request=OffsetCommitRequest,
    response=OffsetCommitResponse,
)


@message
class TxnOffsetCommitRequestPartition:
    partition_index: Int32
    committed_offset: Int64
    committed_leader_epoch: Int32 = field(since=2, default=-1)
    committed_metadata: str | None = None


@message
class TxnOffsetCommitRequestTopic:
    name: str
    partitions: Sequence[TxnOffsetCommitRequestPartition]


@message
class TxnOffsetCommitRequest:
    transactional_id: str
    group_id: str
    producer_id: Int64
    producer_epoch: Int16
    generation_id: Int32 = field(since=3, default=-1)
    member_id: str = field(since=3, default="")
    group_instance_id: str | None = field(since=3, default=None)
    topics: Sequence[TxnOffsetCommitRequestTopic]


@message
class TxnOffsetCommitResponse:
    throttle_time_ms: Int32 = 0
    topics: Sequence[TopicResult]


TXN_OFFSET_COMMIT: Final = Api(
    key=28,
    name="TxnOffsetCommit",
    min_version=0,
    max_version=5,
    flexible_since=3,
    request=TxnOffsetCommitRequest,
    response=TxnOffsetCommitResponse,
)


@message
class OffsetFetchRequestTopic:
    name: str
    partition_indexes: Sequence[Int32]


@message
class OffsetFetchRequestGroup:
    group_id: str
    member_id: str | None = field(since=9, default=None)
    member_epoch: Int32 = field(since=9, default=-1)
    topics: Sequence[OffsetFetchRequestTopic] | None


@message
class OffsetFetchRequest:
    group_id: str = field(until=7, default="")
    topics: Sequence[OffsetFetchRequestTopic] | None = field(until=7, nullable_since=2, default=None)
    groups: Sequence[OffsetFetchRequestGroup] = field(since=8, default=())
    require_stable: bool = field(since=7, default=False)


@message
class OffsetFetchResponsePartition:
    partition_index: Int32
    committed_offset: Int64 = -1
    committed_leader_epoch: Int32 = field(since=5, default=-1)
    metadata: str | None = ""
    error_code: Int16 = 0


@message
class OffsetFetchResponseTopic:
    name: str
    partitions: Sequence[OffsetFetchResponsePartition]


@message
class OffsetFetchResponseGroup:
    group_id: str
    topics: Sequence[OffsetFetchResponseTopic] = ()
    error_code: Int16 = 0


@message
class OffsetFetchResponse:
    throttle_time_ms: Int32 = field(since=3, default=0)
    topics: Sequence[OffsetFetchResponseTopic] = field(until=7, default=())
    error_code: Int16 = field(since=2, until=7, default=0)
    groups: Sequence[OffsetFetchResponseGroup] = field(since=8, default=())


OFFSET_FETCH: Final = Api(
    key=9,
    name="OffsetFetch",
    min_version=0,
    max_version=9,
    flexible_since=6,
    request=OffsetFetchRequest,
    response=OffsetFetchResponse,
)


@message
class OffsetDeleteRequestPartition:
    partition_index: Int32


@message
class OffsetDeleteRequestTopic:
    name: str
    partitions: Sequence[OffsetDeleteRequestPartition]


@message
class OffsetDeleteRequest:
    group_id: str
    topics: Sequence[OffsetDeleteRequestTopic]


@message
class OffsetDeleteResponse:
    error_code: Int16 = 0
    throttle_time_ms: Int32 = 0
    topics: Sequence[TopicResult] = ()


OFFSET_DELETE: Final = Api(
    key=47,
    name="OffsetDelete",
    min_version=0,
    max_version=0,
    request=OffsetDeleteRequest,
    response=OffsetDeleteResponse,
)
