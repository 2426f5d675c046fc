"""Decides which broker may deliver records to a share consumer that has sessions on several.

Java's client asks all leaders at once, and buffers what the slower ones send while those locks run. So one
session delivers at a time, and the next only once the program has asked for more. librdkafka asks the leaders
in turn, so a session without records is hurried while another has some.

Nothing here is stored: a wrong decision delays or buffers records, and loses none. Times are monotonic, in
seconds. This module performs no I/O.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from functools import partial
from heapq import heappop, heappush
from typing import Final

from streamkeep_proto.v1.share_groups_pb2 import (
    ORDER_DELIVER,
    ORDER_HURRY,
    ORDER_REST,
    ORDER_WATCH,
    SESSION_BUFFERING,
    SESSION_CLAIMING,
    SESSION_CLOSED,
    SESSION_FETCHING,
    SESSION_OFFERING,
    SESSION_SETTLED,
    SessionEvent,
    SessionOrder,
)

BRIEF_S: Final = 0.1
"""How long sessions keep records for a busy consumer, and how long one that was passed over is waited for."""
IN_FLIGHT_S: Final = 1.0
"""A request that arrives this long after a delivery was sent after it. An offer lasts as long."""

Broker = Hashable
Send = Callable[[Broker, SessionOrder.ValueType], None]


@dataclass(slots=True)
class _Session:
    has_fetched: bool = False
    """Whether a request has arrived since the last delivery, and has not been refused."""
    offered_s: float = -math.inf
    claimed_s: float = math.inf
    passed_over_s: float = math.inf
    """The time of its earliest refused claim since it last delivered."""


class _Consumer:
    """One consumer's sessions. It is busy while there is a `_deliverer`."""

    def __init__(self, send: Send) -> None:
        self.sessions: dict[Broker, _Session] = {}
        self.due_s = math.inf
        self._send = send
        self._deliverer: Broker | None = None
        self._delivered_s = self._busy_until_s = self._rest_due_s = math.inf
        self._is_settled = False

    def report(self, broker: Broker, event: SessionEvent.ValueType, now_s: float) -> None:
        if event in (SESSION_SETTLED, SESSION_CLOSED):
            self._is_settled |= broker == self._deliverer
            if event == SESSION_CLOSED:
                self.sessions.pop(broker, None)
            return
        if is_new := broker not in self.sessions:
            self.sessions[broker] = _Session()
            for each in self.sessions if len(self.sessions) > 1 else ():
                self._send(each, ORDER_WATCH)
        if event == SESSION_FETCHING:
            self._fetching(broker, now_s, is_new=is_new)
        elif event == SESSION_CLAIMING:
            self.sessions[broker].claimed_s = now_s
        elif event == SESSION_OFFERING:
            self._offering(broker, now_s)
        elif event == SESSION_BUFFERING and broker == self._deliverer:
            self._busy_until_s = now_s + IN_FLIGHT_S

    def _fetching(self, broker: Broker, now_s: float, *, is_new: bool) -> None:
        session = self.sessions[broker]
        session.offered_s, session.claimed_s = -math.inf, math.inf
        # A first request proves nothing, because it had to wait for its connection.
        session.has_fetched = not is_new
        if broker == self._deliverer or (not is_new and now_s >= self._busy_until_s):
            self._deliverer = None
        if any(now_s < each.offered_s + IN_FLIGHT_S for each in self.sessions.values()):
            self._send(broker, ORDER_HURRY)

    def _offering(self, broker: Broker, now_s: float) -> None:
        if self._deliverer is not None and not self._is_settled and now_s >= self._delivered_s + BRIEF_S:
            self._rest(broker)
            return
        self.sessions[broker].offered_s = now_s
        for other, each in self.sessions.items():
            if now_s >= each.offered_s + IN_FLIGHT_S and each.claimed_s == math.inf:
                self._send(other, ORDER_HURRY)

    def decide(self, now_s: float) -> float:
        """Give the orders that are due, and return when to call this again."""
        if self._is_settled and any(each.has_fetched for each in self.sessions.values()):
            self._deliverer = None
        due_s = self._choose(now_s) if self._deliverer is None else math.inf
        return due_s if self._deliverer is None else self._refuse(now_s)

    def _choose(self, now_s: float) -> float:
        """Let the session deliver that has waited longest, so that no partition starves."""
        waiting = {each: min(it.claimed_s, it.passed_over_s) for each, it in self.sessions.items()}
        due_s = min((each.claimed_s for each in self.sessions.values()), default=math.inf) + BRIEF_S
        for broker in sorted(waiting, key=waiting.__getitem__) if due_s < math.inf else ():
            session = self.sessions[broker]
            if session.claimed_s == math.inf and now_s < due_s:
                return due_s
            session.passed_over_s = math.inf
            if session.claimed_s < math.inf:
                self._deliver(broker, now_s)
                break
        return math.inf

    def _deliver(self, broker: Broker, now_s: float) -> None:
        self._deliverer, self._is_settled = broker, False
        self._delivered_s, self._rest_due_s = now_s, now_s + BRIEF_S
        self._busy_until_s = now_s + IN_FLIGHT_S
        self.sessions[broker].claimed_s = math.inf
        for each in self.sessions.values():
            each.has_fetched = False
        self._send(broker, ORDER_DELIVER)

    def _refuse(self, now_s: float) -> float:
        """Keep the other sessions from holding records that idle consumers could have."""
        is_slow = not self._is_settled and now_s >= self._rest_due_s
        if now_s >= self._rest_due_s:
            self._rest_due_s = math.inf
        due_s = self._rest_due_s
        for broker, session in self.sessions.items():
            refusal_s = max(session.claimed_s, self._delivered_s) + BRIEF_S
            if broker != self._deliverer and (is_slow or now_s >= refusal_s):
                self._rest(broker)
            else:
                due_s = min(due_s, refusal_s)
        return due_s

    def _rest(self, broker: Broker) -> None:
        session = self.sessions[broker]
        self.sessions[broker] = _Session(passed_over_s=min(session.passed_over_s, session.claimed_s))
        self._send(broker, ORDER_REST)


class Arbiter:
    """Arbitrates for any number of consumers. `send` gets a consumer, a broker and its order."""

    def __init__(self, send: Callable[[bytes, Broker, SessionOrder.ValueType], None]) -> None:
        self._send = send
        self._consumers: dict[bytes, _Consumer] = {}
        self._timers: list[tuple[float, bytes]] = []

    def __len__(self) -> int:
        return len(self._consumers)

    def report(self, consumer: bytes, broker: Broker, event: SessionEvent.ValueType, now_s: float) -> None:
        if consumer not in self._consumers:
            self._consumers[consumer] = _Consumer(partial(self._send, consumer))
        self._consumers[consumer].report(broker, event, now_s)
        self._decide(consumer, now_s)

    def forget(self, broker: Broker, now_s: float) -> None:
        """Close all sessions of a broker."""
        for consumer in [name for name, each in self._consumers.items() if broker in each.sessions]:
            self.report(consumer, broker, SESSION_CLOSED, now_s)

    def tick(self, now_s: float) -> float:
        """Give the orders that are due, and return when the next may be. Also call this after reports."""
        while self._timers and self._timers[0][0] <= now_s:
            due_s, consumer = heappop(self._timers)
            if (found := self._consumers.get(consumer)) is not None and found.due_s == due_s:
                found.due_s = math.inf
                self._decide(consumer, now_s)
        return self._timers[0][0] if self._timers else math.inf

    def _decide(self, consumer: bytes, now_s: float) -> None:
        found = self._consumers[consumer]
        if not found.sessions:
            del self._consumers[consumer]
        elif (due_s := found.decide(now_s)) < found.due_s:
            found.due_s = due_s
            heappush(self._timers, (due_s, consumer))
