"""Runs the replication connection in COPY BOTH mode, through psycopg's low-level libpq wrapper, because
psycopg has no other support for that mode.
"""

from __future__ import annotations

import asyncio
from collections import deque

import psycopg
from psycopg.pq import ExecStatus

from streamkeep.connect import Unavailable
from streamkeep.connect.connectors.postgres.database import Database
from streamkeep.connect.connectors.postgres.decoding.pgoutput import format_lsn, status_update
from streamkeep.connect.connectors.postgres.settings import Names, quote
from streamkeep_common.limits import MIB
from streamkeep_common.seams import Clock

_RECEIVE_BYTES = MIB // 4


class ReplicationStream:
    """Receives replication messages from PostgreSQL. It reads only on demand, which provides backpressure."""

    def __init__(self, replication: Database, clock: Clock) -> None:
        self.received: deque[bytes] = deque()
        self._libpq = replication.connection.pgconn
        self._socket = self._libpq.socket
        self._clock = clock
        self._readable = asyncio.Event()
        self._is_waiting = False
        self._has_started = False
        self._failure: BaseException | None = None

    async def start(self, names: Names, lsn: int) -> None:
        self._raise_failure()
        self._has_started = True
        publication = quote(names.publication).replace("'", "''")
        options = f"proto_version '1', publication_names '{publication}'"
        self._libpq.send_query(
            f"START_REPLICATION SLOT {quote(names.slot)} LOGICAL {format_lsn(lsn)} ({options})".encode()
        )
        while self._libpq.is_busy():
            await self._wait()
        result = self._libpq.get_result()
        if result is None or result.status != ExecStatus.COPY_BOTH:
            raise _ended(result)

    async def receive(self) -> None:
        """Wait until `received` holds at least one message."""
        await asyncio.sleep(0)
        self._raise_failure()
        while not self.received and not self._read_available():
            await self._wait()

    def confirm(self, lsn: int) -> None:
        """Tell PostgreSQL that it may discard the WAL before `lsn`. This also serves as a heartbeat."""
        self._raise_failure()
        self._libpq.put_copy_data(status_update(lsn, self._clock.now_ms()))
        self._libpq.flush()

    def abort(self, failure: BaseException) -> None:
        """Make later calls raise `failure`, and disconnect immediately if the stream has started. Until then,
        a query may be waiting on the same connection."""
        # PostgreSQL cannot shut down while a replication client is connected.
        if self._failure is None:
            self._stop_waiting()
            self._failure = failure
            if self._has_started:
                self._libpq.finish()

    def _read_available(self) -> int:
        total = 0
        while total < _RECEIVE_BYTES:
            size, data = self._libpq.get_copy_data(1)
            if size == 0:
                self._libpq.consume_input()
                size, data = self._libpq.get_copy_data(1)
            if size == 0:
                break
            if size < 0:
                raise _ended(None if self._libpq.is_busy() else self._libpq.get_result())
            self.received.append(bytes(data))
            total += size
        return total

    async def _wait(self) -> None:
        self._readable.clear()
        self._is_waiting = True
        asyncio.get_running_loop().add_reader(self._socket, self._readable.set)
        try:
            await self._readable.wait()
        finally:
            self._stop_waiting()
        self._raise_failure()
        self._libpq.consume_input()

    def _stop_waiting(self) -> None:
        # Remove the reader only once: after the socket is closed, another connection may reuse its number.
        if self._is_waiting:
            self._is_waiting = False
            asyncio.get_running_loop().remove_reader(self._socket)
            self._readable.set()

    def _raise_failure(self) -> None:
        if self._failure is not None:
            raise self._failure


def _ended(result: psycopg.pq.abc.PGresult | None) -> Unavailable:
    reason = result.error_message.decode(errors="replace").strip() if result else ""
    return Unavailable(f"PostgreSQL ended the replication stream: {reason or 'it is shutting down'}")
