"""Reports whether sent records were acknowledged or have failed.

Each batch has one `Receipt`, which stores the outcome of its records. If the batch is split, its parts share
the receipt and complete separately. Each record has a small `Delivery` object that points into the receipt. A
future is created only when a caller waits.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, overload

from streamkeep.producer.unseen import FailedRecords, UnseenFailures
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.records import Timestamps

UNKNOWN_OFFSET = -1


class RecordMetadata(NamedTuple):
    """The location of a stored record.

    `offset` is -1 if the broker knows that the record is stored but no longer knows where, which happens when
    a retry arrives much later. `timestamp_ms` is the record's own timestamp, in ms since 1970-01-01 UTC.
    Consumers of a topic with `timestamp_type=append` see the broker's time instead.
    """

    topic: str
    partition: int
    offset: int
    timestamp_ms: int


@dataclass(slots=True)
class _Outcome:
    """The outcome of the records from `first` up to `end` (exclusive)."""

    first: int
    end: int
    base_offset: int
    error: StreamkeepError | None
    may_be_stored: bool = True
    failed: FailedRecords | None = None


class Receipt:
    """Stores whether each record of one producer batch was acknowledged or has failed. Records are identified
    by their index in the batch.
    """

    __slots__ = ("_outcomes", "_waiters", "_watchers", "partition", "timestamps", "topic")

    def __init__(self, topic: str, partition: int, timestamp_ms: int) -> None:
        self.topic = topic
        self.partition = partition
        self.timestamps = Timestamps(timestamp_ms)
        self._outcomes: tuple[_Outcome, ...] = ()
        self._waiters: list[tuple[int, asyncio.Future[None]]] = []
        self._watchers: dict[int, list[Callable[[Delivery], None]]] = {}

    def acknowledge(self, first: int, count: int, base_offset: int) -> None:
        """Mark `count` records as stored, starting with the one at index `first` among this receipt's
        records. `base_offset` is that record's offset, or -1 if it is unknown.
        """
        self._settle(_Outcome(first, first + count, base_offset, None))

    def fail(
        self,
        first: int,
        count: int,
        error: StreamkeepError,
        *,
        may_be_stored: bool = True,
        unseen: UnseenFailures | None = None,
    ) -> None:
        """Mark `count` records as failed. They count among `unseen` until the program has got their error."""
        failed = None if unseen is None else unseen.add(self.topic, count, error)
        self._settle(_Outcome(first, first + count, UNKNOWN_OFFSET, error, may_be_stored, failed))

    def see(self, first: int, end: int) -> None:
        """Note that the program has got the outcomes of the records from `first` up to `end` (exclusive)."""
        for outcome in self._outcomes:
            if outcome.failed is not None and first < outcome.end and outcome.first < end:
                outcome.failed.see(max(first - outcome.first, 0), min(end, outcome.end) - outcome.first)

    def is_settled(self, index: int) -> bool:
        return self._outcome(index) is not None

    def error(self, index: int) -> StreamkeepError | None:
        outcome = self._outcome(index)
        return None if outcome is None else outcome.error

    def metadata(self, index: int) -> RecordMetadata:
        """Return the metadata of an acknowledged record, or raise the error of a failed one."""
        outcome = self._outcome(index)
        if outcome is None:
            raise asyncio.InvalidStateError("the record is still pending; await its delivery")
        if outcome.error is not None:
            self.see(index, index + 1)
            raise outcome.error.with_traceback(None)
        known = outcome.base_offset != UNKNOWN_OFFSET
        offset = outcome.base_offset + index - outcome.first if known else UNKNOWN_OFFSET
        return RecordMetadata(self.topic, self.partition, offset, self.timestamps[index])

    async def wait(self, index: int) -> None:
        """Wait until the record is acknowledged or has failed. Each waiter has its own future, so it can be
        cancelled alone.
        """
        if self.is_settled(index):
            return
        waiter = asyncio.get_running_loop().create_future()
        self._waiters.append((index, waiter))
        await waiter

    def watch(self, index: int, callback: Callable[[Delivery], None]) -> None:
        """Call `callback` once when the record is acknowledged or fails, or immediately if that has already
        happened. A record's callbacks are called in the order of their registration.
        """
        if self.is_settled(index):
            callback(delivery_of(self, index))
        else:
            self._watchers.setdefault(index, []).append(callback)

    def settled_up_to(self, index: int) -> int:
        """Return the index just past the last record that was acknowledged or failed together with the record
        at `index`. Returns `index` if that record is still pending.
        """
        outcome = self._outcome(index)
        return index if outcome is None else outcome.end

    def _outcome(self, index: int) -> _Outcome | None:
        for outcome in self._outcomes:
            if outcome.first <= index < outcome.end:
                return outcome
        return None

    def _settle(self, outcome: _Outcome) -> None:
        assert self._outcome(outcome.first) is None, "a record's outcome can be set only once"
        self._outcomes += (outcome,)
        if self._watchers:
            self._notify_watchers(outcome)
        if not self._waiters:
            return
        waiters, self._waiters = self._waiters, []
        for index, waiter in waiters:
            if not outcome.first <= index < outcome.end:
                self._waiters.append((index, waiter))
            elif not waiter.done():
                waiter.set_result(None)

    def _notify_watchers(self, outcome: _Outcome) -> None:
        for index in range(outcome.first, outcome.end):
            for callback in self._watchers.pop(index, ()):
                callback(delivery_of(self, index))


class Delivery:
    """The outcome of one sent record. `await` it to get its `RecordMetadata` or its delivery error.

    Awaiting is optional: the record is delivered regardless. Cancelling the wait does not withdraw it. An
    error that you do not get from here is raised by the producer's `flush` or `close`.
    """

    __slots__ = ("_index", "_receipt")
    _receipt: Receipt
    _index: int

    def __repr__(self) -> str:
        receipt = self._receipt
        outcome = "pending, await it for its RecordMetadata"
        if self.done():
            outcome = repr(peek_error(self) or self.result())
        return f"<Delivery to {receipt.topic}-{receipt.partition}: {outcome}>"

    def done(self) -> bool:
        """Return whether the record is acknowledged or has failed."""
        return self._receipt.is_settled(self._index)

    def result(self) -> RecordMetadata:
        """Return the metadata or raise the delivery error. Raises asyncio.InvalidStateError until `done`."""
        return self._receipt.metadata(self._index)

    def exception(self) -> StreamkeepError | None:
        """Return the delivery error, or None if the record is acknowledged or still pending."""
        error = self._receipt.error(self._index)
        if error is not None:
            self._receipt.see(self._index, self._index + 1)
        return error

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        receipt, index = self._receipt, self._index
        if receipt._outcome(index) is None:
            yield from receipt.wait(index).__await__()
        return receipt.metadata(index)


def delivery_of(receipt: Receipt, index: int) -> Delivery:
    """Create the `Delivery` for the record at `index` in a batch's receipt.

    `Delivery` has no `__init__`, because calling one would double the cost of an object that every record
    needs. The producer's fast paths contain a copy of this code.
    """
    delivery = Delivery()
    delivery._receipt = receipt
    delivery._index = index
    return delivery


def peek_error(delivery: Delivery) -> StreamkeepError | None:
    """Like `exception`, for an observer: `flush` and `close` will still raise the error."""
    return delivery._receipt.error(delivery._index)


def watch(delivery: Delivery, callback: Callable[[Delivery], None]) -> None:
    """Call `callback` once when the record's outcome is known, or immediately if it is already known."""
    delivery._receipt.watch(delivery._index, callback)


class Span(NamedTuple):
    """Consecutive records of one producer batch that came from one `send_many` call. `first` is the index of
    the first one in the batch, and `inputs` holds each record's index in the call's arguments.
    """

    receipt: Receipt
    first: int
    inputs: Sequence[int]


class Deliveries(Sequence[Delivery]):
    """The deliveries of one `send_many` call, in the order of its arguments.

    `await` it to wait for all of them; that raises the first failure. Each item is one record's `Delivery`.
    """

    def __init__(self, count: int, spans: list[Span]) -> None:
        self._count = count
        self._spans = spans
        self._items: list[Delivery] | None = None

    def __len__(self) -> int:
        return self._count

    @overload
    def __getitem__(self, index: int) -> Delivery: ...
    @overload
    def __getitem__(self, index: slice) -> list[Delivery]: ...
    def __getitem__(self, index: int | slice) -> Delivery | list[Delivery]:
        return self._deliveries()[index]

    def __iter__(self) -> Iterator[Delivery]:
        return iter(self._deliveries())

    def done(self) -> bool:
        """Return whether every record is acknowledged or has failed."""
        return all(delivery.done() for delivery in self._deliveries())

    def failures(self) -> list[tuple[int, StreamkeepError]]:
        """Return the index and error of each record that has failed so far."""
        failed = ((index, delivery.exception()) for index, delivery in enumerate(self._deliveries()))
        return [(index, error) for index, error in failed if error is not None]

    def __await__(self) -> Generator[Any, None, None]:
        yield from self._wait().__await__()

    async def _wait(self) -> None:
        first_error = await self._settled()
        if first_error is not None:
            for receipt, first, inputs in self._spans:
                receipt.see(first, first + len(inputs))
            raise first_error.with_traceback(None)

    async def _settled(self) -> StreamkeepError | None:
        """Wait for all outcomes, and return the first error."""
        first_error: StreamkeepError | None = None
        for receipt, first, inputs in self._spans:
            index, end = first, first + len(inputs)
            while index < end:
                await receipt.wait(index)
                first_error = first_error or receipt.error(index)
                index = receipt.settled_up_to(index)
        return first_error

    def _deliveries(self) -> list[Delivery]:
        if self._items is None:
            by_input: dict[int, Delivery] = {}
            for receipt, first, inputs in self._spans:
                for at, index in enumerate(inputs, start=first):
                    by_input[index] = delivery_of(receipt, at)
            self._items = [by_input[index] for index in range(self._count)]
        return self._items


async def wait_for_outcomes(deliveries: Sequence[Delivery]) -> bool:
    """Wait until each record has an outcome, and return whether any has failed. The errors stay unseen."""
    if isinstance(deliveries, Deliveries):
        return await deliveries._settled() is not None
    for delivery in deliveries:
        await delivery._receipt.wait(delivery._index)
    return any(map(peek_error, deliveries))


def failed_deliveries(topic: str, count: int, error: StreamkeepError, unseen: UnseenFailures) -> Deliveries:
    """Return the deliveries of records that have failed before they were in a batch."""
    receipt = Receipt(topic, 0, 0)
    receipt.fail(0, count, error, unseen=unseen)
    return Deliveries(count, [Span(receipt, 0, range(count))])


def may_be_stored(delivery: Delivery) -> bool:
    """Return False if the record has failed without any attempt that could have stored it."""
    outcome = delivery._receipt._outcome(delivery._index)
    return outcome is None or outcome.may_be_stored


def last_of(deliveries: Deliveries) -> Delivery:
    """Return `deliveries[-1]`, without creating a `Delivery` for each of the other records."""
    receipt, first, inputs = max(deliveries._spans, key=lambda span: span.inputs[-1])
    return delivery_of(receipt, first + len(inputs) - 1)


def positions_of(deliveries: Deliveries) -> list[tuple[int, int]]:
    """Return the partition and offset of each acknowledged record, much faster than their `result` does."""
    positions = [(0, 0)] * len(deliveries)
    for receipt, first, inputs in deliveries._spans:
        at = first
        while at < first + len(inputs):
            (_, partition, offset, _), end = receipt.metadata(at), receipt.settled_up_to(at)
            step = int(offset != UNKNOWN_OFFSET)
            for index in inputs[at - first : end - first]:
                positions[index] = partition, offset
                offset += step
            at = end
    return positions
