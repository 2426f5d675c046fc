"""Runs the task that a job names, as Django's signals and database connections expect."""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import cached_property, partial, wraps
from importlib import import_module
from inspect import iscoroutinefunction
from traceback import format_exception
from typing import Any

import django
from django.apps import apps
from django.conf import settings
from django.core.cache import caches
from django.db import close_old_connections, reset_queries
from django.tasks import Task, TaskContext, TaskResult, TaskResultStatus, task_backends
from django.tasks.base import TaskError
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from streamkeep._topics.task_calls import Call
from streamkeep.blocking import Job, Postpone, Reject, Retry
from streamkeep.queues.results import find_unrun
from streamkeep_common.client_log import get_logger
from streamkeep_django.backend import TaskBackend
from streamkeep_django.database import stores_results
from streamkeep_django.schedules import with_tick_of
from streamkeep_django.signals import announce
from streamkeep_django.task_log import run_logged

POLL_S = 0.05
"""How often a running coroutine's job is checked."""

_logger = get_logger("streamkeep.django")


def load_modules() -> None:
    """Import each application's `tasks` module, the URLconf, and the tasks that schedules name."""
    if not apps.ready:  # A child process starts without Django.
        django.setup()
    autodiscover_modules("tasks")
    if urlconf := getattr(settings, "ROOT_URLCONF", None):
        import_module(urlconf)
    for alias, backend in settings.TASKS.items():
        if "schedules" in backend.get("OPTIONS", {}) and isinstance(task_backends[alias], TaskBackend):
            task_backends[alias].schedules()  # It checks, and so imports, those of all queue names.


def load_tasks() -> dict[str, Task]:
    """Return the tasks that exist after `load_modules`, by their dotted paths.

    Only these can run, because importing what a record names would run code of the sender's choice.
    """
    load_modules()
    namespaces = [getattr(module, "__dict__", {}) for module in list(sys.modules.values())]
    # `isinstance` would evaluate lazy objects.
    found = [each for names in namespaces for each in list(names.values()) if issubclass(type(each), Task)]
    return {each.module_path: each for each in found}


@contextmanager
def like_a_request(_job: Job) -> Iterator[None]:
    """Discard connections that are broken or too old, as Django does around each request."""
    reset_queries()
    close_old_connections()
    try:
        yield
    finally:
        for close in (close_old_connections, caches.close_all):
            try:
                close()
            except Exception:  # Raising it would make a task that has succeeded run again.
                _logger.exception("closing connections after a task failed")


@dataclass(frozen=True)
class TaskHandler:
    """The handler for the jobs of one of Django's queue names. A task that raises is retried."""

    queue_name: str = "default"
    backend: str = "default"
    logs_tasks: bool = False

    @cached_property
    def _tasks(self) -> dict[str, Task]:
        """Found before this handler runs its first task, in the process that runs it."""
        return load_tasks()

    def __call__(self, job: Job) -> object:
        backend = task_backends[self.backend]
        result, run = self._started(backend, job), partial(self._run, type(backend), job)
        if self.logs_tasks:
            run = partial(run_logged, run=run)
        if stores_results():
            from streamkeep_django.results.recording import run_recorded

            run = partial(run_recorded, job, run=run)
        try:
            return run(result)
        except BaseException as error:
            error.add_note(f"in the task {result.task.module_path} with the id {result.id[:100]}")
            raise

    def _run(self, sender: type, job: Job, result: TaskResult) -> object:
        task = result.task
        context = [TaskContext(task_result=result)] if task.takes_context else []
        task_started.send(sender, task_result=result)
        try:
            with with_tick_of(job):
                value = _cancellable(task, job).call(*context, *result.args, **result.kwargs)
        except BaseException as error:
            announce(task_finished, sender, _failed(result, error))
            raise
        _announce_return(sender, result, value)
        return value

    def _started(self, backend: TaskBackend, job: Job) -> TaskResult:
        try:
            call = Call.decode(job.value or b"")
        except ValueError as error:
            raise Reject(f"the record is not a call of a task: {error}") from None
        if (task := self._tasks.get(call.task)) is None:
            # It is retried, because a deployment may have reached the sender before this worker.
            raise LookupError(
                f"this worker has no task {call.task[:200]!r}; it loads those that an application's tasks.py "
                "or the URLconf imports"
            )
        now = timezone.now()
        task = replace(task, backend=self.backend, queue_name=self.queue_name, priority=0, run_after=None)
        return replace(
            backend.result(task, call),
            status=TaskResultStatus.RUNNING,
            enqueued_at=_django_time(job.timestamp_ms),
            started_at=now,
            last_attempted_at=now,
            # Django counts attempts by these, but a job does not record its earlier workers.
            worker_ids=["unknown"] * (job.delivery_count - 1) + [f"{socket.gethostname()}:{os.getpid()}"],
        )


def _announce_return(sender: type, result: TaskResult, value: object) -> None:
    """Report a task as successful, unless the worker will fail it for returning work that has not run."""
    try:
        if (unrun := find_unrun(value)) is not None:
            raise TypeError(str(unrun))
    except TypeError as error:  # Django's log shows the exception that is being handled.
        announce(task_finished, sender, _failed(result, error))
    else:
        announce(task_finished, sender, _succeeded(result, value))


def _cancellable(task: Task, job: Job) -> Task:
    """Return a task whose coroutine, if it has one, is cancelled when the job is lost."""
    if not iscoroutinefunction(task.func):
        return task

    @wraps(task.func)
    async def watched(*args: object, **kwargs: object) -> object:
        return await _until_lost(job, partial(task.func, *args, **kwargs))

    return replace(task, func=watched)


async def _until_lost(job: Job, call: Callable[[], Awaitable[object]]) -> object:
    """Await the call, and cancel it if its job is lost or out of time, which a thread can only poll for."""
    loop, running = asyncio.get_running_loop(), asyncio.current_task()
    assert running is not None
    timer: asyncio.TimerHandle

    def check() -> None:
        nonlocal timer
        if job.is_lost:
            running.cancel()
        else:
            timer = loop.call_later(POLL_S, check)

    timer = loop.call_later(POLL_S, check)
    try:
        return await call()
    finally:
        timer.cancel()


def _succeeded(result: TaskResult, value: Any) -> TaskResult:
    result = replace(result, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())
    object.__setattr__(result, "_return_value", value)  # Django's own backends have no other way either.
    return result


def _failed(result: TaskResult, error: BaseException) -> TaskResult:
    if isinstance(error, Postpone | Retry):  # Django would report FAILED to the ADMINS.
        return replace(result, status=TaskResultStatus.READY)
    path = f"{type(error).__module__}.{type(error).__qualname__}"
    errors = [TaskError(exception_class_path=path, traceback="".join(format_exception(error)))]
    return replace(result, status=TaskResultStatus.FAILED, finished_at=timezone.now(), errors=errors)


def _django_time(timestamp_ms: int) -> datetime:
    """Return a time that is aware or naive, as `timezone.now()` is."""
    return datetime.fromtimestamp(timestamp_ms / 1_000, UTC if settings.USE_TZ else None)
