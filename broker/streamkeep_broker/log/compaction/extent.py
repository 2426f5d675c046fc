"""How far a log has been compacted, and the two small files that record it."""

# One file tracks this replica's own compaction. The other tracks batches that arrived already compacted from
# the leader. The two are updated concurrently, so they cannot share a file.

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from streamkeep_broker.log.sealed_text import BrokenSealError, seal, unseal
from streamkeep_broker.log.segment.files import (
    COMPACTION_NAME,
    COPIED_COMPACTION_NAME,
    MAX_OFFSET,
    OFFSET_DIGITS,
    UnreadableFileError,
    read_beside,
)
from streamkeep_broker.log.segment.frame_walk import Frame
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.log.segment.segment_scan import SegmentScan
from streamkeep_common.records.frame import COMPACTED, TOMBSTONES_DROPPED, FrameHeader
from streamkeep_common.seams import Disk

_TITLE = "streamkeep compaction 1: cleaned end, dropped end, compacted end"


class Extent(NamedTuple):
    """How far a log has been compacted. All fields are 0 for a log that was never compacted."""

    cleaned_end: int
    """This replica's cleaner has removed duplicate keys below this offset. The dirty part starts here."""
    dropped_end: int
    """The offset below which compaction may have dropped tombstones.

    A follower whose log ends below it could miss those tombstones, and would then keep deleted keys.
    """
    # `compacted_end` also covers records that were left unchanged but caused older ones to be removed. It
    # exceeds the high watermark only in a mirror topic, which copies batches that the source has compacted.
    compacted_end: int
    """The offset below which the log may have been compacted, by this replica or another."""

    def merged(self, other: Extent) -> Extent:
        return Extent._make(map(max, self, other))

    def with_frame(self, header: FrameHeader) -> Extent:
        """Return the log's compaction offsets as they are after appending the batch with this header."""
        if not header.leader_flags & COMPACTED:
            return self
        dropped_end = header.next_offset if header.leader_flags & TOMBSTONES_DROPPED else 0
        return self.merged(Extent(0, dropped_end, header.next_offset))


NEVER = Extent(0, 0, 0)


def encode_extent(extent: Extent) -> bytes:
    """Encode a log's compaction offsets as the contents of a compaction state file."""
    return seal([_TITLE, *map(str, extent)])


def write_extent(disk: Disk, directory: Path, extent: Extent) -> None:
    """Durably replace both state files, as is needed to lower an offset. Blocking; raises OSError."""
    for name in (COPIED_COMPACTION_NAME, COMPACTION_NAME):
        disk.write_file(directory / name, encode_extent(extent))


def recover_extent(
    disk: Disk, directory: Path, segments: Sequence[Segment], *, scanned: Extent, notes: list[str]
) -> Extent:
    """Work out how far a log has been compacted when it is opened, and store the result durably.

    `scanned` is how far the batches that recovery has read were compacted. Blocking; raises OSError.
    """
    # The state files may be out of date after a crash, so they are combined with `scanned`.
    own, copied = (_read(disk, directory / name) for name in (COMPACTION_NAME, COPIED_COMPACTION_NAME))
    stored = (own or NEVER).merged(copied or NEVER)
    is_damaged = own is None or copied is None
    if is_damaged:
        notes.append(f"{directory}: the compaction state is unreadable; rebuilt from the log")
        scanned = _of_frames(segments)
    # Truncated offsets will be reused, and the new records there must not count as compacted.
    extent = Extent._make(min(offset, segments[-1].next_offset) for offset in stored.merged(scanned))
    if is_damaged or extent != stored:
        disk.write_file(directory / COMPACTION_NAME, encode_extent(extent))
        disk.remove_file(directory / COPIED_COMPACTION_NAME)
        disk.sync_directory(directory)
    return extent


def read_extent(disk: Disk, directory: Path) -> Extent | None:
    """Return how far a closed log's files say that it is compacted, or None if one is damaged. Blocking."""
    own, copied = (_read(disk, directory / name) for name in (COMPACTION_NAME, COPIED_COMPACTION_NAME))
    return None if own is None or copied is None else own.merged(copied)


def read_own_extent(disk: Disk, directory: Path) -> Extent | None:
    """Return how far this replica has itself compacted the log, or None if the state file is damaged.

    Blocking; raises OSError.
    """
    return _read(disk, directory / COMPACTION_NAME)


def _of_frames(segments: Sequence[Segment]) -> Extent:
    extent = NEVER
    for segment in segments:
        for item in SegmentScan(segment.file, size=segment.size, base_offset=segment.base_offset).items():
            if isinstance(item, Frame):
                extent = extent.with_frame(item.header)
    return extent


def _read(disk: Disk, path: Path) -> Extent | None:
    """Read a compaction state file. Return NEVER (not compacted) if it is missing, or None if damaged."""
    if not disk.exists(path):
        return NEVER
    try:
        title, *numbers = unseal(read_beside(disk, path)) or [""]
    except (BrokenSealError, UnreadableFileError):
        return None
    if title != _TITLE or len(numbers) != len(NEVER) or not all(map(_is_offset, numbers)):
        return None
    return Extent._make(map(int, numbers))


def _is_offset(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= OFFSET_DIGITS and int(text) <= MAX_OFFSET
