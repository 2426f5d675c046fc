"""A member of a consumer group whose records are acknowledged one by one, in any order."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from streamkeep._cluster.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.group.reading import GroupReading
from streamkeep.consumer.options import MAX_PROCESSING_MS, GroupStart, Reset
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import UnavailableError, UnknownMemberError
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_services.gateway.relay.budget import MemoryBudget
from streamkeep_services.gateway.relay.fetcher import BudgetFetcher
from streamkeep_services.gateway.relay.joining import StartOffsets
from streamkeep_services.gateway.relay.members import Handout, Pending, Relay

_POLL = RetryPolicy(first_wait_ms=5, max_wait_ms=200)
_ANSWERS_S = 0.5
_OTHERS_S = 10.0
"""How long other members get to store their start offsets. Those that start at "earliest" never do."""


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
        reset: Reset = "error",
        max_unacked: int = 100,
        max_processing_ms: int = MAX_PROCESSING_MS,
        client_id: str = "",
    ) -> None:
        super().__init__(client, max_unacked, max_processing_ms)
        self._client, self._topics, self._group = client, topics, group
        self._start, self._reset = start, reset
        self._consumer = Consumer(
            client, group=group, start=start, max_processing_ms=None, null_headers=True, client_id=client_id
        )
        self._fetcher = BudgetFetcher(client, budget, reset)
        self._consumer.member.fetch_with(self._fetcher)
        self._is_shuffled = False
        self._committing = asyncio.Lock()
        self._revoked: set[TopicPartition] = set()
        self._last_commit: dict[TopicPartition, CommittedOffset] = {}

    async def join(self) -> None:
        """Return only when the group cannot miss a record that is published from then on."""
        timeout_s = self._client.request_timeout_s
        topic_ids: dict[TopicPartition, bytes] = {}
        for topic in self._topics:
            view = await self._client.metadata.current_topic(topic, timeout_s=timeout_s)
            topic_ids |= {TopicPartition(topic, n): view.topic_id for n in range(len(view.partitions))}
        offsets = StartOffsets(self._client, self._group, topic_ids)
        if self._start == "latest":
            self._consumer.member.given_starts = await offsets.of_added_partitions()
        await self._consumer.subscribe(self._topics, on_revoked=self._on_revoked, on_lost=self._on_lost)
        if "latest" not in (self._start, self._reset):
            return
        try:
            async with asyncio.timeout(timeout_s):
                await offsets.expect(starts=self._start == "latest", resets=self._reset == "latest")
                await self._until_stored(offsets)
        except TimeoutError:
            raise UnavailableError(
                f"group '{self._group}' has not found its start offsets within {timeout_s:g} s"
            ) from None

    async def _until_stored(self, offsets: StartOffsets) -> None:
        backoff, until_s = Backoff(_POLL, self._client.rng), self._clock.monotonic() + _OTHERS_S
        while missing := await offsets.missing():
            await self._maintain()
            membership = self._reading.membership
            are_others = membership.epoch and membership.topic_ids.keys().isdisjoint(missing)
            if are_others and self._clock.monotonic() > until_s:
                return
            await self._clock.sleep(backoff.next_wait_s())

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
            offsets, finished = commits.positions(), self._revoked.difference(firsts)
            for partition, ack_id in firsts.items():
                pending = self._unacked[ack_id]
                epoch = pending.leader_epoch if ack_id > pending.first_id else 0
                offsets[partition] = CommittedOffset(pending.offset_of(ack_id), leader_epoch=epoch)
            if offsets and offsets != self._last_commit:
                await self._consumer.commit(offsets)
            self._last_commit = offsets
            if finished:  # One may have been assigned again during the commit.
                self._revoked -= finished.difference(each.partition for each in self._unacked.values())
                self._reading.retain(self._revoked)

    async def close(self, *, is_lost: bool = False) -> None:  # noqa: ARG002
        await self._consumer.member.close()

    async def _take(self, count: int) -> list[Handout]:
        if not self._is_shuffled:  # Or a record that ends every stream would keep other partitions from it.
            await self._fetcher.until_answered(any, None)
            await self._fetcher.until_answered(all, _ANSWERS_S)
            self._fetcher.order_turns(continues=False)
            self._is_shuffled = True
            return []
        self._fetcher.allow(count)
        return [Handout(batch, self._number(batch)) for batch in await self._consumer.next_batches()]

    async def _maintain(self) -> None:
        # Run the rebalance hooks, because `take` does not while the client's window is full.
        await self._reading.admit(self._consumer.member.run_hook, deadline_s=0.0)
        await self.flush()
        for reader in self._fetcher.readers.values():  # Busy partitions would keep `take` from raising this.
            if reader.failure is not None and not reader.buffered_bytes:
                raise reader.failure

    def _began_s(self, oldest: Pending) -> float:
        return max(oldest.since_s, self._oldest_since_s)

    @property
    def _reading(self) -> GroupReading:
        assert self._consumer.member.group is not None, "the member has subscribed"
        return self._consumer.member.group

    def _on_revoked(self, partitions: list[TopicPartition]) -> None:
        """Leave the release to `flush`. Waiting here for one record would hold up all other partitions."""
        self._revoked.update(partitions)
        self._reading.retain(self._revoked)
        self._has_acks.set()

    def _on_lost(self, _partitions: list[TopicPartition]) -> None:
        raise UnknownMemberError("the member has lost its partitions")
