"""The state machine of one transactional id (KIP-98, KIP-890). This module performs no I/O.

    EMPTY or COMPLETE_* --add--> ONGOING --end, abort--> PREPARE_* --complete--> COMPLETE_*

Each transition takes the transactional id's record and returns the next record. It returns the same object if
nothing changes, and raises if the request is rejected.

A *ticket* identifies one transaction by its number, producer id and epoch. Leaving ONGOING fixes the outcome
permanently, and issues the ticket of the next transaction, so that a late request can be recognized by its
old ticket.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from datetime import UTC, datetime
from typing import NamedTuple

from streamkeep_broker.transactions.participants import pack, unpack
from streamkeep_common.errors import (
    ConcurrentTransactionsError,
    InvalidRequestError,
    InvalidTransactionStateError,
    ProducerFencedError,
    TransactionAbortedError,
    UnknownTransactionalIdError,
)
from streamkeep_common.limits import MAX_PRODUCER_EPOCH, MAX_TRANSACTION_GROUPS, MAX_TRANSACTION_PARTITIONS
from streamkeep_proto.v1.transactions_pb2 import (
    ABORT_REASON_NONE,
    ABORTED_BY_GROUP,
    ABORTED_BY_NEW_PRODUCER,
    ABORTED_BY_OPERATOR,
    ABORTED_BY_PRODUCER,
    ABORTED_BY_RETENTION,
    ABORTED_BY_TIMEOUT,
    TRANSACTION_COMPLETE_ABORT,
    TRANSACTION_COMPLETE_COMMIT,
    TRANSACTION_EMPTY,
    TRANSACTION_ONGOING,
    TRANSACTION_PREPARE_ABORT,
    TRANSACTION_PREPARE_COMMIT,
    AbortReason,
    AbortTransactionRequest,
    AddToTransactionRequest,
    EndTransactionRequest,
    KafkaProducer,
    Participants,
    TransactionOwner,
    TransactionRecord,
    TransactionTicket,
)

STORED_EPOCH_LIMIT = MAX_PRODUCER_EPOCH
"""The exclusive limit on a transaction's producer epoch. It leaves room for the markers, which use epoch + 1.
"""
KAFKA_EPOCH_LIMIT = 2**15 - 1
"""An epoch that is issued to a Kafka client stays below this, because Kafka's epochs have 16 bits."""

_REASONS = {
    ABORTED_BY_PRODUCER: "its producer aborted it",
    ABORTED_BY_TIMEOUT: "it was open for longer than transaction_timeout_ms={timeout_ms}",
    ABORTED_BY_NEW_PRODUCER: "a new producer took over the transactional id",
    ABORTED_BY_OPERATOR: "an operator aborted it",
    ABORTED_BY_GROUP: "the consumer whose offsets it commits was removed from its group",
    ABORTED_BY_RETENTION: "some of its records were deleted, by retention or on request, while it was open",
}


class Context(NamedTuple):
    """The inputs of a transaction state transition that the pure state machine cannot obtain itself.

    These are the current time, and an unused producer id in case the transition has to assign one.
    """

    now_ms: int
    # Required when `needs_producer_id` is true.
    unused_producer_id: int = 0
    """An unused producer id, which the transition assigns if the transactional id needs a new one."""
    renews_producer_id: bool = False
    """Whether the transactional id needs a new producer id even if it has epochs left."""


class ProducerEpoch(NamedTuple):
    """A producer id and epoch, as a Kafka client sends them."""

    producer_id: int
    epoch: int


Transition = Callable[[TransactionRecord | None, Context], TransactionRecord]


def needs_producer_id(record: TransactionRecord | None, epoch_limit: int) -> bool:
    """Return whether a new producer id is needed: the transactional id is new or has run out of epochs."""
    return record is None or record.ticket.producer_epoch + 1 >= epoch_limit


def epoch_limit_of(record: TransactionRecord | None) -> int:
    """Return the limit on producer epochs for this transactional id, which is lower for a Kafka client."""
    return KAFKA_EPOCH_LIMIT if record is not None and record.HasField("kafka") else STORED_EPOCH_LIMIT


def client_identity(record: TransactionRecord) -> ProducerEpoch | None:
    """Return the producer id and epoch that the transactional id's Kafka producer must send in its requests.

    Returns None if the producer is not a Kafka client.
    """
    if not record.HasField("kafka"):
        return None
    return ProducerEpoch(record.ticket.producer_id, record.kafka.client_epoch)


def issue_client_epoch(record: TransactionRecord, *, previous: ProducerEpoch | None) -> TransactionRecord:
    """Return a copy of a transactional id's state that gives the Kafka client the newest producer epoch.

    `previous` is the client's old producer id and epoch, which is kept to recognize retries.
    """
    issued = copy(record)
    issued.kafka.CopyFrom(KafkaProducer(client_epoch=record.ticket.producer_epoch))
    if previous is not None:
        issued.kafka.previous_producer_id, issued.kafka.previous_epoch = previous
    return issued


def is_preparing(record: TransactionRecord) -> bool:
    """Return whether a commit or abort has been decided, but its markers are not all written yet."""
    return record.state in (TRANSACTION_PREPARE_COMMIT, TRANSACTION_PREPARE_ABORT)


def is_expired(record: TransactionRecord, *, now_ms: int, expiration_ms: int) -> bool:
    """Return whether the transactional id has been idle for `expiration_ms`."""
    is_idle = record.state != TRANSACTION_ONGOING and not is_preparing(record)
    return is_idle and now_ms - record.updated_ms >= expiration_ms


def initialize(
    owner: TransactionOwner,
    record: TransactionRecord | None,
    context: Context,
    *,
    epoch_limit: int = STORED_EPOCH_LIMIT,
) -> TransactionRecord:
    """Give the transactional id to a new producer, aborting the previous producer's open transaction."""
    if record is None:
        ticket = TransactionTicket(producer_id=context.unused_producer_id, number=1)
    elif record.owner.incarnation_id == owner.incarnation_id:
        return record
    elif record.state == TRANSACTION_ONGOING:
        aborted = decide(record, ABORTED_BY_NEW_PRODUCER, context, epoch_limit=epoch_limit)
        aborted.owner.CopyFrom(owner)
        aborted.ClearField("kafka")
        return aborted
    else:
        _check_markers_stored(record)
        ticket = _next_ticket(record, context, epoch_limit)
    return TransactionRecord(owner=owner, ticket=ticket, state=TRANSACTION_EMPTY, updated_ms=context.now_ms)


def add(
    request: AddToTransactionRequest, record: TransactionRecord | None, context: Context
) -> TransactionRecord:
    """Add partitions and groups to the transaction. The first addition opens the transaction."""
    record = existing(request.transactional_id, record)
    if not _is_about(request, record.ticket):
        aborted = abort_error(request.transactional_id, record)
        if aborted is not None and _is_about(request, record.ended):
            raise aborted
        raise ProducerFencedError(
            f"epoch {request.producer_epoch} of producer {request.producer_id} is not the current "
            f"transaction of '{request.transactional_id}'; each transaction has its own epoch"
        )
    return add_participants(request.participants, record, context)


def add_participants(added: Participants, record: TransactionRecord, context: Context) -> TransactionRecord:
    """Add partitions and groups to the transaction, for a request that is known to come from its producer."""
    _check_markers_stored(record)
    participants = pack([*unpack(record.participants), *unpack(added)])
    partitions = sum(len(topic.partitions) for topic in participants.topics)
    if partitions > MAX_TRANSACTION_PARTITIONS or len(participants.groups) > MAX_TRANSACTION_GROUPS:
        raise InvalidRequestError(
            f"a transaction may span at most {MAX_TRANSACTION_PARTITIONS} partitions "
            f"and {MAX_TRANSACTION_GROUPS} groups"
        )
    if participants == record.participants:
        return record
    return TransactionRecord(
        owner=record.owner,
        ticket=record.ticket,
        state=TRANSACTION_ONGOING,
        participants=participants,
        started_ms=record.started_ms if record.state == TRANSACTION_ONGOING else context.now_ms,
        updated_ms=context.now_ms,
        kafka=KafkaProducer(client_epoch=record.kafka.client_epoch) if record.HasField("kafka") else None,
    )


def end(
    request: EndTransactionRequest, record: TransactionRecord | None, context: Context
) -> TransactionRecord:
    """Commit or abort at the producer's request. A transaction that has already ended keeps its outcome."""
    record = existing(request.transactional_id, record)
    if request.incarnation_id != record.owner.incarnation_id:
        raise _fenced_by(record.owner, request.transactional_id)
    if record.HasField("ended") and request.ticket == record.ended:
        return record
    if request.ticket != record.ticket:
        raise InvalidTransactionStateError(
            f"'{request.transactional_id}' is at transaction {record.ticket.number}, "
            f"and the request ends transaction {request.ticket.number}"
        )
    reason = ABORT_REASON_NONE if request.commit else ABORTED_BY_PRODUCER
    return decide(record, reason, context, epoch_limit=STORED_EPOCH_LIMIT)


def abort(
    request: AbortTransactionRequest, record: TransactionRecord | None, context: Context
) -> TransactionRecord:
    """Abort the open transaction on behalf of someone other than its producer, if the request matches it.

    A Kafka producer's epoch is also bumped. Otherwise its later writes would start a new transaction, and it
    could commit those without the aborted ones.
    """
    record = existing(request.transactional_id, record)
    matches = (
        record.state == TRANSACTION_ONGOING
        and request.incarnation_id in (b"", record.owner.incarnation_id)
        and (not request.producer_id or _is_about(request, record.ticket))
    )
    if not matches:
        return record
    aborted = decide(record, request.reason, context, epoch_limit=epoch_limit_of(record))
    client = client_identity(record)
    return aborted if client is None else issue_client_epoch(aborted, previous=client)


def complete(record: TransactionRecord) -> TransactionRecord:
    """Return the transaction's record in its COMPLETE state. Call this once all its markers are stored."""
    assert is_preparing(record), "only a decided transaction has markers"
    completed = copy(record)
    completed.state = TRANSACTION_COMPLETE_ABORT if record.abort_reason else TRANSACTION_COMPLETE_COMMIT
    completed.ClearField("participants")
    return completed


def existing(transactional_id: str, record: TransactionRecord | None) -> TransactionRecord:
    """Return the record, or raise UnknownTransactionalIdError if it is None."""
    if record is None:
        raise UnknownTransactionalIdError(f"there is no transactional id '{transactional_id}'")
    return record


def abort_error(transactional_id: str, record: TransactionRecord) -> TransactionAbortedError | None:
    """Return an error that says why the last transaction was aborted, or None if it was not aborted."""
    if not record.abort_reason:
        return None
    reason = _REASONS[record.abort_reason].format(timeout_ms=record.owner.timeout_ms)
    return TransactionAbortedError(
        f"transaction {record.ended.number} of '{transactional_id}' was aborted: {reason}"
    )


def decide(
    record: TransactionRecord, reason: AbortReason.ValueType, context: Context, *, epoch_limit: int
) -> TransactionRecord:
    """Return the record that ends the transaction: an abort if `reason` is set, and otherwise a commit.

    The producer epoch advances even if the transaction looks empty, because its first batch may still be in
    flight.
    """
    _check_markers_stored(record)
    is_open = record.state == TRANSACTION_ONGOING
    decided = TransactionRecord(
        owner=record.owner,
        ticket=_next_ticket(record, context, epoch_limit),
        state=TRANSACTION_PREPARE_ABORT if reason else TRANSACTION_PREPARE_COMMIT,
        ended=record.ticket,
        abort_reason=reason,
        participants=record.participants,
        started_ms=record.started_ms if is_open else 0,
        updated_ms=context.now_ms,
        kafka=record.kafka if record.HasField("kafka") else None,
    )
    return decided if is_open else complete(decided)


def _next_ticket(record: TransactionRecord, context: Context, epoch_limit: int) -> TransactionTicket:
    last = record.ticket
    if context.renews_producer_id or needs_producer_id(record, epoch_limit):
        return TransactionTicket(producer_id=context.unused_producer_id, number=last.number + 1)
    return TransactionTicket(
        producer_id=last.producer_id, producer_epoch=last.producer_epoch + 1, number=last.number + 1
    )


def _is_about(request: AddToTransactionRequest | AbortTransactionRequest, ticket: TransactionTicket) -> bool:
    return (request.producer_id, request.producer_epoch) == (ticket.producer_id, ticket.producer_epoch)


def _check_markers_stored(record: TransactionRecord) -> None:
    if is_preparing(record):
        raise ConcurrentTransactionsError(
            f"the markers of transaction {record.ended.number} are still being written"
        )


def _fenced_by(owner: TransactionOwner, transactional_id: str) -> ProducerFencedError:
    since = datetime.fromtimestamp(owner.since_ms // 1000, UTC)
    return ProducerFencedError(
        f"'{owner.client_id}' at {owner.client_address} took over the transactional id "
        f"'{transactional_id}' at {since:%Y-%m-%d %H:%M:%S} UTC"
    )
