"""The delivery results of the blocking producer."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, overload

from streamkeep.blocking.portal import PORTAL
from streamkeep.blocking.staged_records import StagedRecords
from streamkeep.producer.delivery import RecordMetadata
from streamkeep_common.errors import StreamkeepError


class Delivery:
    """The outcome of one sent record. `result` waits for its `RecordMetadata` or raises its error.

    The record is delivered whether or not you wait for it, and abandoning a wait does not cancel it. An
    error that you do not get from here is raised by the producer's `flush` or `close`.
    """

    __slots__ = ("_index", "_staged")
    _staged: StagedRecords
    _index: int

    def __repr__(self) -> str:
        outcome = "pending, call result() for its RecordMetadata"
        if self.done():
            outcome = repr(self._staged.peek_error(self._index) or self._staged.result(self._index))
        return f"<Delivery to {self._staged.topic}: {outcome}>"

    def done(self) -> bool:
        """Return whether the record is acknowledged or has failed."""
        return self._staged.done(self._index)

    def result(self, *, timeout_ms: int | None = None) -> RecordMetadata:
        """Wait up to `timeout_ms` (default: until the delivery succeeds or fails) and return the metadata.

        Raises the record's error if it failed. Raises TimeoutError if the wait times out, in which case the
        record may still be delivered.
        """
        staged, index = self._staged, self._index
        if not (staged.done(index) or staged.wait(index, timeout_ms)):
            raise _no_outcome(timeout_ms)
        return staged.result(index)

    def exception(self) -> StreamkeepError | None:
        """Return the delivery error, or None if the record is acknowledged or still pending."""
        return self._staged.exception(self._index)


def delivery_of(staged: StagedRecords, index: int) -> Delivery:
    """Create the Delivery of one record. This function is twice as fast as an `__init__` method would be."""
    delivery = Delivery()
    delivery._staged = staged
    delivery._index = index
    return delivery


class Deliveries(Sequence[Delivery]):
    """The deliveries of one `send_many`: one `Delivery` for each record, in the order given."""

    def __init__(self, items: list[Delivery]) -> None:
        self._items = items

    def __len__(self) -> int:
        return len(self._items)

    @overload
    def __getitem__(self, index: int) -> Delivery: ...
    @overload
    def __getitem__(self, index: slice) -> list[Delivery]: ...
    def __getitem__(self, index: int | slice) -> Delivery | list[Delivery]:
        return self._items[index]

    def __iter__(self) -> Iterator[Delivery]:
        return iter(self._items)

    def done(self) -> bool:
        """Return whether every record is acknowledged or has failed."""
        return all(delivery.done() for delivery in self._items)

    def failures(self) -> list[tuple[int, StreamkeepError]]:
        """Return the index and error of each record that has failed so far."""
        failed = ((index, delivery.exception()) for index, delivery in enumerate(self._items))
        return [(index, error) for index, error in failed if error is not None]

    def result(self, *, timeout_ms: int | None = None) -> None:
        """Wait up to `timeout_ms` (default: no limit of its own) until every record has succeeded or failed.

        Raises the first failure. Raises TimeoutError if the wait times out, in which case the records may
        still be delivered.
        """
        if not self.done():
            _wait(self._all, timeout_ms)
        for _, error in self.failures()[:1]:
            raise error.with_traceback(None)

    async def _all(self) -> None:
        batches = dict.fromkeys(delivery._staged for delivery in self._items)
        if any([await staged.wait_for_all() for staged in batches]):
            self.failures()  # The waiting thread will raise one, so another thread's `flush` must not.


def _wait(work: Callable[[], Coroutine[Any, Any, None]], timeout_ms: int | None) -> None:
    try:
        PORTAL.call(work, timeout_ms=timeout_ms)
    except TimeoutError:
        raise _no_outcome(timeout_ms) from None


def _no_outcome(timeout_ms: int | None) -> TimeoutError:
    return TimeoutError(f"no outcome within {timeout_ms} ms; delivery continues in the background")
