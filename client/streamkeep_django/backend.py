"""Enqueues Django's tasks by writing them to topics."""

from __future__ import annotations

import atexit
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property, partial
from typing import Any

from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.signals import task_enqueued
from django.utils import timezone

from streamkeep._topics.task_calls import Call
from streamkeep.blocking import Producer, QueueConsumer, Schedule
from streamkeep.security import Credentials, Tls
from streamkeep_django.schedules import declared_schedules

DELIVERY_TIMEOUT_MS = 20_000
"""Long enough for a failover, and shorter than the 30 s after which gunicorn kills a worker."""
RESULTS_APP = "streamkeep_django.results"
"""Its modules are imported only where it is installed, because Django refuses its model otherwise."""

_producers: dict[str, Producer] = {}
"""By the backend's alias. Django creates a backend for each thread, but a process needs only one producer."""


@dataclass(frozen=True, slots=True)
class Options:
    """The `OPTIONS` of a backend. `producer` and `worker` are more arguments for the SDK's two classes."""

    bootstrap: str | Sequence[str]
    prefix: str = "tasks."
    tls: Tls | None = None
    credentials: Credentials | None = None
    producer: Mapping[str, Any] = field(default_factory=dict)
    worker: Mapping[str, Any] = field(default_factory=dict)
    schedules: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)


class TaskBackend(BaseTaskBackend):
    """Sends the tasks of the queue name NAME to the topic and the work queue `tasks.NAME`."""

    supports_defer = True
    supports_async_task = True
    supports_priority = False

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        try:
            self._options = Options(**self.options)
        except TypeError as error:
            raise ImproperlyConfigured(f"TASKS[{alias!r}]['OPTIONS'] is invalid: {error}") from None

    @cached_property
    def supports_get_result(self) -> bool:
        return stores_results()

    def topic(self, queue_name: str) -> str:
        """Return the name of the topic, and of the work queue, for one of Django's queue names."""
        return self._options.prefix + queue_name

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> TaskResult:
        """Return once the task is stored. Raises what `Producer.send_and_wait` does.

        With stored results, a task that is enqueued in a transaction is sent when that commits.
        """
        self.validate_task(task)
        result = self.result(task, Call(uuid.uuid4().hex, task.module_path, list(args), dict(kwargs)))
        value = Call(result.id, task.module_path, result.args, result.kwargs).encode()
        if stores_results():
            from streamkeep_django.results import store

            store.enqueue(result, partial(self._send, task, value))
        else:
            self._send(task, value)
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        """Return a task's current status and result, or raise TaskResultDoesNotExist."""
        _require_results("retrieving or refreshing results")
        from streamkeep_django.results import store

        return store.get_result(str(result_id))

    def cancel(self, result_id: str) -> bool:
        """Keep a task from running. Returns False if it has started, or raises TaskResultDoesNotExist."""
        _require_results("cancelling tasks")
        from streamkeep_django.results import store

        return store.cancel(str(result_id))

    def result(self, task: Task, call: Call) -> TaskResult:
        """Return the result of a call that has just been enqueued. Django checks the arguments here."""
        return TaskResult(
            task=task,
            id=call.id,
            status=TaskResultStatus.READY,
            enqueued_at=timezone.now(),
            started_at=None,
            finished_at=None,
            last_attempted_at=None,
            args=call.args,
            kwargs=call.kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )

    def schedules(self, queue_name: str = "default") -> dict[str, Schedule]:
        """Return the periodic tasks of one queue name, by name. Raises ImproperlyConfigured."""
        return declared_schedules(self.alias, self._options.schedules, queue_name)

    def consumer(self, queue_name: str) -> QueueConsumer:
        """Return a new worker of the queue."""
        options, name = self._options, self.topic(queue_name)
        arguments = {"tls": options.tls, "credentials": options.credentials, **options.worker}
        if stores_results():
            from streamkeep_django.results.recording import DeadLetterRecorder

            arguments["interceptors"] = [*options.worker.get("interceptors", ()), DeadLetterRecorder()]
        schedules = list(self.schedules(queue_name).values())
        return QueueConsumer(options.bootstrap, name, queue=name, schedules=schedules, **arguments)

    def _send(self, task: Task, value: bytes) -> None:
        self._producer().send_and_wait(self.topic(task.queue_name), value, due=_aware(task.run_after))

    def _producer(self) -> Producer:
        if (producer := _producers.get(self.alias)) is None:
            options = self._options
            arguments: dict[str, Any] = {"delivery_timeout_ms": DELIVERY_TIMEOUT_MS, **options.producer}
            created = Producer(
                options.bootstrap, tls=options.tls, credentials=options.credentials, **arguments
            )
            # Another thread may have been quicker. A producer that was never started holds nothing.
            producer = _producers.setdefault(self.alias, created)
        producer.start()
        return producer


def stores_results() -> bool:
    return bool(apps.apps_ready and apps.is_installed(RESULTS_APP))


def _require_results(purpose: str) -> None:
    if not stores_results():
        raise NotImplementedError(
            f"This backend does not support {purpose}. Add {RESULTS_APP!r} to INSTALLED_APPS for that."
        )


def _aware(moment: datetime | None) -> datetime | None:
    """Django allows a naive time only without USE_TZ, and it is then in the project's TIME_ZONE."""
    if moment is None or timezone.is_aware(moment):
        return moment
    aware: datetime = timezone.make_aware(moment, timezone.get_default_timezone())
    return aware


@atexit.register
def _close_producers() -> None:
    while _producers:
        _producers.popitem()[1].close()


def _on_setting_changed(*, setting: str, **_: object) -> None:
    if setting == "TASKS":
        _close_producers()


setting_changed.connect(_on_setting_changed)
