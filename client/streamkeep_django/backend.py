"""Enqueues Django's tasks by writing them to topics."""

from __future__ import annotations

import atexit
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from django.core.checks import CheckMessage
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.db import transaction
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone

from streamkeep._topics.denials import surely_unwritable
from streamkeep._topics.task_calls import Call
from streamkeep.blocking import Client, Producer, QueueConsumer, Schedule
from streamkeep.blocking.portal import PORTAL
from streamkeep.blocking.producer import close_quietly
from streamkeep.queues.interceptors import JobInterceptor
from streamkeep.security import Credentials, Tls
from streamkeep_common.platforms import at_fork
from streamkeep_common.queues import DEFAULT_MAX_FAILURES
from streamkeep_django.checks import check_options, check_outbox, require_outbox
from streamkeep_django.database import (
    RESULTS_APP,
    has_database,
    is_in_transaction,
    refuse_other_transactions,
    stores_results,
    task_database,
)
from streamkeep_django.project_sentry import project_sentry
from streamkeep_django.schedules import declared_schedules
from streamkeep_django.times import aware

if TYPE_CHECKING:
    from streamkeep_django.sender import Sender

DELIVERY_TIMEOUT_MS = 20_000
"""Long enough for a failover, and shorter than the 30 s after which gunicorn kills a worker."""
OUTBOX_TIMEOUT_MS = 300_000
"""No request waits for the outbox, so its producer can outlast a restart of the whole cluster. The producer's
own retries store a job once, whereas sending it anew after a timeout may store it twice.
"""

_producers: dict[str, Producer] = {}
"""By the backend's alias. Django creates a backend for each thread, but a process needs only one producer."""
_senders: dict[str, Sender] = {}


@dataclass(frozen=True, slots=True)
class Options:
    """The `OPTIONS` of a backend. `producer` and `worker` are more arguments for the SDK's two classes."""

    bootstrap: str | Sequence[str]
    prefix: str = "tasks."
    tls: Tls | None = None
    credentials: Credentials | None = None
    producer: Mapping[str, Any] = field(default_factory=dict)
    worker: Mapping[str, Any] = field(default_factory=dict)
    schedules: Mapping[str, Mapping[str, Any]] | None = None
    outbox: bool = field(default_factory=has_database)


def _options_of(alias: str, given: Mapping[str, Any]) -> Options:
    """Raises ImproperlyConfigured."""
    invalid = f"TASKS[{alias!r}]['OPTIONS'] is invalid"
    try:
        options = Options(**given)
    except TypeError as error:
        raise ImproperlyConfigured(f"{invalid}: {error}") from None
    if not isinstance(options.outbox, bool):
        raise ImproperlyConfigured(f"{invalid}: outbox must be True or False, not {options.outbox!r}")
    return options


class TaskBackend(BaseTaskBackend):
    """Sends the tasks of the queue name NAME to the topic and the work queue `tasks.NAME`."""

    supports_defer = True
    supports_async_task = True
    supports_priority = False

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._options = _options_of(alias, self.options)

    @property
    def has_outbox(self) -> bool:
        return self._options.outbox

    @cached_property
    def supports_get_result(self) -> bool:
        return stores_results()

    def check(self, **kwargs: Any) -> list[CheckMessage]:
        """Django's system checks call this."""
        return [
            *super().check(**kwargs),
            *(check_outbox(self.alias) if self.has_outbox else ()),
            *check_options(self.alias, self._options.schedules, self._options.worker),
        ]

    def topic(self, queue_name: str) -> str:
        """Return the name of the topic, and of the work queue, for one of Django's queue names."""
        return self._options.prefix + queue_name

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> TaskResult:
        """Store the task in the caller's transaction, if any. It is sent in the background once that commits.

        Raises TransactionManagementError in a transaction of another database. Without the outbox, this
        call or the commit sends the task, and raises what `Producer.send_and_wait` does.
        """
        self.validate_task(task)
        result = self.result(task, Call(uuid.uuid4().hex, task.module_path, list(args), dict(kwargs)))
        call = Call(result.id, task.module_path, result.args, result.kwargs)
        refuse_other_transactions()
        if self.has_outbox:
            require_outbox(self.alias)
            with transaction.atomic(using=task_database()):
                self._add_to_outbox(task.queue_name, call, task.run_after)
                if stores_results():
                    _store().add(result)
        else:
            send = partial(self._send, task.queue_name, call.encode(), task.run_after)
            if stores_results():
                _store().enqueue(result, send)
            elif is_in_transaction(task_database()):
                transaction.on_commit(send, using=task_database())
            else:
                send()
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        """Return a task's current status and result, or raise TaskResultDoesNotExist."""
        _require_results("retrieving or refreshing results")
        from streamkeep_django.results import store

        return store.get_result(str(result_id))

    def cancel(self, result_id: str) -> bool:
        """Keep a waiting task from running. Returns False if it has an attempt that counts, which a
        postponed one does not. Raises TaskResultDoesNotExist.
        """
        _require_results("cancelling tasks")
        from streamkeep_django.results import store

        return store.cancel(str(result_id))

    def run_again(self, result_id: str) -> bool:
        """Enqueue a failed task again, under its id. Returns False if it has not failed, or was cancelled.

        Raises TaskResultDoesNotExist, and what `enqueue` does.
        """
        _require_results("running tasks again")
        from streamkeep_django.results import store

        if (row := store.find(str(result_id))) is None or row.backend != self.alias:
            raise TaskResultDoesNotExist(result_id)
        call = Call(row.id, row.task, row.args, row.kwargs)
        refuse_other_transactions()
        if not self.has_outbox:
            return store.enqueue_again(
                row.id, partial(self._send, row.queue_name, call.encode(), row.run_after)
            )
        with transaction.atomic(using=task_database()):
            # Writing first takes the lock, for which SQLite does not wait in a transaction that has read.
            store.rows().filter(id=row.id).update(backend=row.backend)
            if is_revived := store.revive(row.id):
                self._add_to_outbox(row.queue_name, call, row.run_after)
        return is_revived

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

    def consumer(self, queue_name: str, *, interceptors: Sequence[JobInterceptor] = ()) -> QueueConsumer:
        """Return a new worker of the queue."""
        options, name = self._options, self.topic(queue_name)
        arguments = {"tls": options.tls, "credentials": options.credentials, **options.worker}
        arguments["interceptors"] = _with_own_interceptors(
            [*options.worker.get("interceptors", ()), *interceptors],
            gives_up=options.worker.get("max_failures", DEFAULT_MAX_FAILURES) is not None,
        )
        return QueueConsumer(
            options.bootstrap,
            name,
            queue=name,
            schedules=None if options.schedules is None else list(self.schedules(queue_name).values()),
            **arguments,
        )

    def outbox_sender(self) -> Sender:
        """Return this process's sender of the backend's outbox."""
        from streamkeep_django.sender import Sender

        if (sender := _senders.get(self.alias)) is None:
            sender = Sender(
                self.alias,
                self.topic,
                self._new_producer(OUTBOX_TIMEOUT_MS),
                _store() if stores_results() else None,
            )
            sender = _senders.setdefault(self.alias, sender)  # Another thread may have been quicker.
        return sender

    def _unwritable_topics(self, queue_names: Sequence[str]) -> list[str]:
        """Ask the cluster to which of these queue names' topics this process cannot send the outbox."""
        options = self._options
        with Client(options.bootstrap, tls=options.tls, credentials=options.credentials) as client:
            return client._call(
                surely_unwritable, client._on_loop, [self.topic(each) for each in queue_names]
            )

    def _add_to_outbox(self, queue_name: str, call: Call, run_after: datetime | None) -> None:
        from streamkeep_django import outbox

        outbox.add(self.alias, queue_name, call, run_after)
        transaction.on_commit(partial(self.outbox_sender().wake, queue_name), using=task_database())

    def _send(self, queue_name: str, value: bytes, run_after: datetime | None) -> None:
        self._producer().send_and_wait(self.topic(queue_name), value, due=aware(run_after))

    def _producer(self) -> Producer:
        if (producer := _producers.get(self.alias)) is None:
            # Another thread may have been quicker. A producer that was never started holds nothing.
            producer = _producers.setdefault(self.alias, self._new_producer(DELIVERY_TIMEOUT_MS))
        producer.start()
        return producer

    def _new_producer(self, timeout_ms: int) -> Producer:
        options = self._options
        arguments: dict[str, Any] = {"delivery_timeout_ms": timeout_ms, **options.producer}
        return Producer(options.bootstrap, tls=options.tls, credentials=options.credentials, **arguments)


def _with_own_interceptors(interceptors: list[JobInterceptor], *, gives_up: bool) -> list[JobInterceptor]:
    if project_sentry() is not None:
        from streamkeep_django.sentry import with_sentry

        interceptors = with_sentry(interceptors, gives_up=gives_up)
    if stores_results():
        from streamkeep_django.results.recording import DeadLetterRecorder

        interceptors.append(DeadLetterRecorder())
    return interceptors


def _store() -> Any:
    """Return the module that keeps the results, which can be imported only where they are installed."""
    from streamkeep_django.results import store

    return store


def _require_results(purpose: str) -> None:
    if not stores_results():
        raise NotImplementedError(
            f"This backend does not support {purpose}. Add {RESULTS_APP!r} to INSTALLED_APPS for that."
        )


def _close_senders() -> None:
    """A sender that ended with its process would leave the entries of stored jobs, to be sent again.

    Two threads may call this on a pool's SIGTERM, and both must wait, so a sender is removed only afterwards.
    """
    for alias, sender in list(_senders.items()):
        sender.close()
        _senders.pop(alias, None)


@atexit.register
def _close_producers() -> None:
    _close_senders()
    while _producers:
        close_quietly(_producers.popitem()[1])  # Each `enqueue` has raised its own error.


def _on_setting_changed(*, setting: str, **_: object) -> None:
    if setting == "TASKS":
        _close_producers()


setting_changed.connect(_on_setting_changed)
PORTAL.at_child_exit.append(_close_senders)
at_fork(after_in_child=_senders.clear)  # Their threads stay in the parent.
