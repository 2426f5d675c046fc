"""Reads and writes the table of results, and converts between its rows and Django's `TaskResult`."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial

from django.core.exceptions import SuspiciousOperation
from django.db import DatabaseError, transaction
from django.db.models import QuerySet
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.tasks.exceptions import TaskResultDoesNotExist
from django.utils import timezone
from django.utils.module_loading import import_string

from streamkeep_common.client_log import get_logger
from streamkeep_django.database import task_database
from streamkeep_django.results.models import MAX_ID_CHARACTERS, StoredResult
from streamkeep_django.times import storable

_logger = get_logger("streamkeep.django")


def rows() -> QuerySet:
    """Return all rows, on the database for writes, because a replica's status may be out of date."""
    return StoredResult.objects.using(task_database())


def is_storable(result_id: str) -> bool:
    return 0 < len(result_id) <= MAX_ID_CHARACTERS and result_id.isprintable()


def find(result_id: str, *, locks: bool = False) -> StoredResult | None:
    among = rows().select_for_update() if locks else rows()
    row: StoredResult | None = among.filter(id=result_id).first() if is_storable(result_id) else None
    return row


def change(result_id: str, apply: Callable[[StoredResult], None]) -> StoredResult | None:
    """Apply a change to the row, again if another was quicker. Return the row, or None if there is none."""
    locks = False
    while (row := find(result_id, locks=locks)) is not None:
        before = dict(vars(row))
        apply(row)
        changed = {name: value for name, value in vars(row).items() if value is not before[name]}
        unchanged_since = rows().filter(id=row.id, version=row.version)
        if not changed or unchanged_since.update(**changed, version=row.version + 1):
            return row
        # Under MySQL's REPEATABLE READ, only a read that locks sees more than the transaction's first did.
        locks = not transaction.get_autocommit(using=rows().db)
    return None


def fields_of(result: TaskResult) -> dict[str, object]:
    """Return the fields of a new row for this call."""
    return {
        "backend": result.backend,
        "queue_name": result.task.queue_name,
        "task": result.task.module_path,
        "args": result.args,
        "kwargs": result.kwargs,
        "run_after": storable(result.task.run_after),
        "enqueued_at": result.enqueued_at,
    }


def add(result: TaskResult) -> None:
    rows().create(id=result.id, **fields_of(result))


def mark_sent(result_ids: Collection[str]) -> None:
    rows().filter(id__in=result_ids).update(is_sent=True)


def settle_cancelled(result_ids: Collection[str]) -> set[str]:
    """Return which of these tasks are cancelled, and let their rows expire, since they will get no job."""
    cancelled = set(rows().filter(id__in=result_ids, is_cancelled=True).values_list("id", flat=True))
    rows().filter(id__in=cancelled).update(settled_at=timezone.now())
    return cancelled


def enqueue(result: TaskResult, send: Callable[[], object]) -> None:
    """Insert the task's row, and `send` its job once that is committed, for a backend without an outbox.

    So no worker is faster than the caller's transaction, and a rollback leaves neither a row nor a job.
    """
    add(result)
    transaction.on_commit(partial(_send, result.id, send, StoredResult.fail_unsent), using=rows().db)


def enqueue_again(result_id: str, send: Callable[[], object]) -> bool:
    """Like `enqueue`, for a task that has failed. Returns False for any other."""
    if is_revived := revive(result_id):
        transaction.on_commit(partial(_send, result_id, send, StoredResult.fail_revived), using=rows().db)
    return is_revived


def revive(result_id: str) -> bool:
    """Return whether this call, and no concurrent one, has made a failed task ready again."""
    outcomes: list[bool] = []
    return change(result_id, lambda row: outcomes.append(row.revive())) is not None and outcomes[-1]


def _send(result_id: str, send: Callable[[], object], fail: Callable[..., None]) -> None:
    try:
        send()
    except Exception as error:
        change(result_id, partial(fail, error=error, now=timezone.now()))
        raise
    try:
        mark_sent([result_id])
    except DatabaseError:  # Raising it would make the caller enqueue the task again.
        _logger.exception(
            "the task with the id %s was sent and will run, but its row does not say so", result_id
        )


def cancel(result_id: str) -> bool:
    if (row := change(result_id, lambda row: row.cancel(timezone.now()))) is None:
        raise TaskResultDoesNotExist(result_id)
    return bool(row.is_cancelled)


def get_result(result_id: str) -> TaskResult:
    if (row := find(result_id)) is None:
        raise TaskResultDoesNotExist(result_id)
    # A row names a task that this project has enqueued or loaded, and never one that only a record names.
    if not isinstance(task := import_string(row.task), Task):
        raise SuspiciousOperation(f"the result {row.id} belongs to {row.task}, which is not a task")
    return result_of(
        row,
        replace(task, backend=row.backend, queue_name=row.queue_name, priority=0, run_after=row.run_after),
    )


def result_of(row: StoredResult, task: Task) -> TaskResult:
    result = TaskResult(
        task=task,
        id=row.id,
        status=TaskResultStatus(row.status),
        enqueued_at=row.enqueued_at,
        started_at=row.started_at,
        finished_at=row.finished_at,
        last_attempted_at=row.last_attempted_at,
        args=row.args,
        kwargs=row.kwargs,
        backend=row.backend,
        errors=[TaskError(**each) for each in row.errors],
        worker_ids=["unknown"] * (row.attempts - len(row.worker_ids)) + row.worker_ids,
    )
    object.__setattr__(result, "_return_value", row.return_value)  # Django offers no other way.
    return result
