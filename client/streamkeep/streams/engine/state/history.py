"""The versions of a table's rows by key and time, for joins of a stream with a table."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from operator import itemgetter
from typing import TypeAlias

from streamkeep.streams.engine.state.store import Store, split_timed_key, timed_key
from streamkeep.streams.engine.state.timers import Timers
from streamkeep.streams.times import END_OF_TIME, NO_TIME
from streamkeep_common.limits import KIB

Version: TypeAlias = tuple[int, bytes | None]
"""One version of a table row: the time from which it is valid, and its value. The value is None if the row
was deleted or filtered out."""

RESERVED = b"\xff\x00streamkeep\x00\xff"
"""The prefix that distinguishes a state store's internal entries from those that are stored under a record's
key.
"""

_REJECTED = RESERVED + b"\x00"
"""The store key prefix that marks a row version as filtered out, as opposed to deleted by a tombstone."""
# The version's time and the row's key follow. No other internal key has a zero byte after RESERVED.
_FIRST_INSERT = _REJECTED
"""The store key of `History.first_insert`. Earlier releases skip every key with this prefix."""

_PAGE_BYTES = 4 * KIB
_VERSION_OVERHEAD_BYTES = 64

_since = itemgetter(0)


class History:
    """Stores the past versions of a table's rows, for stream-table joins."""

    # A key's versions are sorted by time and split into pages, to keep changelog records small. The newest
    # page is stored under the row's key. An older page is stored under the key plus its "bound": a timestamp
    # that lies after all its versions and separates it from the next page.

    def __init__(self, store: Store) -> None:
        self.superseded_bytes = 0
        """The total size of the old row versions, which are all except the newest of each key."""
        self._store = store
        self._bounds: dict[bytes, list[int]] = {}
        self._deletions: dict[bytes, list[int]] = {}
        self._second_versions = Timers()
        """For each key with several versions, the timestamp of its second-oldest version. From that time on,
        the oldest version is obsolete."""

    def resume(self) -> None:
        """Rebuild the in-memory indexes of row versions from the restored state store."""
        to_index = set()
        for stored, page in self._store.committed_items():
            if stored.startswith(_REJECTED):
                continue
            key = stored
            self.superseded_bytes += _size(page if stored.startswith(RESERVED) else page[:-1])
            if stored.startswith(RESERVED):
                bound, key = split_timed_key(stored.removeprefix(RESERVED))
                insort(self._bounds.setdefault(key, []), bound)
            for time in (time for time, data in page if data is None):
                if self._store.committed(_rejection_key(key, time)) is None:
                    insort(self._deletions.setdefault(key, []), time)
            if len(page) > 1 or key != stored:
                to_index.add(key)
        for key in to_index:
            if self._store.get(key) is None:  # A process of an earlier release has deleted the key.
                self._remove(key, -END_OF_TIME, END_OF_TIME)
            self._index(key)

    def find(self, key: bytes, time: int) -> Version | None:
        """Return the key's version that was valid at `time`, or None if the key had no row yet."""
        newest: list[Version] | None = self._store.get(key)
        if newest is None or _since(newest[-1]) <= time:
            return newest[-1] if newest else None
        for number in range(self._page_of(key, time), -1, -1):
            page = self._read(key, number)
            if position := bisect_right(page, time, key=_since):
                return page[position - 1]
        return None

    @property
    def first_insert(self) -> int:
        """The time of the first row that was marked as inserted. A key that begins from then on is new."""
        noted: list[Version] | None = self._store.get(_FIRST_INSERT)
        return _since(noted[0]) if noted else END_OF_TIME

    def note_insert(self, time: int) -> None:
        if time < self.first_insert:
            self._store.put(_FIRST_INSERT, [(time, None)])

    def newest_row(self, key: bytes) -> bytes | None:
        newest: list[Version] | None = self._store.peek(key)
        return newest[-1][1] if newest else None

    def versions(self, key: bytes) -> list[Version]:
        return [it for number in range(self._page_of(key, END_OF_TIME) + 1) for it in self._read(key, number)]

    def replace(self, key: bytes, time: int, data: bytes | None) -> None:
        """Change the version from exactly `time`, unless it is a deletion."""
        found = self.find(key, time)
        if found is not None and _since(found) == NO_TIME:  # A copied row is not stored under its own time.
            time = NO_TIME
        if found is None or _since(found) != time or found[1] == data or time in self._deletions.get(key, ()):
            return
        self._remove(key, time, time)
        self._add(key, time, data)
        if data is None:
            self._store.put(_rejection_key(key, time), [(time, None)])

    def replace_newest(self, key: bytes, data: bytes | None) -> None:
        """Change the key's newest version. If it has none, the row has always been valid."""
        newest = self.find(key, END_OF_TIME)
        self.overwrite(key, _since(newest) if newest else 0, data)

    def insert(self, key: bytes, time: int, data: bytes | None) -> None:
        """Add a version of a row, valid from `time`. `data` is None if the row was filtered out."""
        # This row was read after any stored tombstone, so it must win even if its timestamp is earlier.
        # Remove all versions from `time` through the key's last deletion.
        if not self._append(key, time, data):
            deletions = self._deletions.get(key)
            self._remove(key, time, max(time, deletions[-1]) if deletions else time)
            self._add(key, time, data)
        if data is None:
            self._store.put(_rejection_key(key, time), [(time, None)])

    def overwrite(self, key: bytes, time: int, data: bytes | None) -> None:
        """Add a version of a row, or a deletion if `data` is None, and remove all later versions of the
        key."""
        if data is not None and self._append(key, time, data):
            return
        self._remove(key, time, END_OF_TIME)
        if data is not None:
            self._add(key, time, data)
        elif (newest := self._store.get(key)) and _since(newest[-1]) not in self._deletions.get(key, [])[-1:]:
            self._add(key, time, None)
            self._deletions.setdefault(key, []).append(time)
        else:
            self._index(key)

    def drop_oldest(self, latest: int) -> Iterator[int]:
        """Drop the row versions that were already obsolete at the timestamp `latest`, oldest first.

        Yield the time at which each became obsolete.
        """
        for time, key in self._second_versions.pop_due(latest):
            is_deleted = self._deletions.get(key, [None])[0] == time
            self._remove(key, -END_OF_TIME, time if is_deleted else time - 1)
            self._index(key)
            yield time

    def _append(self, key: bytes, time: int, data: bytes | None) -> bool:
        """Try to add a row version as the key's newest. Return False, changing nothing, if it is not the
        newest.
        """
        page = self._store.get(key)
        if page is None:
            self._store.put(key, [(time, data)])
            return True
        since, previous = page[-1]
        if time <= since:
            return False
        previous_bytes = len(previous or b"")
        if len(page) * (max(previous_bytes, len(data or b"")) + _VERSION_OVERHEAD_BYTES) > _PAGE_BYTES:
            self._write(key, self._page_of(key, time), [*page, (time, data)])
        else:
            self.superseded_bytes += previous_bytes + _VERSION_OVERHEAD_BYTES
            page.append((time, data))
            self._store.put(key, page)
        if len(page) <= 2:
            self._index(key)
        return True

    def _add(self, key: bytes, time: int, data: bytes | None) -> None:
        number = self._page_of(key, time)
        page = self._read(key, number).copy()
        insort(page, (time, data), key=_since)
        self._write(key, number, page)
        self._index(key)

    def _remove(self, key: bytes, first: int, last: int) -> None:
        """Remove the key's row versions whose times are from `first` to `last`, both included."""
        for number in range(self._page_of(key, last), self._page_of(key, first) - 1, -1):
            page = self._read(key, number)
            kept = [each for each in page if not first <= _since(each) <= last]
            if len(kept) < len(page):
                self._write(key, number, kept)
            for time in (time for time, data in page if data is None and first <= time <= last):
                self._store.put(_rejection_key(key, time), None)
        if deletions := self._deletions.get(key):
            del deletions[bisect_left(deletions, first) : bisect_right(deletions, last)]
            if not deletions:
                del self._deletions[key]

    def _index(self, key: bytes) -> None:
        oldest = self._read(key, 0)
        if len(oldest) == 1 and key in self._bounds:
            oldest = [*oldest, self._read(key, 1)[0]]
        self._second_versions.set(key, _since(oldest[1]) if len(oldest) > 1 else None)

    # --- pages, numbered from the oldest ---

    def _page_of(self, key: bytes, time: int) -> int:
        return bisect_right(self._bounds.get(key, ()), time)

    def _store_key(self, key: bytes, number: int) -> bytes:
        bounds = self._bounds.get(key, ())
        return RESERVED + timed_key(bounds[number], key) if number < len(bounds) else key

    def _read(self, key: bytes, number: int) -> list[Version]:
        return self._store.get(self._store_key(key, number)) or []

    def _write(self, key: bytes, number: int, page: list[Version]) -> None:
        """Store a page of a key's versions, splitting it if it is too large and removing it if it is
        empty."""
        if len(page) > 1 and _size(page) > _PAGE_BYTES:
            half = len(page) // 2
            self._bounds.setdefault(key, []).insert(number, _since(page[half]))
            self._write(key, number + 1, page[half:])
            self._write(key, number, page[:half])
            return
        stored = self._store_key(key, number)
        superseded = slice(-1 if stored == key else None)
        self.superseded_bytes += _size(page[superseded]) - _size(self._read(key, number)[superseded])
        self._store.put(stored, page or None)
        if page or key not in self._bounds:
            return
        if stored == key:  # The page before it becomes the newest.
            previous = self._read(key, number - 1)
            self._write(key, number - 1, [])
            self._write(key, number - 1, previous)
        elif len(self._bounds[key]) > 1:
            del self._bounds[key][number]
        else:
            del self._bounds[key]


def _rejection_key(key: bytes, time: int) -> bytes:
    return _REJECTED + timed_key(time, key)


def _size(versions: list[Version]) -> int:
    return sum(len(data) for _, data in versions if data) + len(versions) * _VERSION_OVERHEAD_BYTES
