"""Defines `Rows`, the records parsed from the input of `produce`, and `RowsReader`, the parsers' interface.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeVar

T = TypeVar("T")
Headers = Sequence[tuple[str, bytes | None]]


@dataclass(frozen=True, slots=True)
class Rows:
    """Parsed input records, stored by column. A column is None if the input format lacks that field.

    `numbers` has each record's line number (or record number), starting at 1. A topic or partition is None if
    the input omits it. `bad` has the error messages of invalid lines. If an invalid line stops the input, all
    the records here come before it. `notes` are messages for the user, each of which needs to be shown only
    once.
    """

    numbers: Sequence[int]
    values: Sequence[bytes | None]
    keys: Sequence[bytes | None] | None = None
    headers: Sequence[Headers] | None = None
    timestamps_ms: Sequence[int] | None = None
    partitions: Sequence[int | None] | None = None
    topics: Sequence[str | None] | None = None
    bad: Sequence[str] = ()
    notes: Sequence[str] = ()

    def __len__(self) -> int:
        return len(self.values)

    def pick(self, indexes: Iterable[int]) -> Rows:
        """Return the records at these indexes."""
        selected = list(indexes)
        if len(selected) == len(self):
            return self
        return Rows(
            _pick(self.numbers, selected),
            _pick(self.values, selected),
            _pick_or_none(self.keys, selected),
            _pick_or_none(self.headers, selected),
            _pick_or_none(self.timestamps_ms, selected),
            _pick_or_none(self.partitions, selected),
            _pick_or_none(self.topics, selected),
        )


class RowsReader(Protocol):
    """Parses input that arrives in chunks of at most `input.CHUNK_BYTES` into records.

    It returns no records after the first bad line, unless it is configured to skip bad lines.
    """

    noun: str
    """The word for a unit of input in error messages: "line" or "record"."""

    def feed(self, chunk: bytes) -> Rows:
        """Return the records that this chunk completes."""
        ...

    def end(self) -> Rows:
        """Return the remaining records at the end of the input."""
        ...


def _pick(column: Sequence[T], indexes: Sequence[int]) -> list[T]:
    return [column[index] for index in indexes]


def _pick_or_none(column: Sequence[T] | None, indexes: Sequence[int]) -> list[T] | None:
    return None if column is None else _pick(column, indexes)


class WholeRows:
    """A RowsReader that turns the whole input into one record value of at most `max_bytes`.

    Empty input produces no record.
    """

    noun = "record"

    def __init__(self, *, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._pieces: list[bytes] = []
        self._size_bytes = 0

    def feed(self, chunk: bytes) -> Rows:
        self._size_bytes += len(chunk)
        if self._size_bytes > self._max_bytes:
            self._pieces.clear()
            return Rows(
                (), (), bad=[f"the input has more than {self._max_bytes} bytes, the limit for a record"]
            )
        self._pieces.append(chunk)
        return Rows((), ())

    def end(self) -> Rows:
        return Rows((1,), (b"".join(self._pieces),)) if self._pieces else Rows((), ())
