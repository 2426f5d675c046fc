"""Makes recovery read what is on the disk, rather than what an earlier process left in the page cache.

When a write-back fails, Linux marks its pages clean. They can still be read, and a second sync succeeds, but
their bytes never reach the disk. Blocking; raises OSError.
"""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from streamkeep_broker.log.segment.files import (
    COPIED_COMPACTION_NAME,
    INDEX_SUFFIX,
    LEADER_EPOCHS_NAME,
    LOG_SUFFIX,
    OPEN_INDEX_SUFFIX,
    SNAPSHOT_SUFFIX,
    TIME_INDEX_SUFFIX,
    offset_of,
)
from streamkeep_common.seams import Disk

_WRITTEN_BEFORE_SYNCED = (LOG_SUFFIX, OPEN_INDEX_SUFFIX, TIME_INDEX_SUFFIX, SNAPSHOT_SUFFIX)


def drop_cached_pages(disk: Disk, path: Path) -> None:
    """Write the file's dirty pages back, and evict all its pages, so that the next read comes from disk."""
    with closing(disk.open(path)) as file:
        if size := file.size():
            file.sync()
            file.drop_cached(0, size)


def drop_unsealed_pages(disk: Disk, directory: Path) -> None:
    """Drop the cached pages of each file of the log in `directory` that a sync may have failed to write.

    Sealed segments, and the files that belong to them, are known to be on the disk.
    """
    names = disk.list_directory(directory)
    sealed = {offset_of(name, INDEX_SUFFIX) for name in names}
    for name in names:
        offsets = {offset_of(name, suffix) for suffix in _WRITTEN_BEFORE_SYNCED} - {None}
        if offsets - sealed or name in (LEADER_EPOCHS_NAME, COPIED_COMPACTION_NAME):
            drop_cached_pages(disk, directory / name)
