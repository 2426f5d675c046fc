"""Enforces quotas by delaying clients. A delayed streaming RPC still sends its heartbeats."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from streamkeep_common.authorization.quotas import (
    CONNECTIONS,
    PRODUCE_BYTES,
    REQUESTS,
    Buckets,
    Limit,
    find_limit,
)
from streamkeep_common.image import AccessImage, ClusterImage
from streamkeep_common.seams import CallInfo, Clock

MAX_CALL_DELAY_S = 1.0
"""The longest time for which a unary call is throttled.

Unlike a stream, such a call has no heartbeats, so a longer delay could make it time out.
"""

RECHECK_S = 0.25
"""How often a waiting stream checks whether its quota has changed."""

COMMIT_BYTES = "commit_bytes_per_s"
"""The name of the quota on the bytes of offset commits. It has the produce quota's rate, but is counted
separately. Otherwise a client's throttled producers could delay its commits until its consumers time out."""

_EXCESS_TURNS_PER_S = 1
"""The total requests per second allowed on the streaming RPCs that exceed a client's connection quota.

These streams are slowed down rather than blocked, so that a client that needs more concurrent streams than
its quota allows does not hang.
"""


class Throttling:
    """Tracks the quota usage of all clients of one server. `on_wait` receives the seconds of each delay."""

    def __init__(
        self, image: Callable[[], ClusterImage], clock: Clock, on_wait: Callable[[float], None]
    ) -> None:
        self.image = image
        self.clock = clock
        self.on_wait = on_wait
        self.buckets = Buckets()
        self.connections: Counter[Limit] = Counter()

    def limit(self, name: str, info: CallInfo) -> Limit | None:
        if info.is_broker:  # A broker fetches for work queues, whose consumers are charged instead.
            return None
        if name == COMMIT_BYTES:
            produced = self.limit(PRODUCE_BYTES, info)
            return None if produced is None else produced._replace(name=COMMIT_BYTES)
        quotas = self.image().access.quotas
        return find_limit(quotas, name, info.principal, info.client_id) if quotas else None

    async def delay_call(self, info: CallInfo, commit_bytes: int = 0) -> None:
        """Count a unary call and its offset commit bytes against the quotas; wait if one is exceeded."""
        delay_s = self._charge_call(REQUESTS, info, 1)
        if commit_bytes:
            delay_s = max(delay_s, self._charge_call(COMMIT_BYTES, info, commit_bytes))
        if delay_s:
            self.on_wait(delay_s)
            await self.clock.sleep(delay_s)

    def _charge_call(self, name: str, info: CallInfo, amount: int) -> float:
        limit = self.limit(name, info)
        if limit is None:
            return 0.0
        now_s = self.clock.monotonic()
        # Calls wait at most MAX_CALL_DELAY_S. Usage beyond that would pile up and stall streams much later.
        if self.buckets.take(limit, 0, now_s) >= MAX_CALL_DELAY_S:
            return MAX_CALL_DELAY_S
        return min(self.buckets.take(limit, amount, now_s), MAX_CALL_DELAY_S)


class StreamThrottle:
    """Throttles one stream according to its client's quotas.

    `bytes_limit` names the byte rate quota that applies. The stream counts against the connection quota only
    if `carries_records` is true.

    After each transfer, the stream waits until the client would be back within its quota. Later transfers by
    other streams do not lengthen this wait, so streams that share a quota take turns. If the quota is already
    exceeded, a new stream starts by waiting, so reconnecting does not evade the quota.
    """

    def __init__(
        self, throttling: Throttling, info: CallInfo, bytes_limit: str, *, carries_records: bool = True
    ) -> None:
        self._throttling = throttling
        self._info = info
        self._carries_records = carries_records
        self._names = bytes_limit, REQUESTS, CONNECTIONS
        self._source: AccessImage | None = None
        self._bytes: Limit | None = None
        self._requests: Limit | None = None
        self._connections: Limit | None = None
        self._has_slot = False
        self._resume_at_s = 0.0
        self._held_since_s: float | None = None
        self._unreported_s = 0.0

    @property
    def bytes_per_s(self) -> int | None:
        return None if self._bytes is None else self._bytes.value

    def delay_s(self) -> float:
        """Return the seconds for which the stream must wait before its next transfer, to stay within quota.

        Call this only when there is data to transfer, because the wait is reported to the client as throttle
        time.
        """
        if self._throttling.image().access is not self._source:
            self._follow_quotas()
        if not self._resume_at_s:
            return 0.0
        now_s = self._throttling.clock.monotonic()
        if self._held_since_s is not None:
            held_s = min(now_s, self._resume_at_s) - self._held_since_s
            self._unreported_s += held_s
            self._throttling.on_wait(held_s)
        if now_s >= self._resume_at_s:
            self._resume_at_s, self._held_since_s = 0.0, None
            return 0.0
        self._held_since_s = now_s
        return max(self._resume_at_s - now_s, 0.001)  # Timers have a resolution of a millisecond.

    async def wait(self) -> None:
        while delay_s := self.delay_s():
            await self._throttling.clock.sleep(min(delay_s, RECHECK_S))

    def charge_bytes(self, size_bytes: int) -> None:
        if self._bytes is not None:
            self._charge(self._bytes, size_bytes)

    def charge_request(self) -> None:
        """Count a produce request, a fetch response with records or an offset commit against the quotas."""
        if self._requests is not None:
            self._charge(self._requests, 1)
        if self._carries_records and self._connections is not None and not self._take_slot(self._connections):
            self._charge(self._connections._replace(value=_EXCESS_TURNS_PER_S), 1)

    def take_throttled_ms(self) -> int:
        """Return the throttle time that has not yet been reported to the client, and count it as reported."""
        whole_ms = int(self._unreported_s * 1_000)
        self._unreported_s -= whole_ms / 1_000
        return whole_ms

    def close(self) -> None:
        if self._connections is not None and self._has_slot:
            self._has_slot = False
            self._throttling.connections[self._connections] -= 1
            if not self._throttling.connections[self._connections]:
                del self._throttling.connections[self._connections]

    def _follow_quotas(self) -> None:
        self._source = self._throttling.image().access
        limits = [self._throttling.limit(name, self._info) for name in self._names]
        if limits != [self._bytes, self._requests, self._connections]:
            self.close()
            self._bytes, self._requests, self._connections = limits
            self._resume_at_s, self._held_since_s = 0.0, None
            self.charge_bytes(0)
            self.charge_request()

    def _take_slot(self, limit: Limit) -> bool:
        if not self._has_slot and self._throttling.connections[limit] < limit.value:
            self._has_slot = True
            self._throttling.connections[limit] += 1
        return self._has_slot

    def _charge(self, limit: Limit, amount: int) -> None:
        now_s = self._throttling.clock.monotonic()
        if wait_s := self._throttling.buckets.take(limit, amount, now_s):
            self._resume_at_s = max(self._resume_at_s, now_s + wait_s)
