"""The ListOffsets and DeleteRecords RPCs. Only leaders serve them, and each partition has its own result."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from streamkeep_broker.log.lookup import FoundOffset
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.replication.leadership_check import LeadershipCheck
from streamkeep_broker.replication.leading.deletions import PendingDeletion
from streamkeep_broker.replication.leading.leadership import Leadership
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.replication.positions import check_isolation
from streamkeep_broker.replication.read_failures import read_failure
from streamkeep_broker.streaming.limits import MAX_PARTITIONS_PER_REQUEST
from streamkeep_broker.tier.lookups import Lookups
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_common.errors import (
    CorruptLogError,
    InvalidRequestError,
    OffsetNotAvailableError,
    StreamkeepError,
    TimedOutError,
    to_proto,
)
from streamkeep_common.records import unpack_header
from streamkeep_common.seams import CallInfo, RpcError, Status
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.broker_pb2 import (
    BY_TIMESTAMP,
    COMPACTED_END,
    EARLIEST,
    EARLIEST_LOCAL,
    EPOCH_END,
    ISOLATION_UNSPECIFIED,
    LAST_UPLOADED,
    LATEST,
    MAX_TIMESTAMP,
    READ_COMMITTED,
    DeletedRecords,
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    ListedOffset,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
)

_NO_RECORD = -1
LISTED_AT_ONCE = 20

# Long enough for an unresponsive follower to drop out of the ISR, so that the request still succeeds.
DEFAULT_DELETE_WAIT_MS = 4_000
"""How long DeleteRecords waits for the in-sync replicas by default."""

MAX_DELETE_WAIT_MS = 60_000


class OffsetsService:
    """Looks up offsets and deletes records in the partitions that this broker leads."""

    def __init__(
        self, *, partitions: Partitions, leadership_check: LeadershipCheck, is_in_doubt: Callable[[], bool]
    ) -> None:
        self._partitions = partitions
        self._leadership_check = leadership_check
        self._is_in_doubt = is_in_doubt

    async def list_offsets(self, request: ListOffsetsRequest, _call: CallInfo) -> ListOffsetsResponse:
        """Return one offset for each requested partition, in request order.

        The offsets cover everything that was acknowledged before the call.
        """
        # Leadership is confirmed after the lookups, so that a deposed leader cannot answer. The log start
        # offset is exempt, because a stale one is only too low, and cannot make a consumer skip records.
        _check_size(len(request.partitions))
        response = ListOffsetsResponse(leadership_unconfirmed=self._is_in_doubt(), linearizable=True)
        answered: list[tuple[ListedOffset, Partition, int]] = []
        for number, item in enumerate(request.partitions, start=1):
            listed = response.offsets.add(topic_id=item.topic_id, partition=item.partition)
            source = await self._look_up(item, request.isolation, listed)
            if source is not None and item.position != EARLIEST:
                answered.append((listed, *source))
            if number % LISTED_AT_ONCE == 0:  # cached lookups never yield, so let other tasks run
                await asyncio.sleep(0)
        errors = await self._leadership_check.confirm_all({each: epoch for _, each, epoch in answered})
        for listed, partition, _ in answered:
            if partition in errors:
                _fail(listed, errors[partition])
        return response

    async def delete_records(self, request: DeleteRecordsRequest, _call: CallInfo) -> DeleteRecordsResponse:
        """Advance each partition's log start offset, and wait for its in-sync replicas to do the same."""
        _check_size(len(request.partitions))
        deleted = await _delete_records(self._partitions, request.partitions, timeout_ms=request.timeout_ms)
        return DeleteRecordsResponse(partitions=deleted)

    async def _look_up(
        self, item: ListOffsetsPartition, isolation: int, listed: ListedOffset
    ) -> tuple[Partition, int] | None:
        """Look up one partition's offset and store the result in `listed`.

        Returns the partition and its current leader epoch, or None on an error.
        """
        try:
            check_isolation(isolation)
            partition = self._partitions.find(item.topic_id, item.partition)
            leadership = partition.check_leads(item.leader_epoch)
            partition.check_is_whole()
            found = await _search(partition, item, isolation) or FoundOffset(_NO_RECORD, -1, 0)
        except StreamkeepError as error:
            _fail(listed, error)
        else:
            listed.offset, listed.timestamp_ms, listed.leader_epoch = found
            return partition, leadership.leader_epoch
        return None


def _fail(listed: ListedOffset, error: StreamkeepError) -> None:
    listed.offset, listed.timestamp_ms, listed.leader_epoch = _NO_RECORD, -1, 0
    listed.error.CopyFrom(to_proto(error))


def _check_size(partitions: int) -> None:
    if partitions > MAX_PARTITIONS_PER_REQUEST:
        raise RpcError(
            Status.INVALID_ARGUMENT, f"a request may name at most {MAX_PARTITIONS_PER_REQUEST} partitions"
        )


async def _search(partition: Partition, item: ListOffsetsPartition, isolation: int) -> FoundOffset | None:
    """Like `_find`, but report the damage that it meets, so that an intact replica takes over."""
    try:
        return await _find(partition, item, isolation)
    except (CorruptLogError, OSError) as error:
        failure = read_failure(partition, error)
        is_local = isinstance(failure, CorruptLogError) and not isinstance(failure, DamagedObjectError)
        if is_local and partition.has_in_sync_peers:  # clients retry this error, unlike CORRUPT_LOG
            failure = OffsetNotAvailableError(f"another replica must answer: {failure.message}")
        raise failure from error


async def _find(partition: Partition, item: ListOffsetsPartition, isolation: int) -> FoundOffset | None:
    """Return the requested offset, or None if no record matches. EARLIEST and LATEST have no timestamp."""
    log = partition.log
    if item.position in (EARLIEST, EARLIEST_LOCAL, LAST_UPLOADED):
        return _stored_bound(partition, item.position)
    partition.check_watermark_known()
    committed = isolation == READ_COMMITTED
    if item.position == LATEST:
        end_offset = log.last_stable_offset if committed else log.high_watermark
        # Compaction keeps a log's last record unless it drops a tombstone, but a mirror also skips offsets.
        emptied_end = log.compacted.dropped_end if partition.mirror is None else log.compacted.compacted_end
        may_end_empty = end_offset <= max(log.transactions.markers_end, emptied_end)
        if isolation == ISOLATION_UNSPECIFIED and may_end_empty:
            end_offset = await _before_trailing_markers(partition, end_offset)
        return FoundOffset(end_offset, -1, _epoch_before(partition, end_offset))
    if item.position == EPOCH_END:
        epoch, end_offset = await partition.epoch_end(item.epoch)
        return FoundOffset(end_offset, -1, epoch)
    if item.position == COMPACTED_END:
        return FoundOffset(log.compacted.compacted_end, -1, 0)
    if item.position == BY_TIMESTAMP:
        found = await _lookups(partition).find_timestamp(item.timestamp_ms, committed=committed)
        return found if found is not None and found.offset < log.high_watermark else None
    if item.position == MAX_TIMESTAMP:
        return _readable(partition, await _lookups(partition).find_max_timestamp(committed=committed))
    raise InvalidRequestError(f"unknown offset position {item.position}")


def _stored_bound(partition: Partition, position: int) -> FoundOffset | None:
    if position == LAST_UPLOADED:
        return _last_uploaded(partition)
    log = partition.log
    start_offset = log.start_offset if position == EARLIEST else log.log_start_offset
    return FoundOffset(start_offset, -1, log.leader_epochs.at(start_offset))


def _last_uploaded(partition: Partition) -> FoundOffset | None:
    pointer = None if partition.tier is None else partition.tier.pointer
    if pointer is None or pointer.start_offset == pointer.end_offset:
        return None
    return FoundOffset(pointer.end_offset - 1, -1, pointer.last_epoch)


def _epoch_before(partition: Partition, offset: int) -> int:
    """Return the leader epoch of the record before `offset`, which may be the last one in the bucket."""
    epoch = partition.log.leader_epochs.at(offset - 1)
    last = None if epoch else _last_uploaded(partition)
    return last.leader_epoch if last is not None and last.offset == offset - 1 else epoch


async def _before_trailing_markers(partition: Partition, end_offset: int) -> int:
    """Return the end offset of the last batch that has records, ignoring the transaction markers after it.

    A reader commits the offset after its last record, so a lag that counted those markers would never be 0.
    """
    log = partition.log
    while end_offset > log.log_start_offset:
        last = await log.read(end_offset - 1, max_bytes=1, end_offset=log.log_end_offset)
        if not last.data or (header := unpack_header(last.data)).record_count:
            break
        end_offset = header.base_offset
        await asyncio.sleep(0)
    if partition.tier is not None and log.start_offset < end_offset <= log.log_start_offset:
        end_offset = await partition.tier.lookups.end_of_records(end_offset)
    return max(end_offset, log.start_offset)


def _lookups(partition: Partition) -> Lookups | PartitionLog:
    return partition.log if partition.tier is None else partition.tier.lookups


def _readable(partition: Partition, found: FoundOffset | None) -> FoundOffset | None:
    """Return `found`, the record with the greatest timestamp, if it is below the high watermark.

    Otherwise raise OffsetNotAvailableError, because consumers cannot read that record yet.
    """
    if found is not None and found.offset >= partition.high_watermark:
        raise OffsetNotAvailableError(
            f"the record of {partition.name} with the greatest timestamp is not acknowledged yet"
        )
    return found


class RecordDeletion(PendingDeletion):
    """One partition's DeleteRecords operation.

    The leader advances its log start offset immediately. The response waits until every in-sync replica has
    stored it. In a tiered partition, it waits until the quorum has committed the new start instead.
    """

    def __init__(self, item: DeleteRecordsPartition) -> None:
        self._item = item
        self._leadership: Leadership | None = None
        self._tier: PartitionTier | None = None
        self._name = ""
        self.answer = DeletedRecords(topic_id=item.topic_id, partition=item.partition)
        self.settled: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def begin(self, partitions: Partitions) -> None:
        """Advance the log start, or record the error."""
        item = self._item
        try:
            partition = partitions.find(item.topic_id, item.partition)
            leadership = partition.check_leads(0)
            if partition.tier is not None and partition.tier.serves:
                self._begin_in_tier(partition.tier, partition.check_deletion(item.before_offset))
                return
            partition.delete_records(item.before_offset)
        except StreamkeepError as error:
            self.done(error)
            return
        self._name, self._leadership = partition.name, leadership
        self.answer.log_start_offset = partition.log.log_start_offset
        leadership.wait_for_log_start(self, self.answer.log_start_offset)

    def _begin_in_tier(self, tier: PartitionTier, offset: int) -> None:
        self._tier = tier
        self.answer.log_start_offset = max(offset, tier.log.start_offset)
        tier.delete_records(offset, self)

    def done(self, error: StreamkeepError | None) -> None:
        if error is not None:
            self.answer.error.CopyFrom(to_proto(error))
        if not self.settled.done():
            self.settled.set_result(None)

    def give_up(self) -> None:
        """Stop waiting, and answer TIMED_OUT if the deletion is not complete."""
        if self._leadership is not None:
            self._leadership.forget_deletion(self)
        if self._tier is not None and not self.settled.done():
            self._tier.forget_deletion(self)
            self.answer.log_start_offset = self._tier.log.start_offset
            self.done(TimedOutError(f"the quorum has not confirmed the new start of {self._tier.log.name}"))
        if not self.settled.done():
            message = f"the leader of {self._name} moved the log start, but not every replica has stored it"
            self.done(TimedOutError(message))


async def _delete_records(
    partitions: Partitions, items: Sequence[DeleteRecordsPartition], *, timeout_ms: int
) -> list[DeletedRecords]:
    """Delete records and return one result per item, in order. A `timeout_ms` of 0 means the default."""
    deletions = [RecordDeletion(item) for item in items]
    wait_s = min(timeout_ms if timeout_ms > 0 else DEFAULT_DELETE_WAIT_MS, MAX_DELETE_WAIT_MS) / 1000
    try:
        for deletion in deletions:
            deletion.begin(partitions)
        waiting = [each.settled for each in deletions if not each.settled.done()]
        if waiting:
            await asyncio.wait(waiting, timeout=wait_s)
    finally:
        for deletion in deletions:
            deletion.give_up()
    return [deletion.answer for deletion in deletions]
