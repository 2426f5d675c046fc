"""The periodic tasks that a backend's `OPTIONS` declare, and the tick of the task that is running."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task
from django.utils.json import normalize_json
from django.utils.module_loading import import_string

from streamkeep._topics.task_calls import Call
from streamkeep.blocking import Job, Schedule, Tick

_KEYS = ("task", "args", "kwargs", "cron", "time_zone", "every", "missed")

_job: ContextVar[Job | None] = ContextVar("streamkeep_job", default=None)


def current_tick() -> Tick | None:
    """Return the tick for which the running task was enqueued, or None if no schedule enqueued it."""
    job = _job.get()
    return None if job is None else job.tick


@contextmanager
def with_tick_of(job: Job) -> Iterator[None]:
    token = _job.set(job)
    try:
        yield
    finally:
        _job.reset(token)


def declared_schedules(alias: str, entries: object, queue_name: str) -> dict[str, Schedule]:
    """Return the schedules of one queue name. Raises ImproperlyConfigured if any entry is invalid."""
    found = {name: checked_entry(alias, name, entry) for name, entry in entries_of(alias, entries).items()}
    return {name: schedule for name, (task, schedule) in found.items() if task.queue_name == queue_name}


def entries_of(alias: str, entries: object) -> Mapping[str, Any]:
    if entries is None:
        return {}
    if not isinstance(entries, Mapping):
        raise ImproperlyConfigured(f"{setting_name(alias)} must be a dictionary of schedules by name")
    return entries


def checked_entry(alias: str, name: str, entry: Any) -> tuple[Task, Schedule]:
    """Return an entry's task and its schedule. Raises ImproperlyConfigured."""
    try:
        task = _task_of(entry, alias)
        return task, _schedule(name, task, **{key: entry[key] for key in entry if key != "task"})
    except (ImportError, TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"{setting_name(alias)}[{name!r}] is invalid: {error}") from error


def setting_name(alias: str) -> str:
    return f"TASKS[{alias!r}]['OPTIONS']['schedules']"


def _task_of(entry: object, alias: str) -> Task:
    if not (isinstance(entry, Mapping) and isinstance(path := entry.get("task"), str)):
        raise TypeError("it must be a dictionary whose 'task' is a dotted path")
    if unknown := [key for key in entry if key not in _KEYS]:
        raise ValueError(f"the key {unknown[0]!r} is not one of {', '.join(_KEYS)}")
    if not isinstance(task := import_string(path), Task):
        raise TypeError(f"{path} is not a task; decorate it with @task")
    if task.backend != alias:
        raise ValueError(f"{path} belongs to the backend {task.backend!r}")
    return task


def _schedule(
    name: str, task: Task, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None, **timing: Any
) -> Schedule:
    if not (isinstance(args, list | tuple) and isinstance(kwargs, Mapping | None)):
        raise TypeError("args must be a list, and kwargs a dictionary")
    if "cron" in timing:
        timing.setdefault("time_zone", settings.TIME_ZONE)
    call = Call("", task.module_path, normalize_json(args), normalize_json(kwargs or {}))
    return Schedule(name, call, **timing)
