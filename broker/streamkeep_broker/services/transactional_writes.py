"""The two kinds of call that a partition leader makes to transaction hosts.

The leader adds a partition to a transaction before it appends that transaction's first batch there (KIP-890),
so the partition is certain to get a transaction marker. If the marker arrives before the batch is appended,
the marker's producer epoch fences the batch.

The leader also asks for an open transaction to be aborted if its first records have been deleted from the
log, because it could no longer be committed whole.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from streamkeep_broker.replication.leading.pending_appends import PendingAppend
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_common.errors import InvalidRequestError, StreamkeepError
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import start_task
from streamkeep_proto.v1.broker_pb2 import PartitionBatch
from streamkeep_proto.v1.records_pb2 import RecordBatch

OVERTAKEN_CHECK_S = 1.0

_logger = logging.getLogger(__name__)


class TransactionHosts(Protocol):
    """The calls that a partition leader makes to the brokers that coordinate transactions.

    Every call returns, or raises a StreamkeepError, in bounded time.
    """

    async def register(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Sequence[tuple[bytes, int]],
    ) -> None:
        """Durably add partitions, given by topic id and number, to the ongoing transaction of this epoch."""
        ...

    async def abort_overtaken(self, producer_id: int, producer_epoch: int, partition_name: str) -> None:
        """Abort the producer's open transaction, if any, because the log start offset has overtaken it.

        The transaction's first records in this partition have been deleted, so it can no longer commit whole.
        """
        ...


class _Transaction(NamedTuple):
    transactional_id: str
    producer_id: int
    producer_epoch: int


class _HeldBatch(NamedTuple):
    batch: RecordBatch
    leader_epoch: int
    """The partition's leader epoch when the batch arrived. The batch is rejected if that has changed."""
    pending: PendingAppend


class TransactionalWrites:
    """Appends the transactional batches of one produce stream.

    A batch is delayed until the transaction host has added its partition to the transaction.
    """

    def __init__(
        self, hosts: TransactionHosts, in_turn: Callable[[Callable[[], None]], Awaitable[object]]
    ) -> None:
        self._hosts = hosts
        self._in_turn = in_turn
        self._held: dict[tuple[_Transaction, Partition], deque[_HeldBatch]] = {}
        self._unregistered: dict[_Transaction, list[Partition]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def append(
        self,
        transactional_id: str,
        partition: Partition,
        item: PartitionBatch,
        payload: bytes,
        pending: PendingAppend,
    ) -> None:
        """Append a transactional batch, like `Partition.append`.

        A transaction's first batch for a partition waits until the partition has been added to the
        transaction. Later batches for that partition wait behind the first.
        """
        batch = item.batch
        transaction = _Transaction(transactional_id, batch.producer_id, batch.producer_epoch)
        key = transaction, partition
        if key not in self._held:
            if partition.log.transactions.is_open(batch.producer_id, batch.producer_epoch):
                partition.append(batch, payload, leader_epoch=item.leader_epoch, pending=pending)
                return
            try:
                _check_first_write(transaction, partition, item.leader_epoch)
            except StreamkeepError as error:
                partition.refuse(pending, error)
                return
            self._held[key] = deque()
            self._register_soon(transaction, partition)
        self._held[key].append(_HeldBatch(batch, partition.leader_epoch, pending))

    def close(self) -> None:
        """Drop the batches that still await the transaction host. The producer will resend them."""
        for task in self._tasks:
            task.cancel()

    def _register_soon(self, transaction: _Transaction, partition: Partition) -> None:
        """Schedule adding the partition to the transaction.

        All additions in one event loop iteration share one call.
        """
        if transaction not in self._unregistered:
            task = start_task(self._register(transaction))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        self._unregistered.setdefault(transaction, []).append(partition)

    async def _register(self, transaction: _Transaction) -> None:
        partitions = self._unregistered.pop(transaction)
        try:
            await self._hosts.register(*transaction, [each.log.key for each in partitions])
        except StreamkeepError as error:
            for partition in partitions:
                for held in self._held.pop((transaction, partition)):
                    partition.refuse(held.pending, error)
        else:
            for partition in partitions:
                await self._release(transaction, partition)

    async def _release(self, transaction: _Transaction, partition: Partition) -> None:
        queue = self._held[transaction, partition]
        while queue:
            batch, leader_epoch, pending = queue.popleft()
            await self._in_turn(
                partial(partition.append, batch, batch.records, leader_epoch=leader_epoch, pending=pending)
            )
        del self._held[transaction, partition]


def _check_first_write(transaction: _Transaction, partition: Partition, leader_epoch: int) -> None:
    partition.check_leads(leader_epoch)
    partition.check_clients_may_write()
    if not transaction.transactional_id:
        raise InvalidRequestError("a produce request with transactional batches needs a transactional_id")


async def abort_overtaken(partitions: Partitions, hosts: TransactionHosts, clock: Clock) -> None:
    """Periodically abort open transactions that have lost records to retention or DeleteRecords."""
    while True:
        await clock.sleep(OVERTAKEN_CHECK_S)
        overtaken = [
            (producer_id, transaction.producer_epoch, partition.name)
            for partition in partitions
            if partition.leads and not partition.log.is_mirror  # those are another cluster's transactions
            for producer_id, transaction in partition.log.transactions.open.items()
            if transaction.first_offset < partition.log.start_offset
        ]
        for producer_id, producer_epoch, name in overtaken:
            try:
                await hosts.abort_overtaken(producer_id, producer_epoch, name)
            except StreamkeepError as error:
                _logger.info(
                    "could not abort the transaction of producer %d in %s, will retry: %s",
                    producer_id,
                    name,
                    error,
                )
