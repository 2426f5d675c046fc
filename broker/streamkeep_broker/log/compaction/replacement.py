"""Crash-safe replacement of segments by the compacted segment made from them. Blocking.

The new files are first made durable next to the old ones. Writing an intent file then commits the
replacement. After a crash, recovery completes the work if that file exists, and otherwise deletes the new
files.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from streamkeep_broker.log.compaction.extent import Extent, encode_extent
from streamkeep_broker.log.sealed_text import BrokenSealError, seal, unseal
from streamkeep_broker.log.segment.files import (
    CLEANED_SUFFIX,
    COMPACTION_NAME,
    INDEX_SUFFIX,
    LOG_SUFFIX,
    OPEN_INDEX_SUFFIX,
    REPLACE_NAME,
    SEGMENT_SUFFIXES,
    TIME_INDEX_SUFFIX,
    UnreadableFileError,
    offset_of,
    offset_path,
    read_beside,
)
from streamkeep_common.errors import StorageFailedError
from streamkeep_common.seams import Disk

_TITLE = "streamkeep replace-segments 1: first base offset, end offset, extent"


class Replacement(NamedTuple):
    """A plan to replace the segments from `base_offset` up to `end_offset` with one compacted segment."""

    base_offset: int
    end_offset: int
    extent: Extent
    """How far the log is compacted once the segments have been replaced."""


def cleaned_path(directory: Path, base_offset: int, suffix: str) -> Path:
    """Return the temporary path at which compaction writes the file with this suffix."""
    path = offset_path(directory, base_offset, suffix)
    return path.with_name(path.name + CLEANED_SUFFIX)


def order_replacement(disk: Disk, directory: Path, replacement: Replacement, *, size: int) -> None:
    """Commit to replacing the segments by writing an intent file, which recovery would act on.

    Raises StorageFailedError unless the compacted file has `size` bytes. After an OSError the intent file may
    or may not be on disk, so the caller must call `withdraw_order`.
    """
    path = cleaned_path(directory, replacement.base_offset, LOG_SUFFIX)
    if not disk.exists(path) or disk.file_size(path) != size:
        raise StorageFailedError(f"{path} is missing or differs in size from the file that compaction wrote")
    base_offset, end_offset, extent = replacement
    disk.write_file(directory / REPLACE_NAME, seal([_TITLE, *map(str, (base_offset, end_offset, *extent))]))


def withdraw_order(disk: Disk, directory: Path) -> None:
    """Cancel a segment replacement by durably removing its intent file. Raises OSError."""
    disk.remove_file(directory / REPLACE_NAME)
    disk.sync_directory(directory)


def finish_replacement(disk: Disk, directory: Path) -> None:
    """Finish swapping compacted segments into the log, if a swap was interrupted.

    A file in `directory` describes the pending swap. If that file is corrupt, the swap is abandoned, and any
    records that a half-done swap left missing are detected when the log is read or scanned. Raises OSError;
    the next call then completes the work.
    """
    order = directory / REPLACE_NAME
    if not disk.exists(order):
        return
    replacement = _read(disk, order)
    if replacement is None:
        withdraw_order(disk, directory)
    else:
        carry_out(disk, directory, replacement, rename=disk.rename)


def _read(disk: Disk, order: Path) -> Replacement | None:
    try:
        title, *numbers = unseal(read_beside(disk, order)) or [""]
        if title != _TITLE:
            return None
        base_offset, end_offset, cleaned_end, dropped_end, compacted_end = map(int, numbers)
    except (BrokenSealError, UnreadableFileError, ValueError):
        return None
    return Replacement(base_offset, end_offset, Extent(cleaned_end, dropped_end, compacted_end))


def carry_out(
    disk: Disk, directory: Path, replacement: Replacement, *, rename: Callable[[Path, Path], None]
) -> None:
    """Replace the old segments' files with the compacted ones. Raises OSError.

    It is safe to repeat this after a failure or crash. `rename` is used to move the new `.log` file into
    place.
    """
    base_offset, end_offset, extent = replacement
    for name in disk.list_directory(directory):
        offsets = [offset_of(name, suffix) for suffix in SEGMENT_SUFFIXES]
        if any(offset is not None and base_offset < offset < end_offset for offset in offsets):
            disk.remove_file(directory / name)
    disk.remove_file(offset_path(directory, base_offset, OPEN_INDEX_SUFFIX))
    for suffix in (TIME_INDEX_SUFFIX, INDEX_SUFFIX, LOG_SUFFIX):
        cleaned = cleaned_path(directory, base_offset, suffix)
        if disk.exists(cleaned):
            move = rename if suffix == LOG_SUFFIX else disk.rename
            move(cleaned, offset_path(directory, base_offset, suffix))
    disk.write_file(directory / COMPACTION_NAME, encode_extent(extent))
    withdraw_order(disk, directory)


def discard_cleaned(disk: Disk, directory: Path) -> None:
    """Delete compaction's temporary files, unless a segment replacement that needs them has begun."""
    if disk.exists(directory / REPLACE_NAME):
        return  # the swap failed halfway: these files may be the only copy, and the next start needs them
    # Sync first, or a power failure could bring back a removed intent file without the files that it needs.
    disk.sync_directory(directory)
    for name in disk.list_directory(directory):
        if name.endswith(CLEANED_SUFFIX):
            disk.remove_file(directory / name)
