"""Runs a handler for each job of a queue, in a fixed number of long-lived tasks.

A job is acknowledged only if its handler returned without having been interrupted. A handler that suppresses
its cancellation and returns has therefore not succeeded. A pool that can do no more work stops and raises.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import BrokenExecutor
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from streamkeep.queues.contexts import in_context
from streamkeep.queues.demand import YIELD_S
from streamkeep.queues.hooks import initialize, initialize_on_loop, surrounded, with_own_app_context
from streamkeep.queues.interceptors import JobInterceptor, intercepted
from streamkeep.queues.jobs import AnyJob, Postpone, Reject, Retry, state_of
from streamkeep.queues.member import QueueMember
from streamkeep.queues.options import RunOptions
from streamkeep.queues.results import UnusableResult, complete, deciding_error, is_shut_down_pool
from streamkeep.queues.threads import Handler, HandlerThread
from streamkeep_common.tasks import cancel_and_wait, run_together, start_task

if TYPE_CHECKING:
    from streamkeep.queues.processes.parent import Child

CANCEL_TIMEOUT_S = 2.0
"""How long a cancelled handler may clean up before its job is released, or failed, regardless."""
WATCH_S = 0.25
STUCK_S = 5.0
"""A worker gives up once every handler has overrun by this much, or by `max_processing_ms` if that is more.
"""
UNWRITABLE_S = 60.0
"""It also gives up once dead letters that are being refused have taken all its capacity for this long."""
MAX_UNUSABLE_RESULTS = 3
"""And once its handler has returned something unusable this many times in a row."""


class _Slot:
    """One of the places in which a job handler can run. The slot's task handles one job after another, and is
    replaced if it is cancelled.
    """

    def __init__(self, child: Child | None) -> None:
        self.child = child
        self.thread = HandlerThread()
        self.context = contextvars.copy_context()
        """The context variables of which each job gets a copy."""
        self.job: AnyJob | None = None
        """The job whose handler the task is waiting for."""
        self.abandoned: AnyJob | None = None
        """A job that is over, but whose thread or future could not be cancelled, and so keeps the slot."""
        self.failure: BaseException | None = None
        """Why its job has failed, if that is reported only once nothing runs for it any more."""
        self.deadline_s = inf


def check_handler(handler: object) -> None:
    if not callable(handler) or inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise TypeError(f"the handler must be a function or a coroutine function, not {handler!r}")


class HandlerPool:
    """Runs the handlers of one `QueueConsumer.run` call, one for each item of `children`.

    An item is the process in which that handler runs, or None for this process.
    """

    def __init__(
        self,
        member: QueueMember,
        handler: Handler,
        children: Sequence[Child | None],
        interceptors: Sequence[JobInterceptor],
        options: RunOptions,
    ) -> None:
        self.is_finished = False
        """Whether the run has ended because nothing is left to do."""
        self.failure: BaseException | None = None
        """Why the pool cannot work any more."""
        self._member = member
        self._handler: Callable[[Any], Any] = surrounded(handler, options.around)
        self._options = options
        self._interceptors = interceptors
        self._is_async = inspect.iscoroutinefunction(self._handler)
        self._is_direct = self._is_async and not (
            children[0] or interceptors or member.options.max_processing_ms
        )
        self._tasks: dict[asyncio.Task[None], _Slot] = {}
        self._slots = [_Slot(each) for each in children]
        self._is_cancelling = False
        self._unusable_count = 0
        self._yielded_s = 0.0

    async def run(self, is_done: Callable[[], Awaitable[bool]] | None = None) -> None:
        """Handle jobs until the member stops, and then let the running handlers finish.

        With `is_done`, also return once the worker is idle and that function confirms it for the queue.
        """
        member = self._member
        waits: list[asyncio.Task[Any]] = []
        try:
            if self._slots[0].child is None:
                await self._initialize()
            if member.stopped.is_set():
                return
            member.on_jobs_lost = self._cancel_lost
            member.gathers_outcomes = self._slots[0].child is not None
            member.ask_for(len(self._slots), prefetches=True)
            for slot in self._slots:
                self._start(slot)
            waits += [start_task(member.stopped.wait()), start_task(self._watch(is_done))]
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
            await self._let_handlers_finish()
        finally:
            for each in waits:
                each.cancel()
            await self._cancel_all()
            await cancel_and_wait(*waits)

    async def _let_handlers_finish(self) -> None:
        member, limit_ms = self._member, self._member.options.close_timeout_ms
        if busy := self._busy_tasks():
            member.announce_stop(len(busy))
        try:
            async with asyncio.timeout(None if limit_ms is None else limit_ms / 1_000):
                while member.failure is None and (busy := self._busy_tasks()):
                    await asyncio.wait(busy, timeout=WATCH_S)
        except TimeoutError:
            member.warn_of_unfinished()

    def _busy_tasks(self) -> list[asyncio.Task[None]]:
        """Return the tasks that run a handler, except those that have ignored `max_processing_ms`."""
        grace_s = CANCEL_TIMEOUT_S + 2 * WATCH_S  # By then, `_watch` has failed their jobs.
        overdue_s = self._member.client.clock.monotonic() - grace_s
        return [task for task, slot in self._tasks.items() if slot.job and slot.deadline_s > overdue_s]

    async def _initialize(self) -> None:
        """Call the initializer in each handler's thread, or once on the event loop for coroutines."""

        async def prepare(initializer: Callable[[], object], slots: Sequence[_Slot]) -> None:
            in_thread = partial(slots[0].thread.run, partial(initialize, initializer))
            context = await (initialize_on_loop(initializer) if self._is_async else in_thread())
            for slot in slots:
                slot.context = context

        if (initializer := self._options.initializer) is not None:
            groups = [self._slots] if self._is_async else [[each] for each in self._slots]
            await self._member.unless_stopped(run_together(*(prepare(initializer, each) for each in groups)))
        self._handler = with_own_app_context(self._handler, self._slots[0].context)

    def _start(self, slot: _Slot) -> None:
        task = start_task(self._work(slot), name=f"streamkeep-queue-{self._member.queue}")
        self._tasks[task] = slot
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        slot = self._tasks.pop(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            if not isinstance(error, KeyboardInterrupt):  # asyncio has raised that already.
                self._give_up(error)
            self._member.stop()
        elif not (self._is_cancelling or self._member.stopped.is_set()):
            self._start(slot)

    def _give_up(self, error: BaseException) -> None:
        if self.failure is None:
            self.failure = error
        self._member.stop()

    def _cancel_lost(self) -> None:
        for task, slot in self._tasks.items():
            state = slot.job and state_of(slot.job)
            if state and state.status == "lost" and not state.is_interrupted:
                state.interrupt()
                task.cancel()

    async def _cancel_all(self) -> None:
        self._is_cancelling = True
        self._member.on_jobs_lost = None
        self._member.gathers_outcomes = False
        self._member.ask_for(0)
        running = [slot.job for slot in self._slots if slot.job is not None]
        for job in running:
            state_of(job).interrupt()
        for task in self._tasks:
            task.cancel()
        try:
            if self._tasks:
                await asyncio.wait(list(self._tasks), timeout=CANCEL_TIMEOUT_S)
        finally:
            for slot in self._slots:
                self._free(slot, slot.abandoned or slot.job)
                slot.thread.close()
            for job in running:
                self._member.release(job)

    # --- watching ---

    async def _watch(self, is_done: Callable[[], Awaitable[bool]] | None) -> None:
        """Return once the pool has given up, or there is nothing left to do."""
        clock, writable_s = self._member.client.clock, self._member.client.clock.monotonic()
        while self.failure is None:
            await clock.sleep(WATCH_S)
            now_s, refusals = clock.monotonic(), self._member.letter_refusals
            if (limit_ms := self._member.options.max_processing_ms) is not None:
                self._check_deadlines(now_s, limit_ms)
            if len(refusals) < len(self._slots):
                writable_s = now_s
            elif now_s - writable_s >= UNWRITABLE_S:
                refusals[0].add_note("The worker stopped because it cannot write its dead letters.")
                self._give_up(refusals[0])
            try:
                if is_done is not None and self._is_idle and await is_done() and self._is_idle:
                    self.is_finished = True
                    return
            except Exception as error:
                self._give_up(error)

    @property
    def _is_idle(self) -> bool:
        return not self._member.held_count and all(slot.job is None for slot in self._slots)

    def _check_deadlines(self, now_s: float, limit_ms: int) -> None:
        for slot in self._slots:
            is_deaf = slot.failure is None and now_s > slot.deadline_s + CANCEL_TIMEOUT_S
            if is_deaf and slot.job and state_of(slot.job).status == "leased":  # It ignores its cancellation.
                self._failed(slot.job, self._overrun(slot.job))
        if all(now_s > slot.deadline_s + max(STUCK_S, limit_ms / 1_000) for slot in self._slots):
            self._give_up(
                RuntimeError(
                    f"the worker of queue '{self._member.queue}' cannot work: all {len(self._slots)} of its "
                    f"handlers have exceeded max_processing_ms={limit_ms} and do not return. Restart it, and "
                    "give the handler's calls timeouts, or use `processes`, which can be killed"
                )
            )

    # --- one slot ---

    async def _work(self, slot: _Slot) -> None:
        member, monotonic, child = self._member, self._member.client.clock.monotonic, slot.child
        task = asyncio.current_task()
        assert task is not None
        # A handler may cancel this task and return, and the cancellation must not hit the next job.
        while not (self._is_cancelling or task.cancelling()):
            if slot.abandoned is not None and slot.thread.call is not None:
                if member.stopped.is_set():  # `run` must not wait for work whose result is ignored.
                    return
                await asyncio.shield(slot.thread.call)
                self._free(slot, slot.abandoned)
            if (now_s := monotonic()) - self._yielded_s > YIELD_S:
                await asyncio.sleep(0)
                self._yielded_s = now_s = monotonic()
            if child is not None and not (child.is_ready or member.stopped.is_set()):
                await child.make_ready()
            elif (job := member.next_job(now_s)) is not None:
                await self._handle(slot, job)
                del job  # An idle slot must not keep its last job in memory.
            elif not await member.wait_for_jobs():  # A member that has stopped has no jobs to start.
                return

    def _free(self, slot: _Slot, job: AnyJob | None) -> None:
        slot.abandoned, slot.deadline_s, slot.thread.call = None, inf, None
        failure, slot.failure = slot.failure, None
        if job is not None:
            if failure is not None:
                self._member.fail(job, failure)
            self._member.handler_ended(job)

    async def _handle(self, slot: _Slot, job: AnyJob) -> None:
        slot.job, state, context = job, state_of(job), slot.context.copy()
        try:
            try:
                if not self._is_direct:
                    await in_context(context, self._call(slot, job))
                elif (result := await in_context(context, self._handler(job))) is not None:
                    await in_context(context, complete(result, slot.thread))
            finally:
                slot.job = None
                if self._is_direct and slot.thread.call is None:  # The slot has nothing to reset.
                    self._member.handler_ended(job)
                elif slot.thread.call is None or slot.thread.call.done():
                    self._free(slot, job)
                else:
                    slot.abandoned = job
        except Exception as error:
            self._failed(job, error)
        except SystemExit as error:  # `run` raises it once the job's failure is stored.
            self._failed(job, error)
            self._give_up(error)
        except GeneratorExit:  # The event loop is gone.
            raise
        except BaseException as error:
            self._failed(job, error)
            raise
        else:
            self._unusable_count = 0
            self._member.apply(job, "released" if state.is_interrupted else state.verdict or "acknowledged")

    async def _call(self, slot: _Slot, job: AnyJob) -> None:
        if self._interceptors:
            with intercepted(self._interceptors, job, self._member.queue):
                await self._call_in_time(slot, job)
        else:
            await self._call_in_time(slot, job)

    async def _call_in_time(self, slot: _Slot, job: AnyJob) -> None:
        if (limit_ms := self._member.options.max_processing_ms) is None:
            await self._call_handler(slot, job)
            return
        slot.deadline_s = self._member.client.clock.monotonic() + limit_ms / 1_000
        scope = asyncio.timeout(limit_ms / 1_000)
        try:
            async with scope:
                await self._call_handler(slot, job)
        except TimeoutError:
            if not scope.expired():
                raise
        if scope.expired():
            raise self._overrun(job)

    async def _call_handler(self, slot: _Slot, job: AnyJob) -> None:
        if slot.child is not None:
            await slot.child.handle(job)
            return
        call = partial(self._handler, job)
        if (result := await (call() if self._is_async else slot.thread.run(call))) is not None:
            await complete(result, slot.thread)

    def _overrun(self, job: AnyJob) -> TimeoutError:
        state_of(job).interrupt()
        limit_ms = self._member.options.max_processing_ms
        return TimeoutError(f"the handler ran for longer than max_processing_ms={limit_ms}")

    def _failed(self, job: AnyJob, error: BaseException) -> None:
        error = deciding_error(error)
        if self._is_cancelling or isinstance(error, KeyboardInterrupt):
            self._member.release(job)
        elif isinstance(error, BrokenExecutor):
            # Any of the pool's jobs may have broken it, so they count as lost, and the broker finds out
            # which.
            self._member.abandon(job)
            self._give_up(error)
        elif is_shut_down_pool(error):
            self._member.release(job)
            self._give_up(error)
        else:
            self._fail(job, error)

    def _fail(self, job: AnyJob, error: BaseException) -> None:
        self._unusable_count = self._unusable_count + 1 if isinstance(error, UnusableResult) else 0
        if isinstance(error, UnusableResult):
            error = TypeError(str(error))
            if self._unusable_count >= MAX_UNUSABLE_RESULTS:
                self._give_up(error)
        if state_of(job).status != "lost" and not isinstance(error, Retry | Reject | Postpone):
            message = "the handler failed on offset %d of %s-%d (delivery %d)"
            self._member.log(message, job.offset, job.topic, job.partition, job.delivery_count, error=error)
        # Work that cannot be cancelled must overlap with neither the job's retry nor the next job of its key.
        is_ordered = self._member.orders_by_key and job.key is not None
        if is_ordered and (slot := next((it for it in self._slots if job in (it.job, it.abandoned)), None)):
            slot.failure = error
        else:
            self._member.fail(job, error)
