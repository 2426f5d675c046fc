"""Where records wait between the thread that sends them and the loop, and where threads wait for room.

Threads append, the loop takes everything at once. The loop is woken for the first record only: while there is
something to take it comes back by itself (see `Pump`).
"""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress
from typing import TypeVar

from streamkeep.blocking.delivery import Delivery, delivery_of
from streamkeep.blocking.latch import Latch
from streamkeep.blocking.portal import PORTAL
from streamkeep.blocking.staged_records import (
    Columns,
    Row,
    StagedColumns,
    StagedRecords,
    StagedRows,
    StagedValues,
)
from streamkeep.producer.batch import ENTRY_OVERHEAD_BYTES
from streamkeep.producer.interceptors import Passage
from streamkeep_common.errors import BufferFullError, ClosedError, InvalidTransactionStateError
from streamkeep_common.limits import KIB

H = TypeVar("H", bound=StagedRecords)

_OUTSIDE = "a record was sent outside a transaction"
_ORDINARY_BYTES = 64 * KIB
_PLAIN: tuple[None, None, None, None] = (None, None, None, None)


class Staging:
    """Of one producer. At most `limit_bytes` wait in it, or one record that is larger."""

    def __init__(self, limit_bytes: int, *, is_paused: bool = False) -> None:
        self._is_paused = is_paused
        """The producer has a transactional id and no open transaction."""
        self.wanted = asyncio.Event()
        """For the loop: there is something to take, or somebody waits for what was staged."""
        self.partitions: dict[str, int] = {}
        """How many each topic has that was used before, as last heard; without one that is gone."""
        self._limit_bytes = limit_bytes
        self._queue: list[StagedRecords] = []
        self._plain: dict[str, StagedValues] = {}
        self._rows: dict[str, StagedRows] = {}
        """By topic, the last of it in the queue, to which its next record is added; in one of the two."""
        self._staged_bytes = 0
        self._is_asleep = True
        self._pauses = 0
        self._closed = ""
        self._lock = threading.RLock()
        self._guard = threading.Condition(self._lock)
        PORTAL.guard(self._guard)
        self._waiting: list[Latch] = []
        """Threads that want to look whether there is room, when something has changed."""

    # --- threads that send ---

    def add_plain(self, topic: str, value: bytes) -> Delivery | None:
        """The short way, for a record with nothing but a value. None where `add` has to look.

        `with` would cost as much as all the rest. Ctrl-C may strike before the lock is taken and after it is
        given back: an RLock knows whose it is, and refuses to be given back by others.
        """
        size = len(value) + ENTRY_OVERHEAD_BYTES
        delivery = None
        try:
            self._lock.acquire()
            staged = self._plain.get(topic)
            staged_bytes = self._staged_bytes + size
            if staged is not None and staged_bytes <= self._limit_bytes:
                self._staged_bytes = staged_bytes
                values = staged.values
                values.append(value)
                delivery = Delivery()  # as `delivery_of`
                delivery._staged = staged
                delivery._index = len(values) - 1
            self._lock.release()
        except BaseException:
            with suppress(RuntimeError):
                self._lock.release()
            raise
        return delivery

    def add_keyed(self, topic: str, value: bytes, key: bytes) -> Delivery | None:
        """The short way, for a record with a value and a key."""
        size = len(value) + len(key) + 2 * ENTRY_OVERHEAD_BYTES
        with self._lock:
            staged = self._rows.get(topic)
            staged_bytes = self._staged_bytes + size
            if staged is None or staged_bytes > self._limit_bytes:
                return None
            self._staged_bytes = staged_bytes
            rows = staged.rows
            rows.append((value, key, None, None, None))
            return delivery_of(staged, len(rows) - 1)

    def add(
        self, topic: str, row: Row, size: int, *, waits: bool, passage: Passage | None = None
    ) -> Delivery:
        """A record of `size` bytes. Waits for room, or raises BufferFullError; ClosedError; RuntimeError
        where waiting would be for ever."""
        pauses = self._pauses
        while True:
            with self._lock:
                self.check_open()
                if self._is_paused or self._pauses != pauses:
                    raise InvalidTransactionStateError(_OUTSIDE)
                if not self._staged_bytes or self._staged_bytes + size <= self._limit_bytes:
                    return self._add(topic, row, size, passage)
                if not waits:
                    raise BufferFullError(f"{self._staged_bytes} bytes wait to be taken over")
                PORTAL.check_may_wait()
                change = Latch()
                self._waiting.append(change)
            PORTAL.check_interrupts_nobody()
            PORTAL.post(self.wanted.set)
            change.wait()

    def _add(self, topic: str, row: Row, size: int, passage: Passage | None) -> Delivery:
        self._wake()
        self._staged_bytes += size
        staged, index = self._append(topic, row)
        if passage is not None:
            staged.passages.append((index, passage))
        return delivery_of(staged, index)

    def add_columns(self, topic: str, columns: Columns) -> StagedColumns:
        """What `send_many` was given, behind what is there. Does not wait for room."""
        with self._lock:
            self.check_open()
            if self._is_paused:
                raise InvalidTransactionStateError(_OUTSIDE)
            return self._enqueue(StagedColumns(topic, self.wanted, columns))

    def mark(self) -> StagedRecords:
        """What comes to its turn behind all that is there."""
        return self._enqueue(StagedRecords("", self.wanted))

    def has_room(self) -> bool:
        """For an ordinary record."""
        return self._staged_bytes + min(_ORDINARY_BYTES, self._limit_bytes) <= self._limit_bytes

    def _append(self, topic: str, row: Row) -> tuple[StagedRecords, int]:
        if row[1:] == _PLAIN and topic not in self._rows:
            plain = self._plain.get(topic)
            if plain is None:
                plain = self._plain[topic] = self._queued(StagedValues(topic, self.wanted))
            plain.values.append(row[0])
            return plain, len(plain.values) - 1
        self._plain.pop(topic, None)
        other = self._rows.get(topic)
        if other is None:
            other = self._rows[topic] = self._queued(StagedRows(topic, self.wanted))
        other.rows.append(row)
        return other, len(other.rows) - 1

    def _enqueue(self, staged: H) -> H:
        """Behind all that is there, and before all that comes."""
        with self._lock:
            self.check_open()
            self._wake()
            self._plain.pop(staged.topic, None)
            self._rows.pop(staged.topic, None)
            return self._queued(staged)

    def _queued(self, staged: H) -> H:
        self._queue.append(staged)
        return staged

    def _wake(self) -> None:
        """Woken too often does no harm, woken too seldom would: the order stands against Ctrl-C."""
        if self._is_asleep:
            PORTAL.post(self.wanted.set)
            self._is_asleep = False

    def check_open(self) -> None:
        """RuntimeError if there is no loop any more, ClosedError after `close`."""
        if PORTAL.lost:
            raise RuntimeError(PORTAL.lost)
        if self._closed:
            raise ClosedError(self._closed)

    @property
    def used_bytes(self) -> int:
        return self._staged_bytes

    # --- the loop ---

    @property
    def is_closed(self) -> bool:
        return bool(self._closed)

    @property
    def is_empty(self) -> bool:
        return not self._queue

    def take(self) -> list[StagedRecords]:
        """All that is there. Who finds nothing is woken when there is something again."""
        with self._lock:
            taken, self._queue = self._queue, []
            self._plain, self._rows = {}, {}
            self._staged_bytes = 0
            self._is_asleep = not taken
            self._have_all_look()
        return taken

    def pause(self) -> None:
        """A transaction ends: records are refused until `resume`, and so are those that wait for room."""
        with self._lock:
            self._is_paused = True
            self._pauses += 1
            self._plain, self._rows = {}, {}
            self._have_all_look()

    def resume(self) -> None:
        self._is_paused = False

    def close(self, reason: str) -> None:
        """Nothing more is added, and nobody waits for room; what is there can still be taken."""
        with self._lock:
            self._closed = self._closed or reason
            self._plain, self._rows = {}, {}
            self._have_all_look()

    def _have_all_look(self) -> None:
        waiting, self._waiting = self._waiting, []
        for change in waiting:
            change.open()

    def forget(self) -> None:
        """In the child of a fork: whoever held the lock is not there any more."""
        self._lock = threading.RLock()
        self._guard = threading.Condition(self._lock)
        self._waiting = []
        self._plain, self._rows = {}, {}
