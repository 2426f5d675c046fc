"""Tracks broker liveness on the active coordinator and decides when to fence a broker.

A broken stream only suggests a failure, whereas a missed deadline confirms it:

    state     cause                               the broker is fenced
    OPEN      heartbeats are arriving             `timeout_s` after the last heartbeat
    BROKEN    the stream broke                    `grace_s` later, unless it reconnects
    DOUBTED   most streams broke together         `timeout_s` after the last heartbeat, unless it reconnects
    AWAITED   this coordinator became active      if it does not reconnect in time (see below)

A coordinator that loses more than half of its sessions within one grace period is probably partitioned
itself, so all broken sessions become DOUBTED. Brokers that were unfenced when this coordinator became active
start as AWAITED. They have `timeout_s` to reconnect. Once most of them are back, the rest have only `grace_s`
more, though never less than `reopen_s` in total. These three durations are fields of `SessionTimes`.

A broker that registers again has proved that it is alive: it is not fenced while its registration is being
committed, and then has another `timeout_s`.

A coordinator that loses contact with all its brokers should transfer Raft leadership before it fences them.

All times are in seconds, from a clock that stands still while the coordinator is suspended or blocked and so
cannot receive heartbeats. This module performs no I/O.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from enum import Enum

from streamkeep_common.errors import BrokerIdInUseError

TICK_S = 0.05
"""The interval at which `tick` must be called."""

SLOW_DISK_S = 2.0
"""How long a broker's disk still counts as slow after the broker last reported that it was.

Disks that became slow together do not recover at the same instant. Without this delay, the last one to
recover would look like the only faulty disk, and its replicas would lose leadership.
"""


class State(Enum):
    """The state of a broker's session, which determines how soon the broker is fenced if it stays silent."""

    OPEN = "open"
    BROKEN = "broken"
    DOUBTED = "doubted"
    AWAITED = "awaited"


@dataclass(slots=True)
class Session:
    """One broker's session with the active coordinator. Only `Sessions` uses this class."""

    broker_id: int
    broker_epoch: int
    incarnation_id: bytes
    state: State
    stream: int  # the session's latest stream; events on older streams are ignored
    heard_at: float
    broken_at: float = 0.0
    slow_disk_at: float = -math.inf
    has_registered_again: bool = False
    registering: int = 0  # registrations in progress, one per stream


@dataclass(frozen=True, slots=True)
class SessionTimes:
    """The timeouts of broker sessions, with their defaults.

    A broker is fenced `timeout_s` after its last heartbeat, or `grace_s` after its stream breaks. After a
    change of active coordinator, it has at least `reopen_s` to reconnect.
    """

    timeout_s: float = 3.0
    grace_s: float = 0.3
    reopen_s: float = 0.7


class Sessions:
    """Tracks the sessions of all brokers, and decides when each expires.

    An instance is created when this coordinator becomes active.
    """

    def __init__(self, times: SessionTimes, now: float) -> None:
        self._times = times
        self._sessions: dict[int, Session] = {}
        self._streams = 0
        self._started_at = now
        self._awaited = 0
        self._returned = 0
        self._most_returned_at: float | None = None
        self._had_sessions = False
        self._alone_since: float | None = None

    @property
    def open_count(self) -> int:
        return sum(session.state is State.OPEN for session in self._sessions.values())

    def state(self, broker_id: int) -> State | None:
        """Return the state of the broker's session.

        Returns None if the broker has no session, which means that it is fenced or about to be.
        """
        session = self._sessions.get(broker_id)
        return None if session is None else session.state

    def unheard(self) -> set[int]:
        """Return the unfenced brokers that have not registered since this coordinator became active."""
        return {
            each.broker_id
            for each in self._sessions.values()
            if each.state is State.AWAITED and not each.has_registered_again
        }

    def is_reopening(self, now: float) -> bool:
        """Return whether this coordinator became active so recently that brokers are still looking for it."""
        return now < self._started_at + self._times.reopen_s

    def await_broker(self, broker_id: int, broker_epoch: int, incarnation_id: bytes) -> None:
        """Start waiting for a broker that was unfenced when this coordinator became active."""
        self._awaited += 1
        self._sessions[broker_id] = Session(
            broker_id, broker_epoch, incarnation_id, State.AWAITED, 0, self._started_at
        )

    def check_may_register(self, broker_id: int, incarnation_id: bytes) -> None:
        """Raise BrokerIdInUseError if another incarnation of the broker has an open stream."""
        session = self._sessions.get(broker_id)
        if session and session.state is State.OPEN and session.incarnation_id != incarnation_id:
            raise BrokerIdInUseError(f"another process with broker id {broker_id} is alive")

    def registration_began(self, broker_id: int, incarnation_id: bytes, now: float) -> Session | None:
        """Record that a broker's registration has begun, so that its session cannot expire during the commit.

        Returns the existing session of this broker process, if any. The caller must later pass that session
        to `registration_ended`.
        """
        session = self._sessions.get(broker_id)
        if session is None or session.incarnation_id != incarnation_id:
            return None
        if session.state is State.AWAITED and not session.has_registered_again:
            self._count_returned_broker(now)
        session.has_registered_again = True
        session.registering += 1
        return session

    def registration_ended(self, session: Session, now: float) -> None:
        """Record that a registration has succeeded, failed or been interrupted."""
        session.registering -= 1
        session.heard_at = max(session.heard_at, now)

    def open(self, broker_id: int, broker_epoch: int, incarnation_id: bytes, now: float) -> int:
        """Open a session for a registered broker, and return a number that identifies its stream.

        Pass that number when reporting the stream's heartbeats (`heard`) or its loss (`broke`).
        """
        known = self._sessions.get(broker_id)
        if known is not None and known.state is State.AWAITED and not known.has_registered_again:
            self._count_returned_broker(now)
        self._had_sessions, self._alone_since = True, None
        self._streams += 1
        self._sessions[broker_id] = Session(
            broker_id, broker_epoch, incarnation_id, State.OPEN, self._streams, now
        )
        return self._streams

    def is_current(self, broker_id: int, stream: int) -> bool:
        """Return whether the broker has a session whose latest stream has the number `stream`."""
        session = self._sessions.get(broker_id)
        return session is not None and session.stream == stream

    def heard(self, broker_id: int, stream: int, now: float, *, has_slow_disk: bool = False) -> None:
        """Record a broker's heartbeat, unless it arrived on a stream that has been replaced."""
        if self.is_current(broker_id, stream):
            session = self._sessions[broker_id]
            session.heard_at = now
            if has_slow_disk:
                session.slow_disk_at = now

    def are_other_disks_slow(self, broker_id: int, now: float) -> bool:
        """Return whether most other brokers have recently reported a slow disk."""
        others = [each for each in self._sessions.values() if each.broker_id != broker_id]
        return 2 * sum(now - each.slow_disk_at <= SLOW_DISK_S for each in others) > len(others)

    def broke(self, broker_id: int, stream: int, now: float) -> None:
        """Record that a broker's stream has ended without a controlled shutdown."""
        if self.is_current(broker_id, stream):
            session = self._sessions[broker_id]
            session.state = State.BROKEN
            session.broken_at = now

    def leave(self, broker_id: int, stream: int) -> bool:
        """End a session after a controlled shutdown, and return whether the broker should be fenced now.

        The result is False if `stream` is no longer the broker's current stream.
        """
        is_current = self.is_current(broker_id, stream)
        if is_current:
            del self._sessions[broker_id]
        return is_current

    def tick(self, now: float) -> list[tuple[int, int]]:
        """End the expired sessions, and return the id and epoch of each broker to fence."""
        self._doubt()
        due = [session for session in self._sessions.values() if now >= self._deadline(session)]
        for session in due:
            del self._sessions[session.broker_id]
        return [(session.broker_id, session.broker_epoch) for session in due]

    def has_lost_all_brokers(self, now: float) -> bool:
        """Return True, once per outage, when this coordinator has heard from no broker for the grace period.

        Brokers that never connected or that shut down cleanly do not count as an outage.
        """
        if any(self._is_heard(session, now) for session in self._sessions.values()):
            self._had_sessions, self._alone_since = True, None
        elif self._had_sessions and any(each.state is not State.AWAITED for each in self._sessions.values()):
            self._alone_since = now if self._alone_since is None else self._alone_since
            if now >= self._alone_since + self._times.grace_s:
                self._had_sessions = False
                return True
        return False

    def _is_heard(self, session: Session, now: float) -> bool:
        return session.state is State.OPEN and now < session.heard_at + self._times.timeout_s / 2

    def _deadline(self, session: Session) -> float:
        silent = session.heard_at + self._times.timeout_s
        if session.registering:
            return math.inf
        if session.has_registered_again:
            return silent
        if session.state is State.BROKEN:
            return min(silent, session.broken_at + self._times.grace_s)
        if session.state is State.AWAITED and self._most_returned_at is not None:
            times = self._times
            return min(silent, max(self._started_at + times.reopen_s, self._most_returned_at + times.grace_s))
        return silent

    def _count_returned_broker(self, now: float) -> None:
        """Count a broker that has reconnected since this coordinator became active."""
        self._returned += 1
        # Healthy brokers all reconnect at about the same time. Once most are back, the rest get only a grace
        # period before they are fenced.
        if self._most_returned_at is None and self._returned * 2 > self._awaited:
            self._most_returned_at = now

    def _doubt(self) -> None:
        """Delay fencing if most brokers have lost their connections to this coordinator.

        In that case the fault is probably in this coordinator's network, not in the brokers.
        """
        # Ignore the brokers that have not connected since this coordinator became active.
        begun = [each for each in self._sessions.values() if each.state is not State.AWAITED]
        broken = [each for each in begun if each.state is not State.OPEN]
        if len(broken) * 2 > len(begun):
            for session in broken:
                session.state = State.DOUBTED
