"""A task's row, and the rules by which its status changes. `store.py` reads and saves it.

READY       to RUNNING when an attempt starts, or to FAILED if it is cancelled or cannot be sent
RUNNING     to SUCCESSFUL, to READY for a retry, or to FAILED when its job becomes a dead letter
FAILED      to READY if it is enqueued again, or to RUNNING if its job arrives after all, as after a
            redrive; neither if it was cancelled
SUCCESSFUL  is final, whatever another attempt reports
"""

from __future__ import annotations

import json
from datetime import datetime
from traceback import format_exception
from typing import Any

from django.db import models
from django.tasks import TaskResultStatus

from streamkeep_django.models import OutboxEntry, entries
from streamkeep_django.results.errors import TaskCancelledError
from streamkeep_django.results.fields import JsonTextField

MAX_ID_CHARACTERS = 64
MAX_TRACEBACK_CHARACTERS = 16_000
ATTEMPTS_KEPT = 20
"""The errors and workers of only this many attempts are kept, since a task may be retried without end."""


class StoredResult(models.Model):
    id = models.CharField(primary_key=True, max_length=MAX_ID_CHARACTERS)
    version = models.PositiveBigIntegerField(default=0)
    """Rises with each change, so that concurrent changes notice each other without holding a lock."""
    backend = models.CharField(max_length=255)
    queue_name = models.CharField(max_length=255)
    task = models.TextField()
    args: Any = JsonTextField(default=list)
    kwargs: Any = JsonTextField(default=dict)
    run_after = models.DateTimeField(null=True)
    status = models.CharField(max_length=10, choices=TaskResultStatus.choices, default="READY")
    is_sent = models.BooleanField(default=False)
    is_cancelled = models.BooleanField(default=False)
    enqueued_at = models.DateTimeField(db_index=True)
    started_at = models.DateTimeField(null=True)
    last_attempted_at = models.DateTimeField(null=True)
    finished_at = models.DateTimeField(null=True)
    settled_at = models.DateTimeField(null=True, db_index=True)
    """When its job left the queue. Expiry counts from then, because a cancelled task without a row runs."""
    attempts = models.PositiveIntegerField(default=0)
    worker_ids: Any = JsonTextField(default=list)
    errors: Any = JsonTextField(default=list)
    return_value: Any = JsonTextField(default=None)

    class Meta:
        verbose_name = "task result"

    def __str__(self) -> str:
        return f"{self.task} {self.id}"

    def outbox_entry(self) -> OutboxEntry | None:
        """Return the entry of a task whose job the cluster has not confirmed yet."""
        entry: OutboxEntry | None = entries().filter(result_id=self.id).first()
        return entry

    def is_call_of(self, task: str, args: object, kwargs: object) -> bool:
        """Compare as JSON, in which NaN equals itself."""
        return json.dumps([self.task, self.args, self.kwargs]) == json.dumps([task, args, kwargs])

    def start(self, worker_id: str, now: datetime) -> None:
        """Begin an attempt, unless the task has succeeded or was cancelled."""
        if self.is_cancelled:
            self.settled_at = now
        elif self.status != TaskResultStatus.SUCCESSFUL:
            self.status, self.finished_at, self.settled_at = TaskResultStatus.RUNNING, None, None
            self.started_at, self.last_attempted_at = self.started_at or now, now
            self.attempts += 1
            self.worker_ids = [*self.worker_ids, worker_id][-ATTEMPTS_KEPT:]

    def succeed(self, value: object, now: datetime) -> None:
        if self.status != TaskResultStatus.SUCCESSFUL:
            self.status, self.return_value = TaskResultStatus.SUCCESSFUL, value
            self.finished_at = self.settled_at = now

    def postpone(self, attempt: int) -> None:
        """Take the attempt back, as the queue does."""
        if self._is_running(attempt):
            self.status, self.worker_ids = TaskResultStatus.READY, self.worker_ids[:-1]
            self.attempts -= 1

    def fail_attempt(self, attempt: int, error: BaseException) -> None:
        """Wait for a retry. An attempt that another has overtaken changes nothing."""
        if self._is_running(attempt):
            self.status = TaskResultStatus.READY
            self._add_error(error)

    def fail(self, error: BaseException, now: datetime, *, was_interrupted: bool = False) -> None:
        """Give the task up. `error` is added unless the last attempt has recorded its own.

        An attempt that was interrupted has recorded at most its cancellation, without the reason.
        """
        if self.status in (TaskResultStatus.SUCCESSFUL, TaskResultStatus.FAILED):
            return
        if was_interrupted or self.status == TaskResultStatus.RUNNING or not self.errors:
            self._add_error(error)
        self.status, self.finished_at, self.settled_at = TaskResultStatus.FAILED, now, now

    def fail_unsent(self, error: BaseException, now: datetime) -> None:
        if self.started_at is None:
            self.fail(error, now)

    def revive(self) -> bool:
        """Make a failed task wait for a new job, and return whether it does."""
        if self.status != TaskResultStatus.FAILED or self.is_cancelled:
            return False
        self.status, self.finished_at, self.settled_at = TaskResultStatus.READY, None, None
        return True

    def fail_revived(self, error: BaseException, now: datetime) -> None:
        if self.status == TaskResultStatus.READY:
            self.fail(error, now, was_interrupted=True)

    def cancel(self, now: datetime) -> None:
        is_postponed = self.status == TaskResultStatus.READY and not self.attempts
        if (self.started_at is None or is_postponed) and not self.is_cancelled:
            self.fail(TaskCancelledError("it was cancelled before it started"), now, was_interrupted=True)
            self.is_cancelled, self.settled_at = True, None

    def _is_running(self, attempt: int) -> bool:
        return (self.status, self.attempts) == (TaskResultStatus.RUNNING, attempt)

    def _add_error(self, error: BaseException) -> None:
        fields = {
            "exception_class_path": f"{type(error).__module__}.{type(error).__qualname__}",
            "traceback": "".join(format_exception(error))[-MAX_TRACEBACK_CHARACTERS:],
        }
        self.errors = [*self.errors, fields][-ATTEMPTS_KEPT:]
