"""Remembers, in bounded memory, the keys whose latest record only one of two compacted logs has."""

from __future__ import annotations

import sqlite3
import tempfile
from collections.abc import Iterable
from typing import NamedTuple

from streamkeep_common.errors import StreamkeepError

_CACHE_KIB = 32 * 1024


class Unmatched(NamedTuple):
    """A record that only the source has, or only the mirror."""

    key: bytes
    offset: int
    is_in_source: bool
    has_value: bool


class UnmatchedKeys:
    """A temporary table, which SQLite moves to a file once it outgrows its cache. It must be closed.
    Where no temporary directory is writable, it stays in memory.

    It holds a salted 64-bit hash of each key. A collision can hide one difference from one comparison.
    """

    def __init__(self) -> None:
        self._database = sqlite3.connect("" if _has_temporary_directory() else ":memory:")
        self._database.executescript(
            f"PRAGMA cache_size = -{_CACHE_KIB}; PRAGMA journal_mode = OFF;"
            "CREATE TABLE keys (hash INTEGER PRIMARY KEY, at, is_in_source, has_value)"
        )

    def __bool__(self) -> bool:
        return self._database.execute("SELECT 1 FROM keys LIMIT 1").fetchone() is not None

    def close(self) -> None:
        self._database.close()

    def add(self, records: Iterable[Unmatched]) -> None:
        rows = ((hash(key), offset, int(side), int(has_value)) for key, offset, side, has_value in records)
        self._change("REPLACE INTO keys VALUES (?, ?, ?, ?)", rows)

    def supersede(self, keys: Iterable[bytes | None]) -> int:
        """Forget these keys, which have later records. Returns how many of them were known."""
        rows = ((hash(each),) for each in keys if each is not None)
        return self._change("DELETE FROM keys WHERE hash = ?", rows) if self else 0

    def forget_below(self, offset: int) -> None:
        self._change("DELETE FROM keys WHERE at < ?", [(offset,)])

    def has_any(self, *, is_in_source: bool) -> bool:
        query = "SELECT 1 FROM keys WHERE is_in_source = ? LIMIT 1"
        return self._database.execute(query, (is_in_source,)).fetchone() is not None

    def replay(self, records: Iterable[Unmatched]) -> None:
        """Note what one log has for the keys whose latest records only the other log has."""
        rows = ((int(it.has_value), hash(it.key), int(it.is_in_source)) for it in records)
        self._change("UPDATE keys SET has_value = ? WHERE hash = ? AND is_in_source != ?", rows)

    def first_value(self) -> tuple[int, bool] | None:
        """Return the lowest offset among the keys that have a value, and whether the source has it."""
        query = "SELECT at, is_in_source FROM keys WHERE has_value ORDER BY at LIMIT 1"
        row = self._database.execute(query).fetchone()
        return None if row is None else (row[0], bool(row[1]))

    def _change(self, statement: str, rows: Iterable[tuple[int, ...]]) -> int:
        try:
            return self._database.executemany(statement, rows).rowcount
        except sqlite3.OperationalError as error:
            raise StreamkeepError(
                f"the comparison of a compacted topic cannot write its temporary file: {error}",
                advice="Set TMPDIR to a directory with room for 25 bytes for each key.",
            ) from None


def _has_temporary_directory() -> bool:
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        return False
    return True
