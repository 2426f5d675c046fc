"""What groups and queues have in common when their records are processed by a remote client."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import NamedTuple

from streamkeep._cluster.client import Client
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.tasks import AutoResetEvent

MAX_UNACKED = 10_000
_MAX_TAKEN = 1_000
_STORE_INTERVAL_S = 0.1
_CHECK_INTERVAL_S = 1.0
_GATHER_S = 0.003
"""How long an ack waits for those of the client's other records. Together they cost one round of messages."""


class AckTimeoutError(Exception):
    """A record was not acknowledged within `max_processing_ms`."""


class Handout(NamedTuple):
    """Records for the client, with the id by which it acknowledges each. Only jobs have the other fields."""

    batch: ConsumedBatch
    ack_ids: Sequence[int]
    job_ids: Sequence[str] = ()
    delivery_count: int = 0


class Pending(NamedTuple):
    """What is remembered of a handout until all its records are acknowledged."""

    partition: TopicPartition
    offsets: Sequence[int]
    leader_epoch: int
    first_id: int
    since_s: float

    def offset_of(self, ack_id: int) -> int:
        return self.offsets[ack_id - self.first_id]


class Relay(ABC):
    """One member of a group or queue. After `join`, one task calls `take`, one `watch`, and any `ack`.

    To leave, call `stop` and `flush`, cancel those tasks, and call `close`.
    """

    def __init__(self, client: Client, max_unacked: int, max_processing_ms: int) -> None:
        if not 1 <= max_unacked <= MAX_UNACKED:
            raise ValueError(f"max_unacked must be from 1 to {MAX_UNACKED}, not {max_unacked}")
        self._clock, self._max_unacked, self._max_processing_ms = client.clock, max_unacked, max_processing_ms
        self._unacked: dict[int, Pending] = {}
        # A late ack for an earlier member must not match a record of this one. JavaScript is exact to 2**53.
        self._first_id = self._next_id = client.rng.randrange(2**42, 2**48)
        self._is_stopped = False
        self._gathered: list[int] = []
        self._gathering: asyncio.TimerHandle | None = None
        self._oldest_since_s = 0.0
        """When an acknowledgement last made another record the oldest unacknowledged one."""
        self._changed, self._has_acks = asyncio.Event(), AutoResetEvent()

    @property
    def unacked(self) -> int:
        """The number of records that were taken and have no outcome yet."""
        return len(self._unacked)

    @property
    def processing_s(self) -> float:
        """The time that counts toward `max_processing_ms` for the oldest unacknowledged record, or 0."""
        oldest = next(iter(self._unacked.values()), None)
        return 0.0 if oldest is None else self._clock.monotonic() - self._began_s(oldest)

    @abstractmethod
    async def join(self) -> None:
        """Become a member. Raises UnknownTopicError, or the cluster's refusal."""

    async def take(self) -> list[Handout]:
        """Wait until the client may have more records, and there are some. After `stop`, wait forever."""
        while True:
            await self._until(lambda: not self._is_stopped and self._room() > 0)
            if handouts := await self._take(min(self._room(), _MAX_TAKEN)):
                return handouts

    def ack(self, ack_ids: Sequence[int]) -> None:
        """Mark records as done. Repetitions are ignored, and an id that was never given raises ValueError."""
        self._check(ack_ids)
        self._gathered += ack_ids
        if self._is_stopped or len(self._gathered) >= len(self._unacked):
            self._apply_acks()
        elif self._gathering is None:
            self._gathering = asyncio.get_running_loop().call_later(_GATHER_S, self._apply_acks)

    async def watch(self) -> None:
        """Store acknowledgements, until the member fails or a record raises AckTimeoutError."""
        while True:
            await self._has_acks.wait(_CHECK_INTERVAL_S)
            await self._maintain()
            if self.processing_s > self._max_processing_ms / 1_000:
                ack_id, oldest = next(iter(self._unacked.items()))
                raise AckTimeoutError(
                    f"offset {oldest.offset_of(ack_id)} of {oldest.partition} was not acknowledged "
                    f"within max_processing_ms ({self._max_processing_ms})"
                )
            await self._clock.sleep(_STORE_INTERVAL_S)

    def stop(self) -> None:
        """Take no more records."""
        self._is_stopped = True
        self._apply_acks()

    async def drained(self) -> None:
        """Wait until every record that was taken has an outcome."""
        await self._until(lambda: not self._unacked)

    @abstractmethod
    async def flush(self) -> None:
        """Wait until the outcomes so far are stored, or raise the reason why they may not be."""

    @abstractmethod
    async def close(self, *, is_lost: bool = False) -> None:
        """Leave. If the client `is_lost`, that counts toward the `max_losses` of its unfinished jobs."""

    @abstractmethod
    async def _take(self, count: int) -> list[Handout]: ...

    @abstractmethod
    async def _maintain(self) -> None: ...

    @abstractmethod
    def _began_s(self, oldest: Pending) -> float:
        """Return when `max_processing_ms` began for the oldest unacknowledged record."""

    def _room(self) -> int:
        return self._max_unacked - len(self._unacked)

    def _number(self, batch: ConsumedBatch) -> range:
        """Give ids to the records, which are unacknowledged from now on."""
        ids, now_s = range(self._next_id, self._next_id + len(batch)), self._clock.monotonic()
        pending = Pending(batch.topic_partition, batch.offsets, batch.leader_epoch, ids.start, now_s)
        self._unacked.update(dict.fromkeys(ids, pending))
        self._next_id = ids.stop
        return ids

    def _check(self, ack_ids: Sequence[int]) -> None:
        for ack_id in (min(ack_ids), max(ack_ids)) if ack_ids else ():
            if not self._first_id <= ack_id < self._next_id:
                raise ValueError(f"no record of this stream has the ack_id {ack_id}")

    def _apply_acks(self) -> None:
        if self._gathering is not None:
            self._gathering.cancel()
        ack_ids, self._gathered, self._gathering = self._gathered, [], None
        if ack_ids:
            self._acknowledge(ack_ids)

    def _acknowledge(self, ack_ids: Sequence[int]) -> None:
        self._forget(ack_ids)

    def _forget(self, ack_ids: Sequence[int]) -> None:
        oldest = next(iter(self._unacked), None)
        for ack_id in ack_ids:
            self._unacked.pop(ack_id, None)
        if oldest is not None and oldest not in self._unacked:
            self._oldest_since_s = self._clock.monotonic()
        self._changed.set()
        self._has_acks.set()

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._changed.clear()
            await self._changed.wait()
