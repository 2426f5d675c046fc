"""Decides which tasks of a queue are marked as started. This module performs no I/O.

A task without `acks_late` begins only once the cluster has stored its mark, so no failure can make it begin
again. That takes a flush, for which quick tasks cannot each wait, so they are marked a few flushes ahead. If
the worker dies, those become dead letters, and so a mark that is not used soon is removed again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import islice
from typing import Generic, TypeVar

T = TypeVar("T")

ROUND_TRIPS_AHEAD = 4
MIN_AHEAD_S, MAX_AHEAD_S = 0.02, 0.25
MAX_AHEAD = 1_000


class Marks(Generic[T]):
    """The tasks that have not begun, in the order of their arrival. `is_early` says which will need marks."""

    def __init__(self, is_early: Callable[[T], bool]) -> None:
        self._is_early = is_early
        self._unstarted: dict[T, None] = {}
        self._needed: dict[T, None] = {}
        """The tasks for which a slot of the pool is waiting."""
        self._stored_s: dict[T, float] = {}
        """When each mark was confirmed."""
        self._starts_s: deque[float] = deque(maxlen=MAX_AHEAD)
        self._slots, self._ahead_s = 1, MIN_AHEAD_S

    def add(self, tasks: list[T]) -> None:
        self._unstarted.update(dict.fromkeys(tasks))

    def remove(self, task: T) -> None:
        self._unstarted.pop(task, None)
        self._needed.pop(task, None)
        self._stored_s.pop(task, None)

    def need(self, task: T) -> None:
        """Note that only its mark keeps the task from beginning."""
        self._needed[task] = None

    def is_missing(self, task: T) -> bool:
        return task in self._needed and task not in self._stored_s

    def begin(self, task: T, slots: int, now_s: float) -> None:
        assert task in self._stored_s, "a task begins only once its mark is stored"
        self.remove(task)
        self._slots = slots
        self._starts_s.append(now_s)

    def is_running_low(self, now_s: float) -> bool:
        return 2 * len(self._stored_s) < self._ahead(now_s)

    def to_mark(self, now_s: float) -> list[T]:
        tasks = dict.fromkeys(each for each in self._needed if each not in self._stored_s)
        if self.is_running_low(now_s):
            first = islice(filter(self._is_early, self._unstarted), self._ahead(now_s))
            tasks.update(dict.fromkeys(each for each in first if each not in self._stored_s))
        return list(tasks)

    def stored(self, tasks: list[T], asked_s: float, now_s: float) -> None:
        self._stored_s.update((each, now_s) for each in tasks if each in self._unstarted)
        ahead_s = min(max(ROUND_TRIPS_AHEAD * (now_s - asked_s), MIN_AHEAD_S), MAX_AHEAD_S)
        self._ahead_s += (ahead_s - self._ahead_s) / 4

    def to_unmark(self, now_s: float) -> list[T]:
        """Return the tasks whose marks have not been used in time. They count as unmarked from now on."""
        before_s = now_s - 2 * self._ahead_s
        tasks = [
            each for each, at_s in self._stored_s.items() if at_s <= before_s and each not in self._needed
        ]
        for each in tasks:
            del self._stored_s[each]
        return tasks

    @property
    def check_after_s(self) -> float | None:
        """How soon `to_unmark` must be called, if at all."""
        return self._ahead_s if self._stored_s else None

    def _ahead(self, now_s: float) -> int:
        while self._starts_s and self._starts_s[0] < now_s - self._ahead_s:
            self._starts_s.popleft()
        return max(0, len(self._starts_s) - self._slots)  # Filling each slot once shows no task to be quick.
