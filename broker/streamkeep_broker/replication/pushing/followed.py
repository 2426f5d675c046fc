"""Checks a follower's request to replicate a partition, and sets up the leader's side of the replication.

A rejection, or an instruction to truncate first, is returned for the caller to send.
"""

from __future__ import annotations

from functools import partial
from typing import Protocol

from streamkeep_broker.log.distance import bytes_after
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.read import LogSlice, ReadCursor
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.replication.leading.leadership import Leadership
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.replication.pushing.start_check import BeginIfFrame, Restart, check_start
from streamkeep_common.errors import (
    InvalidRequestError,
    StreamkeepError,
    UnavailableError,
    to_proto,
)
from streamkeep_common.limits import MAX_BATCH_BYTES, MIB
from streamkeep_common.records.compacted import rest_of_frame
from streamkeep_common.records.frame import unpack_header
from streamkeep_proto.v1.replication_pb2 import EpochEndOffset, FollowEnd, FollowerHello, FollowStart

FAR_BEHIND_BYTES = 16 * MIB
"""The lag above which a follower outside the ISR is moved to the separate, rate-limited catch-up stream.

A follower that is about to join the ISR is not moved, because the high watermark waits for it.
"""

CAUGHT_UP_BYTES = MIB
"""A follower that lags by less than this moves from the catch-up stream to the live stream.

It is far below FAR_BEHIND_BYTES, so that writes during the move do not send the follower straight back.
"""


class Stream(Protocol):
    """The replication stream to a follower, as seen by the partitions that it carries.

    Each partition calls these methods to announce changes, and identifies itself by `subscription_id`.
    """

    def appended(self, subscription_id: int) -> None: ...

    def watermark_moved(self, subscription_id: int) -> None: ...

    def moved(self, subscription_id: int) -> None: ...

    def end(self, subscription_id: int, end: FollowEnd) -> None: ...


class FollowedPartition:
    """The leader's state for one follower's subscription to a partition, including its read position."""

    __slots__ = ("_hello", "_id", "_stream", "cursor", "follower_id", "leadership", "log", "partition")

    def __init__(
        self,
        stream: Stream,
        subscription_id: int,
        hello: FollowerHello,
        *,
        partition: Partition,
        leadership: Leadership,
    ) -> None:
        self.partition = partition
        self.log = partition.log
        self.leadership = leadership
        self.follower_id = hello.broker_id
        self.cursor = ReadCursor()
        self._stream = stream
        self._id = subscription_id
        self._hello = hello

    @property
    def broker_epoch(self) -> int:
        return self._hello.broker_epoch

    @property
    def log_end_offset(self) -> int:
        return self.log.log_end_offset

    @property
    def is_awaited(self) -> bool:
        """Whether the high watermark waits for this follower."""
        return self.leadership.awaits(self.follower_id)

    @property
    def rate_bytes(self) -> int:
        """The topic's rate limit in bytes per second on the catch-up stream, or -1 if no limit applies."""
        return self.log.settings.catch_up_rate_bytes if self._hello.catch_up else -1

    @property
    def move_rate_bytes(self) -> int:
        """The rate limit of the reassignment that adds this follower, on the catch-up stream, or -1."""
        return self.leadership.move_rate_bytes(self.follower_id) if self._hello.catch_up else -1

    def bytes_after(self, offset: int) -> int:
        """Return the approximate size of the log after `offset`."""
        return bytes_after(self.log.segments, offset, self._position)

    def _position(self, segment: Segment, offset: int) -> int:
        position = self.cursor.position_of(segment, offset)
        return segment.position_near(offset) if position is None else position

    def belongs_elsewhere(self, offset: int) -> FollowEnd | None:
        """Return an instruction to switch between the live and catch-up streams, or None to stay on this one.

        `offset` is the follower's log end offset.
        """
        behind_bytes = self.bytes_after(offset)
        if self._hello.catch_up:
            return FollowEnd(caught_up=True) if behind_bytes < CAUGHT_UP_BYTES else None
        if behind_bytes > FAR_BEHIND_BYTES and not self.is_awaited:
            return FollowEnd(behind=True)
        return None

    def appended(self) -> None:
        self._stream.appended(self._id)

    def watermark_moved(self) -> None:
        self._stream.watermark_moved(self._id)

    def moved(self) -> None:
        self._stream.moved(self._id)

    def ended(self, error: StreamkeepError) -> None:
        self._stream.end(self._id, FollowEnd(error=to_proto(error)))

    def replaced(self) -> None:
        """Stop sending this partition on this stream, because the follower has requested it again."""
        # The follower normally ignores this error. If the new request was really a delayed one from a broken
        # stream, the error makes the follower subscribe once more.
        self.ended(UnavailableError(f"{self.partition.name}: the follower has started a newer subscription"))


def find_leadership(
    partitions: Partitions, start: FollowStart, hello: FollowerHello
) -> tuple[Partition, Leadership]:
    """Return the partition that a follower asks to replicate, and this broker's state as its leader.

    Raises StreamkeepError unless this broker leads it in the requested epoch and the sender is a valid
    follower.
    """
    partition = partitions.find(start.topic_id, start.partition)
    leadership = partition.check_leads_in(start.leader_epoch)
    leadership.check_follower(hello.broker_id, hello.broker_epoch)
    return partition, leadership


def check_offsets(start: FollowStart) -> None:
    """Raise InvalidRequestError if the follower's offsets are inconsistent."""
    if (
        not 0 <= start.flushed_end_offset <= start.log_end_offset
        or not 0 <= start.log_start_offset <= start.log_end_offset
        or start.last_epoch < 0
    ):
        raise InvalidRequestError(
            f"invalid follower state: log start {start.log_start_offset}, log end {start.log_end_offset}, "
            f"flushed end {start.flushed_end_offset}, last leader epoch {start.last_epoch}"
        )


async def judge(log: PartitionLog, start: FollowStart) -> FollowEnd | None:
    """Return how the follower must truncate its log before it can be served, or None if it need not.

    Raises StreamkeepError, or OSError if the log cannot be read.
    """
    verdict = check_start(log, log_end_offset=start.log_end_offset, last_epoch=start.last_epoch)
    match verdict:
        case EpochEndOffset():
            end = FollowEnd(diverged=verdict)
            return end if verdict.leader_epoch else await _with_snapshot(log, end, verdict.end_offset)
        case BeginIfFrame() if await _first_frame_at(log, start.log_end_offset) != start.log_end_offset:
            return await restart(log)
        case Restart():
            first_offset = await _first_frame_at(log, log.log_start_offset)
            if start.last_epoch or start.log_end_offset != first_offset:
                return await _with_snapshot(log, FollowEnd(restart_offset=first_offset), first_offset)
    return None


def spare_gap(end: FollowEnd, start: FollowStart, gap: range, *, is_eligible: bool) -> FollowEnd | None:
    """Amend the verdict `end` if it would discard records of `gap`, which the leader and the bucket lack.

    The leader does not know their epochs, but a replica that may be elected has exactly the committed ones.
    Raises UnavailableError for any other replica that has some.
    """
    has_some = max(start.log_start_offset, gap.start) < min(start.log_end_offset, gap.stop)
    if not has_some or end.diverged.leader_epoch:
        return end
    if not is_eligible or start.log_end_offset < gap.stop:
        raise UnavailableError(
            f"this replica may have the only copy of the records below offset {gap.stop}",
            advice="Save them with `streamctl log restore`, and then run `streamctl tier repair`.",
        )
    if start.log_end_offset == gap.stop:
        return None
    return FollowEnd(diverged=EpochEndOffset(leader_epoch=start.last_epoch, end_offset=gap.stop))


async def restart(log: PartitionLog) -> FollowEnd:
    """Return the instruction to discard the follower's log and restart at the leader's log start."""
    offset = await _first_frame_at(log, log.log_start_offset)
    return await _with_snapshot(log, FollowEnd(restart_offset=offset), offset)


async def _with_snapshot(log: PartitionLog, end: FollowEnd, offset: int) -> FollowEnd:
    """Add the producer state at `offset` if the earlier records still exist, but only in the bucket."""
    if log.start_offset < offset and len(snapshot := await log.read_snapshot(offset)) <= MAX_BATCH_BYTES:
        end.producer_snapshot = snapshot
    return end


async def read_from(followed: FollowedPartition, next_offset: int, *, max_bytes: int) -> LogSlice:
    """Read the batches to send to a follower whose log ends at `next_offset`.

    Compaction merges batches, so that offset may lie inside a batch on the leader. The rest of that batch is
    then re-encoded as a batch of its own. Raises like `PartitionLog.read`.
    """
    log, cursor = followed.log, followed.cursor
    if cursor.position_of(log.segments[-1], next_offset) is not None and next_offset >= log.log_start_offset:
        # The previous read ended at this offset, so a batch begins here.
        return await log.read(next_offset, max_bytes=max_bytes, end_offset=log.log_end_offset, cursor=cursor)
    place = await _readable_offset(log, next_offset)
    data, end = await log.read(place, max_bytes=max_bytes, end_offset=log.log_end_offset, cursor=cursor)
    if data and (header := unpack_header(data)).base_offset < next_offset:
        frame = data[: header.frame_bytes]
        rest = await log.run(partial(rest_of_frame, frame, header, next_offset))
        data = rest + data[header.frame_bytes :]
    return LogSlice(data, end)


async def _readable_offset(log: PartitionLog, next_offset: int) -> int:
    """Return `next_offset`, or the log start offset if that lies inside the batch at `next_offset`."""
    # The follower needs that whole batch, but a read below the log start offset would be out of range.
    start_offset = log.log_start_offset
    if next_offset < start_offset and await _first_frame_at(log, start_offset) == next_offset:
        return start_offset
    return next_offset


async def _first_frame_at(log: PartitionLog, offset: int) -> int:
    """Return the base offset of the batch that contains `offset`.

    A leader's log start offset may lie inside a batch, but a follower must copy whole batches.
    """
    if offset in {log.log_end_offset, log.segments[0].base_offset}:
        return offset
    slice_ = await log.read(offset, max_bytes=1, end_offset=log.log_end_offset)
    return unpack_header(slice_.data).base_offset if slice_.data else offset
