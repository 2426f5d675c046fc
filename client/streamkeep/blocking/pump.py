"""Moves the records that a blocking producer's threads have queued to the asyncio producer on the background
event loop.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from streamkeep.blocking.staged_records import StagedRecords
from streamkeep.blocking.staging import Staging
from streamkeep.producer.exit_status import fail_at_exit
from streamkeep.producer.producer import Producer
from streamkeep.producer.retentions import Retentions
from streamkeep.producer.started import note_closed, note_started
from streamkeep.producer.transactions.offsets import TransactionJobs
from streamkeep.producer.transactions.state import INTERRUPTED_ABORT_TIMEOUT_S, Phase, TransactionState
from streamkeep.producer.unseen import count_of_records
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import ClosedError, StreamkeepError
from streamkeep_common.tasks import cancel_and_wait, start_task

if TYPE_CHECKING:
    from streamkeep.consumer.member import Member

_logger = get_logger(__name__)

_PAUSE_S = 0.001
"""How often the event loop polls the record queue while threads are sending. Waking the loop for each record
would cost the sending thread more than queuing ten records does. An idle producer is woken immediately, and
so is one for whose records a thread starts to wait.
"""

_CLOSED = "the producer is closed"
_NOT_TAKEN = "the producer was closed before it could take the record"
_PERHAPS_TAKEN = "the producer was closed while accepting the record, which may still be stored"


class LoopProducer(Producer[bytes, bytes]):
    """The asyncio producer that a blocking producer wraps."""

    _delivers_at_loop_end = False  # The portal does that.

    def __del__(self) -> None:
        """Do nothing, because the blocking wrapper already warns about an unclosed producer."""

    @property
    def max_record_bytes(self) -> int:
        return self._max_record_bytes

    @property
    def retentions(self) -> Retentions:
        return self._retentions

    def now_ms(self) -> int:
        return self._clock.now_ms()

    def count_failed(self, records: int, size_bytes: int) -> None:
        """Count records whose deliveries have failed before they were in a batch."""
        if self._sender is not None:
            self._sender.counts.records_failed += records
            self._sender.counts.bytes_failed += size_bytes


class Pump:
    """Passes the records that threads add to `staging` on to the asyncio producer. It runs on the event loop
    from `start` to `finish`.
    """

    def __init__(self, producer: LoopProducer, staging: Staging) -> None:
        self.staging = staging
        self.producer = producer
        self._taken: deque[StagedRecords] = deque()
        self._giving: StagedRecords | None = None
        """The queue entry that is being passed to the asyncio producer, which may already have accepted some
        of its records.
        """
        self._transaction: TransactionState | None = None
        self._working: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Start the asyncio producer and the task that passes queued records to it. Raises ClosedError after
        `finish`.
        """
        await self.producer.start()
        if self._working is None:
            self._working = start_task(self._work(), name="streamkeep-pump")
            note_started(self)

    async def flush(self, behind: StagedRecords | None = None) -> None:
        """Flush all records that were queued before `behind`, which is a marker in the queue of unsent
        records. By default, flush all.
        """
        await (self.staging.mark() if behind is None else behind).wait_until_taken()
        await self.producer._running().flush()  # The calling thread raises the failures.

    async def deliver(self) -> None:
        """Like `flush`, but do nothing unless the producer is running."""
        if self._working is not None and not self.staging.is_closed:
            await self.flush()

    async def begin_transaction(self, consumer: Member | TransactionJobs | None) -> TransactionState:
        """Begin a transaction, and let the application's threads queue records again.

        If an interrupted transaction left records in the queue, they fail first, so that they do not become
        part of the new transaction.
        """
        await self._drain()
        self._transaction = await self.producer._begin(consumer)
        self.staging.resume()
        return self._transaction

    @property
    def transaction(self) -> TransactionState | None:
        """The transaction that began last."""
        return self._transaction

    async def give_up_beginning(
        self,
        consumer: Member | TransactionJobs | None,
        previous: TransactionState | None,
        error: BaseException,
    ) -> None:
        """Clean up after Ctrl-C interrupted `begin_transaction`. If a transaction did begin, abort it.

        `previous` is the transaction that was current before the interrupted call.
        """
        state = self._transaction
        if state is None or state is previous:
            self.producer._give_up_beginning(consumer, error)
        else:
            await self.end_transaction(state, partial(state.leave, error), drop=True)

    async def end_transaction(
        self, state: TransactionState, end: Callable[[], Awaitable[None]], *, drop: bool = False
    ) -> None:
        """Call `end`, which commits or aborts the transaction, once the transaction's queued records have
        been passed to the asyncio producer. With `drop`, those records are discarded instead.
        """
        if state.phase is Phase.OPEN:
            self.staging.pause()
            if drop:
                state.fail()
            try:
                await self._drain()
            except BaseException:
                await state.abort(INTERRUPTED_ABORT_TIMEOUT_S)
                raise
        await end()

    async def _drain(self) -> None:
        if self._taken or not self.staging.is_empty:
            await self.staging.mark().wait_until_taken()

    async def close(self) -> None:
        """Close a producer that the program has left open, so that no call will raise its failures."""
        try:
            await self.finish()
        finally:
            if not self.producer._options.transactional_id:  # Only a commit promises anything.
                fail_at_exit(self.producer._unseen.count)

    async def finish(self, *, timeout_ms: int | None = None) -> None:
        """Pass the queued records to the asyncio producer, then close it. If this call is cancelled, the
        remaining records fail at once.
        """
        loop = asyncio.get_running_loop()
        timeout_s = None if timeout_ms is None else timeout_ms / 1_000
        deadline_s = None if timeout_s is None else loop.time() + timeout_s
        note_closed(self)
        self.staging.close(_CLOSED)
        self.staging.wanted.set()
        try:
            if self._working is not None:
                await asyncio.wait([self._working], timeout=timeout_s)
        except asyncio.CancelledError:
            deadline_s = loop.time()
            raise
        finally:
            await self._stop()
            left_ms = None if deadline_s is None else max(0, round((deadline_s - loop.time()) * 1_000))
            await self.producer._close(timeout_ms=left_ms)  # The calling thread raises the failures.

    async def _stop(self) -> None:
        await cancel_and_wait(self._working)

    # --- internals ---

    async def _work(self) -> None:
        """Pass queued records to the asyncio producer until the queue is closed and empty."""
        try:
            while True:
                is_closed = self.staging.is_closed  # must be read before the final _take()
                if self._take():
                    # A thread that waits for its record sends no more, so polling would find nothing.
                    is_awaited = bool(self._taken[-1].waiters)
                    await self._give_all()
                    if not is_awaited:
                        await self.staging.wanted.wait(_PAUSE_S)
                elif is_closed:
                    return
                else:
                    await self.staging.wanted.wait()
        except Exception:
            _logger.exception("the producer failed unexpectedly and can send no more records")
            raise
        finally:
            self.staging.close(_CLOSED)
            self._take()
            for staged in self._taken:
                error = ClosedError(_PERHAPS_TAKEN if staged is self._giving else _NOT_TAKEN)
                self._refuse(staged, error)
                staged.serve_waiters()

    def _take(self) -> bool:
        self._taken.extend(self.staging.take())
        return bool(self._taken)

    async def _give_all(self) -> None:
        while self._taken:
            staged = self._giving = self._taken[0]
            try:
                await staged.give(self.producer)
                if staged.strays:
                    self.producer.count_failed(len(staged.strays), staged.stray_bytes)
                    self._report_failure(staged, len(staged.strays), staged.strays[0])
                    self.staging.partitions.pop(staged.topic, None)
            except StreamkeepError as error:
                self._refuse(staged, error)
                self.staging.partitions.pop(staged.topic, None)
            # This comes last, because a woken thread may at once read the metrics or send again.
            staged.serve_waiters()
            self._taken.popleft()
            self._giving = None

    def _refuse(self, staged: StagedRecords, error: StreamkeepError) -> None:
        """Fail queued records with `error`. The error is also logged, since the application may never check
        the deliveries.
        """
        if staged.count:
            self.producer.count_failed(staged.count, staged.size_bytes())
            self._report_failure(staged, staged.count, error)
        staged.refuse(error, self.producer._unseen)

    def _report_failure(self, staged: StagedRecords, count: int, error: StreamkeepError) -> None:
        if self._transaction is not None:
            self._transaction.fail(error)
        _logger.warning("%s for topic '%s' failed: %s", count_of_records(count), staged.topic, error)
