"""Finds individual records by timestamp.

The indexes select a segment and a starting position, batch headers select the batch, and only that batch is
decoded. Only readable records count: those from the log start offset up to the high watermark or the last
stable offset.

Nothing is known about the timestamps in a hole, so a search that would have to pass one fails.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple, TypeVar

from streamkeep_broker.log.read import LogReader, corrupt
from streamkeep_broker.log.segment.frame_walk import BadFrameError, Frame, FrameWalk
from streamkeep_broker.log.segment.segment import Defect, Segment
from streamkeep_broker.log.segment.segment_index import SegmentIndex
from streamkeep_broker.log.segment.time_index import NO_TIMESTAMP, TimedFrame
from streamkeep_common.errors import CorruptDataError, CorruptLogError
from streamkeep_common.records.decode import decode_batch

T = TypeVar("T")


class FoundOffset(NamedTuple):
    """The result of a lookup by timestamp: a record's offset, Unix timestamp in ms, and leader epoch."""

    offset: int
    timestamp_ms: int
    leader_epoch: int


class LogView(NamedTuple):
    """The part of a log that a lookup searches: from `start_offset` up to, but excluding, `end_offset`."""

    segments: Sequence[Segment]
    start_offset: int
    end_offset: int
    interval_bytes: int

    def readable(self) -> list[Segment]:
        """Return the segments in the searched range. Raises CorruptLogError if the first is gone."""
        first = self.segments[0]
        if self.start_offset < min(first.base_offset, self.end_offset):
            raise corrupt(first, 0, "the segments before this one are missing")
        return [
            segment
            for segment in self.segments
            if segment.next_offset > self.start_offset and segment.base_offset < self.end_offset
        ]


async def find_timestamp(reader: LogReader, view: LogView, timestamp_ms: int) -> FoundOffset | None:
    """Return the first record at or after `timestamp_ms`, or None. Raises CorruptLogError."""
    for segment in view.readable():
        largest = _known_largest(segment)
        if largest is not None and largest.timestamp_ms < timestamp_ms:
            continue
        index, hole = await _survey(reader, view, segment)
        if index.largest.timestamp_ms >= timestamp_ms:
            position = index.offsets.floor(index.times.before(timestamp_ms).offset).position
            size = segment.size if hole is None else hole.position
            search = partial(_first_from, view, segment, size, position, timestamp_ms)
            found = await reader.run(partial(_naming_damage, segment, search))
            if found is not None:
                return found
        if hole is not None:
            raise CorruptLogError(str(hole))
    return None


async def find_max_timestamp(reader: LogReader, view: LogView) -> FoundOffset | None:
    """Return the first record with the greatest timestamp, or None if `view` has no records.

    Raises CorruptLogError.
    """
    best_segment, best = None, TimedFrame(NO_TIMESTAMP, 0)
    for segment in view.readable():
        largest = await _readable_largest(reader, view, segment)
        if largest.timestamp_ms > best.timestamp_ms:
            best_segment, best = segment, largest
    if best_segment is None:
        return None
    index = await reader.index_of(best_segment, view.interval_bytes)
    position = index.offsets.floor(best.offset).position
    search = partial(_first_from, view, best_segment, best_segment.size, position, best.timestamp_ms)
    return await reader.run(partial(_naming_damage, best_segment, search))


def _known_largest(segment: Segment) -> TimedFrame | None:
    """Return the segment's greatest timestamp, if that is in memory and the segment has no known hole."""
    is_whole = not segment.defects and (segment.index is not None or segment.is_end_checked)
    return segment.known_largest if is_whole else None


async def _survey(reader: LogReader, view: LogView, segment: Segment) -> tuple[SegmentIndex, Defect | None]:
    """Return the segment's index, and its first hole unless that lies past the searched range."""
    index, hole = await reader.survey(segment, view.interval_bytes)
    return index, hole if hole is not None and hole.offset < view.end_offset else None


async def _largest(reader: LogReader, view: LogView, segment: Segment) -> TimedFrame:
    """Return the segment's greatest timestamp and the offset of the batch that has it.

    Unlike `_readable_largest`, this includes batches outside the offset range of `view`.
    """
    if (largest := _known_largest(segment)) is not None:
        return largest
    index, hole = await _survey(reader, view, segment)
    if hole is not None:
        raise CorruptLogError(str(hole))
    return index.largest


async def _readable_largest(reader: LogReader, view: LogView, segment: Segment) -> TimedFrame:
    """Return the segment's greatest timestamp within the offset range of `view`, and its batch's offset."""
    largest = await _largest(reader, view, segment)
    if view.start_offset <= largest.offset < view.end_offset:
        return largest
    index = await reader.index_of(segment, view.interval_bytes)
    place = index.offsets.floor(max(view.start_offset, segment.base_offset))
    known = TimedFrame(NO_TIMESTAMP, segment.base_offset)
    last_place = index.offsets.floor(view.end_offset)
    before = index.times.below(last_place.offset)
    if before.timestamp_ms > NO_TIMESTAMP and before.offset >= view.start_offset:
        place, known = last_place, before  # the index covers all earlier batches
    search = partial(_largest_from, view, segment, segment.size, place.position, known)
    return await reader.run(partial(_naming_damage, segment, search))


def _first_from(
    view: LogView, segment: Segment, size: int, position: int, timestamp_ms: int
) -> FoundOffset | None:
    walk = FrameWalk(segment.file, end=size)
    for frame in _readable_frames(view, walk, position):
        if frame.header.largest_timestamp_ms < timestamp_ms:
            continue
        for found in _readable_records(view, walk, frame):
            if found.timestamp_ms >= timestamp_ms:
                return found
    return None


def _largest_from(view: LogView, segment: Segment, size: int, position: int, known: TimedFrame) -> TimedFrame:
    walk = FrameWalk(segment.file, end=size)
    best = known
    for frame in _readable_frames(view, walk, position):
        timestamp_ms = frame.header.largest_timestamp_ms
        if frame.header.base_offset < view.start_offset:  # the batch straddles the log start
            readable = _readable_records(view, walk, frame)
            timestamp_ms = max((found.timestamp_ms for found in readable), default=NO_TIMESTAMP)
        if timestamp_ms > best.timestamp_ms:
            best = TimedFrame(timestamp_ms, frame.header.base_offset)
    return best


def _readable_frames(view: LogView, walk: FrameWalk, position: int) -> Iterator[Frame]:
    for frame in walk.frames(position):
        if frame.header.base_offset >= view.end_offset:
            return
        if frame.header.next_offset > view.start_offset:
            yield frame


def _readable_records(view: LogView, walk: FrameWalk, frame: Frame) -> Iterator[FoundOffset]:
    columns = decode_batch(walk.batch(frame), check=False)
    for offset, timestamp_ms in zip(columns.offsets, columns.timestamps_ms, strict=True):
        if view.start_offset <= offset < view.end_offset:
            yield FoundOffset(offset, timestamp_ms, columns.leader_epoch)


def _naming_damage(segment: Segment, search: Callable[[], T]) -> T:
    try:
        return search()
    except BadFrameError as bad:
        raise corrupt(segment, bad.position, bad.reason) from bad
    except CorruptDataError as error:
        raise corrupt(segment, 0, error.message) from error
