"""Decides what a worker does with a job whose header gives it a due time. This module performs no I/O."""

from __future__ import annotations

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.producer.due import Retention, check_distance, due_of
from streamkeep.queues.jobs import AnyJob, Postpone, Reject, state_of
from streamkeep_common.queues import DEAD_LETTERS, DUE_STEP_MS, MAX_DELAY_MS

CLOCK_TOLERANCE_MS = 3_600_000
"""A job that its sender could schedule is not refused because the worker's clock is this much behind."""
RECHECK_MS = 600_000
"""While the topic's retention is unknown, a job comes back this often to be compared with it."""


def not_due(raw: ConsumedBatch[bytes, bytes], now_ms: int) -> dict[int, int | Reject]:
    """Return, by index, the due time of each record that must wait, or why it can never be due."""
    found: dict[int, int | Reject] = {}
    for index, headers in raw.headers.items():
        try:
            if (due_ms := due_of(headers)) is not None and due_ms > now_ms:
                check_distance(due_ms - now_ms, tolerance_ms=CLOCK_TOLERANCE_MS)
                found[index] = due_ms
        except ValueError as error:
            found[index] = _refused(str(error))
    return found


def not_due_after_redrive(
    raw: ConsumedBatch[bytes, bytes], retention: Retention, now_ms: int
) -> dict[int, int]:
    """Return the due times for which redriven jobs wait: those that this retention allows now."""
    found = not_due(raw, now_ms).items()
    return {index: due for index, due in found if isinstance(due, int) and retention.outlives(due - now_ms)}


def verdict_on(job: AnyJob, due_ms: int, retention: Retention, now_ms: int) -> Postpone | Reject:
    """Return what becomes of a job that has arrived before its due time."""
    if not retention.outlives(age_ms := due_ms - job.timestamp_ms):
        reason = retention.refusal(job.topic, age_ms)
        return Reject(reason) if state_of(job).lease.partition == DEAD_LETTERS else _refused(reason)
    delay_ms = -(-due_ms // DUE_STEP_MS) * DUE_STEP_MS - now_ms
    return Postpone(after_ms=min(max(delay_ms, 1), MAX_DELAY_MS if retention.is_known else RECHECK_MS))


def _refused(reason: str) -> Reject:
    return Reject(f"{reason}. While the job cannot wait for its due time, a redrive runs it at once")
