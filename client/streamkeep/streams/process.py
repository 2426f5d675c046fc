"""The base class for custom processing with state and a timer for each key."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Generic, TypeVar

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

    @abstractmethod
    def on_record(self, value: V, /) -> Iterable[W] | None:
        """Handle one record, and yield any number of results. Each result is copied as it is yielded, so
        later changes to the state do not affect it.
        """

    def on_timer(self) -> Iterable[W] | None:
        """Handle the key's timer, and yield any number of results. It is called when event time reaches the
        timer, before any later record of this key."""
        return None

    def wake(self, after: Duration | None) -> None:
        """Set this instance's timer to fire `after` from now, replacing any pending timer. None cancels the
        timer.
        """
        self.wake_ms = None if after is None else self.now_ms + duration_ms(after, "after", minimum=1)
