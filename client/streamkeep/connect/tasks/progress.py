"""Tracks the status of a sink's task, or of one part of a source's input."""

from __future__ import annotations

import json
import traceback
from typing import Any

from streamkeep.connect.context import Context
from streamkeep.connect.control.state import Status
from streamkeep.connect.errors import Refused, Rejected, Unavailable
from streamkeep.connect.tasks.garbage import Garbage
from streamkeep_common.client_log import get_logger
from streamkeep_common.retry import Backoff, RetryPolicy

_logger = get_logger(__name__)

STALL_S = 60.0
SETTLE_S = 3.0
"""How long a task that restarted after a failure must have been open before it is shown as "running" rather
than "retrying", if it has nothing to write.
"""
RETRY = RetryPolicy(first_wait_ms=500, max_wait_ms=30_000)
MAX_TEXT = 4_000
_MAX_RETRY_AFTER_S = 3_600.0


class Progress:
    """Tracks the state, counters and retries of a sink task or a source reader.

    The `status` method may be called from another thread.
    """

    def __init__(self, context: Context, part: str = "") -> None:
        self.context = context
        self.offset: object = None
        self.records = self.bytes = self.rejected = self.attempts = 0
        self.lag: int | None = None
        """A sink's lag in records, including those that it has buffered but not yet written."""
        self.is_busy = True
        """Whether the task is starting or has something to write."""
        self.failed_partition: object = None
        """The partition that a sink was writing when it last failed."""
        self.garbage = Garbage()
        self._part = part
        self._label = f"{context.name} {part!r}" if part else context.name
        self._clock = context.client.clock
        self._backoff = Backoff(RETRY, context.client.rng)
        self._state, self._since_ms = "starting", self._clock.now_ms()
        self._failure: dict[str, Any] = {}
        self._opened_s: float | None = None
        self._idle_s = self._clock.monotonic()
        """The monotonic time at which the task last committed or had nothing to write.

        Stalls are measured from it.
        """

    def opened(self) -> None:
        self._opened_s, self.is_busy = self._clock.monotonic(), False
        if self._state == "starting":
            self._enter("running")

    def committed(self, *, has_advanced: bool) -> None:
        """Record that the task has committed, and reset its retry count and backoff if it has recovered from
        its last failure.

        `has_advanced` says whether the commit shows that the task has got past whatever made it fail.
        """
        # A commit alone proves nothing: a task stuck on one record may commit the same offset every time.
        if has_advanced or not self.attempts or self._has_recovered():
            self.succeeded()
        else:
            self._idle_s, self.is_busy = self._clock.monotonic(), False

    def wrote_part(self) -> None:
        """Record that a long write is advancing, so that it does not count as stalled."""
        self._idle_s = self._clock.monotonic()

    def succeeded(self) -> None:
        """Mark the task as running and reset its retries, after it made progress or found nothing to do."""
        self._idle_s, self.is_busy, self.attempts, self._failure = self._clock.monotonic(), False, 0, {}
        self._backoff.reset()
        self._enter("running")

    def failed(self, error: BaseException) -> float:
        """Record and log a failed attempt, and return the seconds to wait before the next one."""
        if self._has_recovered() and not self.is_busy:
            self.succeeded()
        asked_s = min(error.retry_after_s, _MAX_RETRY_AFTER_S) if isinstance(error, Unavailable) else 0
        wait_s = max(self._backoff.next_wait_s(), asked_s)
        self._fail("retrying", error, next_try_ms=self._clock.now_ms() + round(wait_s * 1_000))
        _logger.warning("%s: %s; trying again in %.1f s", self._label, self._failure["error"], wait_s)
        return wait_s

    def refused(self, error: BaseException) -> None:
        self._fail("refused", error)

    def gave_up(self, error: BaseException) -> None:
        self.refused(error)
        if self.attempts > 1:
            self._failure["error"] = f"gave up after {self.attempts} attempts: {self._failure['error']}"

    def status(self) -> Status:
        state, since_ms, failure = self._state, self._since_ms, self._failure
        if not self.is_busy and not self.context.lag:
            self._idle_s = self._clock.monotonic()
        if state == "retrying" and not self.is_busy and self._open_for_s() >= SETTLE_S:
            state, since_ms, failure = "running", failure.get("next_try_ms", since_ms), {}
        if state in ("starting", "running") and self._clock.monotonic() - self._idle_s >= STALL_S:
            state, failure = "stalled", {"error": "the task has a backlog but has not committed for a minute"}
        return Status(
            state=state,
            part=self.context.redact(self._part)[:MAX_TEXT],
            since_ms=since_ms,
            offset=self._for_status(self.offset),
            lag=self.lag if self.context.lag is None else int(self.context.lag),
            records=self.records,
            bytes=self.bytes,
            rejected=self.rejected,
            details=self._for_status(self.context.details),
            **failure,
        )

    def _has_recovered(self) -> bool:
        # With `--once`, an attempt that fails after a long time must still count towards the attempt limit,
        # or the task would be retried forever.
        return self._open_for_s() >= STALL_S and not self.context.once

    def _open_for_s(self) -> float:
        opened_s = self._opened_s
        return 0 if opened_s is None else self._clock.monotonic() - opened_s

    def _enter(self, state: str) -> None:
        if state != self._state:
            self._state, self._since_ms = state, self._clock.now_ms()

    def _fail(self, state: str, error: BaseException, next_try_ms: int = 0) -> None:
        self.attempts += 1
        self._opened_s = None
        self._failure = {
            "attempts": self.attempts,
            "next_try_ms": next_try_ms,
            "error": self.context.redact(error_text(error))[:MAX_TEXT],
            "traceback": self.context.redact("".join(traceback.format_exception(error)))[-MAX_TEXT:],
        }
        self._enter(state)

    def _for_status(self, value: object) -> Any:
        """Return a JSON-compatible copy of `value` to show in the task's status, with secrets redacted. A
        value that is too large is replaced by a placeholder.
        """
        try:
            text = json.dumps(value, default=str, skipkeys=True)
        except (ValueError, RuntimeError) as error:  # It is circular, or was modified concurrently.
            return {"omitted": type(error).__name__}
        if len(text) > MAX_TEXT:
            return {"omitted_bytes": len(text)}
        return self._redacted(json.loads(text, parse_constant=str))

    def _redacted(self, value: object) -> object:
        if isinstance(value, dict):
            return {self.context.redact(key): self._redacted(each) for key, each in value.items()}
        if isinstance(value, list):
            return [self._redacted(each) for each in value]
        return self.context.redact(value) if isinstance(value, str) else value


def error_text(error: BaseException) -> str:
    if isinstance(error, BaseExceptionGroup):
        return error_text(error.exceptions[0])
    if isinstance(error, Refused | Rejected | Unavailable):
        return str(error)
    return f"{type(error).__name__}: {error}".removesuffix(": ")
