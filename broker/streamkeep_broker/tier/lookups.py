"""Looks up offsets by epoch and by time in a whole tiered partition: in the bucket, then on disk."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_broker.log.lookup import FoundOffset
from streamkeep_broker.log.segment.files import MAX_OFFSET
from streamkeep_broker.tier.blocks import may_be_later
from streamkeep_broker.tier.downloads import Wake
from streamkeep_broker.tier.remote_log import RemoteLog, epoch_end
from streamkeep_broker.tier.replica import Replica
from streamkeep_common.errors import (
    OffsetNotAvailableError,
    OffsetOutOfRangeError,
)
from streamkeep_common.records.frame import FrameHeader, unpack_header


class Lookups:
    """The lookups of one replica. They use the bucket only if its log and the pointer cannot answer."""

    def __init__(self, replica: Replica, remote: RemoteLog, *, is_settled: Callable[[], bool]) -> None:
        self._replica = replica
        self._log = replica.log
        self._remote = remote
        self._is_settled = is_settled
        self._records_end: dict[tuple[int, int], int] = {}

    def known_epoch_end(self, leader_epoch: int) -> EpochEnd:
        """Like `epoch_end`, but raise NotReadyError instead of waiting."""
        return self._epoch_end(leader_epoch, self._replica.wake_readers)

    async def epoch_end(self, leader_epoch: int) -> EpochEnd:
        """Like `PartitionLog.epoch_end`, for the whole partition."""
        local = self._log.epoch_end(leader_epoch)
        if local.epoch or not self._only_uploaded():
            return local
        return await self._remote.wait_for(partial(self._epoch_end, leader_epoch))

    def _epoch_end(self, leader_epoch: int, wake: Wake) -> EpochEnd:
        """A consumer that has read all uploaded records asks about their last epoch, and needs no bucket."""
        local, last_epoch = self._log.epoch_end(leader_epoch), self._remote.pointer.last_epoch
        if local.epoch:
            return local
        if self._is_settled() and 0 < last_epoch <= leader_epoch:
            return EpochEnd(last_epoch, local.end_offset)
        return epoch_end(self._remote.manifest(wake), self._log, leader_epoch)

    async def end_of_records(self, end_offset: int) -> int:
        """Return the end of the last uploaded batch below `end_offset` that has records, or the start.

        The answer is kept, because monitors ask an idle partition again and again.
        """
        question = self._replica.leader_epoch, end_offset
        if question not in self._records_end:
            while end_offset > self._only_uploaded().start:
                read = partial(self._header_before, end_offset)
                if (header := await self._remote.wait_for(read)) is None or header.record_count:
                    break
                end_offset = header.base_offset
                await asyncio.sleep(0)
            self._records_end = {question: end_offset}
        return self._records_end[question]

    def _header_before(self, offset: int, wake: Wake) -> FrameHeader | None:
        if offset <= self._remote.pointer.start_offset:  # it was deleted during the wait
            return None
        piece, _ = self._remote.read(offset - 1, max_bytes=1, end_offset=MAX_OFFSET, wake=wake)
        return unpack_header(piece.data)

    async def find_timestamp(self, timestamp_ms: int, *, committed: bool) -> FoundOffset | None:
        """Like `PartitionLog.find_timestamp`, for the whole partition."""
        while True:
            offsets = self._only_uploaded()
            is_later = not offsets or self._is_later_than(offsets, timestamp_ms)
            found = None if is_later else await self._remote.find_timestamp(timestamp_ms, offsets)
            search = partial(self._log.find_timestamp, timestamp_ms, committed=committed)
            found = found or await self._search_disk(search, offsets)
            if offsets == self._only_uploaded():
                return found

    def _is_later_than(self, offsets: range, timestamp_ms: int) -> bool:
        """Return whether the pointer shows that all records at these offsets are older."""
        pointer = self._remote.pointer
        is_known = pointer.HasField("released_timestamp_ms") and offsets.stop <= pointer.released_offset
        return is_known and timestamp_ms > pointer.released_timestamp_ms

    async def find_max_timestamp(self, *, committed: bool) -> FoundOffset | None:
        """Like `PartitionLog.find_max_timestamp`, for the whole partition."""
        while True:
            offsets = self._only_uploaded()
            best = await self._remote.find_max_timestamp(offsets) if offsets else None
            local = await self._search_disk(
                partial(self._log.find_max_timestamp, committed=committed), offsets
            )
            if offsets == self._only_uploaded():
                return local if local and may_be_later(local.timestamp_ms, local.offset, best) else best

    async def _search_disk(
        self, search: Callable[[], Awaitable[FoundOffset | None]], offsets: range
    ) -> FoundOffset | None:
        try:
            return await search()
        except OffsetOutOfRangeError:
            if offsets == self._only_uploaded():
                raise
            return None  # a segment was released, and the caller searches again

    def _only_uploaded(self) -> range:
        """Return the readable offsets that are not on disk."""
        offsets = range(self._log.start_offset, self._log.log_start_offset)
        if offsets and offsets.stop > self._remote.pointer.end_offset:
            raise OffsetNotAvailableError(f"the manifest of {self._log.name} does not reach its leader's log")
        return offsets
