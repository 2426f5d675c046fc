"""The asyncio consumer of a work queue."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import fields
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Literal, Self

from streamkeep._cluster.client import Client, client_for
from streamkeep._program.stop_signals import StopCause
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.admin.queues import describe_queue, is_empty, offsets_of
from streamkeep.consumer.decoding import BatchDecoder
from streamkeep.producer.encoding import RecordEncoder
from streamkeep.queues.handlers import HandlerPool, check_handler
from streamkeep.queues.hooks import Around, Initializer
from streamkeep.queues.idleness import is_idle
from streamkeep.queues.interceptors import ChildInterceptor, JobInterceptor
from streamkeep.queues.jobs import Job, Jobs
from streamkeep.queues.member import QueueMember
from streamkeep.queues.metrics import QueueMetrics
from streamkeep.queues.options import MAX_CONCURRENCY, QueueOptions, RunOptions, check_number, whole_ms
from streamkeep.queues.scheduler import Scheduler
from streamkeep.queues.signals import deferring_signals
from streamkeep.queues.threads import Handler
from streamkeep.schedules.schedule import Schedule
from streamkeep.security import Credentials, Tls
from streamkeep.serializers import BYTES, K, Serializer, V
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import ClosedError, StoppedError, StreamkeepError
from streamkeep_common.queues import (
    DEFAULT_MAX_FAILURES,
    DEFAULT_MAX_LOSSES,
    DEFAULT_SESSION_TIMEOUT_MS,
    SUSPECT_LOSSES,
    queue_definition,
)
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network
from streamkeep_common.tasks import start_task

if TYPE_CHECKING:
    from streamkeep.queues.processes.parent import Child

FLUSH_S = 5.0
"""How long `run` and `close` wait for the last outcomes to be stored, even after `close_timeout_ms`."""


class QueueConsumer(Generic[K, V]):
    """A worker of the queue `queue`, which shares the records of `topic` among any number of workers.

    Each record is a job that is acknowledged, retried or moved to the dead-letter topic independently of the
    others. Delivery is at least once. The first worker creates the queue, which starts at the beginning of
    the topic. Use the consumer with `async with`, or call `close`.

    These arguments define the queue, and all its workers must agree on them:

    order           "key" delivers the records of each key one at a time and in order, even across retries.
    delay_ms        a record is due this long after its timestamp. With 0, producers schedule a record by its
                    `timestamp_ms`. By default timestamps are ignored.
    dead_letters    the topic for jobs that keep failing (default "<queue>.dead"), created when first needed.

    These arguments apply only to this worker:

    max_failures    a job that has failed this many times goes to the dead-letter topic (default 10). With
                    None, it is retried forever.
    max_losses      a job also goes there once this many workers have died or timed out while they ran it
                    alone (default 5).
    isolate_after_losses
                    a job runs alone once this many workers have died while they held it (default and
                    minimum 2). The highest number among the queue's workers applies.
    backoff_ms      the delay before the first retry (default 1000). It doubles up to `max_backoff_ms`.
    max_processing_ms
                    a handler that runs for longer is cancelled, and its job fails (default: no limit).
    close_timeout_ms
                    how long running handlers may continue after `stop`, and the worker waits for a broker to
                    store their outcomes (default: no limit for the handlers, and five minutes for a broker).
    session_timeout_ms
                    a worker that is connected but silent, as while it holds the GIL, loses its jobs after
                    this long (default 300000). None stands for the broker's `group_session_timeout_ms`.
    tracebacks      whether a dead letter has its exception's traceback (default True).
    client_id       the name that operators see (default: the name of the program).
    interceptors    `JobInterceptor`s around each call of `run`'s handler, such as `otel.TracingWorker`.
    schedules       all of the queue's periodic jobs; see `Schedule`. The worker stores them at its start,
                    and takes part in enqueueing their ticks. With any list, even an empty one, it ends the
                    other schedules once no running worker declares them. By default it touches none.

    The other arguments are those of `Consumer`. A job that the serializers cannot decode goes to the
    dead-letter topic.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        topic: str,
        *,
        queue: str,
        order: Literal["key"] | None = None,
        delay_ms: int | None = None,
        dead_letters: str | None = None,
        key_serializer: Serializer[K] = BYTES,  # type: ignore[assignment]  # K and V default to bytes
        value_serializer: Serializer[V] = BYTES,  # type: ignore[assignment]
        max_failures: int | None = DEFAULT_MAX_FAILURES,
        max_losses: int | None = DEFAULT_MAX_LOSSES,
        isolate_after_losses: int = SUSPECT_LOSSES,
        backoff_ms: int = 1_000,
        max_backoff_ms: int = 300_000,
        max_processing_ms: int | None = None,
        close_timeout_ms: int | None = None,
        session_timeout_ms: int | None = DEFAULT_SESSION_TIMEOUT_MS,
        tracebacks: bool = True,
        client_id: str = "",
        interceptors: Sequence[JobInterceptor] = (),
        schedules: Sequence[Schedule] | None = None,
        tls: Tls | None = None,
        credentials: Credentials | None = None,
        network: Network | None = None,
        clock: Clock | None = None,
        rng: random.Random | None = None,
    ) -> None:
        given = locals()
        options = QueueOptions(**{each.name: given[each.name] for each in fields(QueueOptions)})
        definition = queue_definition(queue, topic, order=order, delay_ms=delay_ms, dead_letters=dead_letters)
        self._interceptors, self._owns_client = _checked(interceptors), not isinstance(bootstrap, Client)
        seams = {"network": network, "clock": clock, "rng": rng}
        self._client = client_for(bootstrap, tls, credentials, client_id=client_id, **seams)
        self._topic, self._serializers = topic, (key_serializer, value_serializer)
        self._member = QueueMember(
            self._client,
            queue,
            definition,
            options,
            BatchDecoder(*self._serializers),
            interceptors=self._interceptors,
        )
        self._scheduler: Scheduler | None = None
        if schedules is not None:
            self._scheduler = Scheduler(self._member, topic, schedules, RecordEncoder(*self._serializers))
        self._is_started, self._starting, self._running = False, asyncio.Lock(), asyncio.Lock()
        self._closing: asyncio.Task[None] | None = None
        self._has_run, self._stop_cause = False, StopCause()

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.close()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._close(error)

    async def start(self) -> None:
        """Join the queue, and create it if it does not exist. `async with`, `run` and `take` call this.

        Raises UnknownTopicError if the topic does not exist. Raises InconsistentGroupProtocolError if the
        queue exists with another definition, or if its name belongs to a consumer group.
        """
        async with self._starting:
            if self._closing is not None:
                raise ClosedError("the queue consumer is closed")
            self._client.loop.check()
            if not self._is_started:
                await self._member.join()
                if self._scheduler is not None:
                    await self._member.unless_stopped(self._scheduler.start())
                self._is_started = True

    async def run(
        self,
        handler: Callable[[Job[K, V]], object],
        *,
        concurrency: int = 1,
        processes: int | None = None,
        max_jobs_per_process: int | None = None,
        until: Literal["empty", "idle"] | None = None,
        initializer: Initializer | None = None,
        around: Around[Job[K, V]] | None = None,
    ) -> None:
        """Call `handler` for each job, for up to `concurrency` jobs at once, until `stop` is called.

        A job is acknowledged when its handler returns. If the handler raises, the job is retried with
        backoff; see also `Retry` and `Reject`. A coroutine function runs on the event loop, and a plain
        function in threads. If this call is cancelled, the running handlers are cancelled and their jobs are
        released. Unless the program handles them itself, SIGTERM and Ctrl-C call `stop` and `close`, and end
        the program if it still runs five seconds later. A second signal has its usual effect at once.

        processes       run the handler in this many child processes instead, one job in each. A child that
                        dies or exceeds `max_processing_ms` fails only its job, and is replaced. Raises
                        TypeError if the children cannot import the handler or the serializers.
        max_jobs_per_process
                        replace a child after this many jobs, for handlers that leak memory.
        until           with "empty", return once no job of the queue is unread, running or waiting. With
                        "idle", do not wait for jobs that are due later, including retries. Raises
                        StoppedError if SIGTERM or Ctrl-C has led to `stop` before that.
        initializer     a function without arguments that prepares each child process, before it imports the
                        handler, or else each thread. For a coroutine function it is called once, on the event
                        loop. There and in a child it may be async. If it fails, so does this call.
        around          a function that returns a context manager for a job. It is entered where the handler
                        runs, and acts like a `with` statement around its call, so its exceptions fail the
                        job. For a coroutine function it may be an async one.

        The call continues through broker failures, but raises an error if the topic or the queue is deleted,
        or access is revoked. If the worker can do no more work, as when all its threads are stuck or the
        handler's pool is broken, it closes the consumer and raises the reason. A consumer that has been
        stopped cannot run again, and raises StoppedError.
        """
        options = RunOptions(concurrency, processes, max_jobs_per_process, until, initializer, around)
        async with deferring_signals(self):
            with self._stop_cause.watching(is_bounded=bool(until)) as was_signalled:
                await self._run(handler, options, was_signalled)

    async def _run(
        self,
        handler: Handler,
        options: RunOptions,
        was_signalled: Callable[[], bool],
        is_done: Callable[[], Awaitable[bool]] | None = None,
    ) -> None:
        """`is_done` replaces the check of this queue alone, for a run with `until`."""
        check_handler(handler)
        self._check_not_running()
        member = self._member
        async with self._running:
            was_stopped = member.stopped.is_set()
            await self.start()
            # The first run of a service may follow a signal that came while it was starting.
            if was_stopped and (self._has_run or options.until):
                member.raise_failure()
                raise StoppedError(
                    f"this consumer of queue '{member.queue}' has been stopped", advice="Create a new one."
                )
            self._has_run = True
            async with self._children(handler, options) as children:
                pool = HandlerPool(member, handler, children, self._interceptors, options)
                await pool.run((is_done or partial(self._is_done, options.until)) if options.until else None)
        if pool.failure is not None:
            await self.close()
            raise pool.failure
        await member.flush(FLUSH_S)
        member.raise_failure()
        if not pool.is_finished and was_signalled():
            raise StoppedError(
                f"a signal stopped the worker before queue '{member.queue}' was {options.until}"
            )

    def _children(
        self, handler: Handler, options: RunOptions
    ) -> AbstractAsyncContextManager[Sequence[Child | None]]:
        if options.processes is None:
            return nullcontext([None] * options.concurrency)
        from streamkeep.queues.processes import child, parent

        interceptors = [each for each in self._interceptors if isinstance(each, ChildInterceptor)]
        program = child.Program(handler, options.around, *self._serializers, self._member.queue, interceptors)
        return parent.children(self._member, program, options)

    async def _is_done(self, until: str) -> bool:
        try:
            async with ClusterAdmin(self._client) as admin:
                count = len((await admin.describe_topic(self._topic)).partitions)
            partitions = [TopicPartition(self._topic, number) for number in range(count)]
            if until == "idle":
                return await self._is_idle(partitions)
            return await is_empty(self._client, self._member.queue, partitions)
        except StreamkeepError as error:
            if not error.retriable:
                raise
            self._member.log(
                "cannot tell whether queue '%s' is %s: %s", self._member.queue, until, error.message
            )
            return False

    async def _is_idle(self, partitions: list[TopicPartition]) -> bool:
        client, queue = self._client, self._member.queue
        info = await describe_queue(client, queue)
        ends = await offsets_of(client, partitions, "latest", "read_uncommitted")
        if is_idle(info, [each.offset for each in ends]):
            return True
        return not info.waiting and await is_empty(client, queue, partitions)

    def metrics(self) -> QueueMetrics:
        """Return a snapshot of this worker's counters."""
        return self._member.metrics()

    async def take(self, max_jobs: int = 500, *, timeout_ms: int | None = None) -> Jobs[K, V]:
        """Wait for at least one job, and return up to `max_jobs`. The result is empty after `timeout_ms`, and
        once `stop` has been called. If the worker must first ask the broker for jobs, the call may wait for
        up to a second even if `timeout_ms` is shorter.

        The jobs stay leased until you settle (acknowledge, retry, reject or release) them, however long that
        takes. Those that are unsettled when the consumer closes are released, or count as failed if an
        exception ends its `async with` block.
        """
        jobs, has_more = await self._take(max_jobs, timeout_ms)
        return Jobs(self._member, jobs, has_more=has_more)

    async def _take(self, max_jobs: int, timeout_ms: int | None) -> tuple[list[Any], bool]:
        check_number("max_jobs", max_jobs, 1, MAX_CONCURRENCY)
        if timeout_ms is not None:
            timeout_ms = whole_ms("timeout_ms", timeout_ms)
        self._check_not_running()
        await self.start()
        jobs = await self._member.take(max_jobs, None if timeout_ms is None else timeout_ms / 1_000)
        return jobs, bool(jobs) and self._member.has_more

    def _check_not_running(self) -> None:
        if self._running.locked():
            raise RuntimeError("this queue consumer is already running a handler")

    def stop(self) -> None:
        """Stop taking jobs. `run` returns once its handlers have finished, or any `close_timeout_ms` has
        passed. You can call this from a handler, or pass it to `loop.add_signal_handler`.
        """
        self._stop_cause.note_stop()
        self._member.stop()

    async def close(self) -> None:
        """Stop taking jobs, wait for `run` to return, store the outcomes of the last jobs and leave the
        queue. In a handler, call `stop` instead, because this call would wait for the handler itself.
        """
        await self._close(None)

    async def _close(self, error: BaseException | None) -> None:
        if self._closing is None:
            self._closing = start_task(self._shut_down(error))
        await asyncio.shield(self._closing)

    async def _shut_down(self, error: BaseException | None) -> None:
        self._member.stop()
        try:
            async with self._running, self._starting:
                await self._member.leave(error, FLUSH_S)
        finally:
            if self._scheduler is not None:
                await self._scheduler.close()
            if self._owns_client:
                await self._client.close()


def _checked(interceptors: Sequence[JobInterceptor]) -> list[JobInterceptor]:
    checked = list(interceptors)
    for each in checked:
        if not callable(getattr(each, "around", None)):
            raise TypeError(f"a queue's interceptors must be JobInterceptors, not {each!r}")
    return checked
