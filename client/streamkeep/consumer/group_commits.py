"""What a consumer commits for its group: how far the program is in what it was given."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

from streamkeep.consumer.commit_progress import CommitProgress
from streamkeep.consumer.fetcher import Fetcher
from streamkeep.consumer.uncommitted import Uncommitted
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.groups.outbox import CommitErrors, OnCommitted
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import PartitionNotOwnedError, StreamkeepError
from streamkeep_common.seams.clock import Clock

_logger = get_logger(__name__)


class Positions(NamedTuple):
    """How far the program is in a partition, as its consumer knows."""

    handed_out: Callable[[TopicPartition], int]
    """The next offset to be handed out."""
    done: Callable[[TopicPartition], int]
    """The same without what the program was given last: it may be busy with it."""


class Way(Protocol):
    """How offsets get to the group's host."""

    def has(self, topic_partition: TopicPartition) -> bool:
        """Its offsets can be committed."""
        ...

    def commit(self, offsets: Mapping[TopicPartition, CommittedOffset], on_committed: OnCommitted) -> None:
        """Commit these after those before them."""
        ...


class GroupCommits:
    """See the module."""

    def __init__(self, way: Way, fetcher: Fetcher, positions: Positions, clock: Clock) -> None:
        self.loss: StreamkeepError | None = None
        """Why what the program has done since it last came back cannot be committed any more."""
        self.uncommitted = Uncommitted()
        self.is_transactional = False
        """Transactions commit for this consumer."""
        self._way = way
        self._clock = clock
        self._fetcher = fetcher
        self._positions = positions
        self._progress = CommitProgress()

    def begin(self, topic_partition: TopicPartition, committed: CommittedOffset | None) -> None:
        """The group is there in a partition that is read from now on."""
        self._progress.begin(topic_partition, None if committed is None else committed.offset)

    def lose(self, partitions: Sequence[TopicPartition], error: StreamkeepError) -> None:
        """Others have them, and read again what was done and not committed."""
        if self._uncommitted(partitions, done_only=False):
            self.loss = error
        for each in partitions:
            self.uncommitted.drop(each, error, position=None, now_s=self._clock.monotonic())

    def let_go(self, partitions: Iterable[TopicPartition]) -> None:
        """They were revoked, and go to others now."""
        for each in partitions:
            error = PartitionNotOwnedError(f"{each} went to another member before its offset was committed")
            position = self._positions.handed_out(each) if each in self._fetcher.readers else None
            self.uncommitted.drop(each, error, position=position, now_s=self._clock.monotonic())

    def positions(self) -> dict[TopicPartition, CommittedOffset]:
        """The offsets that commit all that was handed out."""
        return self._uncommitted(self._fetcher.readers, done_only=False)

    def committed_in_transaction(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        for each, committed in offsets.items():
            self._progress.begin(each, committed.offset)
            self.uncommitted.committed(each, committed.offset)

    async def commit(self, offsets: Mapping[TopicPartition, CommittedOffset] | None) -> None:
        """Commit these, or all that was handed out. Raises why something was not."""
        if offsets is None:
            if self.loss is not None:
                raise self.loss.with_traceback(None)
            offsets = self.positions()
        for each in offsets:
            if not self._way.has(each):
                raise self.loss or PartitionNotOwnedError(
                    f"{each} is not assigned to this member of the group"
                )
        if offsets:
            outcome: asyncio.Future[CommitErrors] = asyncio.get_running_loop().create_future()
            self._send(offsets, outcome)
            for error in (await outcome).values():
                raise error

    def commit_done(self, partitions: Iterable[TopicPartition] | None = None) -> None:
        """Commit in the background what the program has done with, of these partitions or all."""
        offsets = self._uncommitted(
            self._fetcher.readers if partitions is None else partitions, done_only=True
        )
        if offsets:
            outcome: asyncio.Future[CommitErrors] = asyncio.get_running_loop().create_future()
            outcome.add_done_callback(_complain)
            self._send(offsets, outcome)

    async def commit_regularly(self, interval_s: float) -> None:
        """`commit_done` each time when so much time has passed."""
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
                outcome.set_result(result)

        for each, committed in offsets.items():
            self._progress.send(each, committed.offset)
        self._way.commit(offsets, settle)

    def _uncommitted(
        self, partitions: Iterable[TopicPartition], *, done_only: bool
    ) -> dict[TopicPartition, CommittedOffset]:
        """Where the program is, in those partitions where the group is elsewhere."""
        places = {}
        for each in list(partitions):
            reader = self._fetcher.readers.get(each)
            if reader is None or reader.begins_anywhere or not self._way.has(each):
                continue
            offset = handed_out = self._positions.handed_out(each)
            if done_only:
                offset = self._positions.done(each)
                is_due = self._progress.is_due_unasked(each, done=offset, handed_out=handed_out)
            else:
                is_due = self._progress.is_due(each, handed_out)
            if is_due:
                epoch = reader.position_epoch if offset == reader.position else 0
                places[each] = CommittedOffset(offset, leader_epoch=epoch)
        return places


def _complain(outcome: asyncio.Future[CommitErrors]) -> None:
    """Of a commit that nobody waits for."""
    error = outcome.exception() or next(iter(outcome.result().values()), None)
    if error is not None:
        _logger.warning("offsets were not committed: %s", error)
