"""The groups of one partition of `__consumer_offsets` as its host keeps them: appended, applied, and told
when stored."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from streamkeep_broker.groups.answers import Answers
from streamkeep_broker.groups.group import Groups
from streamkeep_broker.groups.records import Change, group_change, to_record
from streamkeep_common.errors import StreamkeepError, TimedOutError
from streamkeep_common.limits import MIB

BATCH_BYTES = MIB
"""Changes beyond this are appended in several batches, of which the last may be missing after a crash."""
STORED_TIMEOUT_S = 4.0
"""While too few replicas are in sync nothing can be said that may still change."""

Append = Callable[[Sequence[tuple[bytes, bytes | None]]], "asyncio.Future[int]"]
"""Raises StreamkeepError if nothing was appended. The future is done when the records are stored, in order.
"""


class GroupStore:
    """Changes take effect here at once, and for everybody else when `answers` says that they are stored.

    `on_change` hears of each that has been applied.
    """

    def __init__(self, append: Append, *, on_change: Callable[[Change], None]) -> None:
        self.groups = Groups()
        self.answers = Answers()
        self._append = append
        self._on_change = on_change
        self._has_failed = False

    def write(self, changes: Iterable[Change]) -> None:
        """Append and apply. Raises StreamkeepError if nothing was appended, and then nothing has changed."""
        for batch, records in _batches(changes):
            stored = self._append(records)
            stored.add_done_callback(partial(self._stored, self.answers.appended()))
            self.groups.apply(batch)
            for change in batch:
                self._on_change(change)

    async def wait_until_stored(self) -> None:
        """Wait for all that was appended so far."""
        stored: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def settle(error: StreamkeepError | None) -> None:
            if stored.done():
                return
            if error is None:
                stored.set_result(None)
            else:
                stored.set_exception(error)

        self.answers.when_stored(partial(settle, None), settle)
        try:
            async with asyncio.timeout(STORED_TIMEOUT_S):
                await stored
        except TimeoutError:
            raise TimedOutError("replicas are missing that must have this first") from None

    def settle_doubt(self) -> None:
        """After a failure nobody knows whether all is stored. Once the next record is, all before it are,
        too: if no other comes, write one that says nothing. Raises StreamkeepError if that is refused, and is
        to be called again then."""
        if self._has_failed and self.answers.in_doubt:
            self.write_barrier()
            self._has_failed = False

    def write_barrier(self) -> None:
        """Append a record that changes nothing. Once it is stored, every in-sync replica has followed this
        leader since the call, so no other broker was the host before it."""
        self.write([group_change("", None)])

    def _stored(self, number: int, stored: asyncio.Future[int]) -> None:
        error = None if stored.cancelled() else stored.exception()
        if error is None:
            self.answers.stored(number)
        elif isinstance(error, StreamkeepError):
            self._has_failed = True
            self.answers.failed(number, error)
        else:
            raise error


def _batches(changes: Iterable[Change]) -> Iterator[tuple[list[Change], list[tuple[bytes, bytes | None]]]]:
    """As many as fit into a batch, with their records."""
    batch: list[Change] = []
    records: list[tuple[bytes, bytes | None]] = []
    size = 0
    for change in changes:
        key, value = to_record(change)
        batch.append(change)
        records.append((key, value))
        size += len(key) + len(value or b"")
        if size >= BATCH_BYTES:
            yield batch, records
            batch, records, size = [], [], 0
    if batch:
        yield batch, records
