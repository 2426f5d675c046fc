"""Aborts the transactions of members that were removed from their group.

Otherwise one hung process would hold back the last stable offset, and block every read-committed consumer,
until its transaction timed out. The transactions to abort are derived from the group's stored records, so a
broker that takes over the group continues the work.
"""

from __future__ import annotations

import asyncio
import logging

from streamkeep_broker.groups.group import Group
from streamkeep_broker.groups.pending_offsets import orphans, untie
from streamkeep_broker.groups.store import AbortTransaction, GroupStore
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.tasks import start_task
from streamkeep_proto.v1.group_records_pb2 import GroupProducerRecord

_logger = logging.getLogger(__name__)


class OrphanAborts:
    """Aborts the open transactions of members that were removed from the groups of one offsets partition."""

    def __init__(self, store: GroupStore, abort: AbortTransaction) -> None:
        self._store = store
        self._abort_transaction = abort
        self._running: dict[tuple[str, int], asyncio.Task[None]] = {}

    def start(self, group: Group) -> None:
        """Start aborting the transactions that members left open when they were removed from the group.

        A member has a transaction if a transactional producer commits its offsets. Transactions that are
        already being aborted are skipped.
        """
        for producer_id, record in orphans(group).items():
            if (group.name, producer_id) not in self._running:
                self._running[group.name, producer_id] = start_task(self._abort(group, producer_id, record))

    def stop(self) -> None:
        for task in self._running.values():
            task.cancel()

    async def _abort(self, group: Group, producer_id: int, record: GroupProducerRecord) -> None:
        try:
            await self._store.wait_until_stored()  # Abort only once the member's removal is replicated.
            await self._abort_transaction(record.transactional_id, record.incarnation_id)
            current = group.producers.get(producer_id)
            if current is not None and current.member_id == record.member_id:
                self._store.write([untie(group, producer_id)])
        except StreamkeepError as error:
            _logger.info(
                "group %s could not abort the transaction of '%s', will retry: %s",
                group.name,
                record.transactional_id,
                error,
            )
        finally:
            del self._running[group.name, producer_id]
