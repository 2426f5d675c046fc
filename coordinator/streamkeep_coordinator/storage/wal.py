"""The write-ahead log, which stores Raft's entries and hard state (term, vote, commit index) in segments.

This module owns the `log-*.wal` files and the order in which they are changed. frame.py and segment.py define
their format, and log_scan.py defines what counts as damage. Only one thread may use the log at a time. It is
unusable after a failed write or flush, because the state on disk is unknown until a restart.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from streamkeep_common.limits import MIB
from streamkeep_common.seams import Disk, DiskFile
from streamkeep_common.seams.claimed_disk import check_written
from streamkeep_coordinator.storage.frame import FrameKind, pack_frame, read_frames
from streamkeep_coordinator.storage.hard_state import HardState
from streamkeep_coordinator.storage.log_scan import LogScan, Sealed
from streamkeep_coordinator.storage.marks import Mark
from streamkeep_coordinator.storage.segment import Start, segment_name
from streamkeep_coordinator.storage.snapshots import SnapshotId
from streamkeep_proto.v1.raft_pb2 import RaftEntry

SEGMENT_BYTES = 16 * MIB
MAX_FLUSH_BYTES = 32 * MIB
"""A write to the log is split between entries, and flushed, each time it reaches this many bytes.

This bounds how far one large write can take a segment beyond its target size.
"""


class Wal:
    """The coordinator's write-ahead log. Before writing, call `restore` with a completed `LogScan`."""

    def __init__(self, disk: Disk, directory: Path) -> None:
        self._disk = disk
        self._directory = directory
        self._chain: list[Start] = []
        self._file: DiskFile | None = None
        self.last_index = 0
        self.last_term = 0
        self.hard_state = HardState()

    @property
    def generation(self) -> int:
        return self._chain[-1].generation if self._chain else 0

    def mark(self) -> Mark:
        """Return a record of what is durable now, with which a later startup can detect a truncated log."""
        return Mark(self.last_index, self.last_term, self.generation, self.hard_state)

    def restore(self, scan: LogScan) -> None:
        """Finish interrupted changes to the scanned log, truncate torn writes, and open it for appending."""
        self._chain = scan.chain
        self.last_index, self.last_term, self.hard_state = scan.last_index, scan.last_term, scan.hard_state
        self._remove(scan.obsolete)
        for first, position in scan.cuts:
            self._cut(first, position)
        if scan.sealed is not None:
            self._flush_tail(scan.sealed, scan.tail)

    def write(self, hard_state: HardState | None, entries: Sequence[RaftEntry]) -> None:
        """Durably append consecutive entries and the hard state, normally with a single flush."""
        frames: list[bytes] = []
        size = 0
        index, term = self.last_index, self.last_term
        for entry in entries:
            assert entry.index == index + 1, f"entry {entry.index} after {index}"
            assert entry.term >= term, f"entry {index + 1} of term {entry.term} after term {term}"
            if size >= MAX_FLUSH_BYTES:
                self._flush(frames, index, term)
                frames, size = [], 0
            index, term = entry.index, entry.term
            frames.append(pack_frame(index, term, self.last_index, entry.data))
            size += len(entry.data)
        if hard_state is not None:
            frames.append(
                pack_frame(index, term, self.last_index, hard_state.pack(), kind=FrameKind.HARD_STATE)
            )
        if frames:
            self._flush(frames, index, term)
        self.hard_state = hard_state or self.hard_state

    def truncate(self, index: int) -> None:
        """Durably truncate the log from `index` onward.

        A new segment is created before anything is removed. Its header preserves Raft's term and vote, whose
        latest copy may be in the part that is truncated.
        """
        if index > self.last_index:
            return
        holder = max(number for number, start in enumerate(self._chain) if start.first <= index)
        old, later = self._chain[holder], self._chain[holder + 1 :]
        position, term = self._find(old, index)
        start = Start(index - 1, term, self.hard_state, self.generation + 1)
        is_replaced = old.first == index
        if is_replaced:
            start = replace(start, replaces=old.replaces)
        del self._chain[holder + (not is_replaced) :]
        self._begin(start)
        self._remove([each.first for each in later])
        if not is_replaced:
            self._cut(old.first, position)
        self.last_index, self.last_term = index - 1, term

    def begin_after(self, snapshot: SnapshotId) -> None:
        """Start a new log after a durable snapshot, replacing all existing segments."""
        start = Start(snapshot.index, snapshot.term, self.hard_state, self.generation + 1, replaces=True)
        replaced = [old.first for old in self._chain if old.first != start.first]
        self._chain.clear()
        self._begin(start)
        self.last_index, self.last_term = snapshot.index, snapshot.term
        self._remove(replaced)

    def drop_before(self, index: int) -> None:
        """Remove the segments that hold only entries below `index`.

        Each removal is made durable before the next, so that a power failure cannot leave a gap in the log.
        """
        while len(self._chain) > 1 and self._chain[1].first <= index:
            self._remove([self._chain.pop(0).first])

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _flush(self, frames: list[bytes], last_index: int, last_term: int) -> None:
        file = self._writable()
        file.append(frames)
        file.sync()
        check_written(self._disk, file.path, file.size())
        self.last_index, self.last_term = last_index, last_term
        file.append([self._seal()])

    def _seal(self) -> bytes:
        return pack_frame(self.last_index, self.last_term, self.last_index)

    def _writable(self) -> DiskFile:
        if not self._chain:
            self._begin(Start(0, 0))
        if self._file is None:
            self._file = self._disk.open(self._path(self._chain[-1].first))
        if self._file.size() >= SEGMENT_BYTES:
            self._roll()
        return self._file

    def _roll(self) -> None:
        last = self._chain[-1]
        if last.first <= self.last_index:
            self._begin(Start(self.last_index, self.last_term, self.hard_state, self.generation))
        else:  # the segment holds only hard states, and only the last one matters
            self._chain.pop()
            self._begin(replace(last, hard_state=self.hard_state))

    def _begin(self, start: Start, frames: bytes = b"") -> None:
        """Create a segment file atomically, replacing any file with the same name."""
        self.close()
        path = self._path(start.first)
        self._disk.write_file(path, start.pack() + frames)
        self._chain.append(start)
        self._file = self._disk.open(path)

    def _flush_tail(self, sealed: Sealed, tail: bytes) -> None:
        """Make `tail` durable. It is the part of the newest segment after the last known flush, `sealed`."""
        old = self._chain[-1]
        if not tail:
            self._cut(old.first, sealed.position)
            file = self._writable()
            file.append([self._seal()])
            file.sync()
            return
        # The tail may exist only in the page cache, so write it again to a new segment.
        start = Start(sealed.last_index, sealed.last_term, sealed.hard_state, old.generation + 1)
        if start.first == old.first:
            self._chain.pop()
            self._begin(replace(start, replaces=old.replaces), tail)
        else:
            self._begin(start, tail)
            self._cut(old.first, sealed.position)
        self._writable().append([self._seal()])

    def _find(self, start: Start, index: int) -> tuple[int, int]:
        """Return an entry's position in the segment and the term of the preceding entry."""
        term = start.base_term
        for frame in read_frames(self._disk.read_file(self._path(start.first))):
            if frame.is_entry and frame.index == index:
                return frame.position, term
            term = frame.term
        raise AssertionError(f"entry {index} is not in the segment that begins with {start.first}")

    def _remove(self, firsts: Sequence[int]) -> None:
        for first in firsts:
            self._disk.remove_file(self._path(first))
            self._disk.sync_directory(self._directory)

    def _cut(self, first: int, position: int) -> None:
        file = self._disk.open(self._path(first))
        file.truncate(position)
        file.sync()
        file.close()

    def _path(self, first: int) -> Path:
        return self._directory / segment_name(first)
