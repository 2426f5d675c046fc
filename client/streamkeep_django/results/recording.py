"""Records what a worker does with a task: each attempt, and the dead letter that ends them."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from functools import partial

from django.db import (
    InterfaceError,
    InternalError,
    OperationalError,
    ProgrammingError,
    close_old_connections,
    connections,
)
from django.tasks import TaskResult, TaskResultStatus
from django.utils import timezone
from django.utils.json import normalize_json

from streamkeep._topics.task_calls import Call
from streamkeep.blocking import Job
from streamkeep.queues.interceptors import JobInterceptor
from streamkeep.queues.jobs import AnyJob, Postpone, Reject
from streamkeep_common.client_log import get_logger
from streamkeep_django.project_sentry import project_sentry
from streamkeep_django.results import store
from streamkeep_django.results.models import MAX_ID_CHARACTERS, StoredResult

RETRY_S = 2.0
"""How long to wait for a database that does not answer."""
SAVE_RETRIES = 15

_OUTAGES = (InterfaceError, InternalError, OperationalError, ProgrammingError)
"""The errors that no task causes: the database is down or read-only, or refuses access to the table."""
_logger = get_logger("streamkeep.django")


def run_recorded(job: Job, started: TaskResult, run: Callable[[TaskResult], object]) -> object:
    """Run an attempt and store its outcome. A task that has succeeded or was cancelled is skipped."""
    row = _start(job, started)
    if row.status != TaskResultStatus.RUNNING:
        reason = "was cancelled" if row.is_cancelled else "has already succeeded"
        _logger.info("skipping the task %s with the id %s, which %s", row.task, row.id, reason)
        job._settle("skipped")
        return None
    try:
        value = run(store.result_of(row, started.task))
    except Postpone:
        _save(row.id, partial(StoredResult.postpone, attempt=row.attempts))
        raise
    except Reject as error:
        _save(row.id, partial(StoredResult.fail, error=error, now=timezone.now()))
        raise
    except BaseException as error:
        _save(row.id, partial(StoredResult.fail_attempt, attempt=row.attempts, error=error))
        raise
    _save(row.id, _outcome_of(row, value))
    return value


def _start(job: AnyJob, started: TaskResult) -> StoredResult:
    """A task has no row yet if a schedule has sent it, or a process without this application."""
    if not store.is_storable(started.id):
        raise Reject(f"a task's id must have 1 to {MAX_ID_CHARACTERS} printable characters")

    def start(row: StoredResult) -> None:
        if job.is_lost:  # The database was slow, and the row may already show the job's dead letter.
            raise Postpone(after_ms=0)
        if not row.is_call_of(started.task.module_path, started.args, started.kwargs):
            raise Reject(f"the id {row.id} belongs to another call of a task; give each call its own")
        row.start(started.worker_ids[-1], timezone.now())

    try:
        while (row := store.change(started.id, start)) is None:
            store.rows().get_or_create(id=started.id, defaults=store.fields_of(started) | {"is_sent": True})
    except _OUTAGES as error:
        _logger.warning("postponing a task, because its status cannot be stored: %s", error)
        raise Postpone(after_ms=RETRY_S * 1_000) from error
    return row


def _outcome_of(row: StoredResult, value: object) -> Callable[[StoredResult], None]:
    try:
        json.dumps(value := normalize_json(value))
    except (TypeError, ValueError, RecursionError) as reason:
        error = TypeError(f"the task has run, but its return value is not JSON serializable: {reason}")
        if (sentry := project_sentry()) is not None:  # No dead letter will report this failure.
            sentry.capture_exception(error)
        # With the exception, Sentry recognizes this as the same event.
        _logger.error("the task %s with the id %s counts as failed", row.task, row.id, exc_info=error)
        return partial(StoredResult.fail, error=error, now=timezone.now())
    return partial(StoredResult.succeed, value=value, now=timezone.now())


def _save(result_id: str, apply: Callable[[StoredResult], None]) -> None:
    """Outlast a dropped connection or a short outage, because an error would make the task run again."""
    for retries in range(SAVE_RETRIES):
        try:
            store.change(result_id, apply)
        except _OUTAGES as error:
            if connections[store.rows().db].in_atomic_block:  # A test's transaction does not recover.
                raise
            _logger.warning("cannot store the result with the id %s, will retry: %s", result_id, error)
            close_old_connections()
            time.sleep(RETRY_S if retries else 0)
        else:
            return
    store.change(result_id, apply)


class DeadLetterRecorder(JobInterceptor):
    """Marks a task as failed when the worker gives it up, which no handler sees if the task has crashed."""

    async def on_dead_letter(self, job: AnyJob, queue: str, error: BaseException) -> None:
        try:
            call = Call.decode(job.value or b"")
        except ValueError:  # A record that is no call has no row.
            return
        while True:  # The worker cancels this if it loses the job or closes.
            try:
                await asyncio.to_thread(_give_up, call, error, was_interrupted=job.is_lost)
            except _OUTAGES as outage:
                _logger.warning(
                    "cannot store that a task of queue '%s' has failed, will retry: %s", queue, outage
                )
                await asyncio.sleep(RETRY_S)
            else:
                return


def _give_up(call: Call, error: BaseException, *, was_interrupted: bool) -> None:
    def fail(row: StoredResult) -> None:
        if row.is_call_of(call.task, call.args, call.kwargs):
            row.fail(error, timezone.now(), was_interrupted=was_interrupted)

    try:
        store.change(call.id, fail)
    finally:
        connections.close_all()  # Only this thread's, which nothing else would close.
