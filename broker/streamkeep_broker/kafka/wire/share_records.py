"""The messages of ShareFetch and ShareAcknowledge (KIP-932, KIP-1206, KIP-1222)."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Final

from streamkeep_broker.kafka.wire.schema import Api, Int8, Int16, Int32, Int64, Uuid, field, message

OPENING_EPOCH: Final = 0
CLOSING_EPOCH: Final = -1
MAX_EPOCH: Final = 2**31 - 1


class AcknowledgeType(IntEnum):
    GAP = 0
    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4


@message
class AcknowledgementBatch:
    first_offset: Int64
    last_offset: Int64
    acknowledge_types: Sequence[Int8]


@message
class SharePartition:
    partition_index: Int32
    acknowledgement_batches: Sequence[AcknowledgementBatch] = ()


@message
class ShareTopic:
    topic_id: Uuid
    partitions: Sequence[SharePartition]


@message
class ForgottenShareTopic:
    topic_id: Uuid
    partitions: Sequence[Int32]


@message
class ShareFetchRequest:
    group_id: str | None
    member_id: str | None
    share_session_epoch: Int32
    max_wait_ms: Int32 = 0
    min_bytes: Int32 = 0
    max_bytes: Int32 = 0
    max_records: Int32 = 0
    batch_size: Int32 = 0
    share_acquire_mode: Int8 = field(since=2, default=0)
    is_renew_ack: bool = field(since=2, default=False)
    topics: Sequence[ShareTopic] = ()
    forgotten_topics_data: Sequence[ForgottenShareTopic] = ()


@message
class LeaderIdAndEpoch:
    leader_id: Int32 = -1
    leader_epoch: Int32 = -1


@message
class NodeEndpoint:
    node_id: Int32
    host: str
    port: Int32
    rack: str | None


@message
class AcquiredRecords:
    first_offset: Int64
    last_offset: Int64
    delivery_count: Int16


@message
class ShareFetchedPartition:
    partition_index: Int32
    error_code: Int16 = 0
    error_message: str | None = None
    acknowledge_error_code: Int16 = 0
    acknowledge_error_message: str | None = None
    current_leader: LeaderIdAndEpoch
    records: bytes = b""
    acquired_records: Sequence[AcquiredRecords] = ()


@message
class ShareFetchedTopic:
    topic_id: Uuid
    partitions: Sequence[ShareFetchedPartition]


@message
class ShareFetchResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    acquisition_lock_timeout_ms: Int32 = 0
    responses: Sequence[ShareFetchedTopic] = ()
    node_endpoints: Sequence[NodeEndpoint] = ()


@message
class ShareAcknowledgeRequest:
    group_id: str | None
    member_id: str | None
    share_session_epoch: Int32
    is_renew_ack: bool = field(since=2, default=False)
    topics: Sequence[ShareTopic] = ()


@message
class AcknowledgedPartition:
    partition_index: Int32
    error_code: Int16 = 0
    error_message: str | None = None
    current_leader: LeaderIdAndEpoch


@message
class AcknowledgedTopic:
    topic_id: Uuid
    partitions: Sequence[AcknowledgedPartition]


@message
class ShareAcknowledgeResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    acquisition_lock_timeout_ms: Int32 = field(since=2, default=0)
    responses: Sequence[AcknowledgedTopic] = ()
    node_endpoints: Sequence[NodeEndpoint] = ()


SHARE_FETCH: Final = Api(
    key=78,
    name="ShareFetch",
    min_version=1,
    max_version=2,
    flexible_since=0,
    request=ShareFetchRequest,
    response=ShareFetchResponse,
)
SHARE_ACKNOWLEDGE: Final = Api(
    key=79,
    name="ShareAcknowledge",
    min_version=1,
    max_version=2,
    flexible_since=0,
    request=ShareAcknowledgeRequest,
    response=ShareAcknowledgeResponse,
)
