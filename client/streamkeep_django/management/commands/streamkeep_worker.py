"""The command `manage.py streamkeep_worker`."""

from __future__ import annotations

import logging
from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.db import DatabaseError, connections
from django.tasks import task_backends

from streamkeep import StreamkeepError
from streamkeep_django.backend import TaskBackend, stores_results
from streamkeep_django.worker import TaskHandler, like_a_request, load_modules, load_tasks

_LEVEL_BY_VERBOSITY = (logging.WARNING, logging.INFO, logging.DEBUG, logging.DEBUG)


class Command(BaseCommand):
    help = "Run the tasks of one queue, until SIGTERM or Ctrl-C. Running tasks then have 25 s to finish."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--queue", default="default", help="one of the backend's QUEUES")
        parser.add_argument("--backend", default="default", help="the key in TASKS (default: default)")
        slots = parser.add_mutually_exclusive_group()
        slots.add_argument("--concurrency", type=int, default=1, help="run tasks in this many threads")
        slots.add_argument("--processes", type=int, help="run CPU-bound tasks in this many child processes")
        parser.add_argument("--max-jobs-per-process", type=int, help="replace a child after this many tasks")
        ends = parser.add_mutually_exclusive_group()
        ends.add_argument("--until-empty", action="store_true", help="exit once no task is unfinished")
        ends.add_argument("--until-idle", action="store_true", help="exit once only later tasks are left")

    def handle(self, *_: object, queue: str, backend: str, verbosity: int, **options: Any) -> None:
        chosen = _backend(backend, queue)
        _show_log(_LEVEL_BY_VERBOSITY[verbosity])
        if stores_results():
            _check_table()
        tasks = load_tasks()
        if verbosity:
            self.stderr.write(f"Tasks: {', '.join(sorted(tasks)) or 'none'}", style_func=str)
        limits = {name: options[name] for name in ("concurrency", "processes", "max_jobs_per_process")}
        limits["until"] = "empty" if options["until_empty"] else "idle" if options["until_idle"] else None
        try:
            with chosen.consumer(queue) as worker:
                worker.run(
                    TaskHandler(queue, backend), initializer=load_modules, around=like_a_request, **limits
                )
        except (StreamkeepError, ValueError) as error:
            raise CommandError(error) from error


def _backend(alias: str, queue_name: str) -> TaskBackend:
    if alias not in task_backends or not isinstance(backend := task_backends[alias], TaskBackend):
        raise CommandError(f"TASKS[{alias!r}]['BACKEND'] must be 'streamkeep_django.TaskBackend'")
    if backend.queues and queue_name not in backend.queues:
        known = ", ".join(sorted(backend.queues))
        raise CommandError(f"TASKS[{alias!r}]['QUEUES'] has no queue {queue_name!r}; it has {known}")
    return backend


def _check_table() -> None:
    """Without the table, every task would fail until it became a dead letter."""
    from streamkeep_django.results.store import rows

    try:
        rows().exists()
    except DatabaseError as error:
        raise CommandError(
            f"cannot read the table of results: {error}\nCheck the database, and run `manage.py migrate`."
        ) from error
    if not (connection := connections[rows().db]).in_atomic_block:
        connection.close()


def _show_log(level: int) -> None:
    """Print the worker's messages, unless the project's LOGGING handles them."""
    if not (logger := logging.getLogger("streamkeep")).hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
        logger.addHandler(handler)
        logger.setLevel(level)
