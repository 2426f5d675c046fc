"""Crash-safe full truncation: discards a whole log and restarts it, empty, at another offset. Blocking.

The new start offset is first written to an intent file, and log recovery then deletes the segments. A crash
therefore leaves the log either intact or empty.

The caller must first lower the log's checkpointed offsets, or a later recovery would expect the deleted
records.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from streamkeep_broker.log.sealed_text import BrokenSealError, seal, unseal
from streamkeep_broker.log.segment.files import (
    CLEANED_SUFFIX,
    COMPACTION_NAME,
    COPIED_COMPACTION_NAME,
    FULL_TRUNCATION_NAME,
    INCOMPLETE_NAME,
    LEADER_EPOCHS_NAME,
    LOG_SUFFIX,
    REPLACE_NAME,
    SEGMENT_SUFFIXES,
    SNAPSHOT_SUFFIX,
    UnreadableFileError,
    offset_of,
    offset_path,
    read_beside,
)
from streamkeep_common.seams import Disk

_MAX_OFFSET = 2**63 - 1
_OF_ALL = (LEADER_EPOCHS_NAME, REPLACE_NAME, COMPACTION_NAME, COPIED_COMPACTION_NAME, INCOMPLETE_NAME)


def order_full_truncation(disk: Disk, directory: Path, offset: int, snapshot: bytes = b"") -> None:
    """Write an intent file that tells log recovery to empty this log and restart it at `offset`.

    The file also carries the producer snapshot of that offset, if there is one, so that a crash leaves both
    or neither. Raises OSError.
    """
    lines = [str(offset), snapshot.hex()] if snapshot else [str(offset)]
    disk.write_file(directory / FULL_TRUNCATION_NAME, seal(lines))


def finish_full_truncation(disk: Disk, directory: Path) -> None:
    """Delete the log's files and create an empty segment, if an intent file requests a full truncation.

    Raises OSError. Calling the function again then completes the truncation.
    """
    order = directory / FULL_TRUNCATION_NAME
    if not disk.exists(order):
        return
    for name in disk.list_directory(directory):
        if _is_of_log(name):
            disk.remove_file(directory / name)
    offset, snapshot = _ordered(disk, order)
    if snapshot:
        disk.write_file(offset_path(directory, offset, SNAPSHOT_SUFFIX), snapshot)
    disk.open(offset_path(directory, offset, LOG_SUFFIX), create=True).close()
    disk.sync_directory(directory)
    disk.remove_file(order)
    disk.sync_directory(directory)


def _ordered(disk: Disk, order: Path) -> tuple[int, bytes]:
    """Read a log's new start offset and producer snapshot from the intent file. A corrupt file gives 0."""
    # The file is written before the log is emptied, so that recovery can finish the job after a crash.
    with suppress(BrokenSealError, UnreadableFileError, ValueError):
        text, *snapshot = unseal(read_beside(disk, order))
        if text.isascii() and text.isdecimal():
            return min(int(text), _MAX_OFFSET), bytes.fromhex("".join(snapshot))
    return 0, b""


def _is_of_log(name: str) -> bool:
    if name in _OF_ALL or name.endswith((".tmp", CLEANED_SUFFIX)):
        return True
    return any(offset_of(name, suffix) is not None for suffix in SEGMENT_SUFFIXES)
