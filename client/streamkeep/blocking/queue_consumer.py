"""The blocking consumer of a work queue. It forwards each call to the asyncio one on the SDK's event loop."""

from __future__ import annotations

import inspect
import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from functools import partial
from types import TracebackType
from typing import Any, Generic, Literal, Self

from streamkeep._program.stop_signals import handling_stop_signals
from streamkeep.blocking.client import Client, on_loop
from streamkeep.blocking.handle import Handle
from streamkeep.blocking.portal import PORTAL
from streamkeep.queues.consumer import QueueConsumer as AsyncioQueueConsumer
from streamkeep.queues.hooks import Around, Initializer
from streamkeep.queues.interceptors import JobInterceptor
from streamkeep.queues.jobs import BaseJob, BaseJobs, PauseQueue, Postpone, Reject, Retry, Verdict
from streamkeep.queues.metrics import QueueMetrics
from streamkeep.queues.options import RunOptions
from streamkeep.queues.threads import Handler, HandlerThread
from streamkeep.queues.together import JointRun
from streamkeep.schedules.schedule import Schedule
from streamkeep.security import Credentials, Tls
from streamkeep.serializers import BYTES, K, Serializer, V
from streamkeep_common.queues import (
    DEFAULT_MAX_FAILURES,
    DEFAULT_MAX_LOSSES,
    DEFAULT_SESSION_TIMEOUT_MS,
    SUSPECT_LOSSES,
)
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network


class Job(BaseJob[K, V]):
    """One record that a work queue has handed to this worker, like `streamkeep.Job`. Any thread may
    acknowledge, retry, reject or release it.
    """

    __slots__ = ()

    def ack(self) -> None:
        """Mark the job as done, and wait until that is stored."""
        self._settle("acknowledged")

    def retry(self, *, after_ms: float | None = None) -> None:
        """Count a failure, and deliver the job again after `after_ms` or the consumer's backoff. At
        `max_failures` the job becomes a dead letter instead."""
        self._settle(Retry(after_ms=after_ms))

    def postpone(self, *, after_ms: float) -> None:
        """Deliver the job again after `after_ms`, without counting a failure or a delivery."""
        self._settle(Postpone(after_ms=after_ms))

    def pause_queue(self, reason: str = "", *, after_ms: float) -> None:
        """Postpone the job, and pause its queue for as long; see `PauseQueue`."""
        self._settle(PauseQueue(reason, after_ms=after_ms))

    def reject(self, reason: str = "") -> None:
        """Move the job to the dead-letter topic instead of retrying it."""
        self._settle(Reject(reason))

    def release(self) -> None:
        """Hand the job back for any worker to take immediately, without increasing its `delivery_count`."""
        self._settle("released")

    def _settle(self, verdict: Verdict) -> None:
        PORTAL.call(partial(self._state.lease.owner.settle, [self], verdict))


class Jobs(BaseJobs[Job[K, V]]):
    """The jobs that one call of `QueueConsumer.take` has returned, like `streamkeep.Jobs`."""

    def ack(self) -> None:
        """Acknowledge every job that has no outcome yet; see `Job.ack`."""
        PORTAL.call(partial(self._settle_rest, "acknowledged"))

    def retry(self, *, after_ms: float | None = None) -> None:
        """Retry every job that has no outcome yet; see `Job.retry`."""
        PORTAL.call(partial(self._settle_rest, Retry(after_ms=after_ms)))

    def postpone(self, *, after_ms: float) -> None:
        """Postpone every job that has no outcome yet; see `Job.postpone`."""
        PORTAL.call(partial(self._settle_rest, Postpone(after_ms=after_ms)))

    def pause_queue(self, reason: str = "", *, after_ms: float) -> None:
        """Postpone every job that has no outcome yet, and pause the queue for as long; see `PauseQueue`."""
        PORTAL.call(partial(self._settle_rest, PauseQueue(reason, after_ms=after_ms)))

    def reject(self, reason: str = "") -> None:
        """Move every job that has no outcome yet to the dead-letter topic; see `Job.reject`."""
        PORTAL.call(partial(self._settle_rest, Reject(reason)))

    def release(self, *, keep_places: bool = False) -> None:
        """Hand every job that has no outcome yet back to the queue; see `streamkeep.Jobs.release`."""
        PORTAL.call(partial(self._release, keep_places=keep_places))

    def mark(self, *, acknowledge: Sequence[Job[K, V]] = ()) -> None:
        """Store that the jobs may have begun; see `streamkeep.Jobs.mark`."""
        PORTAL.call(partial(self._owner.mark, self._jobs, acknowledge))


class QueueConsumer(Handle, Generic[K, V]):
    """A worker that takes jobs from a work queue. The arguments are those of `streamkeep.QueueConsumer`.

    Use it in a `with` statement, or call `close`. Heartbeats are sent in the background, so a job may take
    any time unless `max_processing_ms` is set.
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
        arguments = {name: value for name, value in locals().items() if name not in ("self", "__class__")}
        arguments["bootstrap"] = on_loop(bootstrap)
        self._on_loop: AsyncioQueueConsumer[K, V] = AsyncioQueueConsumer(**arguments)
        self._on_loop._member.job_type = Job
        super().__init__(self._on_loop, bootstrap)

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._on_loop._stop_cause.note_stop()
        self._leave(self._on_loop._close, error)

    def start(self) -> None:
        """Join the queue, and create it if it does not exist. `with`, `run` and `take` call this."""
        self._call(self._on_loop.start)

    def run(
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
        """Call `handler` for each job, in `concurrency` threads, until `stop` is called.

        A job is acknowledged when its handler returns, and retried with backoff if it raises. In the main
        thread, SIGTERM and Ctrl-C call `stop`, unless the program has its own signal handlers. The running
        jobs then finish. A second signal has its usual effect, and so cuts them off. A run with `until` that
        a signal cuts short raises StoppedError.

        A running thread cannot be interrupted, so it should check `job.is_lost`. That becomes true if this
        worker's lease on the job ends, if the handler exceeds `max_processing_ms`, or if it is still running
        `close_timeout_ms` into a shutdown. The handler's result is then ignored.

        `streamkeep.QueueConsumer.run` describes the other arguments, and the errors.
        """
        if processes is None and inspect.iscoroutinefunction(handler):
            raise TypeError("a coroutine function needs streamkeep.QueueConsumer, not the blocking one")
        options = RunOptions(concurrency, processes, max_jobs_per_process, until, initializer, around)
        watching = self._on_loop._stop_cause.watching(is_bounded=bool(until))
        with _stopping_on_signals(self.stop), watching as was_signalled:
            self._call(self._on_loop._run, handler, options, was_signalled)

    def take(self, max_jobs: int = 500, *, timeout_ms: int | None = None) -> Jobs[K, V]:
        """Wait for at least one job, and return up to `max_jobs`. The result is empty if no job arrives
        within `timeout_ms`, or if `stop` has been called.
        """
        jobs, has_more = self._call(self._on_loop._take, max_jobs, timeout_ms)
        return Jobs(self._on_loop._member, jobs, has_more=has_more)

    def metrics(self) -> QueueMetrics:
        """Return a snapshot of this worker's counters."""
        return self._run(self._on_loop.metrics)

    def stop(self) -> None:
        """Take no more jobs, and let `run` return. Any thread or signal handler may call this."""
        self._on_loop._stop_cause.note_stop()
        self._check_process()
        PORTAL.post(self._on_loop.stop)

    def close(self) -> None:
        """Stop taking jobs, wait for `run` to end, store the last outcomes and leave the queue."""
        self._on_loop._stop_cause.note_stop()
        self._leave(self._on_loop.close)


def run_jointly(
    handlers: Mapping[QueueConsumer[Any, Any], Handler],
    options: RunOptions,
    has_unsent_jobs: Callable[[], bool],
) -> None:
    """Like `QueueConsumer.run`, for several consumers; see `JointRun`. `has_unsent_jobs` may block."""

    def stop() -> None:
        for each in handlers:
            each.stop()

    async def ask() -> bool:
        with closing(HandlerThread()) as thread:
            return await thread.run(has_unsent_jobs)

    run = JointRun({each._on_loop: handler for each, handler in handlers.items()}, options, ask)
    first = next(iter(handlers))
    watching = first._on_loop._stop_cause.watching(is_bounded=bool(options.until))
    with _stopping_on_signals(stop), watching as was_signalled:
        first._call(run.run, was_signalled)


@contextmanager
def _stopping_on_signals(stop: Callable[[], None]) -> Iterator[None]:
    """Make the first SIGTERM or SIGINT call `stop`, if they have Python's default handlers."""

    def on_signal() -> None:
        restore()
        stop()

    with handling_stop_signals(on_signal) as restore:
        yield
