"""One compaction pass over a log's files, run outside the broker process. Blocking.

The pass reads the part of the log that is not yet compacted, to map each key to its latest offset. It then
rewrites all segments up to the last offset that it read, into new files next to the old ones. It does not
change the log: the broker installs the new segments one at a time, oldest first (see `replacement`). If the
key map fills up, the rest of the log is left for the next pass.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from itertools import chain
from pathlib import Path
from typing import Any

from streamkeep_broker.log.compaction.extent import Extent
from streamkeep_broker.log.compaction.latest_offsets import LatestOffsets
from streamkeep_broker.log.compaction.replacement import cleaned_path
from streamkeep_broker.log.compaction.rewriter import Rewriter, Rules
from streamkeep_broker.log.compaction.segment_frames import Pace, SegmentFile, frames_of
from streamkeep_broker.log.retention import NOTHING_NEEDED
from streamkeep_broker.log.segment.files import INDEX_SUFFIX, LOG_SUFFIX, TIME_INDEX_SUFFIX
from streamkeep_broker.log.segment.frame_walk import Frame, FrameWalk
from streamkeep_broker.log.segment.segment_index import SegmentIndex
from streamkeep_common.limits import MIB
from streamkeep_common.records import decode_batch, unpack_header
from streamkeep_common.records.frame import TOMBSTONES_DROPPED
from streamkeep_common.records.markers import AbortedBatches, AbortedRanges
from streamkeep_common.seams import Disk, DiskFile

SYNC_BYTES = 4 * MIB
"""How many bytes compaction writes between syncs. A large sync would delay every other flush on the disk."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CleaningTask:
    """The input of one compaction pass: the segments to compact, and the limits and times that apply."""

    directory: str
    groups: Sequence[Sequence[SegmentFile]]
    """The segments to compact, in log order. Each inner sequence is merged into one segment.

    They begin with the log's first segment, are completely flushed, and lie below the last stable offset.
    """
    cleaned_end: int
    map_bytes: int
    interval_bytes: int
    now_ms: int
    delete_retention_ms: int
    drop_below: int
    live_producers: Sequence[int]
    aborted: AbortedRanges = ()
    stamp_ms: int = 0
    """The time from which newly compacted tombstones are kept for `delete_retention_ms`.

    `now_ms` is used instead if it is later.
    """
    last_offset: int = -1
    """The offset of the log's last committed record, which is never removed."""
    last_visible_offset: int = -1
    """An offset in the last batch that is neither a marker nor aborted. Its last record is never removed."""
    needed_from: int = NOTHING_NEEDED
    awaited_from: int = NOTHING_NEEDED

    def as_fields(self) -> dict[str, Any]:
        return asdict(self)


@dataclass(frozen=True, slots=True, kw_only=True)
class CleanedSegment:
    """A segment that compaction has written to replace the segments at `base_offsets`."""

    base_offsets: Sequence[int]
    end_offset: int
    size: int
    mapped_end: int
    """The offset up to which this compaction pass scanned the log for the latest record of each key."""
    dropped_end: int
    """Tombstones below this offset may have been dropped, by this pass or an earlier one."""
    newly_dropped_end: int
    """The offset after the last tombstone dropped in this pass, or 0 if none was."""
    largest_timestamp_ms: int
    largest_timestamp_offset: int
    removed_records: int
    read_bytes: int
    has_tombstones: bool
    copied_end: int = 0
    """For a mended segment, how far the copies that it has batches from were compacted."""

    @property
    def extent(self) -> Extent:
        """How far the log is compacted once this segment and those before it are in place."""
        compacted_end = max(self.mapped_end, self.copied_end)
        return Extent(min(self.end_offset, self.mapped_end), self.dropped_end, compacted_end)


def clean(disk: Disk, task: CleaningTask, pace: Pace) -> Iterator[CleanedSegment]:
    """Compact the task's segments, and yield each new segment once it is durable, oldest first.

    Raises OSError, or BadFrameError or CorruptDataError for corrupt data.
    """
    latest = LatestOffsets(max_bytes=task.map_bytes)
    last_batches = dict.fromkeys(task.live_producers, 0)
    aborted = AbortedBatches(task.aborted)
    mapped_end = _learn(disk, task, latest, last_batches, pace, aborted=aborted)
    rules = Rules(
        task.now_ms,
        task.delete_retention_ms,
        task.cleaned_end,
        task.drop_below,
        last_batches,
        aborted,
        task.stamp_ms,
        task.last_offset,
        task.last_visible_offset,
        task.needed_from,
        task.awaited_from,
    )
    for group in task.groups:
        if mapped := [segment for segment in group if segment[0] < mapped_end]:
            yield _Cleaning(disk, task, mapped, mapped_end, pace).run(Rewriter(latest, rules))


def _learn(
    disk: Disk,
    task: CleaningTask,
    latest: LatestOffsets,
    last_batches: dict[int, int],
    pace: Pace,
    *,
    aborted: AbortedBatches,
) -> int:
    """Scan the uncompacted part of the log, and return the offset at which the scan stopped.

    The scan records each key's latest offset in `latest`, and the offset of each active producer's last batch
    in `last_batches`. It stops early if `latest` is full.
    """
    learned = task.cleaned_end
    for segment in chain.from_iterable(task.groups):
        if segment[1] <= task.cleaned_end:
            continue
        for walk, frame in frames_of(disk, Path(task.directory), segment, pace):
            header = frame.header
            if header.next_offset <= task.cleaned_end:
                continue
            if header.record_count and header not in aborted:
                if not latest.has_room(header.record_count):
                    return learned
                columns = decode_batch(walk.batch(frame), check=False)
                latest.add_batch(columns.keys or [None] * len(columns), columns.offsets)
            if header.producer_id in last_batches:
                last_batches[header.producer_id] = header.base_offset
            learned = header.next_offset
    return learned


class _Cleaning:
    """Compacts a group of consecutive segments into one new segment file with its indexes."""

    def __init__(
        self, disk: Disk, task: CleaningTask, group: Sequence[SegmentFile], mapped_end: int, pace: Pace
    ) -> None:
        self._disk = disk
        self._task = task
        self._directory = Path(task.directory)
        self._group = group
        self._mapped_end = mapped_end
        self._pace = pace
        self._index = SegmentIndex.empty(group[0][0])
        self._buffer: list[bytes] = []
        self._buffered = 0
        self._size = 0
        self._next_offset = group[0][0]
        self._dropped_end = 0

    def run(self, rewriter: Rewriter) -> CleanedSegment:
        base_offset = self._group[0][0]
        path = cleaned_path(self._directory, base_offset, LOG_SUFFIX)
        self._disk.remove_file(path)
        file = self._disk.open(path, create=True)
        try:
            for segment in self._group:
                for walk, frame in frames_of(self._disk, self._directory, segment, self._pace):
                    self._write(file, self._compact_frame(rewriter, walk, frame))
            self._write(file, rewriter.finish())
            self._flush(file)
        finally:
            file.close()
        self._write_indexes(base_offset)
        return CleanedSegment(
            base_offsets=[base for base, _, _ in self._group],
            end_offset=self._next_offset,
            size=self._size,
            mapped_end=self._mapped_end,
            dropped_end=self._dropped_end,
            newly_dropped_end=rewriter.tombstones_dropped_end,
            largest_timestamp_ms=self._index.largest.timestamp_ms,
            largest_timestamp_offset=self._index.largest.offset,
            removed_records=rewriter.removed,
            read_bytes=sum(size for _, _, size in self._group),
            has_tombstones=rewriter.has_tombstones,
        )

    def _compact_frame(self, rewriter: Rewriter, walk: FrameWalk, frame: Frame) -> list[bytes]:
        data = walk.whole(frame)
        if frame.header.base_offset >= self._mapped_end:
            return [*rewriter.finish(), data]
        return rewriter.take(data, frame.header)

    def _write(self, file: DiskFile, frames: Sequence[bytes]) -> None:
        for frame in frames:
            header = unpack_header(frame)
            assert header.base_offset == self._next_offset, "there are no gaps between frames"
            self._index.note(
                header.base_offset,
                self._size,
                len(frame),
                header.largest_timestamp_ms,
                interval_bytes=self._task.interval_bytes,
            )
            self._next_offset = header.next_offset
            if header.leader_flags & TOMBSTONES_DROPPED:
                self._dropped_end = header.next_offset
            self._size += len(frame)
            self._buffer.append(frame)
            self._buffered += len(frame)
            if self._buffered >= SYNC_BYTES:
                self._flush(file)

    def _flush(self, file: DiskFile) -> None:
        file.append(self._buffer)
        file.sync()
        file.drop_cached(0, self._size)
        self._pace(self._buffered)
        self._buffer, self._buffered = [], 0

    def _write_indexes(self, base_offset: int) -> None:
        """Write the offset index and time index of the compacted segment, under temporary names."""
        self._index.finish()
        for suffix, index in ((TIME_INDEX_SUFFIX, self._index.times), (INDEX_SUFFIX, self._index.offsets)):
            path = cleaned_path(self._directory, base_offset, suffix)
            self._disk.write_file(path, index.encode(self._size))
