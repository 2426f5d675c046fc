"""Appends to a partition of an internal topic, and delays responses until the state they reveal is stored.

A record is *stored* once it is below the high watermark. The partition's state machine applies a change in
memory as soon as it has appended the record, so a failover could still undo that change. Any response may
depend on any earlier change, and therefore waits until all earlier records are stored.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, NamedTuple, Protocol

from streamkeep_common.errors import StreamkeepError, TimedOutError

STORED_TIMEOUT_S = 4.0
"""How long a request waits for replication, which stalls while too few replicas are in sync."""

Record = tuple[bytes, bytes | None]
"""A key and its value, or None for a tombstone."""

_logger = logging.getLogger(__name__)


class ShardLog(Protocol):
    """The log of an internal topic's partition, writable while this broker leads it in one leader epoch."""

    @property
    def may_be_replaced(self) -> bool:
        """Whether this broker is cut off, and another may lead the partition by now."""
        ...

    def append(self, records: Sequence[Record]) -> asyncio.Future[int]:
        """Append the records as one batch, and return a future for the batch's base offset.

        Raises StreamkeepError if nothing was appended. The future completes once the high watermark has
        passed the batch, and futures complete in append order. If the future fails, the batch may still be in
        the log, and the next leader then replays it.
        """
        ...

    async def confirm(self) -> None:
        """Wait until all earlier appends are replicated, and confirm that this broker still leads.

        Raises StreamkeepError if either step fails.
        """
        ...


class _Waiter(NamedTuple):
    operation: int
    """The sequence number of the append or leadership check that the callbacks are waiting for."""
    on_stored: Callable[[], None]
    on_error: Callable[[StreamkeepError], None] | None


class Store:
    """Writes to one partition of an internal topic, and delays responses until the writes are replicated.

    An *operation* is an append or a check that this broker still leads the partition. A response waits for
    the latest operation, whose success implies that all earlier ones succeeded. Request handlers wait with
    `confirmed` or `wait_until_stored`. Code that must not block registers a callback with `when_stored`.
    """

    def __init__(self, log: ShardLog) -> None:
        self._log = log
        self._last_started = 0
        self._last_append = 0
        self._last_succeeded = 0
        self._has_failed = False
        self._waiters: deque[_Waiter] = deque()
        self._confirmations: set[asyncio.Future[None]] = set()
        self._closed_with: StreamkeepError | None = None

    @property
    def in_doubt(self) -> bool:
        """Whether the latest append or leadership check is still pending, or has failed."""
        return self._last_succeeded < self._last_started

    @property
    def may_be_replaced(self) -> bool:
        """Whether this broker is cut off, and another may lead the partition by now."""
        return self._log.may_be_replaced

    # --- operations ---

    def append(self, records: Sequence[Record]) -> None:
        """Append one batch. Raises StreamkeepError if nothing was appended."""
        self._track(self._log.append(records))
        self._last_append = self._last_started

    def confirm_leadership(self) -> None:
        """Delay later responses until this broker has confirmed that it still leads the partition.

        This is not needed after an append, because the acknowledgements of the in-sync replicas already prove
        leadership.
        """
        confirmation = asyncio.ensure_future(self._log.confirm())
        self._confirmations.add(confirmation)
        confirmation.add_done_callback(self._confirmations.discard)
        self._track(confirmation)

    def retry_after_failure(self) -> None:
        """Check again that this broker leads the partition, if the last such check or the last append failed.

        After a failure, responses to clients wait until a later append or check succeeds. Call this
        periodically, so that they are sent even if no new request arrives.
        """
        if self._has_failed and self.in_doubt:
            self._has_failed = False
            self.confirm_leadership()

    def close(self, error: StreamkeepError) -> None:
        """Fail all current and future waiters with `error`. Call this when leadership is lost."""
        self._closed_with = error
        waiters, self._waiters = self._waiters, deque()
        for waiter in waiters:
            if waiter.on_error is not None:
                waiter.on_error(error)
        for confirmation in self._confirmations:
            confirmation.cancel()

    # --- waiting ---

    def when_stored(
        self, on_stored: Callable[[], None], on_error: Callable[[StreamkeepError], None] | None = None
    ) -> None:
        """Call `on_stored` once all appends so far are replicated and all leadership checks have passed.

        If one of them fails, `on_error` is called instead. Without `on_error`, `on_stored` is still called
        when a later append or check succeeds. Callbacks run in registration order, and immediately if nothing
        is pending.
        """
        if self._closed_with is not None:
            if on_error is not None:
                on_error(self._closed_with)
        elif self.in_doubt or self._waiters:
            self._waiters.append(_Waiter(self._last_started, on_stored, on_error))
        else:
            on_stored()

    async def wait_until_stored(self) -> None:
        """Wait until all appends so far are replicated and any pending leadership checks have passed.

        Raises StreamkeepError on failure or timeout.
        """
        outcome: asyncio.Future[StreamkeepError | None] = asyncio.get_running_loop().create_future()

        def finish(error: StreamkeepError | None = None) -> None:
            if not outcome.done():  # The wait may have been cancelled.
                outcome.set_result(error)

        self.when_stored(finish, finish)
        try:
            async with asyncio.timeout(STORED_TIMEOUT_S):
                error = await outcome
        except TimeoutError:
            raise TimedOutError("timed out waiting for in-sync replicas") from None
        if error is not None:
            raise error

    @asynccontextmanager
    async def confirmed(self) -> AsyncIterator[None]:
        """Return a context manager for a block that reads or changes the partition's state.

        On exit, it waits until everything that the block read or wrote is replicated, and this broker has
        confirmed that it still leads the partition. It also waits if the block raises. The block itself must
        not await.
        """
        last_append = self._last_append
        try:
            yield
        finally:
            if self._last_append == last_append:
                self.confirm_leadership()
            await self.wait_until_stored()

    # --- completion ---

    def _track(self, operation: asyncio.Future[Any]) -> None:
        self._last_started += 1
        operation.add_done_callback(partial(self._finished, self._last_started))

    def _finished(self, number: int, operation: asyncio.Future[Any]) -> None:
        if operation.cancelled():
            return
        try:
            operation.result()
        except StreamkeepError as error:
            self._failed(number, error)
            return
        self._last_succeeded = max(self._last_succeeded, number)
        while self._waiters and self._waiters[0].operation <= self._last_succeeded:
            self._waiters.popleft().on_stored()

    def _failed(self, number: int, error: StreamkeepError) -> None:
        if number == self._last_append:
            _logger.info("the latest write to an internal topic may not have been replicated: %s", error)
        self._has_failed = True
        waiters, self._waiters = self._waiters, deque()
        for waiter in waiters:
            if waiter.operation <= number and waiter.on_error is not None:
                waiter.on_error(error)
            else:
                self._waiters.append(waiter)
