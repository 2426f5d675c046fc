"""Decides how many tasks a channel takes from each queue, and which goes next. This module performs no I/O.

A task is *waiting* from when it is taken until Celery gets it, *unacknowledged* until Celery gives it an
outcome, and *unsettled* until the cluster has stored that. Celery's prefetch count limits the unacknowledged.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from streamkeep_celery.sides import Rank

Q = TypeVar("Q")
T = TypeVar("T")

WITHOUT_LIMIT = 1
"""How many tasks may be waiting if the prefetch count is 0, which limits no unacknowledged ones. Redis takes
them one by one too, so that a slow consumer keeps no backlog from the others.
"""
AHEAD_S = 0.1
"""Storing an outcome and the next lease takes a flush, during which quick tasks would run out. So a channel
takes as many tasks beyond its prefetch count as it has finished in this time.
"""
MIN_AHEAD, MAX_AHEAD = 4, 1_000
SURPLUS_S = 1.0
"""A task that has waited for this long beyond the prefetch count is handed back for other workers."""
TURN_S = 0.25
"""How long a free place is kept for a queue whose task was handed back."""
COPY_PATIENCE_S = 1.0
"""How long lower ranks wait for a task that this channel has moved to a queue."""


@dataclass(slots=True)
class _Line(Generic[T]):
    """What a channel has taken from one queue, and what it knows of the rest."""

    rank: Rank
    tasks: deque[tuple[float, T]] = field(default_factory=deque)
    """With the times of their arrival."""
    has_more: bool = True
    offset: int = -1
    """The highest that has arrived."""
    awaited_offset: int = -1
    awaited_until_s: float = 0.0

    def is_busy(self, now_s: float) -> bool:
        is_awaited = self.offset < self.awaited_offset and now_s < self.awaited_until_s
        return bool(self.tasks) or self.has_more or is_awaited


class Prefetch(Generic[Q, T]):
    """The tasks of one channel, whose queues share a prefetch count."""

    def __init__(self) -> None:
        self.limit = 0
        self.is_alone = False
        """Whether no other worker shares the queues. Only then is it sure who gets their next tasks."""
        self.is_ranked = False
        self._unacknowledged = self._unsettled = 0
        self._lines: dict[Q, _Line[T]] = {}
        """The queue whose turn is next comes first."""
        self._finished_s: deque[float] = deque(maxlen=MAX_AHEAD)
        self._passed_over: dict[Q, None] = {}
        self._turn: tuple[Q, float] | None = None

    def add_queue(self, queue: Q, rank: Rank = (0, 0, "")) -> None:
        self.is_ranked |= any(each.rank != rank for each in self._lines.values())
        self._lines[queue] = _Line(rank)

    def remove_queue(self, queue: Q) -> list[T]:
        """Return its waiting tasks."""
        self._passed_over.pop(queue, None)
        return [task for _, task in self._lines.pop(queue).tasks]

    def waiting(self, queue: Q) -> int:
        return len(self._lines[queue].tasks) if queue in self._lines else 0

    def wanted(self, queue: Q, now_s: float) -> int:
        """Return how many tasks to take from the queue now."""
        line, ahead = self._lines[queue], self._ahead(now_s)
        if not ahead and self._is_turn_of_peer(queue, now_s):
            return 0
        rivals = [each for each in self._lines.values() if each.rank <= line.rank]
        free = self._room() + ahead - self._unsettled - sum(len(each.tasks) for each in rivals)
        # Each queue has its share of the tasks ahead, even if a quicker one has taken all free places.
        return max(free, max(ahead // len(rivals), self._is_watched(line, now_s)) - len(line.tasks), 0)

    def _is_turn_of_peer(self, queue: Q, now_s: float) -> bool:
        if self._turn is None or self._turn[0] == queue or now_s >= self._turn[1]:
            return False
        return self._turn[0] in self._lines and self._lines[self._turn[0]].rank == self._lines[queue].rank

    def _is_watched(self, line: _Line[T], now_s: float) -> bool:
        """Return whether to ask for a task even without room, to hear of it before a lower rank gets the next
        place. That keeps the task from other workers, which does not matter while they are busy too.
        """
        lower = [each for each in self._lines.values() if each.rank > line.rank]
        return any(self.is_alone or each.is_busy(now_s) for each in lower)

    def arrived(
        self, queue: Q, tasks: list[T], now_s: float, *, has_more: bool = False, offset: int = -1
    ) -> None:
        """Note the result of a request, which may be empty. `offset` is the highest that it has brought."""
        line = self._lines[queue]
        line.tasks.extend((now_s, task) for task in tasks)
        line.has_more, line.offset = has_more, max(line.offset, offset)
        if self._turn is not None and self._turn[0] == queue:
            self._turn = None

    def expect(self, queue: Q, offset: int, now_s: float) -> None:
        """Note that the channel has stored a task in the queue, whose host hears of it only later."""
        if self.is_alone and (line := self._lines.get(queue)) is not None:
            line.awaited_offset, line.awaited_until_s = offset, now_s + COPY_PATIENCE_S

    def next_task(self, now_s: float) -> tuple[Q, T] | None:
        """Return a task for Celery, if it has room. The queues of the first rank with tasks take turns."""
        if self._room() <= 0:
            return None
        first = None
        if self.is_ranked:
            first = min((each.rank for each in self._lines.values() if each.is_busy(now_s)), default=None)
        for queue, line in self._lines.items():
            if line.tasks and first in (None, line.rank):
                self._lines[queue] = self._lines.pop(queue)
                self._unacknowledged += 1
                return queue, line.tasks.popleft()[1]
        return None

    def finished(self, now_s: float) -> None:
        """Note that a task from `next_task` has an outcome."""
        assert self._unacknowledged > 0, "only a task that was handed out can finish"
        self._unacknowledged -= 1
        self._unsettled += 1
        self._finished_s.append(now_s)

    def settled(self, count: int, now_s: float) -> None:
        self._unsettled -= count
        # A queue that always answers later than another would otherwise lose every free place to it.
        if count and self._passed_over:
            queue = next(iter(self._passed_over))
            del self._passed_over[queue]
            self._turn = queue, now_s + TURN_S

    def surplus(self, queue: Q, now_s: float) -> list[T]:
        """Remove and return the tasks of the queue that are to be handed back. They are its latest."""
        line = self._lines.get(queue)
        if line is None or not line.tasks or now_s - line.tasks[0][0] < SURPLUS_S:
            return []
        waiting = sum(len(each.tasks) for each in self._lines.values() if each.rank <= line.rank)
        excess = min(waiting - max(self._room(), 0) - self._ahead(now_s), len(line.tasks))
        if found := [line.tasks.pop()[1] for _ in range(excess)]:
            self._passed_over[queue] = None
            line.has_more |= self.is_alone
        return found[::-1]

    def _room(self) -> int:
        return self.limit - self._unacknowledged if self.limit else WITHOUT_LIMIT

    def _ahead(self, now_s: float) -> int:
        while self._finished_s and self._finished_s[0] < now_s - AHEAD_S:
            self._finished_s.popleft()
        return len(self._finished_s) if len(self._finished_s) >= MIN_AHEAD else 0
