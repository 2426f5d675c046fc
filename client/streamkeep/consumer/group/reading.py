"""Reads the partitions that a group assigns to a consumer.

This module connects the member's session with the group host, the fetcher and the application's
rebalance hooks. `Holdings` decides which partitions may be read and which must be released, and this module
carries that out.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from streamkeep._cluster.client import Client
from streamkeep.consumer.fetcher import Fetcher
from streamkeep.consumer.group.commits import GroupCommits, Positions
from streamkeep.consumer.group.holdings import Holdings, Kind, Notice
from streamkeep.consumer.group.starts import GivenStarts, GroupStarts
from streamkeep.consumer.options import ConsumerOptions
from streamkeep.consumer.partition_reader import BEGINNING, PartitionReader
from streamkeep.groups.membership import AssignedPartition, Membership
from streamkeep.groups.offsets import CommittedOffset, partitions_message, wait_for_stable_offsets
from streamkeep.groups.session import MemberSession
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError, TimedOutError, UnknownServerError, UnknownTopicError
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.tasks import start_task
from streamkeep_proto.v1.groups_pb2 import JoinGroup, Subscription

_logger = get_logger(__name__)

NOW = float("-inf")

_RETRY = RetryPolicy(first_wait_ms=20, max_wait_ms=500)
# Longer than a normal leader election. Partitions that time out are retried while the others are read.
_START_TIMEOUT_S = 2.0
"""The timeout of one attempt to look up the start offsets of newly assigned partitions."""

_FIRST_S = 3.0
"""The longest that a new group member waits for its first partitions."""

OnNotice = Callable[[Notice], Awaitable[None]]


class GroupReading:
    """A consumer's participation in its group, starting with its first `subscribe`.

    Before returning records, the consumer must call `admit`, which runs rebalance hooks and checks its
    membership. It must do so again once the time `until_s` has passed.
    """

    def __init__(
        self,
        client: Client,
        fetcher: Fetcher,
        options: ConsumerOptions,
        positions: Positions,
        *,
        turn_s: float,
        given_starts: GivenStarts,
        warns_of_deletions: bool,
    ) -> None:
        self.until_s = NOW
        self.delivered_s: float | None = None
        """When the program last received records, or None while it is waiting for more."""
        self.now_s = client.clock.monotonic
        self._client = client
        self._clock = client.clock
        self._fetcher = fetcher
        self._options = options
        self._turn_s = turn_s
        self._warns_of_deletions = warns_of_deletions
        self._holdings = Holdings()
        self._starts = GroupStarts(
            client, options.group.group, options.group.start, options.isolation, given_starts
        )
        self._session = MemberSession(client, _join_request(options), self)
        self.commits = GroupCommits(self._session, fetcher, positions, client.clock)
        self._starting: dict[TopicPartition, AssignedPartition] = {}
        self._unsaved: set[PartitionReader] = set()
        """The partition readers that are paused until their start offset is committed, so that a later owner
        starts at the same offset.
        """
        self._is_joining = True
        """True from joining the group until a read has waited for the member's first assignment."""
        self._finished: dict[TopicPartition, None] = {}
        """Revoked partitions whose final commit has been sent."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._committing: asyncio.Task[None] | None = None
        self._failure: StreamkeepError | None = None
        self._is_leaving = False
        self._changed = asyncio.Event()

    # --- called by the consumer ---

    async def subscribe(
        self, subscription: Subscription, hooked: Iterable[Kind], *, timeout_s: float
    ) -> None:
        """Subscribe, and return once the member has joined. `hooked` lists the kinds of assignment change for
        which the application has a rebalance hook. Raises the broker's error if the join is rejected, or
        TimedOutError after `timeout_s`.
        """
        self._holdings.hooked = frozenset(hooked)
        self._fetcher.named_topics = frozenset(subscription.topics)
        self._session.subscribe(subscription)
        if not self._session.is_running:
            await self._join(timeout_s)
        self._run(self._warn_of_missing(subscription.topics, timeout_s))

    async def _warn_of_missing(self, names: Iterable[str], timeout_s: float) -> None:
        for name, topic in (await self._client.metadata.topics(names, timeout_s=timeout_s)).items():
            if isinstance(topic, UnknownTopicError):
                _logger.warning(
                    "topic '%s' does not exist; group '%s' will read it once it is created",
                    name,
                    self._options.group.group,
                )

    async def _join(self, timeout_s: float) -> None:
        self._failure, self._is_leaving = None, False
        await self._starts.begin()
        self.delivered_s = self._clock.monotonic()
        self._session.start()
        interval_ms = self._options.group.commit_interval_ms
        if interval_ms is not None and (self._committing is None or self._committing.done()):
            self._committing = self._run(self.commits.commit_regularly(interval_ms / 1_000))
        try:
            async with asyncio.timeout(timeout_s):
                while not self._session.is_accepted and self._failure is None:
                    await self._change()
        except TimeoutError:
            await self.stop()
            raise TimedOutError(
                f"could not join group '{self._options.group.group}' within {timeout_s:g} s"
            ) from None
        if self._failure is not None:
            raise self._failure.with_traceback(None)

    async def admit(self, on_notice: OnNotice, deadline_s: float | None = None) -> bool:
        """Begin a read: call the application's pending rebalance hooks, and wait until the group allows
        records to be returned.

        Returns False if the wait reaches the deadline, in event loop time. Raises if the member has failed
        permanently.
        """
        self.delivered_s = self.commits.loss = None
        # `_release_and_gain` wakes the waiting read, so calling it on every read would cause a busy loop.
        if self._holdings.begin_read():
            self._release_and_gain()
        while True:
            if self._failure is not None:
                raise self._failure.with_traceback(None)
            if self._is_leaving:  # Another task is closing the consumer, so all partitions are paused.
                return True
            if not self._session.is_running:  # The member left because it exceeded max_processing_ms.
                self._session.start()
            notice = self._holdings.begin_notice()
            if notice is not None:
                self.delivered_s = self._clock.monotonic()
                await on_notice(notice)
                self.delivered_s = None
            elif self._clock.monotonic() < self._session.membership.expires_s:
                self._update_deadline()
                return True
            else:
                try:
                    async with asyncio.timeout_at(deadline_s):
                        await self._change()
                except TimeoutError:
                    return False

    async def first_partitions(self) -> None:
        """Wait until this member has partitions to read, for a few seconds at most."""
        if not (self._session.is_running or self._is_leaving or self._failure):
            self.delivered_s = None
            self._session.start()
        with suppress(TimeoutError):
            async with asyncio.timeout(_FIRST_S):
                while not self._is_leaving and (not self._fetcher.readers or self._starting or self._unsaved):
                    await self._change()
        self._is_joining = False

    async def finish_joining(self) -> None:
        """Wait for the member's first assignment (see `first_partitions`) if it has just joined or rejoined
        the group. Otherwise return immediately.
        """
        if self._is_joining:
            await self.first_partitions()

    @property
    def expects_partitions(self) -> bool:
        """Return whether more partitions may become readable soon, because the member has yet to rejoin the
        group or is still looking up the start offsets of assigned partitions.
        """
        return bool(self._starting) or not self._session.membership.epoch

    def retain(self, partitions: Iterable[TopicPartition]) -> None:
        """Keep these revoked partitions beyond their rebalance hook, and release those of the last call."""
        self._holdings.retained = set(partitions)
        if self._holdings.releasable():
            self._release_and_gain()

    def end_notice(self) -> None:
        """Continue the rebalance, now that the application's rebalance hook has returned."""
        self._holdings.end_notice()
        self._release_and_gain()

    def may_continue(self) -> bool:
        """Return whether buffered records may be returned without checking the group membership again. If
        not, the caller must call `admit` first.
        """
        self._update_deadline()
        self.delivered_s = self._clock.monotonic()
        return self.delivered_s < self.until_s

    def deliver(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Record that the application is about to process records that start at these offsets."""
        self._holdings.deliver(offsets)
        self.delivered_s = self._clock.monotonic()

    def claim(self, partitions: Iterable[TopicPartition]) -> None:
        """Keep these partitions from being released to other members, because a transaction will commit
        offsets for them. The claim lasts until the transaction ends or the application reads again.
        """
        self._holdings.claimed.update(partitions)

    def release_claims(self) -> None:
        self._holdings.claimed.clear()
        if self._holdings.releasable():
            self._release_and_gain()

    @property
    def membership(self) -> Membership:
        return self._session.membership

    def begin_to_leave(self) -> None:
        """Start leaving the group: commit the processed records if automatic commits are on, and revoke all
        partitions. The caller must then run the rebalance hook for each change that `next_notice` returns,
        until it returns None.
        """
        if not self._is_leaving:
            self._is_leaving = True
            if self._auto_commits:
                self.commits.commit_done()
            self._holdings.leave(self._holdings.owned)
            self._publish()

    def next_notice(self) -> Notice | None:
        """Return the next assignment change for the application's rebalance hooks. Call `end_notice` once the
        hook has run.
        """
        return self._holdings.begin_notice()

    async def stop(self) -> None:
        """Leave the group."""
        self.begin_to_leave()
        for task in self._tasks:
            task.cancel()
        await self._session.stop()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    # --- called by the session ---

    def processing_s(self) -> float:
        return 0.0 if self.delivered_s is None else max(0.0, self._clock.monotonic() - self.delivered_s)

    def on_assignment(self, leaving: list[TopicPartition], stays: list[TopicPartition]) -> None:
        for each in leaving:
            self._starting.pop(each, None)
        self._holdings.leave(leaving)
        self._holdings.stay(stays)
        self._release_and_gain()

    def on_session(self) -> None:
        if self._holdings.releasable():  # The final commit of a revoked partition may have completed.
            self._release_and_gain()
        self._update_deadline()
        self._wake_waiters()

    def on_lost(self, partitions: list[TopicPartition], error: StreamkeepError) -> None:
        self.commits.lose(partitions, error)
        self._is_joining = True
        self._starting.clear()
        self._finished.clear()
        self._holdings.lose(partitions)
        self._keep_readers(())
        self._publish()

    def on_failure(self, error: StreamkeepError) -> None:
        self._failure = error
        self._publish()

    # --- assignment changes ---

    def _release_and_gain(self) -> None:
        """Advance a rebalance: release the revoked partitions that the application has finished with and that
        have no commit in flight, and start reading newly assigned partitions.
        """
        if self._is_leaving:
            return
        going = self._holdings.releasable()
        if self._auto_commits:
            self.commits.commit_done([each for each in going if each not in self._finished])
            self._finished |= dict.fromkeys(going)
        free = [each for each in going if not self._session.is_committing(each)]
        if free:
            self.commits.release(free)
            self._holdings.release(free)
            for each in free:
                self._finished.pop(each, None)
            self._keep_readers(each for each in self._fetcher.readers if each not in free)
            self._session.release(free)
        gained = self._session.membership.gain()
        if gained:
            self._starting |= gained
            self._run(self._begin(gained))
        self._publish()

    async def _begin(self, gained: Mapping[TopicPartition, AssignedPartition]) -> None:
        """Look up the start offsets of newly assigned partitions, with retries, and start reading each
        partition as soon as its offset is known.
        """
        if self.commits.is_transactional:
            gained = await self._with_stable_offsets(gained)
        backoff = Backoff(_RETRY, self._client.rng)
        while True:
            found = await self._starts.find(gained, timeout_s=_START_TIMEOUT_S)
            gained = {each: given for each, given in gained.items() if self._starting.get(each) is given}
            self._read({each: start for each, start in found.items() if each in gained})
            gained = {each: given for each, given in gained.items() if each not in found}
            if not gained:
                return
            await self._clock.sleep(backoff.next_wait_s())
            await self._client.metadata.learn(gained, force=True)

    async def _with_stable_offsets(
        self, gained: Mapping[TopicPartition, AssignedPartition]
    ) -> dict[TopicPartition, AssignedPartition]:
        """Return the newly assigned partitions with up-to-date committed offsets, after waiting for any
        transaction that has pending offsets for them.

        The offsets that came with the assignment may be older than this member's last transactional commit,
        because transactions do not commit through the group session.
        """
        group = self._options.group.group
        asked = partitions_message(gained, {each: given.topic_id for each, given in gained.items()})
        stable = await wait_for_stable_offsets(self._client, group, asked)
        current = {
            each: given._replace(committed=stable.get(each))
            for each, given in gained.items()
            if self._starting.get(each) is given
        }
        self._starting |= current
        return current

    def _read(self, starts: Mapping[TopicPartition, int | StreamkeepError]) -> None:
        readers = dict(self._fetcher.readers)
        unsaved = {}
        for each, start in starts.items():
            topic_id, committed, kept_until_ms = self._starting.pop(each)
            reader = readers[each] = PartitionReader(
                each,
                topic_id,
                BEGINNING if isinstance(start, StreamkeepError) else start,
                0,
                null_headers=self._options.null_headers,
                isolation=self._options.isolation,
                last_read_epoch=0 if committed is None else committed.leader_epoch,
            )
            if self._warns_of_deletions:
                reader.may_miss_deletions = _is_late(committed, kept_until_ms, self._clock.now_ms())
            if isinstance(start, StreamkeepError):
                reader.fail(start)
            elif committed is None and start != BEGINNING:
                unsaved[reader] = CommittedOffset(start)
            self.commits.begin(each, committed)
        if unsaved:
            self._unsaved.update(unsaved)
            self._run(self._save_starts(unsaved))
        self._holdings.gain(starts)
        self._fetcher.assign(list(readers.values()), window_bytes=self._options.window_bytes(len(readers)))
        self._publish()

    async def _save_starts(self, starts: Mapping[PartitionReader, CommittedOffset]) -> None:
        """Commit the start offsets that depend on when they were looked up, such as "latest". Otherwise the
        next owner of a partition would look up a later offset, and skip the records in between.
        """
        backoff = Backoff(_RETRY, self._client.rng)
        while offsets := {
            reader.topic_partition: start
            for reader, start in starts.items()
            if self._fetcher.readers.get(reader.topic_partition) is reader
            and not self.commits.has_offset(reader.topic_partition)
        }:
            try:
                await self.commits.store(offsets)
                break
            except StreamkeepError as error:
                if not error.retriable:
                    _logger.warning("the group's start offsets were not committed: %s", error)
                    break
            await self._clock.sleep(backoff.next_wait_s())
        self._unsaved.difference_update(starts)
        self._publish()

    def _keep_readers(self, partitions: Iterable[TopicPartition]) -> None:
        """Stop reading all partitions except these."""
        readers = [self._fetcher.readers[each] for each in partitions]
        self._fetcher.assign(readers, window_bytes=self._options.window_bytes(len(readers)))

    def _publish(self) -> None:
        """Pause or resume each partition to match the current assignment, and wake any waiting read."""
        for each, reader in self._fetcher.readers.items():
            reader.withheld = (
                self._is_leaving or reader in self._unsaved or not self._holdings.may_deliver(each)
            )
            self._fetcher.offer(reader)
        self._fetcher.wake()  # A read with `until` may have no partition left to wait for.
        self._update_deadline()
        self._wake_waiters()

    # --- time ---

    @property
    def _auto_commits(self) -> bool:
        return self._options.group.commit_interval_ms is not None

    def _update_deadline(self) -> None:
        """Recompute when the consumer must next check its group membership."""
        wanted = self._failure is not None or self._holdings.needs_program or not self._session.is_running
        expires_s = NOW if wanted else self._session.membership.expires_s
        self.until_s = min(expires_s, self._clock.monotonic() + self._turn_s)

    def _wake_waiters(self) -> None:
        self._changed.set()
        if self.until_s <= self._clock.monotonic():
            self._fetcher.wake()

    async def _change(self) -> None:
        self._changed.clear()
        await self._changed.wait()

    def _run(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = start_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[None]) -> None:
        """Report a background task's failure to the program, which would otherwise wait forever."""
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _logger.error(
                "stopped reading for group '%s' because of an error",
                self._options.group.group,
                exc_info=error,
            )
            unexpected = UnknownServerError("unexpected error in the consumer; see the client's log")
            self.on_failure(error if isinstance(error, StreamkeepError) else unexpected)


def _join_request(options: ConsumerOptions) -> JoinGroup:
    """Build the request with which the member joins its group."""
    group = options.group
    return JoinGroup(
        group=group.group,
        instance_id=group.instance_id,
        session_timeout_ms=group.session_timeout_ms or 0,
        max_processing_ms=group.max_processing_ms or 0,
        client_id=group.client_id or Path(sys.argv[0]).name,
        rack=options.rack,
    )


def _is_late(committed: CommittedOffset | None, tombstones_kept_until_ms: int | None, now_ms: int) -> bool:
    """Return whether a group resumes too late for tombstones. One that has read nothing needs none."""
    has_read = committed is not None and committed.offset > 0
    return has_read and tombstones_kept_until_ms is not None and now_ms >= tombstones_kept_until_ms
