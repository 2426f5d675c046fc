"""The base class for custom processing with state and a timer for each key."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from typing import Generic, Literal, TypeVar

from streamkeep.streams.times import Duration, duration_ms

K = TypeVar("K")
V = TypeVar("V")
W = TypeVar("W")


class Process(ABC, Generic[K, V, W]):
    """The base class for custom stateful processing with `Stream.process`.

    Subclass it as a dataclass whose fields all have defaults. There is one instance for each key, and its
    fields are that key's state. An instance whose fields all have their defaults, and which has no timer, is
    not stored.

    `key` is the instance's key, `now_ms` the time of the record or timer that is being handled, and `wake_ms`
    the time of the pending timer, or None.
    """

    key: K
    now_ms: int
    wake_ms: int | None = None
    _wakes_by_wall_clock: bool = False
    _wake_event_ms: int = 0
    """The event time at which the timer is due, if event time keeps pace with the clock."""
    _wall_clock_ms: Callable[[], int]

    @abstractmethod
    def on_record(self, value: V, /) -> Iterable[W] | None:
        """Handle one record, and yield any number of results. Each result is copied as it is yielded, so
        later changes to the state do not affect it.
        """

    def on_timer(self) -> Iterable[W] | None:
        """Handle the key's timer, and yield any number of results. It is called when event time reaches the
        timer, before any later record of this key. For a wall-clock timer, `now_ms` and the time of the
        results are the clock's time.
        """
        return None

    def wake(self, after: Duration | None, *, clock: Literal["event", "wall"] = "event") -> None:
        """Set this instance's timer to fire `after` from now, replacing any pending timer. None cancels the
        timer.

        With `clock="wall"`, the timer follows the process's clock instead of event time, so it fires whether
        or not records arrive. If it comes due while the application is stopped, it fires at the next start.
        """
        if clock not in ("event", "wall"):
            raise ValueError(f"clock must be 'event' or 'wall', not {clock!r}")
        if after is None:
            self.wake_ms = None
        else:
            now_ms = self.now_ms if clock == "event" else self._wall_clock_ms()
            self.wake_ms = now_ms + duration_ms(after, "after", minimum=1)
            self._wake_event_ms = self.now_ms + self.wake_ms - now_ms
        self._wakes_by_wall_clock = clock == "wall" and after is not None
