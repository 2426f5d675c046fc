"""Commits a consumer's offsets for its group, according to how far the program has processed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple, Protocol

from streamkeep._cluster.client import Client
from streamkeep.consumer.fetcher import Fetcher
from streamkeep.consumer.group.commit_progress import CommitProgress
from streamkeep.consumer.group.uncommitted import Uncommitted
from streamkeep.groups.offsets import CommittedOffset, commit_offsets
from streamkeep.groups.outbox import CommitErrors, OnCommitted
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import PartitionNotOwnedError, StreamkeepError, UnknownTopicError
from streamkeep_common.seams.clock import Clock
from streamkeep_common.tasks import start_task

_logger = get_logger(__name__)

FindTopicIds = Callable[[Iterable[TopicPartition]], Awaitable[Mapping[TopicPartition, bytes]]]


class Positions(NamedTuple):
    """Callbacks that return the program's progress in a partition."""

    delivered: Callable[[TopicPartition], int]
    """Returns the offset of the next record that the program will receive from a partition."""
    done: Callable[[TopicPartition], int]
    """Returns the offset of a partition's first record that the application may not have finished
    processing."""


class Scope(Enum):
    """Which records a commit covers when the application passes no explicit offsets."""

    DELIVERED = auto()
    """Every record that the program has received."""
    PROCESSED = auto()
    """Every record that the program has received, except the record or batches from the most recent read.
    Used when the program may have failed to process those.
    """
    BACKGROUND = auto()
    """The records that the program has finished processing, unless their offsets are already being committed.
    Used for automatic commits.
    """


class CommitChannel(Protocol):
    """Sends offset commits to the broker that coordinates the group."""

    def has(self, topic_partition: TopicPartition) -> bool:
        """Whether offsets can be committed for this partition."""
        ...

    def commit(self, offsets: Mapping[TopicPartition, CommittedOffset], on_committed: OnCommitted) -> None:
        """Commit these offsets after all earlier commits."""
        ...


class ManualCommits:
    """Sends the offset commits for manually assigned partitions, which succeed only while the group has no
    members. It sends one commit at a time, so that an older offset never overtakes a newer one.
    """

    def __init__(
        self, client: Client, group: str, fetcher: Fetcher, topic_ids: FindTopicIds, *, timeout_s: float
    ) -> None:
        self._client = client
        self._fetcher = fetcher
        self._topic_ids = topic_ids
        self._group = group
        self._timeout_s = timeout_s
        self._last: asyncio.Task[None] | None = None

    def has(self, _topic_partition: TopicPartition) -> bool:
        return True

    def commit(self, offsets: Mapping[TopicPartition, CommittedOffset], on_committed: OnCommitted) -> None:
        # An offset belongs to the topic that was read. If that topic has been deleted and recreated, its old
        # id makes the broker reject the offset.
        readers = self._fetcher.readers
        read_ids = {each: readers[each].topic_id for each in offsets if each in readers}
        self._last = start_task(self._commit(self._last, offsets, read_ids, on_committed))

    async def finish(self) -> None:
        """Wait until all commits have completed."""
        if self._last is not None:
            await asyncio.wait([self._last])

    async def _commit(
        self,
        before: asyncio.Task[None] | None,
        offsets: Mapping[TopicPartition, CommittedOffset],
        read_ids: Mapping[TopicPartition, bytes],
        on_committed: OnCommitted,
    ) -> None:
        if before is not None:
            await asyncio.wait([before])
        try:
            topic_ids = {
                **read_ids,
                **await self._topic_ids(each for each in offsets if each not in read_ids),
            }
            on_committed(
                await commit_offsets(
                    self._client,
                    self._group,
                    offsets,
                    topic_ids,
                    timeout_s=self._timeout_s,
                    is_from_consumer=True,
                )
            )
        except StreamkeepError as error:
            on_committed(error)


class GroupCommits:
    """Chooses the offsets for a consumer's explicit and automatic commits, and sends them to the group's
    coordinator through a `CommitChannel`.
    """

    def __init__(self, channel: CommitChannel, fetcher: Fetcher, positions: Positions, clock: Clock) -> None:
        self.loss: StreamkeepError | None = None
        """The error that `commit()` raises because partitions were reassigned while they had uncommitted
        records, or None.
        """
        self.uncommitted = Uncommitted()
        self.is_transactional = False
        """Whether transactions commit this consumer's offsets."""
        self.is_failing = False
        """Whether the consumer is leaving its group after the program seems to have failed on its last
        records.
        """
        self.is_unconfirmed = False
        """Whether the consumer is closing without knowing that the application processed the most recent
        records.
        """
        self.is_postponed = False
        """Whether the last commit left out the most recent records, because they may have failed."""
        self._channel = channel
        self._clock = clock
        self._fetcher = fetcher
        self._positions = positions
        self._progress = CommitProgress()

    def begin(self, topic_partition: TopicPartition, committed: CommittedOffset | None) -> None:
        """Start tracking a partition from its committed offset, if it has one."""
        self._progress.begin(topic_partition, None if committed is None else committed.offset)

    def lose(self, partitions: Sequence[TopicPartition], error: StreamkeepError) -> None:
        """Record that these partitions were reassigned before this member could commit. If any has
        uncommitted records, which its new owner reads again, `commit()` raises `error`.
        """
        if self._uncommitted(partitions, Scope.DELIVERED):
            self.loss = error
        for each in partitions:
            self.uncommitted.drop(each, error, position=None, now_s=self._clock.monotonic())

    def release(self, partitions: Iterable[TopicPartition]) -> None:
        """Record that these revoked partitions have been handed over to other members. A transaction that
        still needs to commit their offsets will abort when it tries to commit.
        """
        for each in partitions:
            error = PartitionNotOwnedError(
                f"{each} was reassigned to another member before its offset was committed"
            )
            position = self._positions.delivered(each) if each in self._fetcher.readers else None
            self.uncommitted.drop(each, error, position=position, now_s=self._clock.monotonic())

    def positions(self) -> dict[TopicPartition, CommittedOffset]:
        """Return the offsets to commit in order to cover every record returned to the application so far."""
        return self._uncommitted(self._fetcher.readers, Scope.DELIVERED)

    def has_unprocessed(self) -> bool:
        """Whether the program has received records that it may still be processing."""
        positions = self._positions
        return any(positions.done(each) < positions.delivered(each) for each in self._fetcher.readers)

    def has_offset(self, topic_partition: TopicPartition) -> bool:
        """Whether the partition has a committed offset, or a commit that awaits its response."""
        return self._progress.has_offset(topic_partition)

    def committed_in_transaction(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        for each, committed in offsets.items():
            self.begin(each, committed)
            self.uncommitted.committed(each, committed.offset)

    async def commit(
        self, offsets: Mapping[TopicPartition, CommittedOffset] | None, scope: Scope = Scope.DELIVERED
    ) -> None:
        """Commit `offsets` or, if that is None, the consumer's current offsets as selected by `scope`.

        Raises the error of any offset that was not committed. `Scope.PROCESSED` leaves out the records that
        are still being processed; `commit_postponed` commits them later.
        """
        self.is_postponed = offsets is None and scope is Scope.PROCESSED
        if offsets is None:
            if self.loss is not None:
                raise self.loss.with_traceback(None)
            offsets = self._uncommitted(self._fetcher.readers, scope)
        await self.store(offsets)

    def commit_postponed(self) -> None:
        """Commit in the background the records that the last commit left out because the application was
        handling an exception. Called once the application has recovered.
        """
        if self.is_postponed:
            self.is_postponed = False
            self._send_in_background(self.positions())

    async def store(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        """Commit these offsets. Raises the error of any offset that was not committed."""
        for each in offsets:
            if not self._channel.has(each):
                raise self.loss or PartitionNotOwnedError(
                    f"{each} is not assigned to this member of the group"
                )
        if offsets:
            outcome: asyncio.Future[CommitErrors] = asyncio.get_running_loop().create_future()
            self._send(offsets, outcome)
            for error in (await outcome).values():
                raise error

    def commit_done(self, partitions: Iterable[TopicPartition] | None = None) -> None:
        """Commit the processed records in the background, for these partitions or for all."""
        named = self._fetcher.readers if partitions is None else partitions
        self._send_in_background(self._uncommitted(named, Scope.BACKGROUND))

    def _send_in_background(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        if offsets:
            outcome: asyncio.Future[CommitErrors] = asyncio.get_running_loop().create_future()
            outcome.add_done_callback(_log_failure)
            self._send(offsets, outcome)

    async def commit_regularly(self, interval_s: float) -> None:
        """Commit the offsets of processed records in the background every `interval_s`, until cancelled."""
        while True:
            await self._clock.sleep(interval_s)
            self.commit_done()

    def _send(
        self, offsets: Mapping[TopicPartition, CommittedOffset], outcome: asyncio.Future[CommitErrors]
    ) -> None:
        def settle(result: CommitErrors | StreamkeepError) -> None:
            failed = offsets if isinstance(result, StreamkeepError) else result
            for each in offsets:
                self._progress.answered(each, is_committed=each not in failed)
                if each not in failed:
                    self.uncommitted.committed(each, offsets[each].offset)
            if outcome.done():
                return
            if isinstance(result, StreamkeepError):
                outcome.set_exception(result)
            else:
                outcome.set_result({each: why for each, why in result.items() if self._matters(each, why)})

        for each, committed in offsets.items():
            self._progress.send(each, committed.offset)
        self._channel.commit(offsets, settle)

    def _matters(self, topic_partition: TopicPartition, error: StreamkeepError) -> bool:
        """Return whether a commit error must be reported to the application. The only error that is ignored
        is the deletion of a topic that the consumer reads only because it matches a subscription pattern.
        """
        return not (isinstance(error, UnknownTopicError) and self._fetcher.may_vanish(topic_partition.topic))

    def _uncommitted(
        self, partitions: Iterable[TopicPartition], scope: Scope
    ) -> dict[TopicPartition, CommittedOffset]:
        """Return the offset to commit for each of these partitions, omitting those that need no commit.
        `scope` says whether the records that are still being processed are included.
        """
        offsets = {}
        for each in list(partitions):
            reader = self._fetcher.readers.get(each)
            if reader is None or reader.begins_anywhere or not self._channel.has(each):
                continue
            offset = delivered = self._positions.delivered(each)
            if scope is Scope.BACKGROUND:
                offset = self._positions.done(each)
                is_due = self._progress.is_due_in_background(each, done=offset, delivered=delivered)
            else:
                if scope is Scope.PROCESSED:
                    done = self._positions.done(each)
                    offset = self._progress.processed(each, done=done, delivered=delivered)
                is_due = self._progress.is_due(each, offset)
            if is_due:
                epoch = reader.position_epoch if offset == reader.position else 0
                offsets[each] = CommittedOffset(offset, leader_epoch=epoch)
        return offsets


def _log_failure(outcome: asyncio.Future[CommitErrors]) -> None:
    """Log the failure of a background commit."""
    error = outcome.exception() or next(iter(outcome.result().values()), None)
    if error is not None:
        _logger.warning("offsets were not committed: %s", error)
