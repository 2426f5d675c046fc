"""Recognizes another copy of a captured table, whose rows a sink that appends would have twice. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, NamedTuple, Protocol, TypeAlias

from streamkeep.connect.errors import Refused
from streamkeep.connect.records import Partition, Record, headers_of, runs_of

OnSecondCopy: TypeAlias = Literal["stop", "append"]


class TableRun(NamedTuple):
    """Consecutive records of one table from the `postgres` source that have equal headers."""

    position: int
    table: str
    op: str
    copy: str
    """The name of the copy that they are part of, or "" for changes."""
    reason: str

    def note(self, copies: dict[str, str], key: str, *, may_have_rows: bool) -> bool:
        """Note the run under `key`, and return whether it begins a copy that may repeat earlier rows.

        `copies` has the latest copy of each table, or "" for rows of no known copy. `may_have_rows` says
        that the destination may also have rows of tables that `copies` lacks.
        """
        if self.op == "d":
            return False
        known = copies.setdefault(key, "" if may_have_rows else self.copy)
        copies[key] = self.copy or known
        return copies[key] != known

    def refusal(self, destination: str, advice: str) -> Refused:
        reason = f" ({self.reason})" if self.reason else ""
        return Refused(
            f"the table {self.table} was copied again{reason}, so {destination} would have its rows twice. "
            + advice
        )


class AppendingSink(Protocol):
    """A sink whose task keeps track of copies for it, while `repeats_rows` is true."""

    repeats_rows: bool
    on_second_copy: OnSecondCopy

    async def check_second_copy(self, copy: TableRun, partition: Partition) -> None:
        """Raise Refused, unless the earlier rows are gone from the destination."""


def runs_of_tables(records: Sequence[Record]) -> Iterator[TableRun]:
    all_headers = headers_of(records)
    for run in runs_of(all_headers):
        headers = dict(all_headers[run.start])
        if "lsn" in headers and (table := _text(headers, "source")):
            copy, _, reason = _text(headers, "copy").partition(" ")
            yield TableRun(run.start, table, _text(headers, "op"), copy, reason)


def _text(headers: Mapping[str, bytes | None], name: str) -> str:
    return (headers.get(name) or b"").decode(errors="replace")
