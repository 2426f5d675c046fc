"""Filters a batch's records by regular expressions, for `consume --grep`. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from streamctl.formats.format_string import Columns

Headers = Sequence[tuple[str, bytes]]


class Pattern(Protocol):
    """A compiled regular expression for bytes, or one of the classes of `text_search`."""

    def search(self, data: bytes, /) -> object: ...


@dataclass(frozen=True, slots=True)
class Matcher:
    """Filters records with up to three regular expressions, all of which must match.

    `key` is searched for in the key, `value` in the value, and `header` in each header written as
    `name=value`. A null key or value never matches.
    """

    key: Pattern | None = None
    value: Pattern | None = None
    header: Pattern | None = None

    @property
    def takes_all(self) -> bool:
        return self.key is self.value is self.header is None

    def indexes(self, batch: Columns) -> Sequence[int]:
        """Return the indexes of the matching records."""
        indexes: Sequence[int] = range(len(batch.values))
        if self.key is not None:
            indexes = [] if batch.keys is None else _found(self.key, batch.keys, indexes)
        if self.value is not None:
            indexes = _found(self.value, batch.values, indexes)
        if self.header is not None:
            pattern, headers = self.header, batch.headers
            indexes = [
                index for index in indexes if index in headers and _in_headers(pattern, headers[index])
            ]
        return indexes


def _found(pattern: Pattern, column: Sequence[bytes | None], indexes: Sequence[int]) -> Sequence[int]:
    search = pattern.search
    return [index for index in indexes if (item := column[index]) is not None and search(item)]


def _in_headers(pattern: Pattern, headers: Headers) -> bool:
    return any(pattern.search(b"%b=%b" % (name.encode(), value or b"")) for name, value in headers)


@dataclass(frozen=True, slots=True)
class Picked:
    """A subset of a batch's records, with the same columns as a batch so that formatters accept it."""

    topic: str
    partition: int
    offsets: Sequence[int]
    timestamps_ms: Sequence[int]
    keys: Sequence[bytes | None] | None
    values: Sequence[bytes | None]
    headers: Mapping[int, Headers]


def pick(batch: Columns, indexes: Sequence[int]) -> Columns:
    """Return the records at these indexes, in order."""
    if len(indexes) == len(batch.values):
        return batch
    headers = batch.headers
    return Picked(
        batch.topic,
        batch.partition,
        [batch.offsets[index] for index in indexes],
        [batch.timestamps_ms[index] for index in indexes],
        None if batch.keys is None else [batch.keys[index] for index in indexes],
        [batch.values[index] for index in indexes],
        {new: headers[old] for new, old in enumerate(indexes) if old in headers},
    )
