"""Explains how a queue's rate, or its handlers' pauses, hold its jobs back. This module performs no I/O."""

from __future__ import annotations

from shlex import quote
from typing import TYPE_CHECKING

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


def pace_text(info: QueueInfo) -> str:
    """Return why the pace makes jobs wait and what can be done, or "" if it does not."""
    pace, name = info.pace, quote(info.queue)
    reason = f" ({pace.pause_reason})" if pace.pause_reason else ""
    if is_prolonged(info):
        return (
            f"handlers have kept the queue paused for {seconds_text(pace.pausing_ms / 1_000)}{reason}; "
            "check the service that they call, and the workers' logs for a job that always pauses it"
        )
    if pace.paused_for_ms:
        return (
            f"a handler has paused the queue for another {seconds_text(pace.paused_for_ms / 1_000)}{reason}; "
            f"`streamctl queue resume {name}` ends that early"
        )
    if is_limited(info):
        length = seconds_text(pace.held_back * pace.rate.period_ms / pace.rate.jobs / 1_000)
        outlook = f", so starting {counted(pace.held_back, 'job')} takes {length}"
        return (
            f"the queue is limited to a rate of {rate_of(info)}{'' if info.may_count_gaps else outlook}; "
            f"`streamctl queue alter {name} --rate` changes that"
        )
    return f"a handler has paused the queue recently{reason}" if pace.held_back else ""
