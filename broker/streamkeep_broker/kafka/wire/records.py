"""The messages that carry records: Produce and Fetch."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.pieces import Excerpt, Pieces
from streamkeep_broker.kafka.wire.primitives import MalformedError
from streamkeep_broker.kafka.wire.schema import (
    NO_UUID,
    Api,
    Int8,
    Int16,
    Int32,
    Int64,
    Uuid,
    field,
    message,
    positional_message,
)
from streamkeep_common.limits import MIB

READ_UNCOMMITTED: Final = 0
READ_COMMITTED: Final = 1


def is_read_committed(isolation_level: int) -> bool:
    """Return whether an `isolation_level` is read_committed. Raises MalformedError for an unknown level."""
    if isolation_level not in (READ_UNCOMMITTED, READ_COMMITTED):
        raise MalformedError(f"the isolation level must be 0 or 1, not {isolation_level}")
    return isolation_level == READ_COMMITTED


def hide_storage_errors(partitions: Iterable[PartitionProduceResponse | PartitionData]) -> None:
    """Replace KAFKA_STORAGE_ERROR, which old clients do not know, with NOT_LEADER_OR_FOLLOWER.

    Clients retry after either error.
    """
    for each in partitions:
        if each.error_code == ErrorCode.KAFKA_STORAGE_ERROR:
            each.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER


@positional_message
class PartitionProduceData:
    index: Int32
    records: bytes | Excerpt | None


@positional_message
class TopicProduceData:
    name: str
    partition_data: Sequence[PartitionProduceData]


@message
class ProduceRequest:
    transactional_id: str | None = field(since=3, default=None)
    acks: Int16
    timeout_ms: Int32
    topic_data: Sequence[TopicProduceData]


@message
class RecordError:
    batch_index: Int32
    batch_index_error_message: str | None = None


@positional_message
class PartitionProduceResponse:
    index: Int32
    error_code: Int16 = 0
    base_offset: Int64 = -1
    log_append_time_ms: Int64 = field(since=2, default=-1)
    log_start_offset: Int64 = field(since=5, default=-1)
    record_errors: Sequence[RecordError] = field(since=8, default=())
    error_message: str | None = field(since=8, default=None)


@positional_message
class TopicProduceResponse:
    name: str
    partition_responses: Sequence[PartitionProduceResponse]


@positional_message
class ProduceResponse:
    responses: Sequence[TopicProduceResponse]
    throttle_time_ms: Int32 = field(since=1, default=0)


PRODUCE: Final = Api(
    key=0,
    name="Produce",
    min_version=0,  # Older versions of librdkafka do not compress otherwise.
    max_version=12,
    flexible_since=9,
    max_request_bytes=100 * MIB,  # as in Kafka; a producer would resend a refused request until it expires
    request=ProduceRequest,
    response=ProduceResponse,
)


@message
class FetchPartition:
    partition: Int32
    current_leader_epoch: Int32 = field(since=9, default=-1)
    fetch_offset: Int64
    last_fetched_epoch: Int32 = field(since=12, default=-1)
    log_start_offset: Int64 = field(since=5, default=-1)
    partition_max_bytes: Int32


@message
class FetchTopic:
    topic: str = field(until=12, default="")
    topic_id: Uuid = field(since=13, default=NO_UUID)
    partitions: Sequence[FetchPartition]


@message
class ForgottenTopic:
    topic: str = field(until=12, default="")
    topic_id: Uuid = field(since=13, default=NO_UUID)
    partitions: Sequence[Int32]


@message
class FetchRequest:
    replica_id: Int32 = field(until=14, default=-1)
    max_wait_ms: Int32
    min_bytes: Int32
    max_bytes: Int32
    isolation_level: Int8 = READ_UNCOMMITTED
    session_id: Int32 = field(since=7, default=0)
    session_epoch: Int32 = field(since=7, default=-1)
    topics: Sequence[FetchTopic]
    forgotten_topics_data: Sequence[ForgottenTopic] = field(since=7, default=())
    rack_id: str = field(since=11, default="")


@message
class AbortedTransaction:
    producer_id: Int64
    first_offset: Int64


@message
class PartitionData:
    partition_index: Int32
    error_code: Int16 = 0
    high_watermark: Int64 = -1
    last_stable_offset: Int64 = -1
    log_start_offset: Int64 = field(since=5, default=-1)
    aborted_transactions: Sequence[AbortedTransaction] | None = ()
    preferred_read_replica: Int32 = field(since=11, default=-1)
    records: bytes | Pieces | None = b""


@message
class FetchableTopicResponse:
    topic: str = field(until=12, default="")
    topic_id: Uuid = field(since=13, default=NO_UUID)
    partitions: Sequence[PartitionData]


@message
class FetchResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = field(since=7, default=0)
    session_id: Int32 = field(since=7, default=0)
    responses: Sequence[FetchableTopicResponse] = ()


FETCH: Final = Api(
    key=1,
    name="Fetch",
    min_version=4,
    max_version=17,
    flexible_since=12,
    request=FetchRequest,
    response=FetchResponse,
)
