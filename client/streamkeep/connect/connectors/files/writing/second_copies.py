"""Recognizes another copy of a captured table, whose rows a folder would then have twice. No I/O.

A key's records are in one partition, so a copy replaces exactly the earlier files of its own partition.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from streamkeep.connect import Partition, Record, Refused
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.table_renames import table_of
from streamkeep.connect.records import headers_of, runs_of

_CHANGES = (b"u", b"d")


class SecondCopy(NamedTuple):
    """Where a copy begins in a flush."""

    position: int
    table: str
    reason: str


def note_copies(
    folder: FolderColumns, partition: int, records: Sequence[Record], *, has_keys: bool
) -> list[SecondCopy]:
    """Note in `folder` which copy of each table the partition has, and return those that may repeat rows.

    `has_keys` says that rows get the metadata columns. Once such a folder has an update or a deletion, its
    readers must take each key's last record anyway, and for them a second copy repeats nothing.
    """
    found = []
    for position, table, headers in _runs_of_tables(records):
        if has_keys and folder.has_changes:
            break
        folder.has_changes |= has_keys and headers.get("op") in _CHANGES
        key, (copy, _, reason) = f"{partition}/{table}", _text(headers.get("copy")).partition(" ")
        # Files from before the catalog may have rows of any table.
        known = folder.copies.setdefault(key, "" if "" in folder.tables else copy)
        if copy and copy != known:
            folder.copies[key] = copy
            found.append(SecondCopy(position, table, reason))
    return found


def refusal(copy: SecondCopy, partition: Partition, location: str, *, has_keys: bool) -> Refused:
    reason = f" ({copy.reason})" if copy.reason else ""
    readers = "take each key's last record" if has_keys else "can tell a row's records apart"
    return Refused(
        f"the table {copy.table} was copied again{reason}, so the folder would have its rows twice. To "
        f"replace them, move the files `{partition.topic[:100]}-{partition.number}-*` out of "
        f"`{location}/{partition.topic}` and its subfolders, and start the sink again. Keep those files if "
        "they have rows of other tables or of removed partitions, which the copy lacks. If the folder's "
        f'readers {readers}, instead set `on_second_copy = "append"`'
    )


def _runs_of_tables(records: Sequence[Record]) -> Iterator[tuple[int, str, dict[str, bytes | None]]]:
    """Yield the position, table and headers of each run of a table's records that have equal headers."""
    for run in runs_of(headers_of(records)):
        if table := table_of(record := records[run.start]):
            yield run.start, table, dict(record.headers)


def _text(header: bytes | None) -> str:
    return (header or b"").decode(errors="replace")
