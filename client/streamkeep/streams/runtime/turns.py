"""Decides which of a process's tasks works next."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from streamkeep.streams.engine.calls import Caller
from streamkeep.streams.engine.task import Task
from streamkeep.streams.runtime.paced_task import PacedTask

_MAX_YIELD_S = 1.0
"""How long sources give way to repartition topics, which other processes may fill without end."""


class Turns:
    """Lets tasks take turns. Those with records from a repartition topic go first, so that work which has
    begun is finished before more input is read.
    """

    def __init__(self, caller: Caller, now_s: Callable[[], float]) -> None:
        self.paced: dict[Task, PacedTask] = {}
        """The task that has gone longest without input is first."""
        self.calling: list[PacedTask] = []
        """The tasks that have a `map_async` step."""
        self._caller = caller
        self._now_s = now_s
        self._yielded_s = now_s()
        self._working: PacedTask | None = None
        """After an exception, the task that it has left in the middle of a slice."""

    def set_tasks(self, tasks: Collection[Task]) -> None:
        for task in self.paced.keys() - set(tasks):
            for operator in self.paced[task].calling:
                operator.cancel()
        self.paced = {task: self.paced.get(task) or PacedTask(task, self._now_s) for task in tasks}
        self.calling = [each for each in self.paced.values() if each.calling]

    def failed(self) -> PacedTask | None:
        """After a ProcessingError, return the task that has raised it."""
        return self._working or next(
            (each for each in self.calling if each.task.context.failed_offsets), None
        )

    def cancel_calls(self) -> None:
        for operator in (operator for each in self.calling for operator in each.calling):
            operator.cancel()

    def longest_wait_s(self) -> float:
        """Return how long a task has been waiting for its next result."""
        return max((self._now_s() - each.progress_s for each in self.calling if each.pending), default=0.0)

    def has_calls(self) -> bool:
        return any(each.pending for each in self.calling)

    def committable(self) -> list[PacedTask]:
        return [each for each in self.paced.values() if each is not self._working and each.can_commit()]

    def awaits_commit(self) -> bool:
        """Return whether a task can do nothing more until it has committed."""
        return any(each.is_held and each.can_commit() for each in self.calling)

    def fire_wall_timers(self) -> None:
        for each in list(self.paced.values()):
            if each.task.processes and each.takes_input():
                self._working = each
                each.task.fire_wall_timers()
                self._working = None

    def run(self, length_s: float, *, reads: bool = True) -> bool:
        """Work for about `length_s`, and return whether work is left. `reads=False` only finishes calls."""
        deadline_s = self._now_s() + length_s
        while True:
            has_worked = self._collect(deadline_s)
            has_worked |= reads and self._read(deadline_s)
            if self.has_calls():
                self._caller.wait(0 if has_worked else max(0, deadline_s - self._now_s()))
            elif not has_worked:
                return False
            if self._now_s() >= deadline_s:
                return True

    def _collect(self, deadline_s: float) -> bool:
        has_worked = False
        for each in sorted(self.calling, key=lambda each: each.progress_s):
            self._working = each
            while self._now_s() < deadline_s and each.collect():
                has_worked = True
            self._working = None
            for operator in each.calling:
                operator.check()
            each.hold_if_due()
            each.warn_if_stuck()
        return has_worked

    def _read(self, deadline_s: float) -> bool:
        first = [each for each in self.paced.values() if each.has_repartitioned_input()]
        if self._now_s() < self._yielded_s + _MAX_YIELD_S and self._step_each(first, deadline_s):
            return True
        has_worked = self._step_each(list(self.paced.values()), deadline_s)
        self._yielded_s = self._now_s()
        return has_worked

    def _step_each(self, tasks: Iterable[PacedTask], deadline_s: float) -> bool:
        has_worked = False
        for each in tasks:
            self._working = each
            has_stepped = each.step()
            self._working = None
            if has_stepped:
                has_worked, self.paced[each.task] = True, self.paced.pop(each.task)
                if self._now_s() >= deadline_s:
                    break
        return has_worked
