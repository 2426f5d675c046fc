"""Keeps testing one route to one server, with messages that are larger than any packet."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from itertools import count
from typing import NamedTuple

from streamkeep_common import methods
from streamkeep_common.image.set_aside import FORGIVING, LATE_S
from streamkeep_common.seams import Channel, ClientStream, Clock, Network, RpcError, Status
from streamkeep_common.seams.failures import Cause, cause_of
from streamkeep_common.seams.running_time import RunningTimeout, RunningTimer
from streamkeep_common.tasks import AutoResetEvent, run_halves
from streamkeep_proto.v1.vitals_pb2 import CALL_ROUTE, METADATA_ROUTE, RECORD_ROUTE, Echo, Route

PROBE = Echo(padding=bytes(10_000)).SerializeToString()
"""More than a jumbo frame holds."""

OPEN_S, MAX_OPEN_S = 3.5, 5.0
"""How long a new connection may take to answer: at first, and after one has timed out."""
MAX_WAS_LATE_S = 2.0
RETRY_S, BACK_OFF_AFTER_S = 0.25, 10.0
RENEW_PROBES = 60
"""A connection is replaced after this many probes, because a firewall may refuse only new ones."""
PROVING_PROBES = 3
"""A connection that has been silent works again after this many prompt answers in a row."""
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
    connections fail too. The old connection is probed until a new one answers, which tells a broken link from
    one on which only connecting fails.
    """

    def __init__(self, address: str, route: Route.ValueType, surroundings: Surroundings) -> None:
        self.address, self.route = address, route
        self.answer: Echo | None = None
        self.answered_at = self._settled_at = -math.inf
        self.first_answered_at = math.inf
        self._network, self._clock, self._interval_s, self._own_lag_s = surroundings
        self._asked_at: float | None = None
        self._was_late_s = self._round_trip_s = 0.0
        self._channels: list[Channel] = []
        """That of the connection in use, and that of the one that should replace it."""
        self._stream: ClientStream[Echo, Echo] | None = None
        self._unproven = 0
        """How many prompt answers the connection in use still owes for having been silent."""
        self._renewal, self._replacement = AutoResetEvent(), AutoResetEvent()
        self._is_renewing = self._is_opening = False
        self.lost_connection = False
        """Set when a silent connection has been replaced. Others to that server are probably dead too."""
        self.cause = Cause.SILENCE
        """Why an answer is awaited."""
        self.blocks_traffic = False
        """Whether other traffic to the server has failed since a new connection last answered."""

    @property
    def old_connection_works(self) -> bool:
        """Whether an answer is awaited only on a new connection."""
        return self._is_opening and self._stream is not None and not self._unproven

    @property
    def cannot_connect(self) -> bool:
        """Whether a connection works, but a new one is slow to answer."""
        return self.old_connection_works and self.waiting_s >= LATE_S / 2 + self._lag_s

    @property
    def waiting_s(self) -> float:
        """How long an answer has been awaited, beyond what opening a connection over this distance takes."""
        return 0.0 if self._asked_at is None else max(0.0, self._clock.monotonic() - self._asked_at)

    @property
    def was_late_s(self) -> float:
        """By how much the recent answers were late."""
        return max(0.0, self._was_late_s - FORGIVING * (self._clock.monotonic() - self._settled_at))

    def forgive(self) -> None:
        """Forget all lateness so far, and allow for opening a connection."""
        self._was_late_s = 0.0
        if self._asked_at is not None:
            self._asked_at = self._clock.monotonic() + OPEN_S

    def renew(self, *, blocks_traffic: bool = False) -> None:
        """Probe now, and again on a new connection, unless one is being opened already."""
        self.blocks_traffic |= blocks_traffic
        if not self._is_opening:
            self._is_renewing = True
            self._renewal.set()

    async def run(self, delay_s: float) -> None:
        """Probe until cancelled, beginning after `delay_s`."""
        await self._renewal.wait(delay_s)
        try:
            self._adopt(await self._open(), was_late=False)
            while True:
                self._adopt(await self._use_until_replaced(), was_late=not self.old_connection_works)
                await self._channels.pop(0).close()
        finally:
            self._stream = None
            while self._channels:
                await self._channels.pop().close()

    async def _use_until_replaced(self) -> ClientStream[Echo, Echo]:
        """Return the stream of the next connection, once that has answered."""
        self._replacement = AutoResetEvent()
        opened = []

        async def replace() -> None:
            await self._replacement.wait()
            opened.append(await self._open())

        await run_halves(self._use(), replace())
        return opened[0]

    async def _use(self) -> None:
        """Probe on the connection in use until it breaks, and ask for a new one when that is due."""
        assert self._stream is not None and len(self._channels) == 1, "a replaced connection is closed"
        try:
            for number in count(1):
                await self._renewal.wait(self._interval_s() + min(self._lag_s, MAX_EXCUSED_S))
                await self._probe(self._stream)
                if self._is_renewing or number == RENEW_PROBES:
                    self._replacement.set()
        except RpcError as error:
            _logger.debug("a probe's connection to %s broke: %r", self.address, error)
            self._stream = None
            self._replacement.set()

    async def _probe(self, stream: ClientStream[Echo, Echo]) -> None:
        began_s = self._clock.monotonic()
        self._begin_wait(began_s)
        timer = RunningTimer(LATE_S + 3 * self._round_trip_s + self._lag_s, self._fell_silent)
        try:
            await self._exchange(stream)
        finally:
            timer.cancel()
        self._unproven = max(0, self._unproven - 1)
        if not self._is_opening:
            took_s = self._clock.monotonic() - began_s
            self._round_trip_s = min(took_s, self._round_trip_s + 0.1)  # one late answer proves no distance
            self._end_wait(counts=True)

    def _fell_silent(self) -> None:
        self._unproven = 1 + PROVING_PROBES  # the late answer proves nothing
        self._replacement.set()

    async def _open(self) -> ClientStream[Echo, Echo]:
        """Dial until a new connection answers, and return its stream."""
        # Finding the record port, and the handshakes of TCP and TLS, take about this many round trips.
        opening_s, patience_s = 8 * self._round_trip_s, OPEN_S
        self._is_opening = True
        self._begin_wait(self._clock.monotonic() + min(opening_s, MAX_OPEN_S))
        while True:
            self._channels.append(self._network.dial(self.address))
            try:
                stream = self._channels[-1].open(_METHODS[self.route])
                async with RunningTimeout(patience_s + opening_s + self._lag_s):
                    await self._exchange(stream)
                return stream
            except (RpcError, TimeoutError) as error:
                _logger.debug("a probe of %s failed: %r", self.address, error)
                self.cause, patience_s, is_refused = cause_of(error), MAX_OPEN_S, isinstance(error, RpcError)
            await self._channels.pop().close()
            if is_refused:
                share = RETRY_S if self.waiting_s < BACK_OFF_AFTER_S else 1.0
                await self._clock.sleep(share * self._interval_s())

    def _adopt(self, stream: ClientStream[Echo, Echo], *, was_late: bool) -> None:
        self._end_wait(counts=was_late)
        self.lost_connection |= self._unproven > 0
        self._stream, self._unproven, self.cause = stream, 0, Cause.SILENCE
        self._is_renewing = self._is_opening = self.blocks_traffic = False

    async def _exchange(self, stream: ClientStream[Echo, Echo]) -> None:
        await stream.send(PROBE)
        if (answer := await stream.receive()) is None:
            raise RpcError(Status.UNAVAILABLE, "the server is stopping")
        answer.ClearField("padding")
        self.answer, self.answered_at = answer, self._clock.monotonic()
        self.first_answered_at = min(self.first_answered_at, self.answered_at)

    def _begin_wait(self, at: float) -> None:
        if self._asked_at is None:
            self._asked_at = at

    def _end_wait(self, *, counts: bool) -> None:
        assert self._asked_at is not None, "only a probe is answered"
        late_s = max(0.0, self.waiting_s - LATE_S - self._lag_s) if counts else 0.0
        self._was_late_s = min(self.was_late_s + late_s, MAX_WAS_LATE_S)
        self._settled_at, self._asked_at = self._clock.monotonic(), None

    @property
    def _lag_s(self) -> float:
        return self._own_lag_s() + (0.0 if self.answer is None else self.answer.lag_ms / 1000)
