"""Finds the copies of a captured table whose rows a folder would have twice. No I/O.

A key's records are in one partition, so a copy replaces exactly the earlier files of its own partition.
"""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep.connect import Partition, Record, Refused
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.second_copies import TableRun, runs_of_tables


def note_copies(
    folder: FolderColumns, partition: int, records: Sequence[Record], *, has_keys: bool
) -> list[TableRun]:
    """Note in `folder` which copy of each table the partition has, and return those that may repeat rows.

    `has_keys` says that rows get the metadata columns. Once such a folder has an update or a deletion, its
    readers must take each key's last record anyway, and for them a second copy repeats nothing.
    """
    found = []
    for run in runs_of_tables(records):
        if has_keys and folder.has_changes:
            break
        folder.has_changes |= has_keys and run.op in ("u", "d")
        # Files from before the catalog may have rows of any table.
        if run.note(folder.copies, f"{partition}/{run.table}", may_have_rows="" in folder.tables):
            found.append(run)
    return found


def refusal(copy: TableRun, partition: Partition, location: str, *, has_keys: bool) -> Refused:
    readers = "take each key's last record" if has_keys else "can tell a row's records apart"
    return copy.refusal(
        "the folder",
        f"To replace them, move the files `{partition.topic[:100]}-{partition.number}-*` out of "
        f"`{location}/{partition.topic}` and its subfolders, and start the sink again. Keep those files if "
        "they have rows of other tables or of removed partitions, which the copy lacks. If the folder's "
        f'readers {readers}, instead set `on_second_copy = "append"`',
    )
