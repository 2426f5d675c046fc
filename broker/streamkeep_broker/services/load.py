"""The DescribeLoad RPC, which reports whether the broker has more work than it can keep up with."""

from __future__ import annotations

from collections import deque
from statistics import median

from streamkeep_common.seams import CallInfo
from streamkeep_common.seams.running_time import TICK_S
from streamkeep_proto.v1.broker_pb2 import BrokerLoad, DescribeLoadRequest

SAMPLES = 100
"""The number of load samples from which overload is judged. They cover ten seconds."""

# No samples are taken during a stall, so a sample is weighted by the number of intervals that it covers.
MAX_WEIGHT = 10
"""The greatest weight of one event loop lag sample in the load statistics."""

LATE_S = 0.1
"""An event loop lag of this much or more counts as a sign of overload."""


class LoadService:
    """Decides from regular samples whether the broker is overloaded.

    It is overloaded if, in more than half of the recent samples, its event loop was late or it was delaying
    producers. A single stall or burst therefore does not count.
    """

    def __init__(self) -> None:
        self._lags_s: deque[float] = deque(maxlen=SAMPLES)
        self._strained: deque[bool] = deque(maxlen=SAMPLES)

    def sample(self, lag_s: float, *, delays_producers: bool) -> None:
        """Record the event loop's lag, and whether produce requests are being held back."""
        weight = min(1 + int(lag_s / TICK_S), MAX_WEIGHT)
        self._lags_s.extend([lag_s] * weight)
        self._strained.extend([delays_producers or lag_s >= LATE_S] * weight)

    @property
    def is_overloaded(self) -> bool:
        return sum(self._strained) > SAMPLES // 2

    async def describe(self, _request: DescribeLoadRequest, _call: CallInfo) -> BrokerLoad:
        lag_s = median(self._lags_s) if self._lags_s else 0.0
        return BrokerLoad(overloaded=self.is_overloaded, event_loop_lag_ms=round(lag_s * 1000))
