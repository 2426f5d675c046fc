"""The messages that build, end and describe transactions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import Api, Int16, Int32, Int64, field, message


@message
class AddPartitionsToTxnTopic:
    name: str
    partitions: Sequence[Int32]


@message
class AddPartitionsToTxnRequest:
    v3_and_below_transactional_id: str
    v3_and_below_producer_id: Int64
    v3_and_below_producer_epoch: Int16
    v3_and_below_topics: Sequence[AddPartitionsToTxnTopic]


@message
class AddPartitionsToTxnPartitionResult:
    partition_index: Int32
    partition_error_code: Int16


@message
class AddPartitionsToTxnTopicResult:
    name: str
    results_by_partition: Sequence[AddPartitionsToTxnPartitionResult]


@message
class AddPartitionsToTxnResponse:
    throttle_time_ms: Int32 = 0
    results_by_topic_v3_and_below: Sequence[AddPartitionsToTxnTopicResult]


ADD_PARTITIONS_TO_TXN: Final = Api(
    key=24,
    name="AddPartitionsToTxn",
    min_version=0,
    max_version=3,  # Later versions are sent only between Kafka's brokers.
    flexible_since=3,
    request=AddPartitionsToTxnRequest,
    response=AddPartitionsToTxnResponse,
)


@message
class AddOffsetsToTxnRequest:
    transactional_id: str
    producer_id: Int64
    producer_epoch: Int16
    group_id: str


@message
class AddOffsetsToTxnResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0


ADD_OFFSETS_TO_TXN: Final = Api(
    key=25,
    name="AddOffsetsToTxn",
    min_version=0,
    max_version=4,
    flexible_since=3,
    request=AddOffsetsToTxnRequest,
    response=AddOffsetsToTxnResponse,
)


@message
class EndTxnRequest:
    transactional_id: str
    producer_id: Int64
    producer_epoch: Int16
    committed: bool


@message
class EndTxnResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    producer_id: Int64 = field(since=5, default=-1)
    producer_epoch: Int16 = field(since=5, default=-1)


END_TXN: Final = Api(
    key=26,
    name="EndTxn",
    min_version=0,
    max_version=5,
    flexible_since=3,
    request=EndTxnRequest,
    response=EndTxnResponse,
)


@message
class DescribeTransactionsRequest:
    transactional_ids: Sequence[str]


@message
class TopicData:
    topic: str
    partitions: Sequence[Int32]


@message
class DescribedTransaction:
    error_code: Int16 = 0
    transactional_id: str
    transaction_state: str = ""
    transaction_timeout_ms: Int32 = 0
    transaction_start_time_ms: Int64 = 0
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    topics: Sequence[TopicData] = ()


@message
class DescribeTransactionsResponse:
    throttle_time_ms: Int32 = 0
    transaction_states: Sequence[DescribedTransaction]


DESCRIBE_TRANSACTIONS: Final = Api(
    key=65,
    name="DescribeTransactions",
    min_version=0,
    max_version=0,
    flexible_since=0,
    request=DescribeTransactionsRequest,
    response=DescribeTransactionsResponse,
)


@message
class ListTransactionsRequest:
    state_filters: Sequence[str] = ()
    producer_id_filters: Sequence[Int64] = ()
    duration_filter: Int64 = field(since=1, default=-1)
    transactional_id_pattern: str | None = field(since=2, default=None)


@message
class ListedTransaction:
    transactional_id: str
    producer_id: Int64
    transaction_state: str


@message
class ListTransactionsResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    unknown_state_filters: Sequence[str] = ()
    transaction_states: Sequence[ListedTransaction] = ()


LIST_TRANSACTIONS: Final = Api(
    key=66,
    name="ListTransactions",
    min_version=0,
    max_version=2,
    flexible_since=0,
    request=ListTransactionsRequest,
    response=ListTransactionsResponse,
)
