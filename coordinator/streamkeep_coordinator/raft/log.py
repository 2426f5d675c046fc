"""The in-memory Raft log, which holds the uncompacted entries and tracks which of them are durable.

The *base* is the last entry that was compacted, and is covered by a snapshot. Of the compacted entries, the
log remembers only the base's index and term, and the latest quorum (membership configuration). A quorum takes
effect when its entry is appended, and is undone if that entry is truncated (Raft thesis 4.1). The log knows
nothing about roles, peers or messages.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable

from streamkeep_coordinator.raft.errors import LostEntriesError, RaftInvariantError
from streamkeep_proto.v1.metadata_pb2 import QuorumRecord
from streamkeep_proto.v1.raft_pb2 import RaftEntry, SnapshotReceived

ENTRY_OVERHEAD_BYTES = 64
"""The approximate overhead of an entry, on the wire and in memory."""


class RaftLog:
    """The in-memory Raft log.

    `entries` are those recovered at startup, which directly follow the snapshot.
    """

    def __init__(
        self,
        base_index: int = 0,
        base_term: int = 0,
        base_quorum: QuorumRecord | None = None,
        entries: Iterable[RaftEntry] = (),
    ) -> None:
        self.base_index = base_index
        self.base_term = base_term
        self._entries: list[RaftEntry] = []
        self._sizes: list[int] = []
        self._quorums: list[tuple[int, QuorumRecord | None]] = [(base_index, base_quorum)]
        for entry in entries:
            self.append(entry)
        self.committed_index = base_index
        self.stable_index = self.written_index = self.last_index
        """The log is durable up to `stable_index`, and has been handed to the disk up to `written_index`."""
        self.truncate_from = 0
        """The index from which the next disk write must truncate the stored log, or 0 for no truncation."""
        self.restored: SnapshotReceived | None = None
        """A snapshot from the leader that the next disk write must install in place of the whole log."""

    # ---- queries ----

    @property
    def last_index(self) -> int:
        return self.base_index + len(self._entries)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.base_term

    @property
    def quorum(self) -> QuorumRecord | None:
        """The current membership configuration: the latest one in the log, whether or not it is committed."""
        return self._quorums[-1][1]

    @property
    def quorum_index(self) -> int:
        """The log index of the current membership configuration, or of the snapshot that it came from."""
        return self._quorums[-1][0]

    @property
    def committed_quorum(self) -> QuorumRecord | None:
        return self._committed_quorum()[1]

    @property
    def committed_quorum_index(self) -> int:
        return self._committed_quorum()[0]

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, or None if it is compacted or beyond the end of the log."""
        if index == self.base_index:
            return self.base_term
        position = index - self.base_index - 1
        return self._entries[position].term if 0 <= position < len(self._entries) else None

    def entry(self, index: int) -> RaftEntry:
        assert self.base_index < index <= self.last_index
        return self._entries[index - self.base_index - 1]

    def size(self, index: int) -> int:
        """Return the size in bytes of the entry at `index`, including `ENTRY_OVERHEAD_BYTES`."""
        return self._sizes[index - self.base_index - 1]

    def slice(self, first: int, last: int, max_bytes: int | None = None) -> list[RaftEntry]:
        """Return the entries from `first` to `last` inclusive that fit in `max_bytes`.

        At least one entry is returned unless the range is empty.
        """
        assert self.base_index < first
        start, end = first - self.base_index - 1, min(last, self.last_index) - self.base_index
        if max_bytes is None:
            return self._entries[start:end]
        total = 0
        for position in range(start, end):
            total += self._sizes[position]
            if total > max_bytes and position > start:
                return self._entries[start:position]
        return self._entries[start:end]

    def exceeds(self, first: int, max_bytes: int) -> bool:
        """Return whether the uncompacted entries from `first` onward exceed `max_bytes`."""
        start = max(0, first - self.base_index - 1)
        enough = max_bytes // ENTRY_OVERHEAD_BYTES + 1
        return sum(self._sizes[start : start + enough]) > max_bytes

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Return whether a log with this last entry is at least as up to date as this log.

        A candidate's log must pass this check to get this node's vote (Raft thesis 3.6.1).
        """
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def last_not_after(self, index: int, term: int) -> tuple[int, int]:
        """Return the index and term of the last entry at or before `index` whose term is at most `term`.

        This finds where two logs may still agree: if another log has `term` at `index`, no later entry of
        this log can match it (Raft thesis 3.5). Returns the snapshot's last entry if there is no such entry.
        """
        end = max(0, min(index, self.last_index) - self.base_index)
        count = bisect_right(self._entries, term, hi=end, key=lambda entry: entry.term)
        found = self.base_index + count
        return found, self._entries[count - 1].term if count else self.base_term

    # ---- changes ----

    def append(self, entry: RaftEntry) -> None:
        if entry.index != self.last_index + 1 or entry.term < max(1, self.last_term):
            end = f"{self.last_index} of term {self.last_term}"
            raise RaftInvariantError(f"entry {entry.index} of term {entry.term} cannot follow {end}")
        self._entries.append(entry)
        self._sizes.append(len(entry.data) + ENTRY_OVERHEAD_BYTES)
        if entry.HasField("quorum"):
            self._quorums.append((entry.index, entry.quorum))

    def truncate(self, first: int) -> None:
        """Drop entries from `first` on. Raises RaftInvariantError if any is committed (Raft thesis 3.5)."""
        if first <= self.committed_index:
            raise RaftInvariantError(
                f"entry {first} would be dropped, but {self.committed_index} is committed"
            )
        del self._entries[first - self.base_index - 1 :]
        del self._sizes[first - self.base_index - 1 :]
        while self._quorums[-1][0] >= first:
            self._quorums.pop()
        if first <= self.written_index:
            self.truncate_from = min(first, self.truncate_from or first)
            self.written_index = first - 1
            self.stable_index = min(self.stable_index, first - 1)

    def commit_to(self, index: int) -> None:
        """Advance the commit index to `index`. It never decreases."""
        if index > self.last_index:
            raise LostEntriesError(
                f"entry {index} is committed, but this log ends at {self.last_index}: entries have been lost"
            )
        self.committed_index = max(self.committed_index, index)

    def compact(self, index: int) -> None:
        """Drop the entries up to `index`, which a snapshot covers."""
        assert self.base_index <= index <= min(self.committed_index, self.stable_index)
        self.base_term, dropped = self._term_of_known(index), index - self.base_index
        del self._entries[:dropped]
        del self._sizes[:dropped]
        while len(self._quorums) > 1 and self._quorums[1][0] <= index:
            self._quorums.pop(0)
        self.base_index = index

    def restore(self, snapshot: SnapshotReceived) -> None:
        """Replace the whole log with a snapshot."""
        assert snapshot.index > self.committed_index
        self._entries, self._sizes = [], []
        quorum = snapshot.quorum if snapshot.HasField("quorum") else None
        self._quorums = [(snapshot.index, quorum)]
        self.base_index = self.committed_index = snapshot.index
        self.base_term = snapshot.last_term
        self.stable_index = self.written_index = snapshot.index
        self.truncate_from = 0
        self.restored = snapshot

    # ---- persistence ----

    def unwritten(self) -> list[RaftEntry]:
        """Return the entries that no disk write includes yet. Each entry is returned only once."""
        entries = self.slice(self.written_index + 1, self.last_index)
        self.written_index = self.last_index
        return entries

    def written(self, last_index: int) -> None:
        """Mark the log durable up to `last_index`, except for entries truncated during the write."""
        self.stable_index = max(self.stable_index, min(last_index, self.written_index))

    def _term_of_known(self, index: int) -> int:
        term = self.term_at(index)
        assert term is not None
        return term

    def _committed_quorum(self) -> tuple[int, QuorumRecord | None]:
        return next(each for each in reversed(self._quorums) if each[0] <= self.committed_index)
