"""Expires the state of keys that have had no record for a fixed period of event time."""

from __future__ import annotations

from collections.abc import Iterator

from streamkeep.streams.engine.state.timers import Timers
from streamkeep.streams.times import END_OF_TIME


class Expiry:
    """Tracks when each key expires, which is `after_ms` after its latest record. After a restart it is
    rebuilt from the times stored with the state. If `after_ms` is None, it tracks nothing."""

    def __init__(self, after_ms: int | None) -> None:
        self._after_ms = after_ms
        self._active: dict[bytes, int] = {}
        self._deadlines = Timers()
        self._undated: dict[bytes, None] = {}
        """The keys that have no expiry time yet, because they were stored before `expire_after` was added to
        the step.
        """

    def __len__(self) -> int:
        return len(self._active)

    def active(self, key: bytes) -> int | None:
        """Return the event time of the key's latest record, or None if the key is not tracked."""
        return self._active.get(key)

    def deadline(self, key: bytes) -> int:
        if self._after_ms is None or key not in self._active:
            return END_OF_TIME
        return self._active[key] + self._after_ms

    def touch(self, key: bytes, time: int) -> None:
        """Note that the key had a record at `time`, which postpones its expiry."""
        if self._after_ms is not None:
            self._active[key] = max(time, self._active.get(key, time))
            self._deadlines.set(key, self.deadline(key))

    def restore(self, key: bytes, active: int | None) -> None:
        if active is not None:
            self.touch(key, active)
        elif self._after_ms is not None:
            self._undated[key] = None

    def start_undated(self, time: int) -> list[bytes]:
        """Give an expiry time to the keys that have none because they were stored before `expire_after` was
        added to the step. They are treated as last updated at `time`. Return those keys.
        """
        if time < 0 or not self._undated:
            return []
        keys, self._undated = list(self._undated), {}
        for key in keys:
            self.touch(key, time)
        return keys

    def forget(self, key: bytes) -> None:
        self._active.pop(key, None)
        self._undated.pop(key, None)
        self._deadlines.set(key, None)

    def may_be_due(self, time: int) -> bool:
        return self._deadlines.may_be_due(time)

    def pop_due(self, time: int) -> Iterator[tuple[int, bytes]]:
        """Remove the keys that have expired by `time`, and yield each as (deadline, key)."""
        for deadline, key in self._deadlines.pop_due(time):
            del self._active[key]
            yield deadline, key
