"""Runs a long-lived stream to a broker, with one task for each direction, and detects a silent broker.

A suspended process keeps its connections open, so silence is a better sign of failure than a broken stream.
Brokers send a heartbeat on every idle stream at least every 500 ms, unless the previous heartbeat announced a
longer pause.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Protocol, TypeVar

from google.protobuf.message import Message

from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError, UnavailableError, UnknownServerError, from_rpc
from streamkeep_common.retry import RetryPolicy
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import ClientStream, RpcError, Status
from streamkeep_common.seams.receiving import receive_each
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_common.tasks import cancel_and_wait, start_task

SILENCE_S = 1.0
"""A broker that is silent for this long may have lost leadership, so the client refreshes its metadata."""

STILL_SILENT_S = 0.5
"""The metadata refresh interval while a broker stays silent, since a new leader is expected soon."""

FORGOTTEN_S = 3.0
"""A direct connection that has worked is replaced after this much silence. A firewall may have forgotten it,
and then a new one works at once.
"""

UNCONFIRMED_REFRESH_S = 1.0
"""How often to refresh the metadata while a broker reports that it cannot confirm that it still leads a
partition.
"""

_BROKEN = (Status.INTERNAL, Status.UNKNOWN)
"""The statuses with which gRPC and proxies report some broken connections. They are converted to a retriable
error, so that the stream is reopened.
"""

RECONNECT = RetryPolicy(first_wait_ms=20, max_wait_ms=80)
"""The backoff before a stream is reopened. The client never stops reconnecting, so the policy's retry budget
does not apply. The waits are short because attempts are cheap, and each failed one triggers a metadata
refresh that may find a new leader.
"""

_logger = get_logger(__name__)

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)
Q_co = TypeVar("Q_co", bound=Message, covariant=True)
R_contra = TypeVar("R_contra", bound=Message, contravariant=True)

Pause = Callable[[], Awaitable[None]]
"""Waits until a stream may receive again. It is not called if the stream ends first."""


class StreamHandler(Protocol[Q_co, R_contra]):
    """Produces the requests of a stream and handles its responses."""

    async def send_loop(self, stream: ClientStream[Q_co, R_contra]) -> None:
        """Send messages until cancelled."""
        ...

    def on_message(self, message: R_contra) -> Pause | None:
        """Handle one received message, possibly outside any task."""
        ...

    def on_silence(self) -> None:
        """Called after SILENCE_S without a message, then every STILL_SILENT_S until one arrives."""
        ...


async def run_stream(
    name: str, open_stream: Callable[[], Awaitable[ClientStream[Q, R]]], handler: StreamHandler[Q, R]
) -> StreamkeepError:
    """Open a stream to a broker, send and receive on it through `handler`, and return the error that ended it
    or kept it from opening.

    `name` identifies the stream in the log. Even an unexpected exception is logged and returned as an error,
    because the senders and readers that depend on the stream would otherwise wait forever.
    """
    try:
        return await exchange(await open_stream(), handler)
    except RpcError as error:
        return from_rpc(error)
    except StreamkeepError as error:
        return error
    except Exception:
        _logger.exception("%s failed unexpectedly", name)
        return UnknownServerError("unexpected error; see the client's log")


async def exchange(stream: ClientStream[Q, R], handler: StreamHandler[Q, R]) -> StreamkeepError:
    """Send and receive on an open stream through `handler`, and return the error that ended the stream."""
    sending = start_task(_catch(lambda: handler.send_loop(stream)))
    receiving = start_task(_catch(lambda: _receive_loop(stream, handler)))
    try:
        done, _ = await asyncio.wait((sending, receiving), return_when=asyncio.FIRST_COMPLETED)
        return next(task.result() for task in (receiving, sending) if task in done)
    finally:
        stream.cancel()
        await cancel_and_wait(sending, receiving)


async def _receive_loop(stream: ClientStream[Q, R], handler: StreamHandler[Q, R]) -> None:
    patience_s = SILENCE_S
    while True:
        try:
            async with RunningTimeout(patience_s) as timeout:
                await receive_each(stream, partial(_take, handler, timeout))
                return
        except TimeoutError:
            patience_s = STILL_SILENT_S
            handler.on_silence()


def _take(handler: StreamHandler[Q, R], timeout: RunningTimeout, message: R) -> Awaitable[None] | None:
    timeout.restart(SILENCE_S)
    pause = handler.on_message(message)
    return None if pause is None else _wait_out(pause, timeout)


async def _wait_out(pause: Pause, timeout: RunningTimeout) -> None:
    timeout.pause()
    await pause()
    timeout.restart(SILENCE_S)


async def _catch(direction: Callable[[], Awaitable[None]]) -> StreamkeepError:
    """Run the sending or the receiving half of a stream, and return the error that ended it.

    `direction` is a function, not a coroutine object. Otherwise a task that is cancelled before it starts
    would leave a coroutine that is never awaited.
    """
    try:
        await direction()
    except RpcError as error:
        if error.status in _BROKEN:
            return UnavailableError(error.detail)
        return from_rpc(error)
    return UnavailableError("the broker ended the stream")


class Silence:
    """Measures how long `broker` has sent no byte on one stream, and fails the stream after `dead_s`.

    By default, the limit is FORGOTTEN_S, and applies only once the transport has counted a byte. That spares
    a stream that is still connecting, and one over gRPC, where a slow message looks like silence and a new
    stream would use the same connection.
    """

    def __init__(self, broker: object, dead_s: float | None = None) -> None:
        self.calls = 0
        """How often `extend` has been called since the last sign of life."""
        self._broker = broker
        self._dead_s = dead_s
        self._received_bytes = 0

    def end(self) -> None:
        """Call this for every message."""
        self.calls = 0

    def extend(self, received_bytes: int) -> None:
        """Call this from `on_silence`, with the stream's count. Raises UnavailableError at the limit."""
        if received_bytes != self._received_bytes:  # A large message may be arriving slowly.
            self.calls = 0
        dead_s = self._dead_s or (FORGOTTEN_S if received_bytes else math.inf)
        if SILENCE_S + self.calls * STILL_SILENT_S >= dead_s:
            raise UnavailableError(f"broker {self._broker} sent nothing for {dead_s:g} s")
        self.calls, self._received_bytes = self.calls + 1, received_bytes


class LeadershipChecks:
    """Rate-limits the metadata refreshes that the client makes while a broker reports that it cannot confirm
    that it still leads a partition.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._silent_until_s = 0.0

    def is_due(self) -> bool:
        """Return whether it is time to refresh the metadata, to check whether a partition has a new leader.
        This rate-limits the refreshes: it returns True at most once every UNCONFIRMED_REFRESH_S seconds.
        """
        now_s = self._clock.monotonic()
        if now_s < self._silent_until_s:
            return False
        self._silent_until_s = now_s + UNCONFIRMED_REFRESH_S
        return True
