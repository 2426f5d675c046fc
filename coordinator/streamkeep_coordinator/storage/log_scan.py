"""Scans the log for damage and determines the repairs that it needs, without changing anything.

A *torn tail* is the remainder of an unacknowledged write after a crash, and is truncated. Any other damage is
*corruption*, and is raised with its file and byte position:

- a bad frame in the newest segment, followed by proof that it was flushed (frame.py);
- a bad frame in an older segment, if an entry is missing before the next segment starts (damage after
  a segment's last entry is harmless, because the next segment's header repeats that state);
- a bad first frame, because segments are created atomically;
- non-consecutive entries, within or between segments, or a decreasing term.

The *tail* consists of the valid frames after the newest segment's last seal (a frame written after each
flush). They may exist only in the page cache, perhaps after a failed flush, so they are rewritten before they
are trusted.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from streamkeep_common.limits import MIB
from streamkeep_common.seams import Disk
from streamkeep_coordinator.storage.errors import CorruptFileError
from streamkeep_coordinator.storage.frame import (
    BadFrameError,
    Frame,
    FrameKind,
    read_frame,
    read_frames,
    read_kind,
    was_durable,
)
from streamkeep_coordinator.storage.hard_state import NO_STATE, HardState, unpack_hard_state
from streamkeep_coordinator.storage.segment import (
    START_BYTES,
    Start,
    first_indexes,
    live_chain,
    segment_name,
    unpack_start,
)
from streamkeep_coordinator.storage.snapshots import SnapshotId

MAX_SEGMENT_BYTES = 144 * MIB
"""A segment file larger than this is treated as corrupt, because no version has ever written one."""


@dataclass(frozen=True, slots=True)
class Sealed:
    """The last known flush in the newest log segment: its byte position, and the Raft state at that point."""

    position: int
    end: int
    last_index: int
    last_term: int
    hard_state: HardState


class LogScan:
    """Reads the write-ahead log once, at startup, and checks it for damage.

    Consume `entries` completely before reading the attributes that describe the end of the log.
    """

    def __init__(self, disk: Disk, directory: Path) -> None:
        """Read the first frame of each segment. Raises CorruptFileError if one is invalid."""
        self._disk = disk
        self._directory = directory
        starts = [self._read_start(first) for first in first_indexes(disk.list_directory(directory))]
        self.chain = live_chain(starts)
        self.obsolete = [start.first for start in starts if start not in self.chain]
        self.cuts: list[tuple[int, int]] = []
        """The truncations to make, as pairs of a segment's first index and a byte position."""
        self.sealed: Sealed | None = None
        self.tail = b""
        self.last_index = self.chain[0].base_index if self.chain else 0
        self.last_term = self.chain[0].base_term if self.chain else 0
        self.hard_state = HardState()

    @property
    def base_index(self) -> int:
        """The index just before the log's first entry."""
        return self.chain[0].base_index if self.chain else 0

    @property
    def generation(self) -> int:
        return self.chain[-1].generation if self.chain else 0

    def path(self, first: int) -> Path:
        return self._directory / segment_name(first)

    def entries(self, snapshot: SnapshotId | None) -> Iterator[Frame]:
        """Yield all log entries, including those that the snapshot covers.

        Raises CorruptFileError if the log is damaged or contradicts the snapshot.
        """
        if snapshot is not None and self.chain and self.base_index == snapshot.index and not self.last_term:
            self.last_term = snapshot.term
        for number, start in enumerate(self.chain):
            self.chain[number] = self._join(start)
            following = self.chain[number + 1] if number + 1 < len(self.chain) else None
            for frame in self._scan(start, following):
                if snapshot is not None and frame.index == snapshot.index and frame.term != snapshot.term:
                    self._fail(
                        start, frame.position, f"entry {frame.index} does not match {snapshot.file_name}"
                    )
                yield frame
        if self.last_term > self.hard_state.term:  # the log is in the old format, or its last write was torn
            self.hard_state = HardState(self.last_term, 0, self.hard_state.committed_index)

    def _join(self, start: Start) -> Start:
        """Check that a log segment starts where the previous one ended, or raise CorruptFileError.

        Returns the segment's header (`Start`), with the term of the preceding entry filled in.
        """
        expected = (self.last_index, start.base_term and self.last_term)
        if (start.base_index, start.base_term) != expected:
            missing = f"it follows entry {start.base_index}, and the log before it ends at {self.last_index}"
            self._fail(start, 0, missing)
        if start.hard_state != NO_STATE:
            self.hard_state = start.hard_state
        return replace(start, base_term=self.last_term)

    def _scan(self, start: Start, following: Start | None) -> Iterator[Frame]:
        data = self._read(start)
        sealed = Sealed(0, 0, self.last_index, self.last_term, self.hard_state)
        end = 0
        try:
            for frame in read_frames(data):
                if following is not None and frame.is_entry and frame.index >= following.first:
                    self._end_before(start, following, frame)
                    return
                self._take(start, frame)
                end = frame.end
                if frame.is_entry:
                    yield frame
                elif frame.kind is not FrameKind.HARD_STATE:
                    position = frame.position if frame.is_seal else frame.end
                    sealed = Sealed(position, frame.end, self.last_index, self.last_term, self.hard_state)
        except BadFrameError as error:
            self._judge(start, following, data, error)
        if following is None:
            self.sealed, self.tail = sealed, data[sealed.end : end]

    def _end_before(self, start: Start, following: Start, frame: Frame) -> None:
        if following.generation == start.generation:
            self._fail(start, frame.position, f"entry {frame.index} is also in the next segment")
        self.cuts.append((start.first, frame.position))

    def _take(self, start: Start, frame: Frame) -> None:
        expected = self.last_index + frame.is_entry
        is_start = frame.kind is FrameKind.START
        if (
            frame.index != expected
            or frame.term < self.last_term
            or is_start != (is_start and not frame.position)
        ):
            self._fail(
                start,
                frame.position,
                f"found entry {frame.index} of term {frame.term}, but expected entry {expected} after term "
                f"{self.last_term}",
            )
        if frame.kind is FrameKind.HARD_STATE:
            self.hard_state = self._unpack_hard_state(start, frame)
        self.last_index, self.last_term = frame.index, frame.term

    def _unpack_hard_state(self, start: Start, frame: Frame) -> HardState:
        try:
            return unpack_hard_state(frame.payload)
        except struct.error:
            self._fail(start, frame.position, "the hard state is truncated")
            raise

    def _judge(self, start: Start, following: Start | None, data: bytes, error: BadFrameError) -> None:
        """Decide whether an invalid frame is an interrupted write at the end of the log, or corruption.

        An interrupted write is scheduled for truncation. Corruption raises CorruptFileError.
        """
        missing = self.last_index + 1
        is_lost = (
            was_durable(data, error.position, missing) if following is None else missing < following.first
        )
        if is_lost:
            self._fail(
                start, error.position, f"the data after entry {self.last_index} had been flushed, but {error}"
            )
        self.cuts.append((start.first, error.position))

    def _read(self, start: Start) -> bytes:
        path = self.path(start.first)
        if self._disk.file_size(path) > MAX_SEGMENT_BYTES:
            self._fail(start, MAX_SEGMENT_BYTES, "the file exceeds the maximum segment size")
        return self._disk.read_file(path)

    def _read_start(self, first: int) -> Start:
        path = self.path(first)
        file = self._disk.open(path)
        try:
            data = file.read(0, START_BYTES)
            if read_kind(data, 0) is FrameKind.ENTRY:
                return Start(first - 1, 0)
            start = unpack_start(read_frame(data, 0))
        except (BadFrameError, struct.error) as error:
            raise CorruptFileError(path, 0, f"its first frame is invalid: {error}") from None
        finally:
            file.close()
        if start.first != first:
            raise CorruptFileError(
                path, 0, f"its header says that it begins with entry {start.first}, not {first}"
            )
        return start

    def _fail(self, start: Start, position: int, reason: str) -> None:
        raise CorruptFileError(self.path(start.first), position, reason)
