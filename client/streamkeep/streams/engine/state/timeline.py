"""A store of entries by key and time with range searches, for sliding windows and stream-stream joins."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from typing import Any

from streamkeep.streams.engine.state.store import Store, split_timed_key, timed_key
from streamkeep.streams.engine.state.timers import Timers
from streamkeep.streams.times import NO_TIME


class Timeline:
    """Holds entries by key and time. The entries are kept in a state store, and an in-memory index finds
    those of a key within a time range.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._times: dict[bytes, list[int]] = {}
        self._oldest = Timers()
        for stored in sorted(store.backend):
            self._index(*split_timed_key(stored))

    def __len__(self) -> int:
        return len(self._times)

    def get(self, time: int, key: bytes) -> Any:
        return self._store.get(timed_key(time, key))

    def put(self, time: int, key: bytes, entry: Any) -> None:
        if not self.times(key, time, time):
            self._index(time, key)
        self._store.put(timed_key(time, key), entry)

    def times(self, key: bytes, earliest: int, latest: int) -> list[int]:
        """Return the times of the key's entries in a range, both ends included."""
        times = self._times.get(key, [])
        return times[bisect_left(times, earliest) : bisect_right(times, latest)]

    def earliest(self) -> int | None:
        """Return a time before which there is no entry, or None if there is none at all."""
        return self._oldest.earliest()

    def latest(self, limit: int) -> int:
        """Return the time of the newest entry that is not after `limit`, or NO_TIME."""
        return max((it for times in self._times.values() for it in times if it <= limit), default=NO_TIME)

    def remove(self, time: int, key: bytes) -> None:
        self._store.put(timed_key(time, key), None)
        times = self._times[key]
        del times[bisect_left(times, time)]
        self._oldest.set(key, times[0] if times else None)
        if not times:
            del self._times[key]

    def expire(self, latest: int) -> list[tuple[int, bytes, Any]]:
        """Remove and return the entries whose time is at or before `latest`, oldest first."""
        expired = []
        for time, key in self._oldest.pop_due(latest):
            expired.append((time, key, self.get(time, key)))
            self.remove(time, key)
        return expired

    def _index(self, time: int, key: bytes) -> None:
        times = self._times.setdefault(key, [])
        insort(times, time)
        self._oldest.set(key, times[0])
