"""The state transitions of a transactional id for the requests of Kafka's producers.

Streamkeep stores every transaction under a new producer epoch, the *stored epoch*. A producer on Kafka's
transaction protocol v1 keeps one *client epoch* for many transactions. In protocol v2 (KIP-890), the two are
equal.

This module performs no I/O.
"""

# The stored epoch is in `TransactionRecord.ticket`. A request is *current* if it has the state's producer id
# and client epoch. It is *previous* if it has the pair that was current before, which happens after a lost
# response or a timeout. Any other request is fenced.

from __future__ import annotations

from typing import NamedTuple

from streamkeep_broker.transactions import machine
from streamkeep_broker.transactions.machine import Context, ProducerEpoch
from streamkeep_broker.transactions.participants import unpack
from streamkeep_common.errors import InvalidTransactionStateError, ProducerFencedError
from streamkeep_proto.v1.transactions_pb2 import (
    ABORT_REASON_NONE,
    ABORTED_BY_NEW_PRODUCER,
    ABORTED_BY_PRODUCER,
    TRANSACTION_EMPTY,
    TRANSACTION_ONGOING,
    AddToTransactionRequest,
    TransactionOwner,
    TransactionRecord,
)


class End(NamedTuple):
    """The fields of a Kafka producer's EndTxn request."""

    transactional_id: str
    sender: ProducerEpoch
    commit: bool
    bumps_epoch: bool
    """Whether the producer takes a new epoch from the response, as in transaction protocol v2."""


def initialize(
    transactional_id: str,
    owner: TransactionOwner,
    sender: ProducerEpoch | None,
    record: TransactionRecord | None,
    context: Context,
) -> TransactionRecord:
    """Handle InitProducerId: abort the open transaction, if there is one, and give the producer a new epoch.

    `sender` is None for a new producer, which fences all earlier ones. A producer that is recovering from an
    error sends its id and epoch instead (KIP-360), so that it cannot fence its own successor.
    """
    if record is None:
        sender = None
    elif sender is not None and sender != machine.client_identity(record):
        _check_previous(transactional_id, sender, record)
        if record.state == TRANSACTION_EMPTY or record.abort_reason == ABORTED_BY_NEW_PRODUCER:
            return record  # This is a retry of the request that made the last change.
    initialized = machine.initialize(owner, record, context, epoch_limit=machine.KAFKA_EPOCH_LIMIT)
    return machine.issue_client_epoch(initialized, previous=sender)


def add(
    request: AddToTransactionRequest, record: TransactionRecord | None, context: Context
) -> TransactionRecord:
    """Add partitions and groups to a Kafka producer's transaction, or verify that it has them already."""
    transactional_id = request.transactional_id
    record = machine.existing(transactional_id, record)
    sender = ProducerEpoch(request.producer_id, request.producer_epoch)
    if sender != machine.client_identity(record):
        _check_previous(transactional_id, sender, record)
        raise machine.abort_error(transactional_id, record) or _fenced(transactional_id, sender)
    if not request.verify_only:
        return machine.add_participants(request.participants, record, context)
    added = set(unpack(record.participants)) if record.state == TRANSACTION_ONGOING else set()
    if not added.issuperset(unpack(request.participants)):
        raise InvalidTransactionStateError(
            f"the partition or group was not added to an open transaction of '{transactional_id}'"
        )
    return record


def end(request: End, record: TransactionRecord | None, context: Context) -> TransactionRecord:
    """Handle EndTxn: commit or abort the open transaction.

    A retried request succeeds without a change if the last transaction ended with the requested outcome.
    """
    record = machine.existing(request.transactional_id, record)
    if request.sender != machine.client_identity(record):
        _check_previous(request.transactional_id, request.sender, record)
    # In protocol v2, the first write opens the transaction, and that write may still be in flight. An abort
    # must therefore bump the epoch even if no transaction is open yet.
    elif record.state == TRANSACTION_ONGOING or (request.bumps_epoch and not request.commit):
        return _decide(request, record, context)
    _check_ended_as_requested(request, record)
    return record


def continuing_client_epoch(record: TransactionRecord) -> int | None:
    """Return the epoch of a Kafka producer that uses one epoch for many transactions (protocol v1).

    Such a producer's sequence numbers continue from one transaction to the next. Returns None if the producer
    got a new epoch after its last transaction, or is not a Kafka client.
    """
    client, ended = machine.client_identity(record), record.ended
    if client is None or client.producer_id != ended.producer_id or client.epoch > ended.producer_epoch:
        return None
    return client.epoch


def _decide(request: End, record: TransactionRecord, context: Context) -> TransactionRecord:
    reason = ABORT_REASON_NONE if request.commit else ABORTED_BY_PRODUCER
    if not request.bumps_epoch and not machine.needs_producer_id(record, machine.STORED_EPOCH_LIMIT):
        return machine.decide(record, reason, context, epoch_limit=machine.STORED_EPOCH_LIMIT)
    decided = machine.decide(record, reason, context, epoch_limit=machine.KAFKA_EPOCH_LIMIT)
    return machine.issue_client_epoch(decided, previous=request.sender)


def _check_ended_as_requested(request: End, record: TransactionRecord) -> None:
    aborted = machine.abort_error(request.transactional_id, record)
    if record.HasField("ended") and request.commit == (aborted is None):
        return
    if aborted is not None and record.abort_reason != ABORTED_BY_PRODUCER:
        raise aborted
    raise InvalidTransactionStateError(
        f"'{request.transactional_id}' has no open transaction to {'commit' if request.commit else 'abort'}"
    )


def _check_previous(transactional_id: str, sender: ProducerEpoch, record: TransactionRecord) -> None:
    kafka = record.kafka
    if not kafka.previous_producer_id or sender != (kafka.previous_producer_id, kafka.previous_epoch):
        raise _fenced(transactional_id, sender)


def _fenced(transactional_id: str, sender: ProducerEpoch) -> ProducerFencedError:
    return ProducerFencedError(
        f"producer {sender.producer_id} with epoch {sender.epoch} no longer holds the transactional id "
        f"'{transactional_id}'"
    )
