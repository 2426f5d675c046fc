"""Lets other threads query the state of a running application, and wait until that state is ready."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple, TypeVar

from streamkeep.streams.engine.queries import Queries
from streamkeep.streams.engine.state.store import Backend
from streamkeep.streams.engine.task import Task
from streamkeep.streams.errors import NotReadyError
from streamkeep.topic_partition import TopicPartition

T = TypeVar("T")

QUERY_TIMEOUT_S = 30.0


class Published(NamedTuple):
    """A snapshot of a process's running tasks, which state queries read.

    `pending` maps each changelog topic whose state is not ready to the reason. `loading` has the changelog
    partitions of the tables that are being loaded for the first time.
    """

    tasks: Collection[Task]
    pending: Mapping[str, str]
    loading: Collection[TopicPartition]
    finish_restores: Callable[[], None]

    def loaded(self, topic: str) -> list[Task]:
        """Return the tasks that can answer queries on the table whose changelog is `topic`. Tasks that are
        still loading that table for the first time are left out."""
        return [task for task in self.tasks if (topic, task.context.partition) not in self.loading]


class LiveState(Queries):
    """Answers state queries from any thread while the application runs. One instance serves all runs of an
    application, so that a thread can wait for a run that has yet to begin."""

    def __init__(self, app: str) -> None:
        self.lock = threading.Condition()
        """Held while committed state or the set of tasks changes."""
        self.global_tables: Mapping[str, Backend] = {}
        self._app = app
        self._published: Published | None = None
        self._runner: tuple[int, int] | None = None
        """The ids of the process and the thread that are in `App.run`, or None if it is not running."""
        self._ended_runs = 0
        self._failure: BaseException | None = None

    @contextmanager
    def running(self) -> Iterator[None]:
        """Mark the calling thread as running the application for the duration of a `with` block."""
        self._runner, self._failure = (os.getpid(), threading.get_ident()), None
        try:
            yield
        except Exception as error:
            self._failure = error
            raise
        finally:
            with self.lock:
                self.global_tables, self._runner = {}, None
                self._ended_runs += 1
                self.publish(None)

    def publish(self, published: Published | None) -> None:
        """Make a new snapshot of the running tasks visible to queries, and wake the queries that are waiting.
        Pass None while the process is not in its consumer group.
        """
        with self.lock:
            self._published = published
            self.lock.notify_all()

    def wait_until_ready(self, timeout_s: float | None) -> None:
        if self._is_runner():
            raise RuntimeError(
                "the thread that runs the application cannot wait until it is ready, because that "
                "would block the application; wait in another thread"
            )
        with self.lock:
            self._wait(self._why_not_ready, timeout_s)

    def query(self, topic: str, find: Callable[[Collection[Task]], T | None]) -> T | None:
        if self._is_runner() and self._published is not None:
            if (found := find(self._published.tasks)) is not None or topic in self.global_tables:
                return found
            self._published.finish_restores()  # Waiting would block the thread that starts restored tasks.
            return find(self._published.tasks)
        answer: T | None = None

        def why_not_ready() -> str | None:
            nonlocal answer
            answer = find(() if self._published is None else self._published.loaded(topic))
            return None if answer is not None or topic in self.global_tables else self._why_not_ready(topic)

        with self.lock:
            if self._runner is None:
                raise NotReadyError(f"application '{self._app}' has stopped") from self._failure
            self._wait(why_not_ready, QUERY_TIMEOUT_S)
        return answer

    def _is_runner(self) -> bool:
        """Return whether the calling thread is running the application. Raises RuntimeError in a forked
        child.
        """
        # Call this before taking `self.lock`, which a forked child may inherit in the locked state.
        process, thread = self._runner or (os.getpid(), None)
        if process != os.getpid():
            raise RuntimeError(
                f"application '{self._app}' runs in the process from which this one was forked, and its "
                "state is not updated here; run it in this process, or read its results through a View"
            )
        return thread == threading.get_ident()

    def _why_not_ready(self, topic: str | None = None) -> str | None:
        """Return why the state of `topic` (or of the whole process, if None) is not ready, or None if it is
        ready."""
        if self._published is None:
            return "it is not running" if self._runner is None else "it is starting"
        pending = self._published.pending
        return next(iter(pending.values()), None) if topic is None else pending.get(topic)

    def _wait(self, why_not_ready: Callable[[], str | None], timeout_s: float | None) -> None:
        ended_runs = self._ended_runs
        if not self.lock.wait_for(
            lambda: self._ended_runs > ended_runs or why_not_ready() is None, timeout_s
        ):
            raise NotReadyError(
                f"application '{self._app}' is not ready after {timeout_s:g} s: {why_not_ready()}"
            ) from self._failure
        if self._ended_runs > ended_runs:
            raise NotReadyError(f"application '{self._app}' stopped before it was ready") from self._failure
