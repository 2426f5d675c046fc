"""Connections to PostgreSQL that give up on a silent server.

TCP's keepalives notice only a machine that has vanished. A hung server or proxy still acknowledges them, and
libpq has no timeout for a response.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import Any, TypeVar

import psycopg
from psycopg.abc import PQGen

from streamkeep_common.seams.real.clock import RealClock

T = TypeVar("T")

# A backend that waits for its client has finished, and the bytes between the two are what is stuck.
_IS_AT_WORK = """
select 1 from pg_stat_activity
where pid = %s and usename = session_user and state = 'active' and wait_event_type is distinct from 'Client'
"""


class SilentServerError(psycopg.OperationalError):
    """The server has neither sent nor taken a byte for too long. The connection is closed."""


class LimitedConnection(psycopg.Connection[Any]):
    silence_limit_s: float | None = None
    connect_again: Callable[[], LimitedConnection] | None = None
    """Opens a second connection, over which a silent server is asked whether it is only slow."""

    def wait(self, gen: PQGen[T], *arguments: Any, **options: Any) -> T:
        try:
            return super().wait(_limited(gen, self, self._is_at_work), *arguments, **options)
        except SilentServerError:
            self.pgconn.finish()
            raise

    def _is_at_work(self) -> bool:
        """Return whether the server says that it is still running this connection's statement.

        A statement that is given up is repeated, so one with a slow trigger would never finish. A pooler
        invents its clients' process ids, so behind one the answer is no.
        """
        if self.connect_again is None:
            return False
        try:
            with closing(self.connect_again()) as other:
                other.silence_limit_s = self.silence_limit_s
                return other.execute(_IS_AT_WORK, [self.pgconn.backend_pid]).fetchone() is not None
        except psycopg.Error:  # The caller reports the silence.
            return False


class LimitedAsyncConnection(psycopg.AsyncConnection[Any]):
    silence_limit_s: float | None = None

    async def wait(self, gen: PQGen[T], *arguments: Any, **options: Any) -> T:
        try:
            return await super().wait(_limited(gen, self), *arguments, **options)
        except SilentServerError:
            self.pgconn.finish()
            raise


def _limited(
    operation: PQGen[T],
    connection: LimitedConnection | LimitedAsyncConnection,
    is_at_work: Callable[[], bool] = lambda: False,
) -> PQGen[T]:
    """Pass on the steps of one of psycopg's operations. Each yields what it waits for, and is resumed when
    the socket is ready, or with 0 after a short time in which it was not. The limit may be set meanwhile."""
    clock = RealClock()
    try:
        awaited, since_s = next(operation), clock.monotonic()
        while True:
            ready = yield awaited
            limit_s = connection.silence_limit_s
            if not ready and limit_s is not None and clock.monotonic() - since_s > limit_s:
                if not is_at_work():
                    raise SilentServerError(f"the server was silent for {limit_s:g} s")
                since_s = clock.monotonic()
            awaited = operation.send(ready)
            if ready:
                since_s = clock.monotonic()
    except StopIteration as end:
        result: T = end.value
        return result
