"""A generated worker of a queue: how it takes and settles jobs, and the way in which it fails."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass

from streamkeep import PauseQueue, Producer, QueueConsumer, Reject, Retry
from streamkeep.errors import (
    LeaseLostError,
    ProducerFencedError,
    StreamkeepError,
    TransactionAbortedError,
    TransactionOutcomeUnknownError,
)
from tests.simulator.queues.ledger import delivery_of

QUEUE, INPUT, OUTPUT = "q", "jobs", "results"

PLAIN_SHAPES = ("run", "run with ack", "take one by one", "take as a whole")
IN_HANDLERS = ("exception", "cancels itself", "overruns", "overruns and hides it")
FROM_OUTSIDE = ("cancel", "cancel, hidden", "timeout", "sigterm", "sigterm, hidden", "kill")
"""These strike while a handler waits. A hidden one is suppressed by the handler, which then returns."""
FAULTS = (*IN_HANDLERS, *FROM_OUTSIDE)

MAX_PROCESSING_MS = 1_500
EXPECTED_ENDS = (
    LookupError,
    PauseQueue,
    TimeoutError,
    asyncio.CancelledError,
    LeaseLostError,
    ProducerFencedError,
    TransactionAbortedError,
    TransactionOutcomeUnknownError,
)


@dataclass(frozen=True, slots=True)
class QueuePlan:
    """The fault strikes at the `countdown`th job. "" is a program that never fails."""

    shape: str
    concurrency: int
    fault: str = ""
    countdown: int = 0

    @classmethod
    def draw(cls, rng, *, is_transactional, may_fail):
        shape = "transaction" if is_transactional else rng.choice(PLAIN_SHAPES)
        has_pool = shape.startswith("run")  # Otherwise nobody but the program itself interrupts a job.
        faults = FAULTS if has_pool else ("exception", "cancel", "timeout", "kill")
        return cls(shape, rng.choice((1, 3, 10)), rng.choice(faults) if may_fail else "", rng.randint(1, 12))


def is_expected_end(error):
    return isinstance(error, EXPECTED_ENDS) or (isinstance(error, StreamkeepError) and error.retriable)


class QueueProgram:
    """`kill` ends the program's process. `options` are the queue's definition and limits.

    `pause_ms` returns for how long the next job pauses the queue, or 0.
    """

    def __init__(self, name, plan, client, ledger, *, kill, options, pause_ms):
        self._name, self._plan, self._client, self._ledger, self._kill = name, plan, client, ledger, kill
        self._countdown, self._pause_ms = plan.countdown, pause_ms
        self._queue = QueueConsumer(
            client,
            INPUT,
            queue=QUEUE,
            backoff_ms=100,
            max_backoff_ms=400,
            max_processing_ms=MAX_PROCESSING_MS,
            close_timeout_ms=200,
            session_timeout_ms=3_000,
            max_losses=None,
            **options,
        )

    async def run(self):
        self._task = asyncio.current_task()
        async with self._queue as queue, asyncio.timeout(None) as self._deadline:
            if self._plan.shape.startswith("run"):
                await queue.run(self._handle, concurrency=self._plan.concurrency)
            elif self._plan.shape == "transaction":
                await self._transact()
            else:
                while jobs := await queue.take(self._plan.concurrency):
                    for job in jobs:
                        await self._handle_taken(job)
                    await jobs.ack()

    async def _transact(self):
        async with Producer(
            self._client, transactional_id=self._name, transaction_timeout_ms=10_000
        ) as producer:
            while jobs := await self._queue.take(self._plan.concurrency):
                async with producer.transaction(jobs) as transaction:
                    await transaction.send_many(OUTPUT, jobs.values)
                    for job in jobs:
                        await self._handle(job)

    async def _handle_taken(self, job):
        try:
            await self._handle(job)
        except Reject:
            await job.reject()
        except PauseQueue as pause:
            await job.pause_queue(after_ms=pause.after_ms)
        except Retry:
            await job.retry()
        else:
            if self._plan.shape == "take one by one":
                await job.ack()

    async def _handle(self, job):
        self._countdown -= 1
        if self._plan.fault and self._countdown == 0:
            self._ledger.note(f"fault {self._plan.fault}")
            self._ledger.note(f"failed in {self._plan.shape}")
            await self._fail(self._plan.fault)
            return
        await asyncio.sleep(self._client.rng.choice((0.0, 0.01, 0.1)))
        if pause_ms := self._pause_ms():
            raise PauseQueue(after_ms=pause_ms)
        if job.value.endswith(b":bad"):
            raise Reject
        if job.value.endswith(b":flaky") and job.delivery_count == 1:
            raise Retry
        self._ledger.succeeded[delivery_of(job)] = job.value
        if self._plan.shape == "run with ack":
            await job.ack()

    async def _fail(self, fault):
        """This returns only by hiding a cancellation, which must not acknowledge the job."""
        loop = asyncio.get_running_loop()
        if fault == "exception":
            raise LookupError("the handler failed")
        if fault == "cancels itself":
            asyncio.current_task().cancel()
        elif fault.startswith("cancel"):
            self._task.cancel()
        elif fault == "timeout":
            self._deadline.reschedule(loop.time() + 0.01)
        elif fault.startswith("sigterm"):
            self._queue.stop()
        elif fault == "kill":
            loop.call_later(0.01, self._kill)
        with suppress(*[asyncio.CancelledError] * fault.endswith(("hidden", "hides it"))):
            await asyncio.Event().wait()
