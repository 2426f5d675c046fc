"""`Member`, the consumer's internal implementation: its partitions, group membership, reads and commits.

The asyncio consumer, the blocking consumer, Streams, Connect and the producer's transactions all work through
a `Member`. A `Member` cannot see whether the application's code raised an exception, so those callers must
report failures to it. It then never commits past a record on which the application failed.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from datetime import timedelta
from operator import length_hint
from typing import Any

from streamkeep._cluster.client import Client, client_for
from streamkeep._program.user_functions import ASYNC, UNRUN, check_function, check_methods, unrun_error
from streamkeep._program.user_values import offset_of
from streamkeep.consumer.cursor import AnyBatch, Cursor
from streamkeep.consumer.decoding import BatchDecoder
from streamkeep.consumer.fetcher import Fetcher
from streamkeep.consumer.group.commits import GroupCommits, ManualCommits, Positions, Scope
from streamkeep.consumer.group.holdings import Kind, Notice
from streamkeep.consumer.group.loops import Outcome, ReadingTask
from streamkeep.consumer.group.reading import GroupReading, OnNotice
from streamkeep.consumer.group.starts import GivenStarts, ago_ms, no_offset
from streamkeep.consumer.group.subscription import Hook, Topics, subscription_of
from streamkeep.consumer.idleness import Idleness
from streamkeep.consumer.interceptors import intercept
from streamkeep.consumer.metrics import ConsumerCounts, ConsumerMetrics
from streamkeep.consumer.options import (
    ConsumerOptions,
)
from streamkeep.consumer.partition_reader import BEGINNING, UNKNOWN, PartitionReader
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.consumer.starts import Start, ask_offsets, find_starts
from streamkeep.groups.membership import GroupMember
from streamkeep.groups.offsets import (
    CommittedOffset,
    committed_offsets_of,
    fetch_offsets,
    partitions_message,
)
from streamkeep.offsets import AtTime, OffsetQuestion
from streamkeep.serializers import BYTES
from streamkeep.topic_partition import (
    AnyTopicPartition,
    TopicPartition,
    topic_partition_of,
    topic_partitions_of,
)
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    ClosedError,
    InvalidTransactionStateError,
    RecordDecodeError,
    StreamkeepError,
    TimedOutError,
    TransactionOutcomeUnknownError,
    UnknownGroupError,
    UnknownPartitionError,
    UnknownTopicError,
)
from streamkeep_common.tasks import start_task

_NEAR_RECORDS = 256
"""How many records to split off into a small batch after an undecodable record. Skipping a record copies the
rest of its batch, so a small batch makes further skips cheap.
"""

# Cancelling `wait_for` takes a few iterations to reach the task inside it.
_CANCELLATION_TURNS = 3
"""How many event loop iterations a read waits for another task's read to end, before it raises an error about
concurrent reads.
"""

_POLL_BATCHES = 64
"""The most batches that one poll returns. A poll returns several because passing small batches to another
thread one at a time would cost more than processing them.
"""

OVERLAPPING_READS = (
    "another task or thread is already reading from this consumer; give each a consumer of its own, or read "
    "in one place and pass the records on"
)

_DOUBTFUL_BREAK = (
    "the last record or batch is not committed and will be read again, because the loop that ended with "
    "`break` or `return` may have caught an exception; call commit() once a record has been processed"
)

_logger = get_logger(__name__)


class NoticePending(Exception):  # noqa: N818 - this is control flow, not an error
    """Raised by a read when the assignment has changed. The caller must run the application's rebalance hook
    for `notice`, and then call `Member.end_notice`.
    """

    def __init__(self, notice: Notice) -> None:
        self.notice = notice


async def defer_notice(notice: Notice) -> None:
    """Raise NoticePending, so that the caller can run the rebalance hook for `notice` on its own thread."""
    raise NoticePending(notice)


class Member:
    """The state of one consumer. Methods that `Consumer` also has are documented there.

    `arguments` are the keyword arguments of `Consumer`. The blocking consumer, whose application reads on
    another thread, passes a `thread_cursor` that tracks how far that thread has read.
    """

    _turn_s = 0.01
    """The longest time for which the consumer returns buffered batches without yielding to the event loop."""

    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        arguments: Mapping[str, Any],
        thread_cursor: Cursor | None = None,
    ) -> None:
        self.options = options = ConsumerOptions.of(arguments)
        self.cursor = thread_cursor or Cursor(self.put_back)
        self.is_closed = False
        self.warns_of_deletions = True
        """Unset by sinks and Streams, which judge for themselves whether they have missed tombstones."""
        self.waits_when_stuck = True
        """Unset by readers that use `idle_timeout_ms` only to poll, and look for stalls themselves."""
        self.group: GroupReading | None = None
        """Set while the consumer is subscribed."""
        self.commits: GroupCommits | None = None
        """Set while the consumer is subscribed, or has a group and manually assigned partitions."""
        self.hooks: Mapping[Kind, Hook] = {}
        self.given_starts: GivenStarts = {}
        """Set it before `subscribe`."""
        self.reading_task: ReadingTask | None = None
        self._owns_client = not isinstance(bootstrap, Client)
        self._client = _client_of(bootstrap, arguments)
        timeout_ms = options.request_timeout_ms
        self._timeout_s = self._client.request_timeout_s if timeout_ms is None else timeout_ms / 1_000
        keys, values = arguments["key_serializer"], arguments["value_serializer"]
        self._decoder = BatchDecoder(keys, values)
        self.schemas = self._decoder.schemas
        self._interceptors = tuple(arguments["interceptors"])
        check_methods(self._interceptors, "on_consume")
        check_methods((keys, values), "decode")
        self._is_raw = keys is BYTES and values is BYTES and not self._interceptors
        """Whether batches can be returned as fetched, because there are no serializers or interceptors."""
        self._is_threaded = thread_cursor is not None
        self._fetcher: Fetcher | None = None
        self._manual_commits: ManualCommits | None = None
        self._committing: asyncio.Task[None] | None = None
        self._counts = ConsumerCounts()
        self._warnings: set[str] = set()
        self._is_closing = False
        self._ended = asyncio.Event()
        self._waiting: asyncio.Task[Any] | None = None
        self._turn_began_s: float | None = None
        """When the consumer first returned a batch since the event loop last ran, or None if it has returned
        none.
        """

    # --- lifecycle ---

    @property
    def needs_closing(self) -> bool:
        """Whether the consumer has been used and is still open."""
        return self._fetcher is not None and not self.is_closed

    def fetch_with(self, fetcher: Fetcher) -> None:
        """Use this fetcher instead of the usual one. Call it before `subscribe` or `assign`."""
        self._fetcher = fetcher

    async def close(self, before_leaving: Callable[[], Awaitable[None]] | None = None) -> None:
        """Close the consumer. `before_leaving` runs before it leaves its group, while offsets can still be
        committed.
        """
        if self._is_closing:
            await self._ended.wait()
            return
        if self._fetcher is not None:
            self._fetcher.loop.check()
        self._is_closing = True
        try:
            await self._leave_group(before_leaving)
            await self._finish_manual_commits()
        finally:
            await self._end()

    async def _finish_manual_commits(self) -> None:
        if self._committing is not None and self.commits is not None:
            self._committing.cancel()
            self.commits.commit_done()
        if self._manual_commits is not None:
            await self._manual_commits.finish()

    async def _end(self) -> None:
        self.is_closed = True
        self._counts.dropped(self.cursor.drop_records())
        try:
            if self._fetcher is not None:
                await self._fetcher.close()
        finally:
            try:
                if self._owns_client:
                    await self._client.close()
            finally:
                self._ended.set()

    def _running(self) -> Fetcher:
        self._check_open()
        if self._fetcher is None:
            raise RuntimeError("subscribe to topics or assign partitions first")
        return self._fetcher

    def _check_open(self) -> None:
        if self.is_closed:
            raise ClosedError("the consumer is closed")

    # --- group membership ---

    async def subscribe(
        self,
        topics: Topics,
        *,
        tied: Iterable[Iterable[str]] = (),
        on_assigned: Hook | None = None,
        on_revoked: Hook | None = None,
        on_lost: Hook | None = None,
    ) -> None:
        self._check_subscribable()
        subscription = subscription_of(topics, tied)
        subscription.assignor = self.options.group.assignor
        for name, hook in (("on_assigned", on_assigned), ("on_revoked", on_revoked), ("on_lost", on_lost)):
            if hook is not None:
                check_function(hook, name, *(() if self._is_threaded else (ASYNC,)))
        hooks = {Kind.ASSIGNED: on_assigned, Kind.REVOKED: on_revoked, Kind.LOST: on_lost or on_revoked}
        self.hooks = {kind: hook for kind, hook in hooks.items() if hook is not None}
        if self._committing is not None:  # Left over from a manual assignment.
            self._committing.cancel()
            self._committing = None
        if self.group is None:
            fetcher = self._fetcher = self._fetcher or Fetcher(self._client, self.options, self._counts)
            self.group = GroupReading(
                self._client,
                fetcher,
                self.options,
                self._positions(),
                turn_s=self._group_turn_s(),
                given_starts=self.given_starts,
                warns_of_deletions=self.warns_of_deletions,
            )
            self.commits = self.group.commits
        await self.group.subscribe(subscription, self.hooks, timeout_s=self._timeout_s)

    async def unsubscribe(self, before_leaving: Callable[[], Awaitable[None]] | None = None) -> None:
        """Leave the group. `before_leaving` runs first, as in `close`."""
        self._check_open()
        if self.group is not None:
            await self._leave_group(before_leaving)

    def _check_subscribable(self) -> None:
        self._check_open()
        if not self.options.group.group:
            raise ValueError(
                "subscribe() needs a group; pass Consumer(..., group='name'), or use assign() instead"
            )
        if self.group is None and self._fetcher is not None and self._fetcher.readers:
            raise RuntimeError("this consumer has manually assigned partitions; call assign([]) first")

    def _group_turn_s(self) -> float:
        """Return the longest time, in seconds, between two checks of the consumer's group membership."""
        # An asyncio application must yield often so that heartbeats are sent, and each check yields. An
        # application on another thread cannot delay heartbeats.
        if not self._is_threaded:
            return 0.05
        interval_ms = self.options.group.commit_interval_ms
        return float("inf") if interval_ms is None else interval_ms / 1_000

    @property
    def expects_partitions(self) -> bool:
        """Return whether more partitions may become readable soon, because the consumer is not subscribed
        yet, has yet to join its group, or is still looking up the start offsets of assigned partitions.
        """
        return self.group is None or self.group.expects_partitions

    async def run_hook(self, notice: Notice) -> None:
        """Call the application's hook for a change of assignment."""
        try:
            answer: object = self.hooks[notice.kind](notice.partitions)
            if inspect.isawaitable(answer):
                answer = await answer
            if isinstance(answer, UNRUN):
                raise unrun_error(answer)
        finally:
            self.end_notice()

    def end_notice(self) -> None:
        """Record that the program has handled the current assignment change, so that the rebalance can
        continue.
        """
        if self.group is not None:
            self.group.end_notice()

    def next_final_notice(self) -> Notice | None:
        """Start leaving the group, and return the next assignment change that the application's rebalance
        hooks must handle before the member leaves.
        """
        if self.group is None:
            return None
        self.group.begin_to_leave()
        return self.group.next_notice()

    async def _leave_group(self, before_leaving: Callable[[], Awaitable[None]] | None) -> None:
        group = self.group
        try:
            if before_leaving is not None:
                await before_leaving()
        finally:
            if group is not None:
                await self._end_group(group)

    async def _end_group(self, group: GroupReading) -> None:
        try:
            await group.stop()
        finally:
            self.cursor.put_back_records()
            self.group = self.commits = self.reading_task = None
            self.cursor.in_progress.clear()
            self._running().named_topics = None
            self._running().assign([], window_bytes=1)

    # --- manual assignment ---

    async def partitions_for(self, topic: str) -> list[TopicPartition]:
        self._check_open()
        await self._client.metadata.learn([TopicPartition(topic, 0)], force=True)
        view = await self._client.metadata.topic(topic, timeout_s=self._timeout_s)
        return [TopicPartition(topic, number) for number in range(len(view.partitions))]

    async def assign(
        self,
        topic_partitions: Iterable[tuple[str, int]] | Mapping[AnyTopicPartition, Start],
        *,
        start: Start | None = None,
    ) -> None:
        self._check_open()
        self._check_assignable()
        if start is None:
            start = "committed" if self.options.group.group else "earliest"
        named = _starts(topic_partitions, start)
        window_bytes = self.options.window_bytes(len(named))
        await self._client.metadata.learn(named, force=True)
        offsets = await self._find(named)
        topic_ids = await self._topic_ids(named)
        self._check_open()
        if self._fetcher is None:
            self._fetcher = Fetcher(self._client, self.options, self._counts)
        self.cursor.put_back_records()
        readers = [
            self._fetcher.reader_at(each, topic_ids[each], offset)
            or self._new_reader(each, topic_ids[each], offset, window_bytes)
            for each, offset in offsets.items()
        ]
        for reader in readers:
            reader.paused = False
        self._fetcher.assign(readers, window_bytes=window_bytes)
        self._start_manual_commits()

    def _check_assignable(self) -> None:
        if self.group is not None:
            raise RuntimeError("this consumer is subscribed to topics; call unsubscribe() first")

    def _new_reader(
        self, partition: TopicPartition, topic_id: bytes, offset: int, window_bytes: int
    ) -> PartitionReader:
        options = self.options
        return PartitionReader(
            partition,
            topic_id,
            offset,
            window_bytes,
            null_headers=options.null_headers,
            isolation=options.isolation,
        )

    def _start_manual_commits(self) -> None:
        """Set up commits for manually assigned partitions. They succeed while the group has no members."""
        group = self.options.group
        if not group.group or self.commits is not None:
            return
        self._manual_commits = ManualCommits(
            self._client, group.group, self._running(), self._topic_ids, timeout_s=self._timeout_s
        )
        self.commits = GroupCommits(
            self._manual_commits, self._running(), self._positions(), self._client.clock
        )
        if group.commit_interval_ms is not None:
            regularly = self.commits.commit_regularly(group.commit_interval_ms / 1_000)
            self._committing = start_task(regularly)

    # --- positions ---

    def assignment(self) -> list[TopicPartition]:
        return list(self._running().readers)

    async def seek(self, topic_partition: tuple[str, int], start: Start) -> None:
        reader = self._reader(topic_partition)
        offset = (await self._find({reader.topic_partition: start}))[reader.topic_partition]
        if self.cursor.is_iterating(reader):
            self._counts.dropped(self.cursor.drop_records())
        self._running().seek(reader, offset)
        self.cursor.forget(reader.topic_partition)

    def start_at(self, partition: TopicPartition, offset: int) -> None:
        """Seek to an offset that the application has stored outside the group's committed offsets. Does
        nothing if the partition is no longer assigned; the next read reports that loss.
        """
        fetcher = self._running()
        reader = fetcher.readers.get(partition)
        if reader is not None:
            if reader.position != offset or reader.begins_anywhere:  # Never skip deleted records.
                fetcher.seek(reader, offset)
            # If a partition was revoked and then assigned again, a transaction refuses to commit its offset
            # until the program has read from it. This offset is known to be current, so no read is needed.
            self._checked_commits().uncommitted.deliver(partition, reader.mark, offset, offset)

    def position(self, topic_partition: tuple[str, int]) -> int:
        return self.cursor.position(self._reader(topic_partition))

    def lag(self, topic_partition: tuple[str, int]) -> int | None:
        return self._lag(self._reader(topic_partition))

    def high_watermark(self, topic_partition: tuple[str, int]) -> int | None:
        high_watermark = self._reader(topic_partition).high_watermark
        return None if high_watermark == UNKNOWN else high_watermark

    def pause(self, *topic_partitions: tuple[str, int]) -> None:
        for topic_partition in topic_partitions:
            reader = self._reader(topic_partition)
            if self.cursor.is_iterating(reader) and self.cursor.put_back_records():
                self._running().moves += 1  # Make `batches_until` check the positions again.
            reader.paused = True

    def resume(self, *topic_partitions: tuple[str, int]) -> None:
        for topic_partition in topic_partitions:
            reader = self._reader(topic_partition)
            reader.paused = False
            self._running().offer(reader)

    def metrics(self) -> ConsumerMetrics:
        readers = [] if self.is_closed or self._fetcher is None else list(self._fetcher.readers.values())
        return ConsumerMetrics(
            records=self._counts.records - length_hint(self.cursor.records),
            bytes=self._counts.bytes,
            batches=self._counts.batches,
            records_undecodable=self._counts.records_undecodable,
            throttled_ms=self._counts.throttled_ms,
            lag={reader.topic_partition: self._lag(reader) for reader in readers},
            fetch_buffer_used_bytes=sum(reader.buffered_bytes for reader in readers),
            fetch_buffer_bytes=self.options.fetch_buffer_bytes,
        )

    @property
    def readers(self) -> Mapping[TopicPartition, PartitionReader]:
        """The reader of each assigned partition. A partition that is lost and later reassigned to this
        consumer gets a new reader.
        """
        return self._running().readers

    def _lag(self, reader: PartitionReader) -> int | None:
        return (
            None if reader.end_offset == UNKNOWN else max(0, reader.end_offset - self.cursor.position(reader))
        )

    def _reader(self, topic_partition: tuple[str, int]) -> PartitionReader:
        named = topic_partition_of(topic_partition)
        reader = self._running().readers.get(named)
        if reader is None:
            raise UnknownPartitionError(f"{named} is not assigned to this consumer")
        return reader

    # --- offset lookups ---

    async def beginning_offsets(
        self, topic_partitions: Iterable[tuple[str, int]]
    ) -> dict[TopicPartition, int]:
        return await self._ask(dict.fromkeys(topic_partitions_of(topic_partitions), "earliest"))

    async def end_offsets(self, topic_partitions: Iterable[tuple[str, int]]) -> dict[TopicPartition, int]:
        return await self._ask(dict.fromkeys(topic_partitions_of(topic_partitions), "latest"))

    async def offsets_for_times(
        self, times_ms: Mapping[AnyTopicPartition, int]
    ) -> dict[TopicPartition, int | None]:
        found = await self._ask(
            {topic_partition_of(topic_partition): AtTime(time) for topic_partition, time in times_ms.items()}
        )
        return {topic_partition: None if offset < 0 else offset for topic_partition, offset in found.items()}

    async def committed(
        self, topic_partitions: Iterable[tuple[str, int]] | None = None
    ) -> dict[TopicPartition, CommittedOffset | None]:
        self._check_open()
        named = self.assignment() if topic_partitions is None else topic_partitions_of(topic_partitions)
        group = self.options.group.group
        if not group:
            raise ValueError("committed() needs a group; pass Consumer(..., group='name')")
        asked = partitions_message(named, await self._topic_ids(named))
        if not asked:
            return {}
        answers = await fetch_offsets(
            self._client, {group: asked}, timeout_s=self._timeout_s, require_stable=True
        )
        found = answers[group]
        if isinstance(found, UnknownGroupError):
            found = {}
        if isinstance(found, StreamkeepError):
            raise found
        return {each: found.get(each) for each in named}

    async def _find(self, starts: Mapping[TopicPartition, Start]) -> dict[TopicPartition, int]:
        """Resolve each partition's start position, such as "earliest" or "committed", to an offset."""
        from_commit = [each for each, start in starts.items() if start == "committed"]
        if from_commit and self.options.group.group:
            starts = dict(starts)
            for each, committed in (await self.committed(from_commit)).items():
                starts[each] = self._start_without_offset(each) if committed is None else committed.offset
        self._check_open()
        found = await find_starts(
            self._client, starts, timeout_s=self._timeout_s, isolation=self.options.isolation
        )
        readers = {} if self._fetcher is None else self._fetcher.readers
        for each, offset in found.items():  # Until the log start is known, `position` is a placeholder.
            reader = readers.get(each)
            if reader is not None and reader.begins_anywhere and reader.position == offset:
                found[each] = BEGINNING
        return found

    def _start_without_offset(self, topic_partition: TopicPartition) -> Start:
        start = self.options.group.start
        if start == "error":
            raise no_offset(self.options.group.group, topic_partition)
        if isinstance(start, timedelta):
            return AtTime(ago_ms(start, self._client.clock))
        return start

    async def _ask(self, questions: Mapping[TopicPartition, OffsetQuestion]) -> dict[TopicPartition, int]:
        self._check_open()
        return await ask_offsets(
            self._client, questions, timeout_s=self._timeout_s, isolation=self.options.isolation
        )

    async def _topic_ids(self, topic_partitions: Iterable[TopicPartition]) -> dict[TopicPartition, bytes]:
        """Return the topic id of each partition. Raises UnknownTopicError or UnknownPartitionError."""
        named = list(topic_partitions)
        topics = await self._client.metadata.topics((each.topic for each in named), timeout_s=self._timeout_s)
        topic_ids = {}
        for topic_partition in named:
            topic = topics[topic_partition.topic]
            if isinstance(topic, StreamkeepError):
                raise topic
            topic.partition(topic_partition.partition)
            topic_ids[topic_partition] = topic.topic_id
        return topic_ids

    # --- committing ---

    async def commit(
        self, offsets: Mapping[AnyTopicPartition, int | CommittedOffset] | None, *, has_failed: bool
    ) -> None:
        """Commit `offsets` or, if that is None, the consumer's current positions. If the application
        `has_failed` while processing, the commit of positions leaves out the records that it received last.
        """
        commits = self._checked_commits()
        given = None if offsets is None else committed_offsets_of(offsets)
        scope = Scope.DELIVERED
        if given is None and (has_failed or commits.is_unconfirmed):
            scope = Scope.PROCESSED
            self._interrupt_reading()
        try:
            async with asyncio.timeout(self._timeout_s):
                await commits.commit(given, scope)
        except TimeoutError:
            group = self.options.group.group
            timeout = TimedOutError(
                f"the offset commit for group '{group}' timed out after {self._timeout_s:g} s"
            )
            raise self._client.coordinators.explained(timeout) from None
        except StreamkeepError as error:
            self._client.coordinators.explained(error)
            raise

    def _checked_commits(self) -> GroupCommits:
        self._check_open()
        commits = self.commits
        if not self.options.group.group:
            raise ValueError("committing offsets needs a group; pass Consumer(..., group='name')")
        if commits is None:
            raise RuntimeError("subscribe to topics or assign partitions first")
        return commits

    def _positions(self) -> Positions:
        return Positions(self.position, lambda each: self.cursor.processed_position(self._reader(each)))

    def mark_failed(self) -> None:
        """Record that the consumer is about to be closed because of an exception, so that the records that
        the application received last are not committed.
        """
        if self.commits is not None:
            self.commits.is_failing = True

    def has_loop_failed(self, loop: Outcome) -> bool:
        """Return whether the application failed while iterating over the consumer. `loop` says how its `for`
        loop ended. A RecordDecodeError from the last read also counts as a failure.
        """
        return loop is Outcome.FAILED or self.cursor.undecodable is not None

    def stop_processing(self, loop: Outcome, *, has_failed: bool) -> None:
        """Record that the application has stopped reading, and whether its most recent records may be
        committed. `loop` says how its `for` loop over the consumer ended.
        """
        commits = self.commits
        if commits is None:
            return
        commits.is_failing |= has_failed or self.has_loop_failed(loop)
        commits.is_failing |= commits.uncommitted.is_stranded
        commits.is_unconfirmed = commits.is_failing or loop is not Outcome.PROCESSED
        if not commits.is_unconfirmed:
            commits.commit_postponed()
        is_expected = Kind.REVOKED in self.hooks or commits.is_postponed
        if loop is Outcome.DOUBTFUL and is_expected and not commits.is_failing and commits.positions():
            self.warn_once(_DOUBTFUL_BREAK)

    def warn_once(self, message: str) -> None:
        if message not in self._warnings:
            self._warnings.add(message)
            _logger.warning("group '%s': %s", self.options.group.group, message)

    # --- reading ---

    async def next_batch(self, on_notice: OnNotice | None = None) -> AnyBatch | None:
        """Return the next batch. If the application was reading a batch record by record, its remaining
        records come first. Returns None after `idle_timeout_ms` without records, unless the read is stuck
        (see `idleness`). Rebalances are reported to `on_notice`, which defaults to `run_hook`.
        """
        for _ in range(_CANCELLATION_TURNS):
            if not self._is_shared():
                break
            await asyncio.sleep(0)
        else:
            raise RuntimeError(OVERLAPPING_READS)
        task = self._waiting = asyncio.current_task()
        try:
            self.cursor.put_back_records()
            idle_ms = self.options.idle_timeout_ms
            if idle_ms is None:
                return await self._next_batch_by(None, on_notice)
            if self.group is not None:
                await self.group.finish_joining()
            loop = asyncio.get_running_loop()
            idleness = Idleness(loop.time(), idle_s=idle_ms / 1_000, patience_s=self._timeout_s)
            while (batch := await self._next_batch_by(idleness.deadline_s, on_notice)) is None:
                fetcher = self._running()
                readers = fetcher.readers.values() if self.waits_when_stuck else ()
                if not idleness.extend(
                    loop.time(), readers, progress=(fetcher.moves, self._counts.throttled_ms)
                ):
                    break
            return batch
        finally:
            if self._waiting is task:
                self._waiting = None

    async def _next_batch_by(self, deadline_s: float | None, on_notice: OnNotice | None) -> AnyBatch | None:
        """Return the next batch, or None if there is none by the deadline, in event loop time."""
        while await self._admit(on_notice, deadline_s):
            fetcher = self._running()
            taken = await self._take()
            batch = None if taken is None else self._prepare_next(taken)
            if batch is not None:
                if self._deliver([batch]):
                    return batch
                self.put_back(batch)
            elif taken is None and not await _wait_until(deadline_s, fetcher):
                break
        return None

    async def poll(self) -> tuple[AnyBatch, ...]:
        """Return the next batches for the blocking consumer, or an empty tuple after `idle_timeout_ms`.
        Raises NoticePending if the caller must run a rebalance hook.
        """
        # With serializers or interceptors, return one batch only: an error in a later one would lose it.
        first = await self.next_batch(defer_notice)
        if first is None:
            return ()
        return (first, *self._take_raw(_POLL_BATCHES - 1)) if self._is_raw else (first,)

    def _take_raw(self, count: int) -> Iterator[AnyBatch]:
        """Yield up to `count` batches that are already fetched. A partition's error is left for a later read
        to raise.
        """
        for _ in range(count):
            try:
                batch = self._take_decodable()
            except StreamkeepError:
                return
            if batch is None:
                return
            if not self._deliver([batch]):
                self.put_back(batch)
                return
            yield batch

    def _is_shared(self) -> bool:
        return self._waiting is not None and not self._waiting.cancelling()

    async def _admit(self, on_notice: OnNotice | None, deadline_s: float | None = None) -> bool:
        """Begin a read: mark the previously returned records as processed, run any pending rebalance hooks,
        and wait until the group membership is valid. Returns False if the deadline passes first.
        """
        uncommitted = None if self.commits is None else self.commits.uncommitted
        if uncommitted is not None and uncommitted.is_stranded:
            if uncommitted.is_in_doubt:  # Where to rewind to depends on an outcome that is unknown.
                uncommitted.missed_abort()
            else:
                self.rewind()
        self.cursor.begin_read()
        if self.commits is not None:
            self.reading_task = ReadingTask()
            self.commits.uncommitted.is_rewound = False
            self.commits.commit_postponed()
        return self.group is None or await self.group.admit(on_notice or self.run_hook, deadline_s)

    async def _take(self) -> ConsumedBatch | None:
        """Return a fetched batch, or None if none is ready. If the next batch needs schemas that are not
        cached, this fetches them and returns None, leaving the batch buffered for the next call.

        This yields to the event loop periodically, even if batches are always ready. It also yields before
        raising a partition's error, so that a caller that catches the error and reads again cannot starve
        other tasks.
        """
        fetcher = self._running()
        fetcher.loop.check()
        if self._turn_began_s is None:
            self._begin_turn()
        elif not self._is_threaded and self._client.clock.monotonic() - self._turn_began_s >= self._turn_s:
            await asyncio.sleep(0)
            fetcher = self._running()  # The consumer may have been closed meanwhile.
            self._begin_turn()
        try:
            batch = fetcher.take()
        except StreamkeepError:
            await asyncio.sleep(0)
            raise
        if batch is None or self.schemas.is_ready(batch):
            return batch
        self.put_back(batch)  # It waits in the fetch buffer, where a seek or a rebalance can discard it.
        await self.schemas.prepare(batch)
        return None

    def _take_decodable(self) -> ConsumedBatch | None:
        """Return a fetched batch, or None if there is none or the next one needs a schema to be fetched."""
        batch = self._running().take()
        if batch is None or self.schemas.is_ready(batch):
            return batch
        self.put_back(batch)
        return None

    def _begin_turn(self) -> None:
        self._turn_began_s = self._client.clock.monotonic()
        asyncio.get_running_loop().call_soon(self._end_turn)

    def _end_turn(self) -> None:
        self._turn_began_s = None

    def _deliver(self, batches: Iterable[AnyBatch]) -> bool:
        """Record that the application is about to receive these batches. Returns False, and records nothing,
        if the group membership must be checked first (`_admit`).
        """
        group = self.group
        if group is not None and not group.may_continue():
            return False
        for batch in batches:
            self.cursor.in_progress.setdefault(batch.topic_partition, batch.offsets[0])
            if self.commits is not None:
                self.commits.uncommitted.deliver(
                    batch.topic_partition, batch.source, batch.offsets[0], batch.offsets[-1] + 1
                )
        if group is not None:
            group.deliver(self.cursor.in_progress)
        return True

    def with_fetched(self, first: AnyBatch, max_records: int) -> list[AnyBatch]:
        """Return the batch `first` followed by other batches that are already fetched, up to `max_records`
        records in total.
        """
        first = self.truncate(first, max_records)
        return [first, *self._take_fetched(max_records - len(first))]

    def truncate(self, batch: AnyBatch, max_records: int) -> AnyBatch:
        """Return the first `max_records` records of a batch, and put the others back in the fetch buffer."""
        return self._up_to(batch.offsets[max_records], batch) if len(batch) > max_records else batch

    def _take_fetched(self, room: int) -> Iterator[AnyBatch]:
        """Yield batches that are already fetched, with up to `room` records in total. An error is left for
        the next read to raise.
        """
        while room > 0:
            try:
                taken = self._take_decodable()
                if taken is None:
                    return
                taken = self.truncate(taken, room)
                batch = self._prepare(taken)
            except Exception as error:  # An interceptor may raise anything.
                if isinstance(error, RecordDecodeError) and taken is not None:
                    self.put_back_undecodable(taken.split(error.offset + 1)[0])
                return
            if batch is not None:
                if not self._deliver([batch]):
                    self.put_back(batch)
                    return
                room -= len(batch)
                yield batch

    # --- reading up to given offsets ---

    async def batches_until(
        self, until: Mapping[AnyTopicPartition, int], on_notice: OnNotice | None = None
    ) -> AsyncGenerator[AnyBatch, None]:
        """Yield batches until each partition in `until` has been read up to, but not including, the offset
        given for it. Rebalances are reported to `on_notice`, which defaults to running the application's
        hooks.
        """
        ends = {topic_partition_of(each): offset_of(offset) for each, offset in until.items()}
        fetcher = await self._begin_reading()
        try:
            moves, left = fetcher.moves, self._hold_reached(ends)
            while left or (self.group is not None and self.group.expects_partitions):
                await self._admit(on_notice)
                if fetcher.moves != moves:
                    moves, left = fetcher.moves, self._hold_reached(ends)
                taken = await self._take()
                if taken is None and fetcher.moves == moves:
                    await fetcher.wait()
                elif taken is not None:
                    batch = self._prepare_next(self._up_to(ends[taken.topic_partition], taken))
                    self._hold_if_reached(taken.topic_partition, ends, left)
                    if batch is not None and not self._deliver([batch]):
                        self.put_back(batch)
                    elif batch is not None:
                        yield batch
                if self.cursor.put_back_records() or fetcher.moves != moves:
                    moves, left = fetcher.moves, self._hold_reached(ends)
        finally:
            for reader in fetcher.readers.values():
                reader.held = False
                fetcher.offer(reader)

    async def _begin_reading(self) -> Fetcher:
        """Wait for the group's first assignment, if subscribed, and return the fetcher."""
        if self.group is not None:
            await self.group.first_partitions()
        self.cursor.put_back_records()
        return self._running()

    def _hold_reached(self, ends: Mapping[TopicPartition, int]) -> set[TopicPartition]:
        """Stop returning records from each partition that has reached its offset in `ends` or is not listed
        there. Return the partitions that still have records to read.
        """
        fetcher = self._running()
        for topic_partition, reader in fetcher.readers.items():
            reader.held = topic_partition not in ends or reader.position >= ends[topic_partition]
            fetcher.offer(reader)
        if self.group is not None:  # The group decides which partitions are assigned.
            ends = {each: end for each, end in ends.items() if each in fetcher.readers}
        return {each for each in ends if not self._reader(each).held}

    def _hold_if_reached(
        self, topic_partition: TopicPartition, ends: Mapping[TopicPartition, int], left: set[TopicPartition]
    ) -> None:
        """If this partition has reached its offset in `ends`, stop returning its records and remove it from
        `left`, the set of unfinished partitions.
        """
        reader = self._running().readers.get(topic_partition)
        if reader is None or reader.position >= ends[topic_partition]:
            left.discard(topic_partition)
            if reader is not None:
                reader.held = True

    def _up_to(self, end: int, batch: ConsumedBatch) -> ConsumedBatch:
        """Return the batch's records before offset `end`, and put the others back in the fetch buffer."""
        if batch.next_offset <= end:
            return batch
        wanted, rest = batch.split(end)
        self.put_back(rest)
        return wanted

    # --- decoding ---

    def _prepare_next(self, batch: ConsumedBatch) -> AnyBatch | None:
        """Decode a batch and run the interceptors on it. Returns None if no records remain.

        After a RecordDecodeError, the next read skips the undecodable record.
        """
        # Automatic commits do not pass an undecodable record until the application reads again.
        try:
            return self._prepare(batch)
        except RecordDecodeError as error:
            record = batch.split(error.offset + 1)[0]
            if self._deliver([record]):
                self.cursor.undecodable = record
                raise
            self.put_back_undecodable(record)
            return None

    def _prepare(self, batch: ConsumedBatch) -> AnyBatch | None:
        """Apply the consumer's serializers and interceptors to a batch, unless that has been done already.
        Returns None if no records remain.
        """
        if not self._is_raw and not batch.finished and len(batch):
            batch = self._decode(batch)
        return batch if len(batch) else None

    def _decode(self, batch: ConsumedBatch) -> AnyBatch:
        """Decode a batch and run the interceptors on it, stopping before the first undecodable record.

        The remaining records go back to the fetch buffer. If the batch begins with an undecodable record,
        that record is skipped and RecordDecodeError is raised.
        """
        try:
            decoded, failure = self._decoder.decode(batch)
            finished = intercept(self._interceptors, decoded) if len(decoded) else decoded
        except BaseException:  # an interceptor's error, or Ctrl-C or SystemExit in a serializer
            self.put_back(batch)
            raise
        if failure is not None:
            rest = batch.split(failure.offset if len(decoded) else failure.offset + 1)[1]
            if len(rest) > _NEAR_RECORDS:
                rest, far = rest.split(rest.offsets[_NEAR_RECORDS])
                self.put_back(far)
            if len(rest):
                self.put_back(rest)
            if not len(decoded):
                self._counts.records_undecodable += 1
                raise failure
        return finished

    # --- records that the application has not received ---

    def put_back(self, batch: AnyBatch) -> None:
        """Return an undelivered batch to the front of its partition's buffer, if the partition is still
        assigned.
        """
        self._running().put_back(batch)

    def put_back_undecodable(self, record: ConsumedBatch) -> None:
        """Put an undecodable record back in the fetch buffer, so that a later read raises its
        RecordDecodeError.
        """
        self._counts.records_undecodable -= 1
        self.put_back(record)

    def _interrupt_reading(self) -> None:
        """Put undelivered records back in the fetch buffer, which forces the next read to check group
        membership.
        """
        if self.cursor.put_back_all():
            self._running().moves += 1  # Make `batches_until` check the positions again.

    # --- transactions ---

    def join_transaction(self) -> GroupCommits:
        """Return the consumer's commit tracker for use by a transaction. Raises if a transaction cannot
        commit this consumer's offsets.
        """
        commits = self._checked_commits()
        if self.options.group.commit_interval_ms is not None:
            raise ValueError(
                "a consumer with commit_interval_ms would also commit the input of aborted transactions; "
                "remove that option to use the consumer in a transaction"
            )
        if commits.uncommitted.is_in_doubt:
            raise TransactionOutcomeUnknownError(
                "a commit of this consumer's offsets got no response, so its positions may be wrong"
            )
        commits.is_transactional = True
        return commits

    def identity(self) -> GroupMember:
        """Return the group, member id and epoch under which offsets are committed."""
        if self.group is None:
            return GroupMember(self.options.group.group)
        membership = self.group.membership
        return GroupMember(self.options.group.group, membership.member_id, membership.epoch)

    def claim_offsets(
        self, given: Mapping[TopicPartition, CommittedOffset] | None
    ) -> Mapping[TopicPartition, CommittedOffset]:
        """Return the offsets for a transaction to commit: `given` or, if that is None, the consumer's current
        positions. Their partitions are not released to other members during the transaction.
        """
        commits = self._checked_commits()
        if given is None and commits.uncommitted.is_rewound:
            raise InvalidTransactionStateError(
                "cannot commit offsets: the last abort rewound this consumer, and it has not read since",
                advice="Discard the records you hold and iterate again, or they will be processed twice.",
            )
        if given is None and commits.is_failing and commits.has_unprocessed():
            commits.uncommitted.conflict = InvalidTransactionStateError(
                "the program failed before it had processed its last records, so the transaction cannot "
                "commit their offsets; abort it and read them again"
            )
        offsets = commits.positions() if given is None else given
        if self.group is not None:
            self.group.claim(offsets)
        return offsets

    async def ids_of_read_topics(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, bytes]:
        """Return the topic id of each partition, for an offset commit. Raises UnknownTopicError if a topic
        was deleted and recreated since it was read, because the offsets belong to the old topic.
        """
        topic_ids = await self._topic_ids(partitions)
        for each, topic_id in topic_ids.items():
            reader = self._running().readers.get(each)
            if reader is not None and reader.topic_id != topic_id:
                raise UnknownTopicError(f"topic '{each.topic}' was deleted")
        return topic_ids

    def release_claims(self) -> None:
        """Let a rebalance take this consumer's partitions again, now that its transaction has ended."""
        if self.group is not None:
            self.group.release_claims()

    def rewind_on_next_read(self) -> None:
        """Make the next read seek back to the first uncommitted record of each partition. Beginning a
        transaction before that read cancels the seek.
        """
        # Called after a transaction failed to begin. The application may drop the records that it holds, or
        # retry them in a new transaction.
        if not self.is_closed and self.commits is not None:
            self._interrupt_reading()
            self.commits.uncommitted.is_stranded = True

    def rewind(self) -> None:
        """Seek back to the first uncommitted record of each partition, after a transaction was aborted."""
        if self.is_closed or self.commits is None:
            return
        self.cursor.put_back_all()
        fetcher = self._running()
        for each, span in self.commits.uncommitted.rewind().items():
            reader = fetcher.readers.get(each)
            if reader is not None and reader.mark is span.source and reader.position > span.start:
                fetcher.seek(reader, span.start)


def _client_of(bootstrap: str | Sequence[str] | Client, arguments: Mapping[str, Any]) -> Client:
    """Return the shared client, or create one from the keyword arguments of `Consumer`."""
    options = {name: arguments[name] for name in ("client_id", "network", "clock", "rng")}
    client = client_for(bootstrap, arguments["tls"], arguments["credentials"], **options)
    if client is not bootstrap:
        client.loop.owner = "consumer"
    return client


def _starts(
    topic_partitions: Iterable[tuple[str, int]] | Mapping[AnyTopicPartition, Start], start: Start
) -> dict[TopicPartition, Start]:
    """Return the start position for each partition passed to `assign`: its value if `topic_partitions` is a
    mapping, and otherwise `start`.
    """
    if isinstance(topic_partitions, Mapping):
        return {topic_partition_of(each): begin for each, begin in topic_partitions.items()}
    return dict.fromkeys(topic_partitions_of(topic_partitions), start)


async def _wait_until(deadline_s: float | None, fetcher: Fetcher) -> bool:
    """Wait until the fetcher may have records, or is woken. Returns False if the deadline, in event loop
    time, passes first.
    """
    try:
        async with asyncio.timeout_at(deadline_s):
            await fetcher.wait()
    except TimeoutError:
        return False
    return True
