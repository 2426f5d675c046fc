"""The sender of a producer with a transactional id.

The producer id and epoch come from the transaction host. An idempotent producer raises its own epoch
after giving up on a batch, but this sender must not, because the next epoch belongs to the next transaction.
The first batch that fails therefore fails the transaction, and nothing more is sent until another one begins.
"""

from __future__ import annotations

import asyncio

from streamkeep._cluster.cluster_view import TopicView
from streamkeep.producer.accumulator import PartitionQueue, TopicBuffer
from streamkeep.producer.batch import Batch
from streamkeep.producer.dispatch import Sent
from streamkeep.producer.sender import Sender
from streamkeep_common.errors import (
    ClosedError,
    ProducerFencedError,
    StreamkeepError,
    TransactionAbortedError,
    UnknownTopicError,
)
from streamkeep_proto.v1.transactions_pb2 import TransactionTicket


class TransactionalSender(Sender):
    """A sender that fails the whole transaction as soon as one batch fails."""

    failure: StreamkeepError | None = None
    """Why the current transaction cannot be committed, or None if nothing has failed."""
    _epoch = 0

    def begin(self, ticket: TransactionTicket) -> None:
        """Start a transaction, to which all records buffered from now on belong."""
        self._discard_all()
        self.failure = None
        self.identity.producer_id, self._epoch = ticket.producer_id, ticket.producer_epoch
        for queue in self._routes:
            queue.sequencer.restart(self._epoch)

    def fail_transaction(self, error: StreamkeepError) -> None:
        """Mark the transaction as failed and discard its remaining batches. If it has already failed, the
        earlier error remains the cause.
        """
        self.failure = self.failure or error
        self._discard_all()

    def on_open(self, queue: PartitionQueue) -> None:
        if self.failure is None:
            super().on_open(queue)
        else:
            self._offer(queue)

    def _offer(self, queue: PartitionQueue) -> None:
        if self.failure is None:
            super()._offer(queue)
        else:  # Discard later, because the caller may still be filling the batch.
            asyncio.get_running_loop().call_soon(self._discard, queue)

    def _renumber(self, sent: Sent, error: StreamkeepError) -> bool:
        if sent.queue.sequencer.refuse(sent.batch, sent.attempt):
            self._fail(sent.queue, [sent.batch], error)
        return False

    def _fail(self, queue: PartitionQueue, batches: list[Batch], error: StreamkeepError) -> None:
        if isinstance(error, ProducerFencedError):
            # The partition leader sees only a stale epoch, which a transaction timeout also causes. Only the
            # transaction host knows whether this producer was really fenced.
            error = TransactionAbortedError(
                f"the transaction was aborted by the broker that coordinates it: {error.message}"
            )
        super()._fail(queue, batches, error)
        if batches:
            self.fail_transaction(error)

    def _grow(self, buffer: TopicBuffer, view: TopicView) -> None:
        known = len(buffer.queues)
        super()._grow(buffer, view)
        for queue in buffer.queues[known:]:
            queue.sequencer.epoch = self._epoch

    def _drop_all(self, error: ClosedError) -> None:
        self.fail_transaction(error)
        super()._drop_all(error)

    def _remove_queue(self, queue: PartitionQueue) -> list[Batch]:
        was_used = queue.sequencer.has_sent
        batches = super()._remove_queue(queue)
        if was_used:
            self.fail_transaction(UnknownTopicError(f"{queue.topic}-{queue.partition} was deleted"))
        return batches

    def _discard_all(self) -> None:
        if self.failure is not None:
            for queue in self._routes:
                self._discard(queue)

    def _discard(self, queue: PartitionQueue) -> None:
        route = self._routes.get(queue)
        if self.failure is None or route is None:
            return
        if route.link is not None:
            route.link.dispatch.forget(queue)
        queue.close_open()
        self._settle_failed(queue.sequencer.restart(self._epoch), aborted_by(self.failure))


def aborted_by(cause: StreamkeepError) -> TransactionAbortedError:
    """Return the error for a transaction that cannot be committed because of `cause`."""
    if isinstance(cause, TransactionAbortedError):
        return cause
    error = TransactionAbortedError(f"the transaction was aborted: {cause.message}")
    error.__cause__ = cause
    return error
