"""Finds the holes of one log, and fills them from the partition's other copies."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from streamkeep_broker.log.compaction.cleaning import CleanedSegment
from streamkeep_broker.log.compaction.extent import Extent
from streamkeep_broker.log.compaction.segment_frames import file_of
from streamkeep_broker.log.leader_epochs import BrokenEpochsError, LeaderEpochs
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.mending.holes import Hole, Intact, MendedFile, parts_of
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.log.segment.segment_files import is_sealed
from streamkeep_broker.replication.mending.splicing import Filling, History, Target, filling_of
from streamkeep_common.errors import DiskFullError, StreamkeepError, raise_if_error
from streamkeep_proto.v1.replication_pb2 import ReadCopyRequest, ReadCopyResponse

ReadCopy = Callable[[int, ReadCopyRequest], Awaitable[ReadCopyResponse]]
"""Asks the broker with this id. Raises StreamkeepError."""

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


class UnfilledError(Exception):
    """No copy can fill a hole now. `is_lost` says that all have answered, and none has the records."""

    def __init__(self, offset: int, obstacles: Sequence[str]) -> None:
        super().__init__(f"offset {offset}: {'; '.join(obstacles) or 'no replica has it'}")
        self.is_lost = not obstacles


class HoleFiller:
    """Mends one log. It keeps what it has found, so that a retry costs only a question to each broker."""

    def __init__(self, log: PartitionLog, logs: LogManager, read_copy: ReadCopy) -> None:
        self._log = log
        self._logs = logs
        self._read_copy = read_copy
        self._replicas: list[int] = []
        self.damaged: list[DamagedSegment] = []

    async def survey(self) -> None:
        """Scan the log, and list its damaged segments in `damaged`. Raises StreamkeepError or OSError."""
        log, damaged = self._log, list[DamagedSegment]()
        if log.log_start_offset < (first := log.segments[0].base_offset):
            damaged.append(DamagedSegment(None, first, [Hole(log.log_start_offset, first, begins_log=True)]))
        for segment in await self._suspects():
            end_offset = segment.next_offset
            parts = await log.run(partial(parts_of, self._logs.disk, log.path, file_of(segment)))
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
            each.end_offset <= log.log_start_offset or each.has_grown for each in self.damaged
        )

    async def fill(self, replicas: Sequence[int], *, on_recovered: Callable[[], None]) -> list[UnfilledError]:
        """Replace the damaged segments whose holes these brokers can fill, and say why the others remain.

        `on_recovered` is called if the log's state was read from disk again. Raises StreamkeepError or
        OSError. `damaged` is then emptied, because it may be wrong.
        """
        log, damaged, self.damaged = self._log, self.damaged, []
        self._replicas = list(replicas)
        unfilled, ready = list[UnfilledError](), list[CleanedSegment]()
        for each in damaged:
            try:
                for hole in (part for part in each.parts if isinstance(part, Hole)):
                    await self._fetch(hole)  # before anything is written, and compaction is held up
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
        _logger.warning("%s was mended from other replicas up to offset %d", segment.path, damaged.end_offset)
        return []

    async def _write(self, damaged: DamagedSegment) -> CleanedSegment:
        log, disk, segment = self._log, self._logs.disk, damaged.segment
        parts = list(damaged.parts)
        if segment is None:
            assert isinstance(parts[0], Hole)
            base_offset = (await self._fetch(parts[0])).base_offset
            parts = [Hole(base_offset, damaged.end_offset)]
        else:
            base_offset = segment.base_offset
        file, compacted_end = MendedFile(disk, log.path, base_offset), 0
        await log.run(file.create)
        for part in parts:
            if isinstance(part, Hole):
                compacted_end = max(compacted_end, await self._append_filling(file, part))
                continue
            position = part.position
            while position < part.end_position:
                self._check_room()
                position = await log.run(partial(file.copy, position, part.end_position))
        is_closed = segment is not log.segments[-1] or is_sealed(disk, log.path, base_offset)
        interval_bytes = log.settings.index_interval_bytes
        mended = await log.run(
            partial(file.finish, damaged.end_offset, interval_bytes=interval_bytes, is_sealed=is_closed)
        )
        return replace(mended, copied_end=max(mended.copied_end, compacted_end))

    async def _append_filling(self, file: MendedFile, hole: Hole) -> int:
        """Append the hole's batches, and return the greatest `Filling.compacted_end` among them."""
        compacted_end = 0
        while hole.offset < hole.end_offset:
            filling = await self._fetch(hole)
            self._check_room()
            await self._log.run(partial(file.append, filling.frames))
            hole = Hole(filling.next_offset, hole.end_offset)
            compacted_end = max(compacted_end, filling.compacted_end)
        return compacted_end

    def _check_room(self) -> None:
        if self._logs.free_bytes(self._log) <= self._logs.directory_of(self._log).min_free_bytes:
            raise DiskFullError("a damaged segment is replaced only once its replacement is whole")

    async def _fetch(self, hole: Hole) -> Filling:
        """Return the first batches of the hole from any copy whose batches fit. Raises UnfilledError."""
        obstacles: list[str] = []
        for broker_id in self._replicas:
            if filling := await self._fetch_from(broker_id, hole, obstacles):
                self._replicas.sort(key=broker_id.__ne__)  # it probably has the next ones too
                return filling
        raise UnfilledError(hole.offset, obstacles)

    async def _fetch_from(self, broker_id: int, hole: Hole, obstacles: list[str]) -> Filling | None:
        log, number, copies = self._log, 0, 1
        while number < copies:
            request = ReadCopyRequest(
                topic_id=log.topic_id,
                partition=log.partition,
                copy=number,
                offset=hole.offset,
                end_offset=hole.end_offset,
            )
            number += 1
            try:
                response = await self._read_copy(broker_id, request)
                copies = response.copies
                raise_if_error(response.error)
                filling = filling_of(response.frames, _history(response), _target(log), hole)
            except StreamkeepError as error:
                obstacles.append(f"broker {broker_id} could not be read: {error.message}")
                continue
            if filling.frames:
                return filling
            if filling.refusal:
                obstacles.append(f"the copy on broker {broker_id} cannot be used: {filling.refusal}")
        return None


def _target(log: PartitionLog) -> Target:
    return Target(
        log.leader_epochs, log.compacted, log.high_watermark, log.log_start_offset, log.log_end_offset
    )


def _history(response: ReadCopyResponse) -> History:
    try:
        epochs = LeaderEpochs.decode(response.leader_epochs)
    except BrokenEpochsError:  # the batches carry their own, which is usually enough
        epochs = LeaderEpochs()
    extent = Extent(response.cleaned_end, 0, response.compacted_end)
    return History(epochs, extent if response.HasField("compacted_end") else None, response.high_watermark)
