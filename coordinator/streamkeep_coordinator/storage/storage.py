"""A coordinator's persistent state: the Raft log, the latest snapshot, and the current term and vote.

`recover` returns everything that was ever durable, or raises CorruptFileError. It never guesses. Two kinds of
record tell it what was flushed: a *seal* follows each flush in the log, and a *mark* repeats that fact in a
separate file.

| finding                                                          | treatment                          |
|------------------------------------------------------------------|------------------------------------|
| bad frames end the newest segment, with nothing flushed after    | torn tail: truncated               |
| valid frames follow the last seal                                | kept and rewritten                 |
| any other bad frame, gap, misordering or bad START frame         | corruption (log_scan.py)           |
| the log or hard state is behind the latest readable mark         | corruption: the log was cut off    |
| no readable mark, although there is a log, snapshot or cluster   | corruption                         |
| the latest snapshot has a bad chunk, no seal or trailing data    | corruption, raised when it is read |
| the log ends before the snapshot or contradicts its last entry   | corruption                         |
| there is a gap between the snapshot and the log                  | corruption: files are missing      |
| the same, but a received snapshot ends where the log starts      | that snapshot is used              |
| a truncation or replacement of the log was interrupted           | it is finished                     |
| temporary files were never renamed                               | removed                            |
| a log or snapshot with a missing, bad or unformatted identity    | corruption (directory.py)          |

One loss goes undetected. If the newest seal and mark are lost together with the write that they describe,
that write appears never to have happened. This takes a disk fault, because the write itself was flushed.

Installing a snapshot is atomic: it takes effect when a new log segment is created to replace the old ones.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.message import DecodeError

from streamkeep_common.seams import Disk
from streamkeep_coordinator.storage.errors import CorruptFileError
from streamkeep_coordinator.storage.frame import Frame
from streamkeep_coordinator.storage.hard_state import HardState
from streamkeep_coordinator.storage.log_scan import LogScan
from streamkeep_coordinator.storage.marks import Marks
from streamkeep_coordinator.storage.segment import segment_name
from streamkeep_coordinator.storage.snapshots import (
    ReceivedSnapshot,
    SnapshotId,
    newest_snapshot,
    read_snapshot,
    remove_older,
    remove_others,
)
from streamkeep_coordinator.storage.wal import Wal
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry, MetadataSnapshot
from streamkeep_proto.v1.raft_pb2 import RaftEntry


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovered:
    """The state that was recovered from disk: a snapshot and the log `entries` that follow it.

    The snapshot is read lazily, so iterating over `snapshot_chunks` may raise CorruptFileError.
    """

    hard_state: HardState
    snapshot: SnapshotId | None
    snapshot_path: Path | None
    snapshot_chunks: Iterator[MetadataSnapshot]
    entries: list[RaftEntry]


class Storage:
    """Stores one coordinator's Raft log and snapshots. Call `recover` first, and use one thread at a time."""

    def __init__(self, disk: Disk, directory: Path) -> None:
        self._disk = disk
        self._directory = directory
        self._wal = Wal(disk, directory)
        self._marks = Marks(disk, directory)

    @property
    def last_index(self) -> int:
        """The index of the last durable entry, or 0."""
        return self._wal.last_index

    @property
    def last_term(self) -> int:
        return self._wal.last_term

    @property
    def hard_state(self) -> HardState:
        return self._wal.hard_state

    def recover(self) -> Recovered:
        """Repair any interrupted write and return the durable state.

        Raises CorruptFileError, without changing anything, if the stored files are damaged.
        """
        self._disk.sync_directory(self._directory)  # a visible rename may not be durable yet
        scan, found = self._read()
        self._wal.restore(scan)
        remove_others(self._disk, self._directory, found.snapshot_path)
        self._marks.replace(self._wal.mark())
        return found

    def examine(self) -> Recovered:
        """Return the same state as `recover`, without repairing anything or opening the log for writing."""
        return self._read()[1]

    def write(
        self,
        *,
        hard_state: tuple[int, int, int] | None = None,
        truncate_from: int = 0,
        entries: Sequence[RaftEntry] = (),
    ) -> None:
        """Truncate the log from `truncate_from` (unless it is 0), then durably write the entries and state.

        The entries must directly follow the last one. A write takes one flush, and the rare truncation takes
        a few more. An OSError is fatal.
        """
        if truncate_from:
            self._wal.truncate(truncate_from)
        self._wal.write(HardState(*hard_state) if hard_state is not None else None, entries)
        assert self.hard_state.committed_index <= self.last_index, (
            "the commit index is beyond the end of the log"
        )
        self._mark(flush=bool(truncate_from))

    def install(self, received: ReceivedSnapshot) -> None:
        """Replace the log and older snapshots with a snapshot from the Raft leader. An OSError is fatal."""
        newest = newest_snapshot(self._disk, self._directory)
        assert newest is None or newest.index < received.id.index, f"{newest} is newer than {received.id}"
        self._wal.begin_after(received.id)
        remove_older(self._disk, self._directory, received.id)
        self._mark(flush=True)

    def drop_before(self, index: int) -> None:
        """Remove the segments that end before `index`, which a snapshot must cover. An OSError is fatal."""
        self._wal.drop_before(index)

    def close(self) -> None:
        self._wal.close()
        self._marks.close()

    def _read(self) -> tuple[LogScan, Recovered]:
        scan = LogScan(self._disk, self._directory)
        snapshot, path = self._find_snapshot(scan)
        after = snapshot.index if snapshot is not None else 0
        entries = [self._entry(scan, frame) for frame in scan.entries(snapshot) if frame.index > after]
        if snapshot is not None and scan.last_index < snapshot.index:
            self._fail_at_end(scan, f"but a snapshot contains entry {snapshot.index}")
        self._check_marks(scan, snapshot)
        chunks = read_snapshot(self._disk, path, snapshot) if snapshot and path else iter(())
        found = Recovered(
            hard_state=scan.hard_state,
            snapshot=snapshot,
            snapshot_path=path,
            snapshot_chunks=chunks,
            entries=entries,
        )
        return scan, found

    def _mark(self, *, flush: bool) -> None:
        mark = self._wal.mark()
        if flush:
            self._marks.replace(mark)
        else:
            self._marks.append(mark)

    def _find_snapshot(self, scan: LogScan) -> tuple[SnapshotId | None, Path | None]:
        """Return the snapshot to recover from.

        A snapshot received from the leader is used if the log starts from it and no newer one was taken
        locally.
        """
        snapshot = newest_snapshot(self._disk, self._directory)
        contained = snapshot.index if snapshot is not None else 0
        if contained < scan.base_index:
            received = SnapshotId(scan.base_index, scan.chain[0].base_term)
            path = self._directory / received.received_name
            if not self._disk.exists(path):
                missing = f"entries {contained + 1} to {scan.base_index} are missing"
                raise CorruptFileError(self._path(scan.chain[0].first), 0, missing)
            return received, path
        return snapshot, self._directory / snapshot.file_name if snapshot is not None else None

    def _check_marks(self, scan: LogScan, snapshot: SnapshotId | None) -> None:
        if not self._marks.exist() and not scan.chain and snapshot is None:
            return
        mark = self._marks.newest()
        is_same_log = scan.generation == mark.generation
        if scan.generation < mark.generation or (is_same_log and scan.last_index < mark.last_index):
            self._fail_at_end(scan, f"but entry {mark.last_index} had been flushed")
        if not scan.hard_state.covers(mark.hard_state):
            self._fail_at_end(
                scan, f"with {scan.hard_state}, but the newer {mark.hard_state} had been flushed"
            )
        if scan.hard_state.committed_index > scan.last_index:
            self._fail_at_end(scan, f"but entry {scan.hard_state.committed_index} was committed")

    def _fail_at_end(self, scan: LogScan, reason: str) -> None:
        path = self._path(scan.chain[-1].first if scan.chain else 1)
        size = self._disk.file_size(path) if scan.chain else 0
        raise CorruptFileError(path, size, f"the log ends at entry {scan.last_index}, {reason}")

    def _entry(self, scan: LogScan, frame: Frame) -> RaftEntry:
        try:
            records = MetadataEntry.FromString(frame.payload).records
        except DecodeError:
            path = self._path(max(start.first for start in scan.chain if start.first <= frame.index))
            raise CorruptFileError(path, frame.position, f"entry {frame.index} cannot be parsed") from None
        quorum = next((each.quorum for each in reversed(records) if each.HasField("quorum")), None)
        return RaftEntry(index=frame.index, term=frame.term, data=frame.payload, quorum=quorum)

    def _path(self, first: int) -> Path:
        return self._directory / segment_name(first)
