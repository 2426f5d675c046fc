"""Finds the holes of one log, and fills them from the partition's other copies."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from streamkeep_broker.log.compaction.cleaning import CleanedSegment
from streamkeep_broker.log.compaction.extent import Extent
from streamkeep_broker.log.compaction.segment_frames import file_of
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.mending.holes import Hole, Intact, MendedFile, has_hole_below, parts_of
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.log.segment.segment_files import is_sealed
from streamkeep_broker.replication.mending.sources import Sources, UnfilledError
from streamkeep_common.errors import DiskFullError, StreamkeepError

_logger = logging.getLogger(__name__)


class DamagedSegment(NamedTuple):
    """A segment that must be replaced, and what its replacement consists of."""

    segment: Segment | None
    """None for the missing segments before the log's first one."""
    end_offset: int
    parts: Sequence[Intact | Hole]

    @property
    def has_grown(self) -> bool:
        return self.segment is not None and self.segment.next_offset != self.end_offset

    def is_overtaken(self, start_offset: int) -> bool:
        """Return whether a deletion has passed the segment, or a hole that is not at its beginning."""
        return self.end_offset <= start_offset or has_hole_below(self.parts[1:], start_offset)


class HoleFiller:
    """Mends one log. It keeps what it has found, so that a retry costs only a question to each broker."""

    def __init__(self, log: PartitionLog, logs: LogManager, sources: Sources) -> None:
        self._log = log
        self._logs = logs
        self._sources = sources
        self.damaged: list[DamagedSegment] = []

    async def survey(self) -> None:
        """Scan the log, and list its damaged segments in `damaged`. Raises StreamkeepError or OSError."""
        log, damaged = self._log, list[DamagedSegment]()
        if log.log_start_offset < (first := log.segments[0].base_offset):
            damaged.append(DamagedSegment(None, first, [Hole(log.log_start_offset, first, begins_log=True)]))
        for segment in await self._suspects():
            end_offset = segment.next_offset
            parts = await log.run(
                partial(parts_of, self._logs.disk, log.path, file_of(segment), log.log_start_offset)
            )
            if parts is not None:
                damaged.append(DamagedSegment(segment, end_offset, parts))
        self.damaged = damaged

    async def _suspects(self) -> list[Segment]:
        log = self._log
        if log.defects:  # Nothing says where a log with a damaged end has ended, so that stays as it is.
            has_end = all(each.offset < log.log_end_offset for each in log.segments[-1].defects)
            return [each for each in log.segments[: None if has_end else -1] if each.defects]
        suspects, offset = list[Segment](), log.log_start_offset
        while found := await self._logs.scrubber.find_damage(log, offset, rate_bytes=-1):
            suspects += found.segments
            offset = found.segments[-1].next_offset
        return suspects

    @property
    def is_outdated(self) -> bool:
        """Whether the log has changed since the survey, so that it needs another one."""
        log = self._log
        return not log.still_has(each.segment for each in self.damaged if each.segment) or any(
            each.is_overtaken(log.log_start_offset) or each.has_grown for each in self.damaged
        )

    async def fill(self, replicas: Sequence[int], *, on_recovered: Callable[[], None]) -> list[UnfilledError]:
        """Replace the damaged segments whose holes can be filled, and say why the others remain.

        `on_recovered` is called if the log's state was read from disk again. Raises StreamkeepError or
        OSError. `damaged` is then emptied, because it may be wrong.
        """
        log, damaged, self.damaged = self._log, self.damaged, []
        self._sources.replicas = list(replicas)
        unfilled, ready = list[UnfilledError](), list[CleanedSegment]()
        for each in damaged:
            try:
                await self._probe(each)
                async with log.cleaning.lock:
                    ready += await self._mend(each)
            except UnfilledError as error:
                unfilled.append(error)
                self.damaged.append(each)
            except (StreamkeepError, OSError):
                self.damaged = []
                raise
        if ready:
            self.damaged = []
            await self._logs.recover_with(log, ready)
            on_recovered()
        return unfilled

    async def _probe(self, damaged: DamagedSegment) -> None:
        """Raise UnfilledError for a hole that no copy fits, before a write holds up compaction."""
        for hole in (self._readable(part) for part in damaged.parts if isinstance(part, Hole)):
            if hole.offset < hole.end_offset:
                await self._sources.fetch(hole, self._log.compacted.cleaned_end)

    async def _mend(self, damaged: DamagedSegment) -> list[CleanedSegment]:
        """Write a segment's replacement. Return it if it has to wait for a recovery of the log.

        Recovery has skipped the holes that it found itself, so it must derive the producers' state again.
        """
        log, segment = self._log, damaged.segment
        if log.defects:
            return [await self._write(damaged)]
        assert segment is not None, "missing first segments are a defect"
        if damaged.has_grown or segment not in log.sealed_segments():  # only those can be replaced
            if segment is log.segments[-1]:
                log.begin_segment()
            self._logs.request_flush(log)
            raise UnfilledError(segment.base_offset, ["its segment must be closed first"])
        try:
            await self._logs.replace_segments(log, await self._write(damaged), [segment])
        except (UnfilledError, StreamkeepError, OSError):
            await self._logs.discard_cleaned(log)
            raise
        log.cleaning.may_have_tombstones = True
        _logger.warning("%s was mended from other copies up to offset %d", segment.path, damaged.end_offset)
        return []

    async def _write(self, damaged: DamagedSegment) -> CleanedSegment:
        log, disk, segment = self._log, self._logs.disk, damaged.segment
        file, parts = await self._begin_file(damaged)
        extent = Extent(log.compacted.cleaned_end, 0, 0)
        for part in parts:
            if isinstance(part, Hole):
                extent = await self._append_filling(file, part, extent)
                continue
            position = part.position
            while position < part.end_position:
                self._check_room()
                position = await log.run(partial(file.copy, position, part.end_position))
        is_closed = segment is not log.segments[-1] or is_sealed(disk, log.path, file.base_offset)
        interval_bytes = log.settings.index_interval_bytes
        mended = await log.run(
            partial(file.finish, damaged.end_offset, interval_bytes=interval_bytes, is_sealed=is_closed)
        )
        if extent.cleaned_end < log.compacted.cleaned_end:
            await self._logs.mark_dirty(log, extent.cleaned_end)
        return replace(mended, copied_end=max(mended.copied_end, extent.compacted_end))

    async def _begin_file(self, damaged: DamagedSegment) -> tuple[MendedFile, Sequence[Intact | Hole]]:
        """Create a segment's replacement, and return it with the parts that it still lacks.

        Other copies may no longer have the records below the log start, so empty batches stand for those.
        """
        log, segment, (first, *rest) = self._log, damaged.segment, damaged.parts
        offset = base_offset = 0 if segment is None else segment.base_offset
        if isinstance(first, Hole):
            readable = self._readable(first)
            offset = readable.offset
            if readable.begins_log:
                filling = await self._sources.fetch(readable, log.compacted.cleaned_end)
                offset = max(filling.base_offset, base_offset)
            first = Hole(offset, first.end_offset)
        file = MendedFile(self._logs.disk, log.path, offset if segment is None else base_offset)
        await log.run(file.create)
        await log.run(partial(file.append_empty, offset, log.leader_epochs.at(log.log_start_offset)))
        return file, [first, *rest]

    def _readable(self, hole: Hole) -> Hole:
        """Return the part of the hole that has not been deleted, which may be empty."""
        start_offset = self._log.log_start_offset
        if hole.offset >= start_offset:
            return hole
        return Hole(min(start_offset, hole.end_offset), hole.end_offset, start_offset < hole.end_offset)

    async def _append_filling(self, file: MendedFile, hole: Hole, extent: Extent) -> Extent:
        """Append the hole's batches. Return `extent` with their `cleaned_end` and `compacted_end`."""
        while hole.offset < hole.end_offset:
            filling = await self._sources.fetch(hole, extent.cleaned_end)
            self._check_room()
            await self._log.run(partial(file.append, filling.frames))
            hole = Hole(filling.next_offset, hole.end_offset)
            extent = Extent(filling.cleaned_end, 0, max(extent.compacted_end, filling.compacted_end))
        return extent

    def _check_room(self) -> None:
        if self._logs.free_bytes(self._log) <= self._logs.directory_of(self._log).min_free_bytes:
            raise DiskFullError("a damaged segment is replaced only once its replacement is whole")
