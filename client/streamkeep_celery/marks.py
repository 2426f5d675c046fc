"""Decides which tasks of a queue are marked as started. This module performs no I/O.

A task without `acks_late` begins only once the cluster has stored its mark, so no failure can make it begin
again. If the worker dies, a marked task becomes a dead letter. So a task is marked only when a slot of the
pool is waiting for it, and only with or after the acknowledgement of that slot's previous task.
"""

from __future__ import annotations

from typing import Generic, TypeVar

T = TypeVar("T")


class Marks(Generic[T]):
    """The tasks of one topic that have a mark, or need one."""

    def __init__(self) -> None:
        self._is_stored: dict[T, bool] = {}
        """The tasks for which a slot is waiting, and whether the cluster has the mark of each."""
        self.spent: set[T] = set()
        """The marked tasks that have ended well, until the cluster has stored their acknowledgement."""
        self._busy_slots = 0
        """How many slots have asked for a mark in or during the last write."""

    def need(self, task: T) -> None:
        """Note that a slot is waiting for the task."""
        self._is_stored.setdefault(task, False)

    def is_missing(self, task: T) -> bool:
        return not self._is_stored.get(task, True)

    def to_mark(self) -> list[T]:
        return [task for task, is_stored in self._is_stored.items() if not is_stored]

    def is_gathered(self) -> bool:
        """Return whether no other slot is likely to ask in a moment.

        Slots with quick tasks would otherwise take turns, and each would wait for the other's write too.
        """
        return len(self.to_mark()) >= self._busy_slots

    def stored(self, tasks: list[T]) -> None:
        self._is_stored.update((each, True) for each in tasks if each in self._is_stored)
        self._busy_slots = len(tasks) + len(self.to_mark())

    def finish(self, task: T, *, is_acknowledged: bool) -> None:
        if self._is_stored.pop(task, False) and is_acknowledged:
            self.spent.add(task)
