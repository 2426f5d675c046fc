"""Explains how a queue's rate, or its handlers' pauses, hold its jobs back. This module performs no I/O."""

from __future__ import annotations

from shlex import quote
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import Problem
from streamctl.text import counted, seconds_text
from streamkeep_common.queue_pace import rate_text

if TYPE_CHECKING:
    from streamkeep_proto.v1.queues_pb2 import QueueInfo

PROLONGED_MS = 300_000
"""Pausing is prolonged once it has lasted this long."""


def rate_of(info: QueueInfo) -> str | None:
    return rate_text(info.pace.rate) if info.pace.rate.jobs else None


def pace_fields(info: QueueInfo) -> dict[str, object]:
    pace = info.pace
    return {
        "rate": rate_of(info),
        "held_back": pace.held_back,
        "paused_for_ms": pace.paused_for_ms,
        "pausing_ms": pace.pausing_ms,
        "pause_reason": pace.pause_reason or None,
    }


def is_limited(info: QueueInfo) -> bool:
    """Return whether jobs wait for the queue's rate."""
    return bool(info.pace.held_back) and not info.pace.pausing_ms


def pace_state(info: QueueInfo) -> str:
    """Return "limited" or "paused" if that is why jobs wait, and otherwise ""."""
    if info.is_paused or info.pace.paused_for_ms or (info.pace.pausing_ms and info.pace.held_back):
        return "paused"
    return "limited" if is_limited(info) else ""


def is_prolonged(info: QueueInfo) -> bool:
    return info.pace.pausing_ms >= PROLONGED_MS


def pace_notice(info: QueueInfo) -> Problem | None:
    """Return why the pace makes jobs wait and what can be done, if it does."""
    pace, name = info.pace, info.queue
    reason = f" ({pace.pause_reason})" if pace.pause_reason else ""
    if is_prolonged(info):
        return kinds.QUEUE_PAUSING.of(name, length=seconds_text(pace.pausing_ms / 1_000), reason=reason)
    if pace.paused_for_ms:
        length = seconds_text(pace.paused_for_ms / 1_000)
        return kinds.QUEUE_PAUSED.of(name, length=length, reason=reason, queue=quote(name))
    if is_limited(info):
        return kinds.QUEUE_LIMITED.of(
            name,
            *(["uncounted"] if info.may_count_gaps else []),
            rate=rate_of(info),
            amount=counted(pace.held_back, "job"),
            length=seconds_text(pace.held_back * pace.rate.period_ms / pace.rate.jobs / 1_000),
            queue=quote(name),
        )
    return kinds.QUEUE_PAUSED.of(name, "ended", reason=reason) if pace.held_back else None
