"""Records in transit from a sending thread to the event loop, and their delivery results.

Sending threads add records while they hold the lock of the queue (`Staging`). The event loop passes the
records to the asyncio producer, and any thread may read the results. A field that another thread can see is
therefore replaced as a whole and never modified in place.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple, TypeAlias

from streamkeep.blocking.latch import Latch
from streamkeep.blocking.portal import PORTAL
from streamkeep.producer.arguments import HeadersArgument, header_pairs, record_size
from streamkeep.producer.delivery import (
    Deliveries,
    Delivery,
    RecordMetadata,
    failed_deliveries,
    peek_error,
    wait_for_outcomes,
    watch,
)
from streamkeep.producer.interceptors import Passage
from streamkeep.producer.producer import Producer
from streamkeep.producer.unseen import UnseenFailures
from streamkeep_common.errors import StreamkeepError, UnknownPartitionError
from streamkeep_common.forks import this_process
from streamkeep_common.tasks import AutoResetEvent, start_task

Row: TypeAlias = tuple[bytes | None, bytes | None, HeadersArgument | None, int | None, int | None]
"""One queued record: its value, key, headers, timestamp in ms and partition. The fields form one tuple so
that Ctrl-C cannot leave half a record appended.
"""


class _Waiter(Latch):
    """Wakes a thread that waits for a record's outcome."""

    is_awaited = True
    """False once the thread has given up, after a timeout or Ctrl-C."""

    def wake(self, delivery: Delivery) -> None:
        if self.is_awaited:
            delivery.exception()  # This thread will raise it, so another thread's `flush` must not.
        self.open()


class StagedRecords:
    """Consecutive records of one topic that a blocking producer has queued for the event loop.

    An instance without records marks a position in the queue, so that `flush` can wait for everything before
    it.
    """

    __slots__ = (
        "_wanted",
        "deliveries",
        "has_woken_loop",
        "passages",
        "process",
        "stray_bytes",
        "strays",
        "taken",
        "topic",
        "waiters",
    )

    def __init__(self, topic: str, wanted: AutoResetEvent) -> None:
        self.topic = topic
        self.process = this_process()
        self.passages: list[tuple[int, Passage]] = []
        """For each record that went through interceptors: its index, and the object that notifies those
        interceptors of the send's result.
        """
        self.deliveries: Sequence[Delivery] | None = None
        self.strays: list[StreamkeepError] = []
        """The errors of individual records whose partitions no longer exist."""
        self.stray_bytes = 0
        self.taken = asyncio.Event()
        """Set once the producer has accepted or rejected the records."""
        self.waiters: list[tuple[int, _Waiter]] = []
        """For each thread that waits: its record's index, and the latch that wakes it. Unlike the other
        fields, this one is modified in place: threads only append, and the event loop only pops.
        """
        self.has_woken_loop = False
        """Whether the first of these records found the event loop idle, which then takes them at once."""
        self._wanted = wanted

    @property
    def count(self) -> int:
        """Return the number of records whose `send` has returned but that the asyncio producer has not taken
        yet.
        """
        return 0

    def size_bytes(self) -> int:
        """Return the size of the records in `count`."""
        return 0

    async def give(self, producer: Producer) -> None:
        """Pass the records to the asyncio producer. Raises the producer's error if it rejects them."""
        self.deliveries = await self._give(producer)
        for index, passage in self.passages:
            passage.watch(self.deliveries[index])
        self.taken.set()

    def refuse(self, error: StreamkeepError, unseen: UnseenFailures) -> None:
        """Fail these records with `error`. They were never passed to the asyncio producer."""
        self.deliveries = failed_deliveries(self.topic, self.count, error, unseen)
        for _, passage in self.passages:
            passage.failed(error)
        self.taken.set()

    async def _give(self, _producer: Producer) -> Sequence[Delivery]:
        """Send the records and return their deliveries in order."""
        return ()

    # --- delivery results ---

    def done(self, index: int) -> bool:
        return self.deliveries is not None and self.deliveries[index].done()

    def exception(self, index: int) -> StreamkeepError | None:
        return None if self.deliveries is None else self.deliveries[index].exception()

    def peek_error(self, index: int) -> StreamkeepError | None:
        return None if self.deliveries is None else peek_error(self.deliveries[index])

    def result(self, index: int) -> RecordMetadata:
        """Return the metadata of a completed record, or raise its error."""
        assert self.deliveries is not None, "a completed record has a delivery"
        return self.deliveries[index].result()

    def wait(self, index: int, timeout_ms: int | None) -> bool:
        """Block the calling thread until this record has succeeded or failed. Returns False on a timeout.

        Every awaited send comes here, so it starts no task, and wakes the loop only if that is needed.
        """
        PORTAL.check_may_block()
        self._check_process()
        ended = _Waiter()
        if timeout_ms == 0:  # A poll leaves no waiter behind. Under gevent, the latch lets the loop run.
            return ended.wait(0)
        self.waiters.append((index, ended))
        # This is checked after the append: if the records are taken later, `Pump` will find the waiter.
        if self.taken.is_set() or not self.has_woken_loop:
            PORTAL.post(self.serve_waiters)
        try:
            return ended.wait(float("inf") if timeout_ms is None else timeout_ms / 1_000)
        finally:
            ended.is_awaited = False

    def serve_waiters(self) -> None:
        """Arrange for each waiting thread to be woken by its record's outcome. This runs on the loop."""
        if not self.taken.is_set():
            self._wanted.set()
            return
        assert self.deliveries is not None, "records that were taken have deliveries"
        while self.waiters:
            index, ended = self.waiters.pop()
            watch(self.deliveries[index], ended.wake)

    async def wait_for_all(self) -> bool:
        """Wait on the loop until every record has succeeded or failed, and return whether any has failed."""
        await self.wait_until_taken()
        return await wait_for_outcomes(self.deliveries or ())

    async def wait_until_taken(self) -> None:
        """Wait until the asyncio producer has taken these records from the queue, and has either accepted or
        rejected them.
        """
        self._check_process()
        if not self.taken.is_set():
            self._wanted.set()
            await self.taken.wait()

    def _check_process(self) -> None:
        if not self.process.flag[0]:
            raise RuntimeError("this process was forked after the send, whose outcome only its parent learns")


class StagedValues(StagedRecords):
    """Records that have only a value."""

    __slots__ = ("values",)

    def __init__(self, topic: str, wanted: AutoResetEvent) -> None:
        super().__init__(topic, wanted)
        self.values: list[bytes | None] = []

    @property
    def count(self) -> int:
        return len(self.values)

    def size_bytes(self) -> int:
        return sum(record_size(each, None, None) for each in self.values)

    async def _give(self, producer: Producer) -> Sequence[Delivery]:
        deliveries: Sequence[Delivery]
        if len(self.values) == 1:  # Columns would only add to the cost of a lone record.
            deliveries = [await producer.send(self.topic, self.values[0])]
        else:
            deliveries = await producer.send_many(self.topic, self.values)
        self.values = []
        return deliveries


class StagedRows(StagedRecords):
    """Queued records that may have any fields: a key, headers, a timestamp or a partition."""

    __slots__ = ("rows",)

    def __init__(self, topic: str, wanted: AutoResetEvent) -> None:
        super().__init__(topic, wanted)
        self.rows: list[Row] = []

    @property
    def count(self) -> int:
        return len(self.rows)

    def size_bytes(self) -> int:
        return sum(map(_row_size, self.rows))

    async def _give(self, producer: Producer) -> Sequence[Delivery]:
        deliveries = await self._give_rows(producer, self.rows)
        self.rows = []
        return deliveries

    async def _give_rows(self, producer: Producer, rows: Sequence[Row]) -> Sequence[Delivery]:
        """Send the records with one `send_many` if possible, which is much faster, or else one by one.

        Records without an explicit partition are sent together only if all of them have a key or none has. A
        mixture could be reordered within a partition.
        """
        if not rows:  # Ctrl-C arrived just before the first record was added
            return ()
        if len(rows) == 1:
            return [await self._give_one(producer, rows[0])]
        values, keys, headers, timestamps_ms, partitions = zip(*rows, strict=True)
        count, partition = len(rows), partitions[0]
        keyed, stamped = count - keys.count(None), count - timestamps_ms.count(None)
        agree = partitions.count(partition) == count and stamped in (0, count)
        if not agree or (partition is None and 0 < keyed < count):
            return [await self._give_one(producer, row) for row in rows]
        return await producer.send_many(
            self.topic,
            values,
            keys=keys if keyed else None,
            headers=headers if any(headers) else None,
            timestamps_ms=timestamps_ms if stamped else None,
            partition=partition,
        )

    async def _give_one(self, producer: Producer, row: Row) -> Delivery:
        value, key, headers, timestamp_ms, partition = row
        try:
            return await producer.send(
                self.topic, value, key=key, headers=headers, timestamp_ms=timestamp_ms, partition=partition
            )
        except UnknownPartitionError as error:  # fail only this record: others were already sent
            self.strays.append(error)
            self.stray_bytes += _row_size(row)
            return failed_deliveries(self.topic, 1, error, producer._unseen)[0]


def _row_size(row: Row) -> int:
    value, key, headers, _, _ = row
    return record_size(value, key, header_pairs(headers or ()))


class Columns(NamedTuple):
    """The arguments of one `send_many`."""

    values: Sequence[bytes | None]
    keys: Sequence[bytes | None] | None
    headers: Sequence[HeadersArgument | None] | None
    timestamps_ms: Sequence[int] | int | None
    partition: int | None


class StagedColumns(StagedRecords):
    """The columns of a `send_many` call, queued without being copied. The caller therefore waits until the
    asyncio producer has taken them.
    """

    __slots__ = ("_columns", "_giving", "_is_recalled", "refusal")

    def __init__(self, topic: str, wanted: AutoResetEvent, columns: Columns) -> None:
        super().__init__(topic, wanted)
        self.refusal: BaseException | None = None
        """The error with which these records were rejected. It is raised to the caller of `send_many` instead
        of being logged.
        """
        self._columns = columns
        self._giving: asyncio.Task[Deliveries] | None = None
        self._is_recalled = False

    async def _give(self, producer: Producer) -> Sequence[Delivery]:
        if self._is_recalled:
            return ()
        values, keys, headers, timestamps_ms, partition = self._columns
        giving = self._giving = start_task(
            producer.send_many(
                self.topic,
                values,
                keys=keys,
                headers=headers,
                timestamps_ms=timestamps_ms,
                partition=partition,
            )
        )
        try:
            await asyncio.wait([giving])
        finally:
            giving.cancel()
        if giving.cancelled():
            return ()
        self.refusal = giving.exception()
        return giving.result() if self.refusal is None else ()

    def refuse(self, error: StreamkeepError, unseen: UnseenFailures) -> None:
        self.refusal = error
        super().refuse(error, unseen)

    def recall_unless_taken(self) -> None:
        """Cancel the sending of these records, unless the asyncio producer has already taken them.

        Called when the caller of `send_many` stops waiting, because it may then modify the columns, which
        were not copied.
        """
        if not (self.taken.is_set() or PORTAL.lost):
            PORTAL.post(self._recall)

    def _recall(self) -> None:
        self._is_recalled = True
        if self._giving is not None:
            self._giving.cancel()
