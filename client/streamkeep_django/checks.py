"""Django's system check for settings with which no task can be enqueued, no worker would start, or a schedule
would never succeed.

Only the first kind is an error, because an error also stops `migrate` and the development server.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping
from typing import Any

from django.apps import apps
from django.core import checks
from django.core.exceptions import ImproperlyConfigured

from streamkeep.blocking import QueueConsumer
from streamkeep_django.database import APP, is_configured, task_database
from streamkeep_django.schedules import checked_entry, entries_of, setting_name

_NO_OUTBOX = "streamkeep.E001"
_BAD_SCHEDULE = "streamkeep.W001"
_BAD_OPTIONS = "streamkeep.W002"
_NO_WORKER = "No worker of this backend starts until that is corrected."


def require_outbox(alias: str) -> None:
    """Raise ImproperlyConfigured unless the outbox has its application and a database."""
    if not apps.is_installed(APP):
        raise ImproperlyConfigured(
            f"the outbox of TASKS[{alias!r}] needs {APP!r} in INSTALLED_APPS; "
            "add it, and run `manage.py migrate`"
        )
    if not is_configured(database := task_database()):
        raise ImproperlyConfigured(
            f"the outbox of TASKS[{alias!r}] needs a database, but DATABASES[{database!r}] has no ENGINE; "
            f"set one, or route the labels {APP!r} and 'streamkeep_results' to another database"
        )


def check_outbox(alias: str) -> Iterator[checks.Error]:
    try:
        require_outbox(alias)
    except ImproperlyConfigured as error:
        yield checks.Error(str(error), id=_NO_OUTBOX)


def check_options(alias: str, schedules: object, worker: Mapping[str, Any]) -> Iterator[checks.Warning]:
    try:
        entries = entries_of(alias, schedules)
        _check_worker(alias, worker)
    except ImproperlyConfigured as error:
        yield checks.Warning(str(error), hint=_NO_WORKER, id=_BAD_OPTIONS)
        return
    for name, entry in entries.items():
        yield from _check_schedule(alias, name, entry)


def _check_worker(alias: str, worker: Mapping[str, Any]) -> None:
    """A consumer checks its arguments when it is created, and holds nothing until it is started."""
    try:
        QueueConsumer("localhost:7101", "tasks", queue="tasks", schedules=None, **worker)
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"TASKS[{alias!r}]['OPTIONS']['worker'] is invalid: {error}") from error


def _check_schedule(alias: str, name: str, entry: Any) -> Iterator[checks.Warning]:
    setting = f"{setting_name(alias)}[{name!r}]"
    try:
        task, _ = checked_entry(alias, name, entry)
    except Exception as error:  # Importing the task's module can raise anything.
        is_explained = isinstance(error, ImproperlyConfigured) and error.__cause__ is not None
        text = str(error) if is_explained else f"{setting} cannot be loaded: {error!r}"
        yield checks.Warning(text, hint=_NO_WORKER, id=_BAD_SCHEDULE)
        return
    context = [None] if task.takes_context else []
    try:
        signature = inspect.signature(task.func, follow_wrapped=False)  # A decorator may add arguments.
        signature.bind(*context, *entry.get("args", ()), **(entry.get("kwargs") or {}))
    except TypeError as error:
        text = f"{setting} has arguments that do not fit {task.module_path}: {error}"
        yield checks.Warning(text, hint="Each of its tasks would fail.", id=_BAD_SCHEDULE)
