"""The SDK's clients for one broker URL, which all of a process's kombu connections share."""

from __future__ import annotations

import atexit
import os
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, Protocol
from weakref import WeakSet

from streamkeep.blocking import Admin, Client, QueueConsumer
from streamkeep_celery.mailboxes import Feeds
from streamkeep_celery.options import Options
from streamkeep_celery.stores import Bindings, StoredRevocations
from streamkeep_celery.topics import Topics
from streamkeep_celery.workforce import EDITION, Workforce

CALLER_TIMEOUT_MS = 20_000
"""Long enough for a failover, and shorter than the 30 s after which gunicorn kills a worker."""
WORKER_TIMEOUT_MS = 300_000
"""A retry or the next task of a chain is lost if it cannot be sent, so a worker waits out an outage."""
CONNECT_TIMEOUT_S = 4.0
WORKER_DEFAULTS = {
    "max_failures": None,
    "backoff_ms": 10,
    "max_backoff_ms": 1_000,
    "isolate_after_losses": 10,
}
"""Celery retries by sending a new task, so only a requeued task fails here, and it may do so for ever.
Deployments often kill a worker with all its tasks, whereas a task can rarely kill more than a child.
"""


@dataclass(slots=True)
class Program:
    """What a forked child has in common with its parent."""

    is_worker: bool = False
    main_pid: int | None = None
    has_connected: bool = False


class Closable(Protocol):
    def close(self) -> None: ...


THIS_PROGRAM = Program()
_clusters: list[Cluster] = []


class Cluster:
    """It belongs to one process. A forked child makes its own, since it has none of the parent's threads."""

    def __init__(self, options: Options) -> None:
        self.options, self.pid = options, os.getpid()
        timeout_ms = WORKER_TIMEOUT_MS if THIS_PROGRAM.is_worker else CALLER_TIMEOUT_MS
        security, names = options.security, options.names
        # Any process may fork later, and grpcio would then hang in the children's own calls.
        self._client = Client(
            options.bootstrap, tls=security.tls, credentials=security.credentials, use_grpcio=False
        )
        self.topics = Topics(self._client, names, {"delivery_timeout_ms": timeout_ms, **options.producer})
        self.feeds = Feeds(self._client, self.topics)
        self.bindings = Bindings(self._client, self.topics)
        self.revocations = StoredRevocations(self._client, self.topics)
        self.workforce = Workforce(self._client)
        self.intakes: WeakSet[Closable] = WeakSet()
        """They store acknowledgements in the background, and a program may end without closing them."""

    @classmethod
    def of(cls, options: Options) -> Cluster:
        """Return this process's clients for these options."""
        for each in _clusters:
            if each.pid == os.getpid() and each.options == options:
                return each
        # If another thread has been quicker, both use its clients. Those that are never used hold nothing.
        _clusters.append(cls(options))
        return cls.of(options)

    def check_connection(self, timeout_s: float | None) -> None:
        """Raise the SDK's error unless a coordinator answers, and accepts the credentials."""
        if THIS_PROGRAM.is_worker and (THIS_PROGRAM.has_connected or THIS_PROGRAM.main_pid != self.pid):
            return  # Otherwise a task's first send would fail within seconds of an outage.
        timeout_ms = round((timeout_s or CONNECT_TIMEOUT_S) * 1_000)
        with Admin(self._client, request_timeout_ms=timeout_ms) as admin:
            admin.who_am_i()
        THIS_PROGRAM.has_connected = True

    def join(self, queue: str, ending: str = "") -> QueueConsumer[bytes, bytes]:
        """Return a new worker of one of Celery's queues, or of its side topic with this ending."""

        def start(topic: str) -> QueueConsumer[bytes, bytes]:
            self.topics.check_retention(topic)
            arguments: dict[str, Any] = {**WORKER_DEFAULTS, **self.options.worker}
            arguments["client_id"] = (arguments.get("client_id") or "celery") + EDITION
            with ExitStack() as unless_joined:
                worker = unless_joined.enter_context(
                    QueueConsumer(self._client, topic, queue=topic, **arguments)
                )
                unless_joined.pop_all()
            self.workforce.forget(topic)
            return worker

        if not ending:
            self.bindings.store(self.bindings.of_queue(queue))
        return self.topics.with_queue(queue, start, ending)

    def close(self) -> None:
        for intake in list(self.intakes):
            intake.close()
        self.feeds.close()
        self.bindings.close()
        self.revocations.close()
        self.workforce.close()
        self.topics.close()
        self._client.close()


@atexit.register
def close_clusters() -> None:
    """Deliver this process's last acknowledgements and events, and close its clients."""
    while _clusters:
        if (cluster := _clusters.pop()).pid == os.getpid():
            cluster.close()
