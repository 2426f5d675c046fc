"""Answers the probes by which brokers test their links to this server."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from streamkeep_common.seams import ServerStream
from streamkeep_common.seams.running_time import TICK_S
from streamkeep_proto.v1.vitals_pb2 import Echo, Route

LAG_SAMPLES = 20
IDLE_S = 600.0
"""A stream without probes ends after this long. Brokers probe more often even in the largest cluster."""


class Echoes:
    """Serves probe streams, and tracks the lag of the event loop, which excuses late answers.

    `is_in_doubt` tells whether this server is a broker without a working session, and `cannot_connect`
    whether it is one that fails to open new connections.
    """

    def __init__(
        self,
        is_in_doubt: Callable[[], bool] = lambda: False,
        cannot_connect: Callable[[], bool] = lambda: False,
    ) -> None:
        self._is_in_doubt, self._cannot_connect = is_in_doubt, cannot_connect
        self._lags_s: deque[float] = deque(maxlen=LAG_SAMPLES)
        self._due_at = math.inf
        self._streams: dict[asyncio.Timeout, None] = {}
        self._is_closed = False

    @property
    def lag_s(self) -> float:
        """By how much the event loop's latest timers were late, in total, including an overdue one."""
        return sum(self._lags_s) + max(0.0, asyncio.get_running_loop().time() - self._due_at)

    def lagged(self, seconds: float) -> None:
        """Record by how much a timer of the `RunningClock` was late."""
        self._lags_s.append(seconds)
        self._due_at = asyncio.get_running_loop().time() + TICK_S

    async def answer(self, route: Route.ValueType, stream: ServerStream[Echo, Echo]) -> None:
        """Answer each probe on a stream that has arrived by this route."""
        with suppress(TimeoutError):
            async with asyncio.timeout(IDLE_S) as timeout:
                self._streams[timeout] = None
                try:
                    while not self._is_closed and (probe := await stream.receive()) is not None:
                        if not self._is_closed:
                            timeout.reschedule(asyncio.get_running_loop().time() + IDLE_S)
                        await stream.send(self._answer(probe, route))
                finally:
                    del self._streams[timeout]

    def close(self) -> None:
        """End all streams, so that they do not delay the shutdown."""
        self._is_closed = True
        for timeout in self._streams:
            if not timeout.expired():
                timeout.reschedule(asyncio.get_running_loop().time())

    def _answer(self, probe: Echo, route: Route.ValueType) -> Echo:
        lag_ms = as_uint32(1e3 * self.lag_s)
        return Echo(
            padding=probe.padding,
            route=route,
            lag_ms=lag_ms,
            in_doubt=self._is_in_doubt(),
            cannot_connect=self._cannot_connect(),
        )


def as_uint32(value: float) -> int:
    """Round a measurement up, to fit a field of the protocol."""
    return min(math.ceil(value), 2**32 - 1)
