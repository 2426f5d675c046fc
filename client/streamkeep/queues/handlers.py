"""Runs a handler for each job of a queue, in a fixed number of long-lived tasks.

A job is acknowledged only if its handler returned without having been interrupted. A handler that suppresses
its cancellation and returns has therefore not succeeded.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

from streamkeep.queues.jobs import AnyJob, Reject, Retry
from streamkeep.queues.member import YIELD_S, QueueMember
from streamkeep.queues.threads import Handler, HandlerThread
from streamkeep_common.tasks import start_task

CANCEL_TIMEOUT_S = 2.0
"""How long a cancelled handler may clean up before its job is released regardless."""


class _Slot:
    """One of the `concurrency` places in which a job handler can run. The slot's task handles one job after
    another, and is replaced if it is cancelled.
    """

    def __init__(self) -> None:
        self.job: AnyJob | None = None
        self.thread: HandlerThread | None = None

    async def in_thread(self, function: Callable[[], object]) -> object:
        """Call a blocking function in this object's own worker thread, which starts on first use."""
        self.thread = self.thread or HandlerThread()
        return await self.thread.run(function)


class HandlerPool:
    """Runs the handlers of one `QueueConsumer.run` call."""

    def __init__(self, member: QueueMember, handler: Handler, concurrency: int) -> None:
        if (
            not callable(handler)
            or inspect.isgeneratorfunction(handler)
            or inspect.isasyncgenfunction(handler)
        ):
            raise TypeError(f"the handler must be a function or a coroutine function, not {handler!r}")
        self._member = member
        self._handler: Callable[[Any], Any] = handler
        self._is_async = inspect.iscoroutinefunction(handler)
        self._free_slots = concurrency
        """The current concurrency limit. It is reduced by one for each thread that is stuck in the handler of
        an abandoned job.
        """
        self._tasks: dict[asyncio.Task[None], _Slot] = {}
        self._slots = [_Slot() for _ in range(concurrency)]
        self._is_cancelling = False
        self._crash: BaseException | None = None
        self._yielded_s = 0.0

    async def run(self) -> None:
        """Handle jobs until the member stops, and then give the running handlers time to finish."""
        member = self._member
        member.on_jobs_lost = self._cancel_lost
        member.ask_for(self._free_slots, prefetches=True)
        for slot in self._slots:
            self._start(slot)
        try:
            await member.stopped.wait()
            if self._tasks and member.failure is None:
                await asyncio.wait(list(self._tasks), timeout=member.options.close_timeout_ms / 1_000)
        finally:
            await self._cancel_all()
        if self._crash is not None:
            raise self._crash

    def _start(self, slot: _Slot) -> None:
        task = start_task(self._work(slot), name=f"streamkeep-queue-{self._member.queue}")
        self._tasks[task] = slot
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        slot = self._tasks.pop(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            if not isinstance(error, KeyboardInterrupt | SystemExit):  # asyncio has raised those already.
                self._crash = error
            self._member.stop()
        elif not (self._is_cancelling or self._member.stopped.is_set()):
            self._start(slot)

    def _cancel_lost(self) -> None:
        for task, slot in self._tasks.items():
            if slot.job is not None and slot.job._status == "lost" and not slot.job._is_interrupted:
                slot.job._is_interrupted = True
                task.cancel()

    async def _cancel_all(self) -> None:
        self._is_cancelling = True
        self._member.on_jobs_lost = None
        self._member.ask_for(0)
        running = [slot.job for slot in self._slots if slot.job is not None]
        for job in running:
            job._is_interrupted = True
        for task in self._tasks:
            task.cancel()
        try:
            if self._tasks:
                await asyncio.wait(list(self._tasks), timeout=CANCEL_TIMEOUT_S)
        finally:
            for job in running:
                self._member.release(job)
            for slot in self._slots:
                if slot.thread is not None:
                    slot.thread.close()

    # --- one slot ---

    async def _work(self, slot: _Slot) -> None:
        member, monotonic = self._member, self._member.client.clock.monotonic
        while not self._is_cancelling:
            if slot.thread is not None:
                await self._wait_for_thread(slot.thread)
            if (now_s := monotonic()) - self._yielded_s > YIELD_S:
                await asyncio.sleep(0)
                self._yielded_s = now_s = monotonic()
            if (job := member.next_job(now_s)) is not None:
                await self._handle(slot, job)
            elif not await member.wait_for_jobs():
                return

    async def _wait_for_thread(self, thread: HandlerThread) -> None:
        """Wait until the handler's thread has finished its job. A thread cannot be cancelled, so it counts
        against `concurrency` even after its job was lost or timed out.
        """
        if thread.call is not None and not thread.call.done():
            self._resize(-1)
            try:
                await asyncio.shield(thread.call)
            finally:
                self._resize(1)

    def _resize(self, change: int) -> None:
        self._free_slots += change
        if not self._is_cancelling:
            self._member.ask_for(self._free_slots, prefetches=True)

    async def _handle(self, slot: _Slot, job: AnyJob) -> None:
        slot.job = job
        try:
            if self._is_async and self._member.options.max_processing_ms is None:
                if (result := await self._handler(job)) is not None:
                    await _complete(slot, result)
            else:
                await self._call_in_time(slot, job)
        except Exception as error:
            self._failed(job, error)
        except GeneratorExit:  # The event loop is gone.
            raise
        except BaseException as error:
            self._failed(job, error)
            raise
        else:
            if job._is_interrupted:
                self._member.release(job)
            else:
                self._member.apply(job, job._verdict)
        finally:
            slot.job = None

    async def _call_in_time(self, slot: _Slot, job: AnyJob) -> None:
        limit_ms = self._member.options.max_processing_ms
        call = partial(self._handler, job)
        scope = asyncio.timeout(None if limit_ms is None else limit_ms / 1_000)
        try:
            async with scope:
                await _complete(slot, call() if self._is_async else slot.in_thread(call))
        except TimeoutError:
            if not scope.expired():
                raise
        if scope.expired():
            job._is_interrupted = True
            raise TimeoutError(f"the handler ran for longer than max_processing_ms={limit_ms}")

    def _failed(self, job: AnyJob, error: BaseException) -> None:
        if self._is_cancelling or isinstance(error, KeyboardInterrupt):
            self._member.release(job)
            return
        while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:  # as from a TaskGroup
            error = error.exceptions[0]
        if job._status != "lost" and not isinstance(error, Retry | Reject):
            message = "the handler failed on offset %d of %s-%d (delivery %d)"
            self._member.log(message, job.offset, job.topic, job.partition, job.delivery_count, error=error)
        self._member.fail(job, error)


async def _complete(slot: _Slot, result: Any) -> None:
    """Wait for a handler's result if it is a coroutine or a future, so that the job is not acknowledged
    before its work is done. Raises TypeError for a generator, whose code has not run.
    """
    previous = None
    while result is not previous:  # Some objects return themselves when they are awaited.
        previous = result
        if inspect.isawaitable(result):
            result = await result
        elif isinstance(result, concurrent.futures.Future):
            result = await asyncio.wrap_future(result)
        elif _is_blocking_future(result):
            result = await slot.in_thread(result.result)
        elif inspect.isgenerator(result) or inspect.isasyncgen(result):
            raise TypeError(
                "the handler returned a generator, so its body never ran and the job was not processed; "
                "use a function without `yield`"
            )


def _is_blocking_future(value: object) -> bool:
    """Return whether the value has the methods `done` and `result`, as a blocking `Delivery` does."""
    return all(callable(getattr(type(value), name, None)) for name in ("done", "result"))
