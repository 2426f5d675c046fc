"""Records what a worker does with a task: each attempt, and the dead letter that ends them."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from functools import partial

from django.db import InterfaceError, OperationalError, close_old_connections, connections
from django.tasks import TaskResult, TaskResultStatus
from django.utils import timezone
from django.utils.json import normalize_json

from streamkeep._topics.task_calls import Call
from streamkeep.queues.interceptors import JobInterceptor
from streamkeep.queues.jobs import AnyJob, Postpone, Reject
from streamkeep_common.client_log import get_logger
from streamkeep_django.results import store
from streamkeep_django.results.models import MAX_ID_CHARACTERS, StoredResult

RETRY_S = 2.0
"""How long to wait for a database that does not answer."""
SAVE_RETRIES = 15

_OUTAGES = (InterfaceError, OperationalError)
_logger = get_logger("streamkeep.django")


def run_recorded(started: TaskResult, run: Callable[[TaskResult], object]) -> object:
    """Run an attempt and store its outcome. A task that has succeeded or was cancelled is skipped."""
    row = _start(started)
    if row.status != TaskResultStatus.RUNNING:
        reason = "was cancelled" if row.is_cancelled else "has already succeeded"
        _logger.info("skipping the task %s with the id %s, which %s", row.task, row.id, reason)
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


def _start(started: TaskResult) -> StoredResult:
    """A task has no row yet if a schedule has sent it, or a process without this application."""
    if not store.is_storable(started.id):
        raise Reject(f"a task's id must have 1 to {MAX_ID_CHARACTERS} printable characters")
    call = json.dumps([started.task.module_path, started.args, started.kwargs])

    def start(row: StoredResult) -> None:
        if json.dumps([row.task, row.args, row.kwargs]) != call:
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
        _logger.error("the task %s with the id %s counts as failed: %s", row.task, row.id, error)
        return partial(StoredResult.fail, error=error, now=timezone.now())
    return partial(StoredResult.succeed, value=value, now=timezone.now())


def _save(result_id: str, apply: Callable[[StoredResult], None]) -> None:
    """Outlast a dropped connection or a short outage, because an error would make the task run again."""
    for retries in range(SAVE_RETRIES):
        try:
            store.change(result_id, apply)
        except _OUTAGES as error:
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
        while not job.is_lost:
            try:
                await asyncio.to_thread(_give_up, call.id, error)
            except _OUTAGES as outage:
                _logger.warning(
                    "cannot store that a task of queue '%s' has failed, will retry: %s", queue, outage
                )
                await asyncio.sleep(RETRY_S)
            else:
                return


def _give_up(result_id: str, error: BaseException) -> None:
    try:
        store.change(result_id, lambda row: row.fail(error, timezone.now()))
    finally:
        connections.close_all()  # Only this thread's, which nothing else would close.
