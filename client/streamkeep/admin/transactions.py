"""The result types and helpers for listing open transactions."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from streamkeep.topic_partition import TopicPartition
from streamkeep_proto.v1.transactions_pb2 import (
    TRANSACTION_ONGOING,
    TransactionInfo,
)

PARTITIONS_AT_A_TIME = 50


class OpenTransaction(NamedTuple):
    """A transaction that has records in a partition but no commit or abort marker yet. Read-committed
    consumers cannot read past its first record.
    """

    topic_partition: TopicPartition
    producer_id: int
    producer_epoch: int
    first_offset: int
    start_time_ms: int
    transactional_id: str | None = None
    """The transactional id. None means that the transaction is hanging: no transaction host will ever
    end it. An empty string means that the caller lacks the permissions to find out whether it has an id.
    """


class TransactionListing(NamedTuple):
    transactions: list[TransactionInfo]
    is_filtered: bool
    """Whether ACLs may have hidden some transactions."""


def expected_markers(transactions: Iterable[TransactionInfo]) -> dict[tuple[TopicPartition, int, int], str]:
    """Return the transactional id for each (partition, producer id, epoch) that still awaits a commit or
    abort marker from a transaction host. An open transaction that is not in the result is hanging.
    """
    expected = {}
    for each in transactions:
        ticket = each.record.ticket if each.record.state == TRANSACTION_ONGOING else each.record.ended
        for topic in each.record.participants.topics:
            for number in topic.partitions:
                key = TopicPartition(topic.topic, number), ticket.producer_id, ticket.producer_epoch
                expected[key] = each.transactional_id
    return expected
