"""Finds the records that make a sink's call fail, by bisecting the batch.

Records are rejected by offset: if a transform has turned one record into several, they pass or fail together.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Awaitable, Callable, Mapping, Sequence

from streamkeep.connect.errors import Refused, Rejected, TooSlow
from streamkeep.connect.records import Range, Record
from streamkeep.connect.tasks.runtime import may_blame_record
from streamkeep.connect.tasks.sink_consumer import offset_of

TRIES = 3
"""How many times a sink's call must fail with an error other than Rejected before the runtime assumes that a
record is the cause, and starts to look for it.
"""


class Bisector:
    """Passes a range of records to a sink and, if the call fails, bisects the range to find and skip the bad
    records.

    The `reject` callback receives the offsets of the bad records, with their errors.

    An error other than Rejected may be the sink's own fault, so the call is tried up to TRIES times before
    any record is blamed. After each of those failures, the `recover` callback can reopen the sink, or raise
    to give up.

    A call that is too slow is bisected too, but no record is blamed for it. So is one that has more records
    than `allows` accepts.

    With `writes_up_to_bad`, the records before a bad one are passed on their own before it is rejected.
    """

    def __init__(
        self,
        call: Callable[[Range, Sequence[Record]], Awaitable[None]],
        reject: Callable[[Mapping[int, Exception]], Awaitable[None]],
        recover: Callable[[int], Awaitable[None]],
        allows: Callable[[int], bool] = lambda _records: True,
        *,
        writes_up_to_bad: bool = False,
    ) -> None:
        self._writes_up_to_bad = writes_up_to_bad
        self._allows = allows
        self._call = call
        self._reject = reject
        self._recover = recover
        self._failures = 0

    async def call_in_parts(self, span: Range, records: Sequence[Record]) -> Sequence[Record]:
        """Pass the records to the sink, splitting them in halves whenever a call fails, and return the
        records that it accepted. The successful calls together cover the offset range `span`, in order and
        without gaps.
        """
        while self._allows(len(records)) or not _can_split(records):
            if (error := await self._attempt(span, records)) is None:
                return records
            blamed = _rejected_offsets(error, records) or ([] if _can_split(records) else _offsets(records))
            if not blamed:
                break
            if self._writes_up_to_bad and blamed[0] != records[0].offset:
                return await self._call_split(span, records, blamed[0])
            records = await self._without(records, blamed, error)
        offsets = _offsets(records)
        return await self._call_split(span, records, offsets[len(offsets) // 2])

    async def _call_split(self, span: Range, records: Sequence[Record], middle: int) -> Sequence[Record]:
        cut = bisect_left(records, middle, key=offset_of)
        first = await self.call_in_parts(span._replace(end=middle), records[:cut])
        return [*first, *await self.call_in_parts(span._replace(start=middle), records[cut:])]

    async def call_whole(self, span: Range, records: Sequence[Record]) -> Sequence[Record]:
        """Remove bad records until the sink accepts all remaining records in a single call, and return those
        records. The same record may be passed several times, so the sink's call must have no side effects.
        """
        has_bisected = False
        while (error := await self._attempt(span, records)) is not None:
            if blamed := _rejected_offsets(error, records):
                records = await self._without(records, blamed, error)
            elif has_bisected:
                records = await self._without(records, [await self._first_conflict(span, records)], error)
            else:
                records, has_bisected = await self.call_in_parts(span, records), True
        return records

    async def _first_conflict(self, span: Range, records: Sequence[Record]) -> int:
        """Return the offset of the first record that the sink cannot accept together with the records before
        it. Records can succeed alone but fail together, for example if they give one column two types.
        """
        passing, failing = 0, len(records)
        while failing - passing > 1:
            middle = (passing + failing) // 2
            if await self._attempt(span, records[:middle]) is None:
                passing = middle
            else:
                failing = middle
        return offset_of(records[passing])

    async def _attempt(self, span: Range, records: Sequence[Record]) -> Exception | None:
        while True:
            try:
                await self._call(span, records)
            except Exception as error:
                if isinstance(error, TooSlow) and _can_split(records):
                    return error
                if not records or not may_blame_record(error):
                    raise
                if isinstance(error, Rejected) or self._failures == TRIES:
                    return error
                self._failures += 1
                await self._recover(self._failures)
                if self._failures == TRIES:
                    return error
            else:
                return None

    async def _without(self, records: Sequence[Record], offsets: list[int], error: Exception) -> list[Record]:
        rejected = dict.fromkeys(offsets, error)
        await self._reject(rejected)
        return [each for each in records if each.offset not in rejected]


def _can_split(records: Sequence[Record]) -> bool:
    return bool(records) and records[0].offset != records[-1].offset


def _offsets(records: Sequence[Record]) -> list[int]:
    return sorted(set(map(offset_of, records)))


def _rejected_offsets(error: Exception, records: Sequence[Record]) -> list[int]:
    indexes = error.indexes if isinstance(error, Rejected) else ()
    if not all(index in range(len(records)) for index in indexes):
        raise Refused(
            f"the sink rejected an index outside the {len(records)} records it was given"
        ) from error
    return _offsets([records[index] for index in indexes])
