"""Keeps testing one route to one server, with messages that are larger than any packet."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from typing import NamedTuple

from streamkeep_common import methods
from streamkeep_common.image.set_aside import FORGIVING, LATE_S
from streamkeep_common.seams import ClientStream, Clock, Network, RpcError, Status
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.vitals_pb2 import CALL_ROUTE, METADATA_ROUTE, RECORD_ROUTE, Echo, Route

PROBE = Echo(padding=bytes(10_000)).SerializeToString()
"""More than a jumbo frame holds."""

OPEN_S, MAX_OPEN_S = 3.5, 5.0
"""How long a new connection may take to answer: at first, and after one has timed out."""
MAX_WAS_LATE_S = 2.0
RETRY_S = 0.25
RENEW_PROBES = 60
"""A connection is replaced after this many probes, because a firewall may refuse only new ones."""
MAX_EXCUSED_S = 4.0
"""The most that lag adds to the pause between probes, so that they do not add to an overload."""

_METHODS = {
    RECORD_ROUTE: methods.PROBE_RECORDS,
    CALL_ROUTE: methods.PROBE_CALLS,
    METADATA_ROUTE: methods.PROBE_COORDINATOR,
}

_logger = logging.getLogger(__name__)


class Surroundings(NamedTuple):
    """What all probes of a broker share. `clock` shows running time."""

    network: Network
    clock: Clock
    interval_s: Callable[[], float]
    lag_s: Callable[[], float]


class Probe:
    """Probes one server by one route. `answer` is the latest one, without its padding.

    A silent connection is soon replaced, as replication's are. A wait therefore goes on only while new
    connections fail too.
    """

    def __init__(self, address: str, route: Route.ValueType, surroundings: Surroundings) -> None:
        self.address, self.route = address, route
        self.answer: Echo | None = None
        self.answered_at = -math.inf
        self._network, self._clock, self._interval_s, self._own_lag_s = surroundings
        self._asked_at: float | None = None
        self._was_late_s = self._round_trip_s = 0.0
        self._open_s = OPEN_S
        self._renewal = AutoResetEvent()
        self._is_renewing = False
        self.lost_connection = False
        """Set when a connection that had worked goes silent. Others to that server have probably too."""

    @property
    def waiting_s(self) -> float:
        """How long an answer has been awaited, beyond what opening a connection over this distance takes."""
        return 0.0 if self._asked_at is None else max(0.0, self._clock.monotonic() - self._asked_at)

    @property
    def was_late_s(self) -> float:
        """By how much the recent answers were late."""
        return max(0.0, self._was_late_s - FORGIVING * (self._clock.monotonic() - self.answered_at))

    def forgive(self) -> None:
        """Forget all lateness so far, and allow for opening a connection."""
        self._was_late_s = 0.0
        if self._asked_at is not None:
            self._asked_at = self._clock.monotonic() + OPEN_S

    def renew(self) -> None:
        """Probe now, and again on a new connection, unless an answer is awaited already."""
        if self._asked_at is None:
            self._is_renewing = True
            self._renewal.set()

    async def run(self, delay_s: float) -> None:
        """Probe until cancelled, beginning after `delay_s`."""
        await self._renewal.wait(delay_s)
        while True:
            channel = self._network.dial(self.address)
            try:
                await self._use(channel.open(_METHODS[self.route]))
                continue
            except (RpcError, TimeoutError) as error:
                _logger.debug("a probe of %s failed: %r", self.address, error)
                is_refused = isinstance(error, RpcError)
            finally:
                await channel.close()
            if is_refused:
                await self._clock.sleep(RETRY_S * self._interval_s())

    async def _use(self, stream: ClientStream[Echo, Echo]) -> None:
        """Probe on a new stream, until it is due for renewal."""
        # Finding the record port, and the handshakes of TCP and TLS, take about this many round trips.
        opening_s = 8 * self._round_trip_s
        patience_s, self._open_s, self._is_renewing = self._open_s, MAX_OPEN_S, False
        await self._exchange(stream, patience_s + opening_s, excused_s=min(opening_s, MAX_OPEN_S))
        self._open_s = OPEN_S
        for _ in range(RENEW_PROBES):
            await self._renewal.wait(self._interval_s() + min(self._lag_s, MAX_EXCUSED_S))
            began_s = self._clock.monotonic()
            try:
                await self._exchange(stream, LATE_S + 3 * self._round_trip_s)
            except TimeoutError:
                self.lost_connection = True
                raise
            took_s = self._clock.monotonic() - began_s
            self._round_trip_s = min(took_s, self._round_trip_s + 0.1)  # one late answer proves no distance
            if self._is_renewing:
                return

    async def _exchange(
        self, stream: ClientStream[Echo, Echo], patience_s: float, *, excused_s: float = 0.0
    ) -> None:
        if self._asked_at is None:
            self._asked_at = self._clock.monotonic() + excused_s
        async with RunningTimeout(patience_s + self._lag_s):
            await stream.send(PROBE)
            answer = await stream.receive()
        if answer is None:
            raise RpcError(Status.UNAVAILABLE, "the server is stopping")
        is_first = self.answer is None
        self.answer = Echo(route=answer.route, lag_ms=answer.lag_ms, in_doubt=answer.in_doubt)
        late_s = 0.0 if is_first else max(0.0, self.waiting_s - LATE_S - self._lag_s)
        self._was_late_s = min(self.was_late_s + late_s, MAX_WAS_LATE_S)
        self.answered_at, self._asked_at = self._clock.monotonic(), None

    @property
    def _lag_s(self) -> float:
        return self._own_lag_s() + (0.0 if self.answer is None else self.answer.lag_ms / 1000)
