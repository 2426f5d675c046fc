"""The names of the files in a partition directory, and helpers to open, read and write them.

00000000000000000100.log          a segment's record batches; parses as a LogSegment message
00000000000000000100.index        the offset index of a completely flushed segment (see `segment_files`)
00000000000000000100.index.open   the offset index of any other segment
00000000000000000100.timeindex    the time index
00000000000000000100.snapshot     the state of producers and transactions at that offset
00000000000000000100.start        an empty marker: the records below that offset have been deleted
leader-epochs                     the start offset of each leader epoch
compaction                        how far the log has been compacted (see `compaction.extent`)
compaction-copied                 the same, for batches that arrived already compacted
*.cleaned                         compaction output that has not replaced the old segments yet
replace-segments                  the intent to install that output (see `compaction.replacement`)
begin-anew                        the intent to discard the whole log (see `full_truncation`)
mirror                            the latest truncation that a mirror's log has applied (see `cut_epoch`)
origin                            the first id of a restored or mirrored topic (see `origin_note`)
topic-name                        the topic's name, if an upgrade has changed it (see `name_note`)
tier                              where the log continues in a bucket (see `tier_note`)
log-damage, tier-damage           damage that was found and is not repaired yet (see `damage_notes`)
lost                              a marker: this log replaces one whose files were lost
incomplete                        a marker: the journal could not restore the end of this log
"""

from __future__ import annotations

import errno
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from streamkeep_common.platforms import EUCLEAN
from streamkeep_common.seams import Disk, DiskFile

LOG_SUFFIX = ".log"
INDEX_SUFFIX = ".index"
OPEN_INDEX_SUFFIX = ".index.open"
TIME_INDEX_SUFFIX = ".timeindex"
SNAPSHOT_SUFFIX = ".snapshot"
START_SUFFIX = ".start"
LEADER_EPOCHS_NAME = "leader-epochs"

SEGMENT_SUFFIXES = (
    LOG_SUFFIX,
    INDEX_SUFFIX,
    OPEN_INDEX_SUFFIX,
    TIME_INDEX_SUFFIX,
    SNAPSHOT_SUFFIX,
    START_SUFFIX,
)
"""The suffixes of all files that belong to one segment."""

CLEANED_SUFFIX = ".cleaned"
"""Appended to the final name of each file that compaction is writing."""

COMPACTION_NAME = "compaction"
COPIED_COMPACTION_NAME = "compaction-copied"
REPLACE_NAME = "replace-segments"
FULL_TRUNCATION_NAME = "begin-anew"
LOST_NAME = "lost"
DOUBTED_NAME = "doubted"
INCOMPLETE_NAME = "incomplete"
CUT_EPOCH_NAME = "mirror"

OFFSET_DIGITS = 20
MAX_OFFSET = 2**63 - 1

MAX_BESIDE_BYTES = 256 << 20
"""The size limit for the index, snapshot and leader epoch files that are stored beside a log's segments.

It is twice the size that a large segment's index reaches if it has an entry for every batch.
"""

OUT_OF_SPACE = (errno.ENOSPC, errno.EDQUOT)
"""Errors that indicate a full disk or an exceeded quota. They clear when space is freed."""

UNREADABLE = (errno.EIO, EUCLEAN, errno.EBADMSG)
"""Errors that indicate an unreadable part of the disk."""


class UnreadableFileError(ValueError):
    """An index, snapshot or epoch file is unreadable, but can be rebuilt from the segments."""


class Files(Protocol):
    """Opens files lazily, so that the number of file descriptors stays bounded. Usable on any thread."""

    def open(self, path: Path, *, create: bool = False) -> DiskFile:
        """Return a file that opens on first use, and is created then if `create` is set."""
        ...


def offset_path(directory: Path, offset: int, suffix: str) -> Path:
    """Return the path of a segment's file, such as `00000000000000000100.log` for offset 100 and `.log`."""
    return directory / f"{offset:0{OFFSET_DIGITS}d}{suffix}"


def offset_of(name: str, suffix: str) -> int | None:
    """Return the offset in a file name such as `00000000000000000100.log`, or None for any other name.

    The name must end with `suffix`.
    """
    digits = name[:OFFSET_DIGITS]
    if name[OFFSET_DIGITS:] != suffix or not (digits.isascii() and digits.isdecimal()):
        return None
    offset = int(digits)
    return offset if offset <= MAX_OFFSET else None


def read_beside(disk: Disk, path: Path) -> bytes:
    """Read one of the small files that are kept beside the segments, such as an index or a snapshot.

    Raises UnreadableFileError if the file is too large or has a bad sector, and OSError for other failures.
    """
    # These files can be rebuilt from the segments, so a bad sector does not count as a failed disk.
    try:
        if disk.file_size(path) > MAX_BESIDE_BYTES:
            raise UnreadableFileError(f"the file is longer than {MAX_BESIDE_BYTES} bytes")
        return disk.read_file(path)
    except OSError as error:
        if error.errno not in UNREADABLE:
            raise
        raise UnreadableFileError(f"the file cannot be read: {error}") from error


def write_unsynced(files: Files, path: Path, data: bytes, unsynced: list[DiskFile]) -> None:
    """Overwrite a small file without syncing it, and add it to `unsynced` for the next flush.

    The file is added even if the write then raises OSError. Use this only for contents with a checksum,
    because a crash may leave the file incomplete.
    """
    file = files.open(path, create=True)
    file.size()  # creates the file, which must exist to be synced
    unsynced.append(file)
    file.truncate(0)
    file.append([data])


def leftover_names(names: Sequence[str], bases: Sequence[int], log_end_offset: int) -> list[str]:
    """Return those of `names` that are orphaned indexes, obsolete snapshots or unfinished temporary files.

    `bases` are the base offsets of the log's segments. A snapshot is needed only at one of those offsets, or
    at the log end after a clean shutdown.
    """
    # Nearly all files belong to a segment, and are passed over without parsing their names.
    stems = {f"{base:0{OFFSET_DIGITS}d}" for base in bases}
    return [
        name
        for name in names
        if name.endswith((".tmp", CLEANED_SUFFIX))
        or (name[:OFFSET_DIGITS] not in stems and _is_orphan(name, log_end_offset))
    ]


def _is_orphan(name: str, log_end_offset: int) -> bool:
    """Return whether a file that belongs to no segment is an index, or a snapshot that is not needed."""
    snapshot = offset_of(name, SNAPSHOT_SUFFIX)
    if snapshot is not None:
        return snapshot != log_end_offset
    indexes = (INDEX_SUFFIX, OPEN_INDEX_SUFFIX, TIME_INDEX_SUFFIX)
    return any(offset_of(name, suffix) is not None for suffix in indexes)
