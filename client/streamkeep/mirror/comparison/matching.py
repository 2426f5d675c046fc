"""Checks that a mirror's records are still its source's, by comparing the batches at single offsets.

Leader epochs reveal an unclean election. They do not reveal a source that was restored from a backup, because
such a source uses its epochs and its offsets a second time.
"""

from __future__ import annotations

from contextlib import aclosing, closing

from streamkeep.mirror.logs.diverged import LogReader, decode_frame
from streamkeep.mirror.sources.source import Source, SourcePartition
from streamkeep_common.errors import InvalidBatchError, OffsetOutOfRangeError
from streamkeep_common.records import CONTROL, FrameHeader
from streamkeep_common.tasks import AutoResetEvent

Frame = tuple[FrameHeader, bytes]

_MAX_EMPTY_BATCHES = 16


async def source_frame(source: Source, partition: SourcePartition, offset: int) -> Frame | None:
    """Return the source's batch that contains `offset`, or None if its log ends there. Raises
    OffsetOutOfRangeError if the offset is outside the log.
    """
    woken = AutoResetEvent()
    with closing(await source.read(partition, offset, last_epoch=0, wake=woken.set)) as reader:
        while not (chunks := reader.take()):
            await woken.wait()
    return next(chunks[0].split(), None)


def have_same_records(one: Frame, other: Frame) -> bool | None:
    """Return whether two batches agree wherever both have a record, or None if there is no such offset."""
    if one[0].record_count and _identity(one[0]) == _identity(other[0]):
        return True
    ours, theirs = _entries(*one), _entries(*other)
    shared = ours.keys() & theirs.keys()
    return all(ours[each] == theirs[each] for each in shared) if shared else None


def _identity(header: FrameHeader) -> FrameHeader:
    return header._replace(leader_epoch=0, header_crc32c=0)


def _entries(header: FrameHeader, frame: bytes) -> dict[int, tuple[object, ...]]:
    """Return what identifies each record or transaction marker of a batch, by offset."""
    if header.attributes & CONTROL:
        return {header.base_offset: (header.attributes, header.producer_id, header.max_timestamp_ms)}
    if not header.record_count:
        return {}
    records = decode_frame(frame)
    keys = records.keys or [None] * header.record_count
    return dict(
        zip(records.offsets, zip(keys, records.values, records.timestamps_ms, strict=True), strict=True)
    )


class Matcher:
    """Compares one partition of the source with its mirror, which `logs` reads."""

    def __init__(self, source: Source, logs: LogReader, partition: SourcePartition) -> None:
        self._source = source
        self._logs = logs
        self._partition = partition

    async def agrees_at(self, offset: int) -> bool | None:
        """Return whether both logs have the same batch at an offset of the mirror. Returns None if they
        cannot be compared there, as when compaction or retention has removed the records from either.
        """
        frames = await self._frames_at(offset)
        return None if frames is None else have_same_records(*frames)

    async def _frames_at(self, offset: int) -> tuple[Frame, Frame] | None:
        """Return the mirror's and the source's batch at an offset, unless it is outside either log."""
        try:
            theirs = await source_frame(self._source, self._partition, offset)
            async with aclosing(
                self._logs.frames(self._partition.topic_partition, offset, offset + 1)
            ) as frames:
                ours = await anext(frames)
        except OffsetOutOfRangeError:
            return None
        return None if theirs is None else (ours, theirs)

    async def replaced_record(self, start_offset: int, end_offset: int) -> int | None:
        """Return the offset of the mirror's last record between these offsets, if the source has another key
        or value there. This is for Kafka, whose batches are built again and may get new timestamps.
        """
        try:
            if not (ours := await self._last_entries(start_offset, end_offset)):
                return None
            offset = max(ours)
            frame = await source_frame(self._source, self._partition, offset)
        except (OffsetOutOfRangeError, InvalidBatchError):  # The source no longer has the record.
            return None
        theirs = None if frame is None else _entries(*frame).get(offset)
        return offset if theirs is not None and theirs[:2] != ours[offset][:2] else None

    async def _last_entries(self, start_offset: int, end_offset: int) -> dict[int, tuple[object, ...]]:
        """Return the entries of the mirror's last batch that is more than a gap."""
        for _ in range(_MAX_EMPTY_BATCHES):
            if end_offset <= start_offset:
                break
            async with aclosing(
                self._logs.frames(self._partition.topic_partition, end_offset - 1, end_offset)
            ) as frames:
                header, frame = await anext(frames)
            if entries := _entries(header, frame):
                return entries
            end_offset = header.base_offset
        return {}

    async def divergence(self, start_offset: int, end_offset: int) -> int | None:
        """Return the offset from which the mirror's records between these offsets may not be the source's,
        or None if nothing shows that the logs differ.
        """
        if start_offset >= end_offset or await self.agrees_at(end_offset - 1) is not False:
            return None
        # Logs that agree at one offset agree below it, so this looks for the last record that both have.
        low, high = max(start_offset, await self._source.log_start(self._partition)), end_offset - 1
        while low < high:
            middle = (low + high) // 2
            agreed = await self._next_agreement(middle, high)
            low, high = (low, middle) if agreed is None else (agreed + 1, high)
        return await self._after_shared_gap(high, end_offset - 1)

    async def _next_agreement(self, offset: int, end_offset: int) -> int | None:
        """Return the first of these offsets at which both logs have a record, if their batches agree there.
        The gaps that a failover, a restore or compaction has left say nothing either way.
        """
        while offset < end_offset and (frames := await self._frames_at(offset)) is not None:
            ours, theirs = (_entries(*each).keys() for each in frames)
            if shared := [each for each in ours & theirs if offset <= each < end_offset]:
                return min(shared) if have_same_records(*frames) else None
            # No record is shared before the shorter batch ends, nor where either batch has none left.
            stop = min(header.next_offset for header, _ in frames)
            offset = max(
                min((each for each in entries if each >= stop), default=header.next_offset)
                for entries, (header, _) in zip((ours, theirs), frames, strict=True)
            )
        return None

    async def _after_shared_gap(self, offset: int, end_offset: int) -> int:
        """Pass the empty batches that both logs have. They count as compacted, so a cut below their end would
        empty the mirror.
        """
        while offset < end_offset and (frames := await self._frames_at(offset)) is not None:
            ours, theirs = frames
            if _entries(*ours) or _identity(ours[0]) != _identity(theirs[0]):
                break
            offset = ours[0].next_offset
        return offset
