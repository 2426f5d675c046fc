"""Fetches on demand, within a memory budget that many readers share.

A broker sends a whole batch for any credit, so small prefetch windows do not bound memory. Here partitions
start without credit, and get some only while their reader waits. A backlog is fetched from one partition at
a time, once the budget has room. Fetched records are only a cache, and are dropped if others need the room.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import chain
from typing import Any

from streamkeep._cluster.client import Client
from streamkeep.consumer.fetcher import Fetcher
from streamkeep.consumer.metrics import ConsumerCounts
from streamkeep.consumer.options import ConsumerOptions, Reset
from streamkeep.consumer.partition_reader import NOT_SUBSCRIBED, UNKNOWN, PartitionReader
from streamkeep.consumer.records import ConsumedBatch
from streamkeep_common.limits import KIB, MIB
from streamkeep_services.gateway.relay.budget import MemoryBudget, Share

TAKE_BYTES = 128 * KIB
"""The most that a reader takes at a time, by `decoded_bytes`, unless a single record is larger."""
TIGHT_TAKE_BYTES = 32 * KIB
"""The same while the budget is half used, because a client that stops reading keeps its last response."""

_OBJECT_BYTES = 100
"""About what Python needs for a record or a header, apart from its content."""
_TAIL_CREDIT_BYTES = 32 * KIB
_FIRST_CREDIT_BYTES = 2 * KIB
_MAX_CREDIT_BYTES = 256 * KIB
"""The credit for a backlog doubles up to this, so that a short read fetches little more than it takes."""
_RESERVED_BYTES = 2 * MIB
"""What a fetch is expected to need until it arrives: a producer's largest usual batch, decoded."""
_RESERVED_S = 2.0
_REVIEW_S = 0.5
_MAX_REVIEWS = 10
"""After this many reviews of the same records, even a reader that is still taking them must make room."""


def decoded_bytes(batch: ConsumedBatch) -> int:
    """Estimate the memory that a batch's records take."""
    size_bytes = _OBJECT_BYTES * len(batch) + sum(
        map(len, filter(None, chain(batch.values, batch.keys or ())))
    )
    headers = chain.from_iterable(batch.headers.values())
    return size_bytes + sum(_OBJECT_BYTES + len(name) + len(value or b"") for name, value in headers)


class BudgetFetcher(Fetcher):
    """A fetcher whose `take` returns no more than `allow` has allowed."""

    def __init__(self, client: Client, budget: MemoryBudget, reset: Reset = "error") -> None:
        super().__init__(client, ConsumerOptions(reset=reset), ConsumerCounts())
        client.metadata.skip_repetitions(self._follow_leaders)
        self._answered = asyncio.Event()
        """Set whenever a partition may have got its watermarks or an error."""
        self._budget = budget
        self._buffered, self._reserved = Share(budget, "fetched"), Share(budget, "fetched")
        self._low: dict[PartitionReader, None] = {}
        """The partitions that may need credit, in the order of their turns."""
        self._awaited: PartitionReader | None = None
        self._awaited_until_s = 0.0
        self._room_records = self._room_bytes = self._take_bytes = 0
        self._is_waiting = self._has_progressed = False
        self._reviews = self._arrived_bytes = 0
        self._timer: asyncio.TimerHandle | None = None

    def allow(self, records: int) -> None:
        """Let the next calls of `take` return this many records in all."""
        is_tight = 2 * sum(self._budget.used_bytes.values()) > self._budget.limit_bytes
        self._room_records = records
        self._room_bytes = self._take_bytes = TIGHT_TAKE_BYTES if is_tight else TAKE_BYTES

    def new_reader(self, *arguments: Any, **options: Any) -> PartitionReader:
        return PartitionReader(*arguments, **options)

    async def until_answered(self, enough: Callable[[Iterable[bool]], bool], timeout_s: float | None) -> bool:
        """Wait until `any` or `all` partitions have their watermarks or an error, or return False."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not enough(
                    it.end_offset != UNKNOWN or bool(it.failure) for it in self.readers.values()
                ):
                    self._answered.clear()
                    await self._answered.wait()
                return True
        return False

    def order_turns(self, *, continues: bool) -> None:  # noqa: ARG002
        """Shuffle the partitions, or a series of short reads could always serve the same one."""
        self._low = dict.fromkeys(self._client.rng.sample(list(self._low), len(self._low)))

    def assign(self, readers: list[PartitionReader], *, window_bytes: int = 0) -> None:  # noqa: ARG002
        super().assign(readers, window_bytes=0)
        self._count()

    def take(self) -> ConsumedBatch | None:
        if self._room_records <= 0 or 2 * self._room_bytes < self._take_bytes:
            return None
        if (batch := super().take()) is not None:
            batch = self._cut(batch)
            self._room_records -= len(batch)
            self._room_bytes -= batch.size_bytes
            self._has_progressed = True
        self._count()
        return batch

    def _cut(self, batch: ConsumedBatch) -> ConsumedBatch:
        """Put back what exceeds the allowance. Halving avoids copying a large rest for every small take."""
        if not batch.finished:
            batch.size_bytes, batch.finished = decoded_bytes(batch), True
        while len(batch) > self._room_records or (batch.size_bytes > self._room_bytes and len(batch) > 1):
            half = len(batch) // 2
            count = self._room_records if half < self._room_records < len(batch) else half
            batch, rest = batch.split(batch.offsets[count])
            batch.size_bytes = decoded_bytes(batch)
            rest.size_bytes -= batch.size_bytes
            super().put_back(rest)
            self.readers[batch.topic_partition].position_epoch = batch.leader_epoch
        return batch

    def put_back(self, batch: ConsumedBatch) -> None:
        super().put_back(batch)
        self._room_records += len(batch)
        self._room_bytes += batch.size_bytes
        self._count()

    def offer(self, reader: PartitionReader) -> None:
        super().offer(reader)
        self._answered.set()

    async def wait(self) -> None:
        if not self._room_records:  # Records that may not be taken must not end the wait.
            self._turns.clear()
        self._is_waiting = True
        try:
            self._ask()
            await super().wait()
        finally:
            self._is_waiting = False

    async def close(self) -> None:
        self._budget.withdraw(self._fetch_backlog)
        if self._timer is not None:
            self._timer.cancel()
        self._reserved.resize(0)
        self._buffered.resize(0)
        await super().close()

    def on_data(self, reader: PartitionReader) -> None:
        super().on_data(reader)
        self._low[reader] = None
        budget, partition = self._budget, reader.topic_partition
        was_tail = budget.end_tail(partition, reader)
        has_spare_credit = reader.credit_bytes > 0 and reader.fetch_offset >= reader.end_offset
        if was_tail and reader.buffered_bytes > _TAIL_CREDIT_BYTES and not budget.has_room("fetched"):
            self._drop(reader)
        elif has_spare_credit and not budget.begin_tail(partition, reader):
            self._restart(reader)  # Only a new subscription takes credit back.
        self._count()
        if reader.buffered_bytes and reader is self._awaited:
            self._awaited, self._has_progressed = None, True
            self._arrived_bytes += reader.buffered_bytes
            self._reserved.resize(0)
        self._ask()

    def _ask(self) -> None:
        """Give credit to the partitions that have caught up, and wait for room if others have a backlog."""
        if not self._is_waiting or self._turns or self._closed:
            return
        for reader in list(self._low):
            if reader.subscription == NOT_SUBSCRIBED or reader.credit_bytes > 0:
                del self._low[reader]
            elif reader.fetch_offset >= reader.end_offset and not reader.buffered_bytes:
                del self._low[reader]
                if self._budget.begin_tail(reader.topic_partition, reader):
                    self._grant(reader, _TAIL_CREDIT_BYTES)
        if self._low and not self._reserved.size_bytes:
            self._budget.when_room(self._fetch_backlog)

    def _fetch_backlog(self) -> None:
        for reader in self._low:
            is_behind = reader.fetch_offset < reader.end_offset and not reader.buffered_bytes
            if is_behind and reader.subscription != NOT_SUBSCRIBED and reader.credit_bytes <= 0:
                del self._low[reader]
                self._fetch(reader)
                return

    def _fetch(self, reader: PartitionReader) -> None:
        self._awaited, self._awaited_until_s = reader, self._client.clock.monotonic() + _RESERVED_S
        self._reserved.resize(_RESERVED_BYTES)
        self._grant(reader, min(max(_FIRST_CREDIT_BYTES, self._arrived_bytes), _MAX_CREDIT_BYTES))
        self._review_later()

    def _grant(self, reader: PartitionReader, credit_bytes: int) -> None:
        link = self._routes[reader].link
        assert link is not None, "a subscribed reader has a link"
        link.raise_credit(reader, credit_bytes)

    def _count(self) -> None:
        self._buffered.resize(sum(reader.buffered_bytes for reader in self.readers.values()))
        if self._buffered.size_bytes:
            self._review_later()
        else:
            self._reviews = 0

    def _review_later(self) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_REVIEW_S, self._review)

    def _review(self) -> None:
        """Make room if the reader is slow, or if a quota, a bucket or a failure delays its fetch."""
        is_slow = not self._has_progressed or self._reviews >= _MAX_REVIEWS
        self._timer, self._has_progressed = None, False
        self._reviews += 1
        if is_slow and not self._budget.has_room("fetched"):
            for reader in self.readers.values():
                self._drop(reader)
        self._count()
        if self._reserved.size_bytes and self._client.clock.monotonic() < self._awaited_until_s:
            self._review_later()
        else:
            self._reserved.resize(0)
            self._ask()

    def _remove(self, reader: PartitionReader) -> None:
        self._budget.end_tail(reader.topic_partition, reader)
        super()._remove(reader)

    def _drop(self, reader: PartitionReader) -> None:
        if reader.buffered_bytes:
            reader.discard()
            self._restart(reader)
