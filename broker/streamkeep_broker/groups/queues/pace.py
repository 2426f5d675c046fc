"""Decides how many jobs a work queue may lease now, given its rate and the pauses that handlers ask for.

The rate is a token bucket in the form of one time: each lease moves `used_until_us` on by its share of the
period, and leasing stops while that time is over BURST_MS ahead. It is stored in the same change as the
leases, so a new host grants no fresh burst. This module performs no I/O.
"""

from __future__ import annotations

from typing import Any

from streamkeep_broker.groups.queues.state import QueueState
from streamkeep_common.limits import MAX_TIMESTAMP_MS
from streamkeep_common.queue_pace import MAX_PAUSE_MS, is_valid_rate, pause_reason
from streamkeep_proto.v1.queues_pb2 import QueuePace, QueuePaceInfo, QueuePause, QueueRate

BURST_MS = 100
"""How far leases may run ahead of the rate, so that the time it takes to store them is not lost."""
LIMITING_MS = 1_000
"""The rate counts as the bottleneck until it has kept no free worker waiting for this long."""
SERIES_GAP_MS = 60_000
"""A series of pauses ends once jobs succeed, and the queue has run for as long as it paused, or this long."""
SILENT_SERIES_GAP_MS = 300_000
"""It ends this long after a pause even if no job has succeeded."""
PRECEDENCE_FACTOR = 10
MIN_PRECEDENCE_MS = 60_000
"""Other jobs go first for PRECEDENCE_FACTOR times the length of a pause, and at least for this long."""

_NONE = QueuePace()


class Pace:
    """The rate and the pauses of the queue with this `state`."""

    def __init__(self, state: QueueState) -> None:
        self.alarm_ms: int | None = None
        """When leasing can continue, if the pace has stopped it."""
        self._state = state
        self._limiting_until_ms = self._others_first_until_ms = 0

    @property
    def _stored(self) -> QueuePace:
        return self._state.header.pace or _NONE

    def _store(self, **changes: Any) -> None:
        """Replace the stored message, which exports and the journal may still refer to."""
        pace = QueuePace(**{field.name: value for field, value in self._stored.ListFields()} | changes)
        self._state.header.pace = pace if pace.rate.jobs or pace.paused_until_ms else None
        self.alarm_ms = None

    # --- changes ---

    def set_rate(self, rate: QueueRate) -> None:
        self._store(rate=QueueRate(jobs=rate.jobs, period_ms=rate.period_ms) if rate.jobs else None)
        self._limiting_until_ms = 0

    def give_back(self, count: int) -> None:
        """Take back the charge for jobs that needed no work. Time that has already passed is not saved up."""
        if count and (pace := self._stored).rate.jobs:
            self._store(used_until_us=max(0, pace.used_until_us - self._cost_us(count)))

    def pause(self, request: QueuePause, now_ms: int) -> None:
        """Lease nothing for the requested time, unless the queue is already paused for longer."""
        old, until_ms = self._stored, now_ms + request.duration_ms
        if until_ms <= old.paused_until_ms:
            return
        if self.lets_others_go_first(now_ms):  # Only the time in which they can run counts.
            self._others_first_until_ms += until_ms - max(now_ms, old.paused_until_ms)
        else:
            precedence_ms = max(MIN_PRECEDENCE_MS, PRECEDENCE_FACTOR * request.duration_ms)
            self._others_first_until_ms = until_ms + precedence_ms
        self._store(
            paused_until_ms=until_ms,
            pause_ms=request.duration_ms,
            pause_reason=pause_reason(request.reason),
            pausing_since_ms=old.pausing_since_ms if self._is_pausing(now_ms) else now_ms,
            acknowledged=self._state.header.acknowledged,
        )

    def end_pauses(self) -> None:
        self._store(paused_until_ms=0, pause_ms=0, pause_reason="", pausing_since_ms=0, acknowledged=0)

    # --- turns ---

    def begin_turn(self, now_ms: int) -> int | None:
        """Return how many jobs may be leased now, or None for any number."""
        self._follow_clock(now_ms)
        pace, self.alarm_ms = self._stored, None
        if now_ms < self._opens_at_ms:
            return 0
        if not pace.rate.jobs:
            return None
        spare_us = (now_ms + BURST_MS) * 1_000 - max(pace.used_until_us, now_ms * 1_000)
        return 1 + spare_us * pace.rate.jobs // (pace.rate.period_ms * 1_000)

    def end_turn(self, leased: int, now_ms: int, *, has_free_worker: bool) -> None:
        """Charge the leases of a turn that had a limit, and set the alarm."""
        if leased:
            self._store(used_until_us=max(self._stored.used_until_us, now_ms * 1_000) + self._cost_us(leased))
        if now_ms < (opens_at_ms := self._opens_at_ms):
            self.alarm_ms = opens_at_ms
            if has_free_worker and now_ms >= self._stored.paused_until_ms:
                self._limiting_until_ms = opens_at_ms + self._cost_us(1) // 1_000 + LIMITING_MS

    def lets_others_go_first(self, now_ms: int) -> bool:
        """Return whether the jobs that have paused the queue must wait until no other job is ready."""
        return now_ms < self._others_first_until_ms

    @property
    def _opens_at_ms(self) -> int:
        pace = self._stored
        return max(pace.paused_until_ms, -(-pace.used_until_us // 1_000) - BURST_MS if pace.rate.jobs else 0)

    def _cost_us(self, count: int) -> int:
        rate = self._stored.rate
        return -(-count * rate.period_ms * 1_000 // rate.jobs)

    def _follow_clock(self, now_ms: int) -> None:
        """Forget old pauses, and shorten the waits that a lower rate or a later clock has left behind."""
        pace = self._stored
        if pace.rate.jobs and pace.used_until_us > (
            last_us := (now_ms + BURST_MS) * 1_000 + self._cost_us(1)
        ):
            self._store(used_until_us=last_us)
            self._limiting_until_ms = 0
        if (step_ms := pace.paused_until_ms - pace.pause_ms - now_ms) > 0:
            self._store(
                paused_until_ms=now_ms + pace.pause_ms, pausing_since_ms=min(pace.pausing_since_ms, now_ms)
            )
            self._others_first_until_ms -= step_ms
        elif pace.paused_until_ms and not self._is_pausing(now_ms):
            self.end_pauses()

    def _is_pausing(self, now_ms: int) -> bool:
        """Return whether the queue is paused, or another pause would continue the series of the last."""
        pace = self._stored
        has_succeeded = self._state.header.acknowledged > pace.acknowledged
        gap_ms = min(pace.pause_ms, SERIES_GAP_MS) if has_succeeded else SILENT_SERIES_GAP_MS
        return bool(pace.paused_until_ms) and now_ms <= pace.paused_until_ms + gap_ms

    # --- reports ---

    def describe(self, ready: int, now_ms: int) -> QueuePaceInfo | None:
        """Describe the pace, if any, of a queue that has `ready` due or unread jobs."""
        pace, is_pausing = self._stored, self._is_pausing(now_ms)
        if not (pace.rate.jobs or is_pausing):
            return None
        return QueuePaceInfo(
            rate=pace.rate if pace.rate.jobs else None,
            paused_for_ms=max(0, pace.paused_until_ms - now_ms),
            pausing_ms=max(1, min(now_ms, pace.paused_until_ms) - pace.pausing_since_ms) if is_pausing else 0,
            pause_reason=pace.pause_reason if is_pausing else "",
            held_back=ready if is_pausing or now_ms < self._limiting_until_ms else 0,
        )


def count_startable(pace: QueuePaceInfo, ready: int, leased: int) -> int:
    """Return for how many of the `ready` jobs an autoscaler should provide workers.

    How many workers a rate needs depends on the jobs' length, so they grow in steps until they reach it.
    """
    if pace.paused_for_ms:
        return 0
    if pace.held_back:
        return 1
    if not pace.rate.jobs:
        return ready
    return min(ready, 1 + max(leased // 2, pace.rate.jobs * BURST_MS // pace.rate.period_ms))


def is_restorable(pace: QueuePace) -> bool:
    """Return whether a host could have stored this."""
    times_ms = pace.used_until_us // 1_000, pace.paused_until_ms, pace.pausing_since_ms
    return (
        (not pace.rate.jobs or is_valid_rate(pace.rate.jobs, pace.rate.period_ms))
        and all(0 <= each <= MAX_TIMESTAMP_MS for each in times_ms)
        and pace.pause_ms <= MAX_PAUSE_MS
        and pace.pause_reason == pause_reason(pace.pause_reason)
    )
