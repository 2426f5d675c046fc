"""Fills the join of a stream with a table, which keeps several versions of each row."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec
from msgspec import Struct

from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.filling.rows import Rows, TableRows, chunks, size_of
from streamkeep.streams.engine.joins import TableLookup
from streamkeep.streams.engine.state.store import Backend


class _Note(Struct, array_like=True):
    """A row that differs from the join's copy."""

    row: bytes | None
    since: int | None
    """The time of the copy's newest version, or None if the join had no copy."""
    is_dated: bool = False
    """Whether the topic still had that version."""


_decode_note = msgspec.msgpack.Decoder(_Note).decode


class VersionFiller:
    """Takes the versions of changed rows, or of all in a new join, from the table's topic, which has their
    times. Meanwhile the rows are noted in the empty store `notes`, since they may not fit into memory.
    """

    def __init__(self, join: TableLookup, table: TableRows, notes: Backend, *, is_new: bool) -> None:
        self._join = join
        self._history = join.history
        self._table = table
        self._notes = notes
        self._is_new = is_new

    def fill(
        self, differing: Iterable[Rows], records: Iterable[tuple[Columns, list[bytes]]]
    ) -> Iterator[int]:
        """Yield as `Filler.run` does."""
        has_rows = False
        for rows in differing:
            has_rows |= bool(rows)
            self._write({key: _Note(row, self._newest_time(key)) for key, row in rows.items()})
            yield size_of(rows.values())
        for batch, keys in records if has_rows or self._is_new else ():
            yield self._take_versions(batch, keys)
        for chunk in chunks(self._notes.items()):
            for key, data in chunk:
                self._take_undated(key, _decode_note(data))
            yield size_of(data for _, data in chunk)

    def _newest_time(self, key: bytes) -> int | None:
        versions = [] if self._is_new else self._history.versions(key)
        return versions[-1][0] if versions else None

    def _take_versions(self, read: Columns, read_keys: list[bytes]) -> int:
        notes = {key: _decode_note(data) for key in set(read_keys) if (data := self._notes.get(key))}
        rows = {key: note.row for key, note in notes.items()}
        wanted = [index for index, key in enumerate(read_keys) if key in notes or self._is_new]
        batch, keys = read.take(wanted), [read_keys[index] for index in wanted]
        records = zip(keys, self._table.table.raw_values(batch, 0) or (), strict=True)
        values = [self._table.version(key, data, rows) for key, data in records]
        missing = []
        for index, (key, row, time) in enumerate(zip(keys, values, batch.row_times(), strict=True)):
            note = notes.get(key) or _Note(None, None)
            if note.since is None:
                missing.append(index)
            else:
                self._history.replace(key, time, row)
            note.is_dated |= note.since in (None, time)
        if missing:
            self._join.add_versions(batch.with_values(values).take(missing), [keys[it] for it in missing])
            self._join.finish()
        self._write(notes)
        return size_of(values)

    def _take_undated(self, key: bytes, note: _Note) -> None:
        if note.is_dated:
            return
        # A table need not be sorted by time, so its stored row may be any of the key's versions.
        if not any(self._table.are_equal(note.row, each) for _, each in self._history.versions(key)):
            self._history.replace_newest(key, note.row)

    def _write(self, notes: dict[bytes, _Note]) -> None:
        if notes:
            self._notes.write({key: msgspec.msgpack.encode(note) for key, note in notes.items()}, 0)
