"""The marks file, which records how much of the Raft log has been flushed.

Recovery uses it to notice a log that has lost its end. One record, called a mark, is appended after each log
flush. Marks are not flushed themselves: losing the latest ones only makes the check less strict.

The file always has at least one mark. It is replaced atomically at startup and whenever it grows large.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from streamkeep_common.limits import MIB
from streamkeep_common.seams import Disk, DiskFile
from streamkeep_coordinator.storage.errors import CorruptFileError
from streamkeep_coordinator.storage.frame import (
    HEADER_BYTES,
    BadFrameError,
    FrameKind,
    pack_frame,
    read_frame,
)
from streamkeep_coordinator.storage.hard_state import (
    HARD_STATE_BYTES,
    NO_STATE,
    HardState,
    unpack_hard_state,
)

MARKS = "marks"
MAX_MARKS_BYTES = MIB
MARK_BYTES = HEADER_BYTES + HARD_STATE_BYTES


@dataclass(frozen=True, slots=True)
class Mark:
    """A record of what was durable at some point: the last log entry, and Raft's term and vote.

    It also holds the log's generation, a counter that increases whenever the log is truncated or replaced.
    """

    last_index: int = 0
    last_term: int = 0
    generation: int = 0
    hard_state: HardState = NO_STATE

    def pack(self) -> bytes:
        """Serialize this record of the log's durable state as one checksummed frame of the marks file."""
        payload = self.hard_state.pack()
        return pack_frame(self.last_index, self.last_term, self.generation, payload, kind=FrameKind.MARK)


class Marks:
    """The file that records how much of the log was durable, to detect a truncated log. Not thread-safe."""

    def __init__(self, disk: Disk, directory: Path) -> None:
        self._disk = disk
        self._file: DiskFile | None = None
        self.path = directory / MARKS

    def exist(self) -> bool:
        return self._disk.exists(self.path)

    def newest(self) -> Mark:
        """Return the latest readable record of how much of the log was durable.

        Raises CorruptFileError if the file has no readable record.
        """
        if not self.exist():
            raise CorruptFileError(self.path, 0, "the file is missing")
        size = self._disk.file_size(self.path)
        if size > MAX_MARKS_BYTES + MARK_BYTES:
            raise CorruptFileError(self.path, MAX_MARKS_BYTES, "the file is too large")
        return newest_mark(self.path, self._disk.read_file(self.path))

    def append(self, mark: Mark) -> None:
        """Append a record of how much of the log is durable, without flushing it."""
        if self._file is None:
            self._file = self._disk.open(self.path)
        if self._file.size() >= MAX_MARKS_BYTES:
            self.replace(mark)
        else:
            self._file.append([mark.pack()])

    def replace(self, mark: Mark) -> None:
        """Durably replace the file's contents with `mark`, which records how much of the log is durable."""
        self.close()
        self._disk.write_file(self.path, mark.pack())

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None


def newest_mark(path: Path, data: bytes) -> Mark:
    """Return the last valid mark in the file contents `data`. A mark says how much of the log was flushed.

    Raises CorruptFileError if there is none.
    """
    for position in reversed(range(0, len(data) - MARK_BYTES + 1, MARK_BYTES)):
        try:
            frame = read_frame(data, position)
        except BadFrameError:
            continue  # torn or damaged; an earlier mark is a safe fallback
        if frame.kind is FrameKind.MARK and len(frame.payload) == HARD_STATE_BYTES:
            return Mark(frame.index, frame.term, frame.durable, unpack_hard_state(frame.payload))
    raise CorruptFileError(path, 0, "the file contains no valid mark")
