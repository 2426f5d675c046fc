"""The command `manage.py streamkeep_worker`."""

from __future__ import annotations

import logging
from argparse import ArgumentParser
from contextlib import ExitStack
from functools import partial
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.db import DatabaseError, Error, connections
from django.tasks import task_backends

from streamkeep import StreamkeepError
from streamkeep.blocking.queue_consumer import run_jointly
from streamkeep.queues.options import RunOptions
from streamkeep_common.log_text import EscapingFormatter
from streamkeep_django import task_log
from streamkeep_django.backend import TaskBackend
from streamkeep_django.database import stores_results, task_database
from streamkeep_django.worker import TaskHandler, like_a_request, load_modules, load_tasks

_LEVEL_BY_VERBOSITY = (logging.WARNING, logging.INFO, logging.DEBUG, logging.DEBUG)


class Command(BaseCommand):
    help = "Run the tasks of some queues, until SIGTERM or Ctrl-C. Running tasks then finish."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--queue",
            action="append",
            help="one of the backend's QUEUES (default: default); repeat it for several",
        )
        parser.add_argument("--backend", default="default", help="the key in TASKS (default: default)")
        slots = parser.add_mutually_exclusive_group()
        slots.add_argument(
            "--concurrency", type=int, default=1, help="run tasks in this many threads for each queue"
        )
        slots.add_argument(
            "--processes", type=int, help="run CPU-bound tasks in this many child processes for each queue"
        )
        parser.add_argument("--max-jobs-per-process", type=int, help="replace a child after this many tasks")
        parser.add_argument("--log-tasks", action="store_true", help="log each task's name and outcome")
        ends = parser.add_mutually_exclusive_group()
        ends.add_argument("--until-empty", action="store_true", help="exit once no task is unfinished")
        ends.add_argument("--until-idle", action="store_true", help="exit once only later tasks are left")

    def handle(
        self,
        *_: object,
        queue: list[str] | str | None,
        backend: str,
        verbosity: int,
        log_tasks: bool,
        **options: Any,
    ) -> None:
        # `call_command` passes a single name as it is.
        queue_names = [queue] if isinstance(queue, str) else list(dict.fromkeys(queue or ["default"]))
        chosen = _backend(backend, queue_names)
        _show_log(_LEVEL_BY_VERBOSITY[verbosity], log_tasks=log_tasks)
        if chosen.has_outbox or stores_results():
            _check_tables(chosen)
        tasks = load_tasks()
        if verbosity:
            self.stderr.write(f"Tasks: {', '.join(sorted(tasks)) or 'none'}", style_func=str)
        limits = {name: options[name] for name in ("concurrency", "processes", "max_jobs_per_process")}
        limits["until"] = "empty" if options["until_empty"] else "idle" if options["until_idle"] else None
        initializer = partial(_load_and_log, _LEVEL_BY_VERBOSITY[verbosity]) if log_tasks else load_modules
        try:
            _work(
                chosen,
                queue_names,
                RunOptions(initializer=initializer, around=like_a_request, **limits),
                log_tasks=log_tasks,
            )
        except (StreamkeepError, ValueError) as error:
            raise CommandError(error) from error


def _work(backend: TaskBackend, queue_names: list[str], options: RunOptions, *, log_tasks: bool) -> None:
    # A subclass's `consumer` may lack the parameter.
    extra = {"interceptors": [task_log.DeadLetterLog()]} if log_tasks else {}
    with ExitStack() as stack:
        consumers = {name: stack.enter_context(backend.consumer(name, **extra)) for name in queue_names}
        if backend.has_outbox:
            _check_may_write(backend, queue_names)
            stack.enter_context(backend.outbox_sender().polling(queue_names))
        handlers = {each: TaskHandler(name, backend.alias, log_tasks) for name, each in consumers.items()}
        run_jointly(handlers, options, partial(_has_unsent_tasks, backend, queue_names))


def _check_may_write(backend: TaskBackend, queue_names: list[str]) -> None:
    """Otherwise the tasks that other processes leave in the outbox would never run."""
    if topics := backend._unwritable_topics(queue_names):
        raise CommandError(
            f"this worker may not write to {', '.join(topics)}, so it cannot send the tasks that wait in the "
            "outbox. Grant it `write` on its topics, as `streamctl acl add --role worker` does."
        )


def _has_unsent_tasks(backend: TaskBackend, queue_names: list[str]) -> bool:
    if not backend.has_outbox:
        return False
    from streamkeep_django import outbox

    try:
        return outbox.has_pending(backend.alias, queue_names)
    except Error:  # The sender reports the database's errors.
        return True
    finally:
        connections.close_all()  # Only this thread's, which nothing else would close.


def _backend(alias: str, queue_names: list[str]) -> TaskBackend:
    if alias not in task_backends or not isinstance(backend := task_backends[alias], TaskBackend):
        raise CommandError(f"TASKS[{alias!r}]['BACKEND'] must be 'streamkeep_django.TaskBackend'")
    if backend.queues and (unknown := [each for each in queue_names if each not in backend.queues]):
        known = ", ".join(sorted(backend.queues))
        raise CommandError(f"TASKS[{alias!r}]['QUEUES'] has no queue {unknown[0]!r}; it has {known}")
    return backend


def _check_tables(backend: TaskBackend) -> None:
    """Without the tables, no task would ever run."""
    from streamkeep_django.models import entries

    try:
        if backend.has_outbox:
            entries().exists()
        if stores_results():
            from streamkeep_django.results.store import rows

            rows().exists()
    except DatabaseError as error:
        raise CommandError(
            f"cannot read the tables of tasks: {error}\nCheck the database, and run `manage.py migrate`."
        ) from error
    if not (connection := connections[task_database()]).in_atomic_block:
        connection.close()


def _load_and_log(level: int) -> None:
    """A child process has none of the worker's logging."""
    load_modules()
    _show_log(level, log_tasks=True)


def _show_log(level: int, *, log_tasks: bool) -> None:
    """Print the worker's messages, unless the project's LOGGING handles them."""
    if log_tasks:
        task_log.enable()
    if not (logger := logging.getLogger("streamkeep")).hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(EscapingFormatter("%(asctime)s %(levelname)s %(message)s"))
        logger.addHandler(handler)
        logger.setLevel(level)
