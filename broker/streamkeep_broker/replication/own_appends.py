"""Batches that the broker itself appends to a partition that it leads, such as transaction markers."""

from __future__ import annotations

import asyncio

from streamkeep_broker.replication.leading.pending_appends import PendingAppend
from streamkeep_broker.replication.partition import Partition
from streamkeep_common.errors import InvalidRequestError
from streamkeep_common.records.markers import marker_batch


class AwaitedAppend(PendingAppend):
    """An awaitable append: the future `stored` gives the batch's base offset once it is replicated."""

    __slots__ = ("stored",)

    def __init__(self) -> None:
        super().__init__()
        self.stored: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    def done(self) -> None:
        if self.stored.done():
            return  # the waiter was cancelled
        if self.error is None:
            self.stored.set_result(self.base_offset)
        else:
            self.stored.set_exception(self.error)


def append_marker(
    partition: Partition,
    producer_id: int,
    producer_epoch: int,
    *,
    commit: bool,
    now_ms: int,
    client_epoch: int | None = None,
) -> asyncio.Future[int]:
    """Append a commit or abort marker for the producer, which also fences its epochs below `producer_epoch`.

    The returned future gives the marker's offset once it is replicated. It gives -1 if no marker was needed,
    as for a retry or a read-only topic.

    Pass `client_epoch` for a Kafka producer whose sequence numbers continue in its next transaction.
    """
    # A retry appends nothing, because a second marker could end a later transaction.
    pending, log, leadership = AwaitedAppend(), partition.log, partition.leadership
    if producer_id < 1 or producer_epoch < 1:
        partition.refuse(pending, InvalidRequestError("a marker's producer id and epoch must be at least 1"))
    elif leadership is not None and partition.drops_marker(producer_id):
        leadership.wait_for_log_end(pending)
    elif leadership is not None and log.producers.has_reached(producer_id, producer_epoch):
        known = log.producers.find(producer_id)
        assert known is not None, "the log has a batch of this producer"
        leadership.wait(pending, known.batches[0].next_offset)
        leadership.check_waiters()
    else:
        commit = commit and not _has_hanging_transaction(partition, producer_id, producer_epoch)
        sequence = 0 if client_epoch is None else log.producers.next_sequence(producer_id, client_epoch)
        batch = marker_batch(
            producer_id, producer_epoch, commit=commit, now_ms=now_ms, next_sequence=sequence
        )
        partition.append(batch, batch.records, leader_epoch=0, pending=pending, is_own=True)
    return pending.stored


def _has_hanging_transaction(partition: Partition, producer_id: int, marker_epoch: int) -> bool:
    """Return whether the producer has an open transaction that is too old to belong to `marker_epoch`."""
    # A marker's epoch is one more than its transaction's. An older open transaction never got its own marker,
    # and must not be committed by this one.
    transaction = partition.log.transactions.open.get(producer_id)
    return transaction is not None and transaction.producer_epoch < marker_epoch - 1
