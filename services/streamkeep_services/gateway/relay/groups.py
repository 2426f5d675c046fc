"""A member of a consumer group whose records are acknowledged one by one, in any order."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from streamkeep._cluster.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.options import MAX_PROCESSING_MS, GroupStart
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import UnknownMemberError
from streamkeep_services.gateway.relay.budget import MemoryBudget
from streamkeep_services.gateway.relay.fetcher import BudgetFetcher
from streamkeep_services.gateway.relay.members import Handout, Relay


class GroupRelay(Relay):
    """Commits each partition up to its first unacknowledged record.

    A partition moves to another member only when all its records are acknowledged and committed.
    """

    def __init__(
        self,
        client: Client,
        budget: MemoryBudget,
        topics: Sequence[str],
        *,
        group: str,
        start: GroupStart = "earliest",
        max_unacked: int = 100,
        max_processing_ms: int = MAX_PROCESSING_MS,
        client_id: str = "",
    ) -> None:
        super().__init__(client, max_unacked, max_processing_ms)
        self._topics = topics
        self._consumer = Consumer(
            client, group=group, start=start, max_processing_ms=None, null_headers=True, client_id=client_id
        )
        self._fetcher = BudgetFetcher(client, budget)
        self._consumer.member.fetch_with(self._fetcher)
        self._committing = asyncio.Lock()
        self._last_commit: dict[TopicPartition, CommittedOffset] = {}

    async def join(self) -> None:
        for topic in self._topics:
            await self._consumer.partitions_for(topic)
        await self._consumer.subscribe(self._topics, on_revoked=self._on_revoked, on_lost=self._on_lost)

    def stop(self) -> None:
        super().stop()
        self._fetcher.allow(0)

    async def flush(self) -> None:
        async with self._committing:
            if (commits := self._consumer.member.commits) is None:
                return
            if commits.loss is not None:
                raise commits.loss
            firsts = {pending.partition: ack_id for ack_id, pending in reversed(self._unacked.items())}
            offsets = commits.positions()
            for partition, ack_id in firsts.items():
                pending = self._unacked[ack_id]
                epoch = pending.leader_epoch if ack_id > pending.first_id else 0
                offsets[partition] = CommittedOffset(pending.offset_of(ack_id), leader_epoch=epoch)
            if offsets and offsets != self._last_commit:
                await self._consumer.commit(offsets)
            self._last_commit = offsets

    async def close(self, *, is_lost: bool = False) -> None:  # noqa: ARG002
        await self._consumer.member.close()

    async def _take(self, count: int) -> list[Handout]:
        self._fetcher.allow(count)
        return [Handout(batch, self._number(batch)) for batch in await self._consumer.next_batches()]

    async def _maintain(self) -> None:
        await self.flush()
        for reader in self._fetcher.readers.values():  # Busy partitions would keep `take` from raising this.
            if reader.failure is not None and not reader.buffered_bytes:
                raise reader.failure

    async def _on_revoked(self, partitions: list[TopicPartition]) -> None:
        leaving = set(partitions)
        await self._until(lambda: leaving.isdisjoint(each.partition for each in self._unacked.values()))
        await self.flush()

    def _on_lost(self, _partitions: list[TopicPartition]) -> None:
        raise UnknownMemberError("the member has lost its partitions")
