"""The calls of a `map_async` step, as its operator and the event loop that makes them both see them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

_UNFINISHED = object()


@dataclass(frozen=True, eq=False, slots=True)
class CallPolicy:
    """The arguments of one `map_async` step. All tasks of a process share its `concurrency`."""

    function: Callable[[Any], Awaitable[Any]]
    concurrency: int
    retries: int = 0
    timeout_ms: int | None = None


class Calls:
    """One call for each value of a batch. They start in order, and finish in any order."""

    def __init__(self, policy: CallPolicy, values: Sequence[Any]) -> None:
        self.policy = policy
        self.values = values
        self.results: list[Any] = [_UNFINISHED] * len(values)
        """A call that has failed has the result None."""
        self.errors: dict[int, Exception] = {}
        self.started = 0
        self.unfinished = len(values)

    def first_unfinished(self, start: int) -> int:
        """Return the index of the first unfinished call from `start` on, or the number of calls."""
        indexes = range(start, len(self.results)) if self.unfinished else ()
        return next((index for index in indexes if self.results[index] is _UNFINISHED), len(self.results))


class Caller(Protocol):
    """Makes calls. They advance only during `wait`."""

    def start(self, calls: Calls) -> None: ...

    def cancel(self, calls: Calls) -> None: ...

    def queued(self, policy: CallPolicy) -> int:
        """Return how many of a step's calls have not begun yet."""

    def wait(self, timeout_s: float | None) -> None:
        """Return when a batch has finished, a step has begun all its calls, or the time is up."""
