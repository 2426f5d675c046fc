"""Remembers the transactions of this process that have not committed, beyond the life of their producers.

A transaction that ends before the program has named its consumer cannot rewind that consumer. If the program
then replaces its producer, only this record shows that the consumer may have read past aborted input.
"""

from __future__ import annotations

from itertools import count
from threading import Lock
from typing import NamedTuple

next_serial = count().__next__
"""Returns a number that orders the reads and the transactions of a process, whose clients may have different
clocks."""

_MAX_IDS = 1_000


class Unfinished(NamedTuple):
    """The serial numbers of a transactional id's last abort, and of the start of its open transaction. Each
    is -1 if there is none."""

    aborted: int = -1
    open: int = -1


class UnfinishedTransactions:
    """The `Unfinished` of the most recently used transactional ids. It is thread-safe."""

    def __init__(self) -> None:
        self.last_abort = -1
        """The serial number of the last abort by any producer."""
        self._by_id: dict[str, Unfinished] = {}
        self._lock = Lock()

    def of(self, transactional_id: str) -> Unfinished:
        return self._by_id.get(transactional_id, Unfinished())

    def last_open(self, *, besides: str) -> int:
        """Return the serial number of the newest open transaction of any other id, or -1."""
        with self._lock:
            return max((each.open for name, each in self._by_id.items() if name != besides), default=-1)

    def began(self, transactional_id: str) -> None:
        """Record that a transaction has begun, which aborts one that an earlier producer has left open."""
        self._set(transactional_id, Unfinished(max(self.of(transactional_id)), next_serial()))

    def committed(self, transactional_id: str) -> None:
        self._set(transactional_id, Unfinished(self.of(transactional_id).aborted))

    def aborted(self, transactional_id: str) -> None:
        self.last_abort = next_serial()
        self._set(transactional_id, Unfinished(self.last_abort))

    def _set(self, transactional_id: str, unfinished: Unfinished) -> None:
        with self._lock:
            self._by_id.pop(transactional_id, None)
            self._by_id[transactional_id] = unfinished
            if len(self._by_id) > _MAX_IDS:
                del self._by_id[next(iter(self._by_id))]


UNFINISHED = UnfinishedTransactions()
