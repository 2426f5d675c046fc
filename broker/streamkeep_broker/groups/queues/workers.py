"""Chooses the member of a work queue that gets a record. This module performs no I/O.

Members take turns. A record that has failed goes to a member that has not tried it, and one that is suspected
of crashing workers goes to a member that holds nothing else.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from streamkeep_broker.groups.queues.state import QueueState, Range, holder_bit
from streamkeep_common.queues import DEFAULT_MAX_FAILURES, DEFAULT_MAX_LOSSES

RETRY_PATIENCE_MS = 2_000
"""How long a retry that has attempts to spare waits for a busy member that has not tried it."""
DRAIN_PATIENCE_MS = 10_000
"""How long a suspect waits for a member to finish its other records, before it runs beside them."""


class Offer(NamedTuple):
    """What a member will take: `capacity` records in all, and `room_bytes` more decoded bytes for now."""

    capacity: int
    room_bytes: int = 2**63
    max_failures: int = DEFAULT_MAX_FAILURES
    max_losses: int = DEFAULT_MAX_LOSSES
    partitions: frozenset[int] = frozenset()
    """Empty stands for all."""
    spared_losses: int = 0


@dataclass(slots=True, eq=False)
class Worker:
    """A member that takes records, and what it can still take in the current turn."""

    member_id: str
    number: int = 0
    partitions: frozenset[int] = frozenset()
    leased: int = 0
    room: int = 0
    room_bytes: int = 0
    retry_room: int = 0
    """The part of `room` that waiting records get ahead of new ones."""
    served: int = 0
    """The sequence number of its latest lease."""
    is_owed_new: bool = False
    """Whether new records get the larger half of an odd `room`, because waiting ones did last time."""
    draining_since_ms: int | None = None


class Workers:
    """The members of one queue that take records. Call `begin` at the start of each turn."""

    def __init__(self, state: QueueState) -> None:
        self.open: dict[Worker, None] = {}
        """The workers that can take more of the current partition, in the order in which they are served."""
        self.allowance: int | None = None
        """How many more records the queue's pace allows in this turn, or None for any number."""
        self.spared_losses = 0
        """How many of a record's first losses raise no suspicion. It outlasts the members that have asked."""
        self._retry_allowance, self._is_owed_new = 0, False
        """Like a worker's `retry_room` and `is_owed_new`, for the allowance."""
        self._is_filtered = False
        self._line: list[Worker] = []
        self._state = state
        self._workers: dict[str, Worker] = {}
        self._bits = self._served = self._isolating = self._now_ms = 0
        self._max_failures, self._max_losses = DEFAULT_MAX_FAILURES, DEFAULT_MAX_LOSSES
        self._draining: set[Worker] = set()

    def begin(self, offers: Mapping[str, Offer], now_ms: int, allowance: int | None = None) -> None:
        """Start a turn. `offers` has every member that wants records, even if it has no room now."""
        state, known = self._state, self._workers
        self._workers = {each: known.get(each) or Worker(each) for each in offers}
        self._now_ms, self._bits, self._isolating = now_ms, 0, 0
        for member_id, worker in self._workers.items():
            worker.number = number = state.holder(member_id).number
            worker.leased, is_isolating = state.records[number], state.suspects[number] > 0
            worker.room = 0 if is_isolating else offers[member_id].capacity - worker.leased
            worker.room_bytes, worker.partitions = offers[member_id].room_bytes, offers[member_id].partitions
            worker.retry_room = (worker.room + (not worker.is_owed_new)) // 2
            if worker not in self._draining:
                worker.draining_since_ms = None
            self._bits |= holder_bit(number)
            self._isolating += is_isolating
        if allowance != 0:  # A suspect goes on waiting for its worker between two leases.
            self._draining = set()
        has_room = (each for each in self._workers.values() if each.room > 0 and each.room_bytes > 0)
        self._line = [] if state.header.is_paused else list(has_room)
        self._is_filtered = any(each.partitions for each in self._line)
        self._open(self._line)
        self._combine_limits(offers.values())
        self.allowance = allowance
        if allowance is not None:
            self._retry_allowance = (allowance + (not self._is_owed_new)) // 2
            self._fit_into(allowance)

    def _combine_limits(self, offers: Collection[Offer]) -> None:
        self._max_failures = min((each.max_failures for each in offers), default=0)
        self._max_losses = min((each.max_losses for each in offers), default=0)
        if self._line:  # Otherwise the offers may only stand for members that have not found this host.
            self.spared_losses = max(each.spared_losses for each in offers)

    def _fit_into(self, allowance: int) -> None:
        """Leave no worker more room than all have together."""
        self.allowance = allowance
        if not allowance:
            self.open = {}
        for worker in self.open:
            worker.room = min(worker.room, allowance)
            worker.retry_room = min(worker.retry_room, self._retry_allowance)

    def has_free(self, offers: Mapping[str, Offer]) -> bool:
        """Return whether some worker could take another record, were it not for the allowance."""
        return any(each.leased < offers[each.member_id].capacity for each in self._line)

    def turn_to(self, partition: int) -> None:
        """Choose only among the workers that take this partition, until the next call."""
        if self._is_filtered:
            takers = (each for each in self._line if partition in each.partitions or not each.partitions)
            self._open(each for each in takers if each.room > 0 and each.room_bytes > 0)

    def _open(self, workers: Iterable[Worker]) -> None:
        self.open = dict.fromkeys(sorted(workers, key=lambda each: (each.leased, each.served)))

    def share_of(self, count: int) -> int:
        """Return how many of `count` records each worker should get, so that all have some."""
        if self.allowance is not None:
            count = min(count, self.allowance)
        return max(1, -(-count // max(1, len(self.open))))

    def next(self) -> Worker:
        """Return the worker whose turn it is. Some worker must be open."""
        return next(iter(self.open))

    def for_retry(self, each: Range, *, is_sharing: bool) -> Worker | None:
        """Choose a worker for waiting records. While `is_sharing`, half its room is left for new ones."""
        return next((one for one in self._candidates(each) if one.retry_room > 0 or not is_sharing), None)

    def for_suspect(self, each: Range) -> Worker | None:
        """Choose a worker for a suspect, and give it nothing else in this turn.

        Returns None until that worker has finished its other records. Half the workers keep doing other work.
        """
        worker = min(self._candidates(each), key=lambda one: one.leased, default=None)
        if worker is None or 2 * self._isolating >= len(self._workers):
            return None
        del self.open[worker]
        self._isolating += 1
        self._draining.add(worker)
        if worker.draining_since_ms is None:
            worker.draining_since_ms = self._now_ms
        is_waiting = worker.leased and self._now_ms - worker.draining_since_ms < DRAIN_PATIENCE_MS
        return None if is_waiting else worker

    def charge(self, worker: Worker, count: int, size_bytes: int, *, is_new: bool) -> None:
        """Note a lease, and send the worker to the back of the line."""
        self._served += 1
        worker.served, worker.is_owed_new, worker.draining_since_ms = self._served, not is_new, None
        worker.leased += count
        worker.room -= count
        worker.retry_room -= count
        worker.room_bytes -= size_bytes
        if worker in self.open:
            del self.open[worker]
            if worker.room > 0 and worker.room_bytes > 0:
                self.open[worker] = None
        if self.allowance is not None:
            self._retry_allowance -= count
            self._is_owed_new = not is_new
            self._fit_into(self.allowance - count)

    def tried_after(self, tried: int, number: int) -> int:
        """Add a holder to the set of those that have tried a record. Once all have, a new round begins."""
        bit = holder_bit(number)
        return bit if self._bits and not self._bits & ~(tried | bit) else tried | bit

    def _candidates(self, each: Range) -> list[Worker]:
        """Return the open workers that may have these records, in the order in which they are served."""
        if not each.history.tried:
            return list(self.open)
        untried = self._bits & ~each.history.tried
        if each.history.crashes and each.history.crashes + 1 == self._max_losses:
            # A worker that keeps crashing returns as a new member, so the last chance goes to the oldest.
            known = (self._workers[one] for one in self._state.holders if one in self._workers)
            oldest = next((one for one in known if holder_bit(one.number) & (untried or self._bits)), None)
            return [oldest] if oldest in self.open else []
        found = [one for one in self.open if holder_bit(one.number) & untried]
        return found if found or not self._may_repeat(each, untried.bit_count()) else list(self.open)

    def _may_repeat(self, each: Range, untried_count: int) -> bool:
        """Return whether a worker may try a record again, because the others are busy.

        An attempt is kept for each of the others, since any one of them may be the only healthy one.
        """
        if not each.failures or not untried_count:
            return True
        has_waited = self._now_ms - each.time_ms >= RETRY_PATIENCE_MS
        return has_waited and self._max_failures - each.failures > untried_count
