"""Lets other threads query the state of a running application, and wait until that state is ready."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from typing import NamedTuple, TypeVar

from streamkeep.streams.engine.queries import Queries
from streamkeep.streams.engine.state.store import Backend
from streamkeep.streams.engine.task import Task
from streamkeep.streams.errors import NotOwnerError, NotReadyError, TopologyError
from streamkeep.streams.runtime.directory import Directory
from streamkeep.streams.runtime.misplaced_keys import MisplacedKeys
from streamkeep.topic_partition import TopicPartition

T = TypeVar("T")

QUERY_TIMEOUT_S = 30.0
_WITHOUT_ADDRESS = (
    "Give each process App(address=...) and ask the one that table.owner(key) names, or write the table to a "
    "topic and read that with a View."
)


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

    def __init__(self, app: str, address: str | None = None) -> None:
        self.lock = threading.Condition()
        """Held while committed state or the set of tasks changes."""
        self.global_tables: Mapping[str, Backend] = {}
        self.directory: Directory | None = None
        self.misplaced_keys: MisplacedKeys | None = None
        self._app = app
        self._address = address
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
                self.global_tables, self.directory, self.misplaced_keys, self._runner = {}, None, None, None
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

    def query(self, topic: str, key: bytes, find: Callable[[Collection[Task]], T | None]) -> T | None:
        answer: T | None = None

        def why_not_ready() -> str | None:
            nonlocal answer
            answer = find(() if self._published is None else self._published.loaded(topic))
            return None if answer is not None or topic in self.global_tables else self._why_not_ready(topic)

        is_runner = self._is_runner()
        with nullcontext() if is_runner and self._published is not None else self.lock:
            if is_runner and self._published is not None:
                if (answer := find(self._published.tasks)) is None and topic not in self.global_tables:
                    self._published.finish_restores()  # Waiting would block the thread that starts tasks.
                    answer = find(self._published.tasks)
            else:
                self._wait_while_running(why_not_ready)
            if answer is None and self.directory is not None and topic not in self.global_tables:
                self.check_placement(topic)
                self._check_is_here(topic, self.partition_of(topic, key))
        return answer

    def check_placement(self, topic: str) -> None:
        with self.lock:
            finding = self.misplaced_keys and self.misplaced_keys.finding(topic)
            if finding and not all(self._is_here(topic, each) for each in range(self.partition_count(topic))):
                raise TopologyError(
                    f"no process can tell where a key is, because {finding}",
                    advice="Add a key_by, or give the producers the default partitioner (murmur2_random in "
                    f"librdkafka), and then rebuild the state: streamctl streams reset {self._app}",
                )

    def scan(self, topics: Sequence[str], partition: int | None, copy: Callable[[Collection[Task]], T]) -> T:
        local = [topic for topic in topics if topic not in self.global_tables]
        is_runner = self._is_runner()
        if is_runner and self._published is not None:
            self._published.finish_restores()
        with self.lock:
            if not is_runner:
                self._wait_while_running(lambda: next(filter(None, map(self._why_not_ready, local)), None))
            if partition is not None:
                self._check_is_here(topics[0], partition)
            return copy(() if self._published is None else self._published.tasks)

    def partition_count(self, topic: str) -> int:
        return self._started().topic_partitions[topic]

    def hash_of(self, topic: str, key: bytes) -> int:
        return self._started().hash_of(topic, key)

    def addresses(self, topic: str, partitions: Sequence[int]) -> list[str]:
        assert self._address is not None, "the caller has checked that there is an address"
        directory = self._started()
        with self.lock:
            elsewhere = [TopicPartition(topic, each) for each in partitions if not self._is_here(topic, each)]
        found = dict(zip(elsewhere, directory.find(elsewhere, QUERY_TIMEOUT_S), strict=True))
        return [found.get(TopicPartition(topic, each), self._address) for each in partitions]

    def _started(self) -> Directory:
        self._is_runner()
        with self.lock:
            self._wait_while_running(lambda: "it is starting" if self.directory is None else None)
            assert self.directory is not None
            return self.directory

    def _is_here(self, topic: str, partition: int) -> bool:
        tasks = () if self._published is None else self._published.tasks
        return topic in self.global_tables or any(
            task.context.partition == partition and topic in task.context.backends for task in tasks
        )

    def _check_is_here(self, topic: str, partition: int) -> None:
        if not self._is_here(topic, partition):
            raise NotOwnerError(
                f"the task for {TopicPartition(topic, partition)} does not run in this process",
                advice="" if self._address else _WITHOUT_ADDRESS,
            )

    def _wait_while_running(self, why_not_ready: Callable[[], str | None]) -> None:
        if self._runner is None:
            raise NotReadyError(f"application '{self._app}' has stopped") from self._failure
        self._wait(why_not_ready, QUERY_TIMEOUT_S)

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
