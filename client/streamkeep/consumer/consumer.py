"""The public asyncio consumer, which delegates most of its work to `Member`.

It also detects whether the application raised an exception while processing the records that it received
last, so that their offsets are not committed.
"""

from __future__ import annotations

import asyncio
import random
import sys
import warnings
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Iterable,
    Mapping,
    Sequence,
)
from contextlib import aclosing
from types import TracebackType
from typing import Any, Generic, Self, Unpack, overload

from streamkeep._cluster.client import Client
from streamkeep._program.user_values import check_max_records
from streamkeep.consumer.group.loops import LoopWatcher, Outcome
from streamkeep.consumer.group.reading import GroupReading
from streamkeep.consumer.group.subscription import Hook, Topics
from streamkeep.consumer.interceptors import ConsumerInterceptor
from streamkeep.consumer.member import Member
from streamkeep.consumer.metrics import ConsumerMetrics
from streamkeep.consumer.options import (
    FETCH_BUFFER_BYTES,
    MAX_PROCESSING_MS,
    Assignor,
    ConsumerArguments,
    GroupStart,
    Reset,
)
from streamkeep.consumer.records import ConsumedBatch, Record
from streamkeep.consumer.starts import Start
from streamkeep.groups.offsets import (
    CommittedOffset,
)
from streamkeep.offsets import Isolation
from streamkeep.security import Credentials, Tls
from streamkeep.serializers import BYTES, K, Serializer, V
from streamkeep.topic_partition import (
    AnyTopicPartition,
    TopicPartition,
)
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network

_RECORDS_PER_TURN = 4_096
"""The most records that `async for` returns before the consumer checks whether to yield to the event loop."""

_UNKNOWN = Outcome.UNKNOWN  # Looking up a member of an enum is too slow to do for each record.


class Consumer(Generic[K, V]):
    """Reads topics as a member of a consumer group, or reads manually assigned partitions.

    `bootstrap` is a coordinator address ("host:port"; several as a list or separated by commas), or a
    `Client` to share.

    key_serializer, value_serializer
                        decode keys and values; see `streamkeep.serializers`. None stays None. By default
                        bytes are returned unchanged, at no cost.
    interceptors        `ConsumerInterceptor`s, which see every batch before the application does.
    reset               what to do when a position is out of range because of retention or data loss:
                        "error" (default) raises OffsetOutOfRangeError; "earliest" and "latest" log a
                        warning and continue from there.
    isolation           "read_committed" (default) skips aborted records and stops at the first record of an
                        open transaction until it ends, which also delays later records of other producers.
                        "read_uncommitted" returns all records. Applies to `end_offsets`, "latest" and `lag`.
    fetch_buffer_bytes  the limit on prefetched data, divided evenly among the assigned partitions. Each may
                        exceed its share by one batch (default 32 MiB).
    rack                the rack in which this program runs. A partition with an in-sync replica in that rack
                        is read from the replica (KIP-392). By default all reads go to the leaders.
    null_headers        return None for a header with a null value (by default b"").
    idle_timeout_ms     end the iteration after this long without a record; iterating again resumes it. Does
                        not apply with `until`. A member that has just joined its group first waits up to
                        3 s for partitions. By default iteration waits indefinitely. A partition that is not
                        known to have been read to its end is not idle: the read waits for
                        `request_timeout_ms` more, which outlasts a failover, and then raises TimedOutError.
    request_timeout_ms  the timeout of `subscribe`, `assign`, `seek`, `commit` and offset lookups (default:
                        the client's request timeout, 30000).

    Options for consumers in a group, which can `subscribe` and `commit`:

    group               the name of the group. Its members divide the partitions among themselves, and the
                        next owner of a partition resumes from the committed offset.
    start               where the group starts in a partition without a committed offset: "earliest"
                        (default), "latest", a timedelta before now, or "error". An offset that is found for
                        "latest" or a timedelta is looked up once, and stored as the group's offset.
    commit_interval_ms  commit this often in the background. A record counts as processed as soon as your
                        loop asks for the next one, so **a loop that hands records to tasks, threads or a
                        queue loses them in a crash**: wait for that work before you read on, or call
                        `commit(offsets)` yourself. By default only `commit` commits.
    max_processing_ms   if processing the last records takes longer than this, the member leaves the group and
                        its partitions are reassigned. It rejoins at the next read. Default 300000; None
                        disables the limit.
    session_timeout_ms  the member's partitions are reassigned after this long without a heartbeat (default:
                        the broker setting `group_session_timeout_ms`).
    instance_id         a static member id, unique per process and stable across restarts. A restarted member
                        gets its partitions back, and no others move. Default: none.
    client_id           identifies the member to operators (default: the name of the program). If it is given,
                        client quotas use it too.
    assignor            how partitions are assigned: "sticky" (default), "range" or "round-robin".

    `tls` and `credentials` connect to a secured cluster, as with `Client`.

    Only records below the high watermark are read. A batch's checksums are verified before any of its records
    is returned.

    Iterate with `async for record in consumer`, or faster with `async for batch in consumer.batches()`; each
    continues where the other stopped. Partitions are read in rotation. An error in one partition is raised
    each time that partition comes up, until you `seek`; the other partitions can be read in between. The
    exception is RecordDecodeError, for a key or value that its serializer cannot decode. It is raised once,
    after the preceding records have been returned, and iterating again continues after the undecodable
    record.

    Use a consumer from one task only. Use it with `async with`, or call `close`.
    """

    @overload
    def __init__(
        self: Consumer[bytes, bytes],
        bootstrap: str | Sequence[str] | Client,
        **options: Unpack[ConsumerArguments],
    ) -> None: ...
    @overload
    def __init__(
        self: Consumer[K, bytes],
        bootstrap: str | Sequence[str] | Client,
        *,
        key_serializer: Serializer[K],
        **options: Unpack[ConsumerArguments],
    ) -> None: ...
    @overload
    def __init__(
        self: Consumer[bytes, V],
        bootstrap: str | Sequence[str] | Client,
        *,
        value_serializer: Serializer[V],
        **options: Unpack[ConsumerArguments],
    ) -> None: ...
    @overload
    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        *,
        key_serializer: Serializer[K],
        value_serializer: Serializer[V],
        **options: Unpack[ConsumerArguments],
    ) -> None: ...
    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        *,
        key_serializer: Serializer[Any] = BYTES,
        value_serializer: Serializer[Any] = BYTES,
        group: str = "",
        start: GroupStart = "earliest",
        commit_interval_ms: int | None = None,
        max_processing_ms: int | None = MAX_PROCESSING_MS,
        session_timeout_ms: int | None = None,
        instance_id: str = "",
        client_id: str = "",
        assignor: Assignor = "sticky",
        interceptors: Sequence[ConsumerInterceptor] = (),
        reset: Reset = "error",
        isolation: Isolation = "read_committed",
        fetch_buffer_bytes: int = FETCH_BUFFER_BYTES,
        rack: str = "",
        null_headers: bool = False,
        idle_timeout_ms: int | None = None,
        request_timeout_ms: int | None = None,
        tls: Tls | None = None,
        credentials: Credentials | None = None,
        network: Network | None = None,
        clock: Clock | None = None,
        rng: random.Random | None = None,
    ) -> None:
        self.member = Member(bootstrap, locals())
        """The consumer's implementation. It is internal to the SDK and may change in any release."""
        self._cursor = self.member.cursor
        self._loops = LoopWatcher(has_group=bool(group))

    # --- lifecycle ---

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None:
            self.member.mark_failed()
        await self.close()

    def __del__(self) -> None:
        # There is no member if the constructor has rejected an option.
        if hasattr(self, "member") and self.member.needs_closing:
            warnings.warn(f"{self!r} was not closed", ResourceWarning, stacklevel=2, source=self)

    async def close(self) -> None:
        """Leave the group and release all resources. A waiting iteration raises ClosedError. Concurrent calls
        all wait until the consumer is closed."""
        await self.member.close(self._run_final_hooks)

    async def _run_final_hooks(self) -> None:
        """Run the final rebalance hooks before leaving the group, while offsets can still be committed."""
        member = self.member
        is_busy = member.reading_task is not None and member.reading_task.runs_elsewhere()
        member.stop_processing(self._loops.outcome, has_failed=is_busy or self._has_failed())
        while (notice := member.next_final_notice()) is not None:
            await member.run_hook(notice)

    # --- reading ---

    def __aiter__(self) -> AsyncIterator[Record[K, V]]:
        return self._loops.async_iterator(self, sys._getframe(1))

    async def __anext__(self) -> Record[K, V]:
        self._loops.outcome = _UNKNOWN
        cursor, group = self._cursor, self.member.group
        if group is not None and group.now_s() >= group.until_s and not await _may_continue(group):
            cursor.put_back_records()
        for record in cursor.records:
            return record
        while (batch := await self.member.next_batch()) is not None:
            cursor.iterate(self.member.truncate(batch, _RECORDS_PER_TURN))
            for record in cursor.records:
                return record
        raise StopAsyncIteration

    def batches(
        self, *, until: Mapping[AnyTopicPartition, int] | None = None
    ) -> AsyncGenerator[ConsumedBatch[K, V], None]:
        """Iterate over batches of records in columnar form, indefinitely or up to the offsets in `until`
        (exclusive).

        With `until`, only the partitions named there are read, and iteration ends once each has reached its
        offset, which may come from `end_offsets`. A group member reads only those that are assigned to it. If
        the generator has not ended, close it (`contextlib.aclosing`, or `closing` without asyncio) before you
        read in another way. An error also ends it: after a RecordDecodeError, call `batches` again to
        continue with the next record.
        """
        return self._loops.async_generator(self._batches(until))

    def records(self, *, until: Mapping[AnyTopicPartition, int]) -> AsyncGenerator[Record[K, V], None]:
        """Iterate over records up to the offsets in `until`, like `batches`."""
        return self._loops.async_generator(self._records_until(until))

    async def next_batches(self, *, max_records: int = 10_000) -> list[ConsumedBatch[K, V]]:
        """Wait for a batch and return it with all others that have been fetched, up to `max_records` records.
        Returns an empty list after `idle_timeout_ms`, or raises TimedOutError as that option describes. Use
        it when handling each result has a fixed cost, such as a transaction. The further the application
        lags, the more records each call returns.
        """
        check_max_records(max_records)
        self._loops.outcome = Outcome.UNKNOWN
        first = await self.member.next_batch()
        return [] if first is None else self.member.with_fetched(first, max_records)

    async def _batches(
        self, until: Mapping[AnyTopicPartition, int] | None
    ) -> AsyncGenerator[ConsumedBatch[K, V], None]:
        if until is None:
            while (batch := await self.member.next_batch()) is not None:
                yield batch
            return
        async with aclosing(self.member.batches_until(until)) as batches:
            async for batch in batches:
                yield batch
        self._loops.outcome = Outcome.PROCESSED

    async def _records_until(
        self, until: Mapping[AnyTopicPartition, int]
    ) -> AsyncGenerator[Record[K, V], None]:
        async with aclosing(self._batches(until)) as batches:
            async for batch in batches:
                self._cursor.iterate(batch)
                while (record := next(self._cursor.records, None)) is not None:
                    yield record
                    group = self.member.group
                    if (
                        group is not None
                        and group.now_s() >= group.until_s
                        and not await _may_continue(group)
                    ):
                        break  # `batches` puts the rest back

    # --- subscribing ---

    async def subscribe(
        self,
        topics: Topics,
        *,
        tied: Iterable[Iterable[str]] = (),
        on_assigned: Hook | None = None,
        on_revoked: Hook | None = None,
        on_lost: Hook | None = None,
    ) -> None:
        """Subscribe to topics, whose partitions are divided among the group's members. Returns once this
        member has joined; partitions are assigned shortly afterwards and can change at any time. Raises
        the join's error.

        `topics` is a name, a compiled RE2 pattern that must match the whole name, or an iterable of both. A
        missing topic is logged as a warning and read once it is created. A pattern follows topics as they are
        created and deleted. Partitions with the same number in `tied` topics go to the same member, as joins
        require. A second call replaces the subscription.

        The hooks are called with a list of partitions while you iterate, between two records. `on_assigned`
        runs before their first record, and may `seek`. `on_revoked` runs before they move to other members,
        which wait until it returns, so `commit` there. `on_lost` runs if they were already reassigned because
        this member was disconnected or too slow, and cannot commit. Without `on_lost`, `on_revoked` is called
        instead, and `commit()` does nothing in that call.

        `close` also calls `on_revoked`. A `commit()` there skips the most recent record or batches, unless
        your `for` loop ended without an exception and cannot have caught one.
        """
        await self.member.subscribe(
            topics, tied=tied, on_assigned=on_assigned, on_revoked=on_revoked, on_lost=on_lost
        )

    async def unsubscribe(self) -> None:
        """Leave the group, as `close` does, but keep the consumer open. Uncommitted records will be read
        again."""
        await self.member.unsubscribe(self._run_final_hooks)

    # --- assignment and positions ---

    async def partitions_for(self, topic: str) -> list[TopicPartition]:
        """Return all partitions of a topic, for use with `assign`. Raises UnknownTopicError."""
        return await self.member.partitions_for(topic)

    async def assign(
        self,
        topic_partitions: Iterable[tuple[str, int]] | Mapping[AnyTopicPartition, Start],
        *,
        start: Start | None = None,
    ) -> None:
        """Replace the assignment with these partitions. A mapping gives each partition its own start.
        Otherwise all begin at `start`, which defaults to "committed" for a consumer with a group and to
        "earliest" without one.

        "latest" is looked up before the call returns, so no record produced afterwards is missed. A partition
        that starts at "earliest" needs no leader yet; it is read once it has one. A partition that starts at
        its current position keeps its prefetched records.

        Raises UnknownTopicError, UnknownPartitionError, or the error of a failed offset lookup.
        """
        await self.member.assign(topic_partitions, start=start)

    def assignment(self) -> list[TopicPartition]:
        """Return the partitions that are assigned to this consumer, in assignment order."""
        return self.member.assignment()

    async def seek(self, topic_partition: tuple[str, int], start: Start) -> None:
        """Move the position in a partition to `start`. Discards its prefetched records and clears its
        error."""
        await self.member.seek(topic_partition, start)

    def position(self, topic_partition: tuple[str, int]) -> int:
        """Return the offset of the next record that will be returned from the partition."""
        return self.member.position(topic_partition)

    def lag(self, topic_partition: tuple[str, int]) -> int | None:
        """Return the number of offsets between the position and the end offset, or None until the broker has
        reported the end offset."""
        return self.member.lag(topic_partition)

    def high_watermark(self, topic_partition: tuple[str, int]) -> int | None:
        """Return the last known high watermark (the first offset that is not yet replicated), or None until
        the broker has reported it."""
        return self.member.high_watermark(topic_partition)

    def pause(self, *topic_partitions: tuple[str, int]) -> None:
        """Stop returning records from these partitions until `resume`. They still prefetch up to their share
        of the fetch buffer."""
        self.member.pause(*topic_partitions)

    def resume(self, *topic_partitions: tuple[str, int]) -> None:
        """Resume reading partitions that were paused."""
        self.member.resume(*topic_partitions)

    def metrics(self) -> ConsumerMetrics:
        """Return a snapshot of the counters and buffer usage. Cheap enough to call every second."""
        return self.member.metrics()

    # --- offsets ---

    async def beginning_offsets(
        self, topic_partitions: Iterable[tuple[str, int]]
    ) -> dict[TopicPartition, int]:
        """Return the log start offset of each partition."""
        return await self.member.beginning_offsets(topic_partitions)

    async def end_offsets(self, topic_partitions: Iterable[tuple[str, int]]) -> dict[TopicPartition, int]:
        """Return the end offset of each partition: the last stable offset, or the high watermark with
        `isolation="read_uncommitted"`."""
        return await self.member.end_offsets(topic_partitions)

    async def offsets_for_times(
        self, times_ms: Mapping[AnyTopicPartition, int]
    ) -> dict[TopicPartition, int | None]:
        """Return the first offset in each partition whose timestamp is at or after the given time, or None if
        there is no such record."""
        return await self.member.offsets_for_times(times_ms)

    async def committed(
        self, topic_partitions: Iterable[tuple[str, int]] | None = None
    ) -> dict[TopicPartition, CommittedOffset | None]:
        """Return the group's committed offsets for these partitions, by default the assigned ones. The value
        is None for a partition in which no consumer has committed an offset. If an open transaction is
        committing offsets for these partitions, this waits until it ends.
        """
        return await self.member.committed(topic_partitions)

    async def commit(self, offsets: Mapping[AnyTopicPartition, int | CommittedOffset] | None = None) -> None:
        """Commit the offsets of all records returned so far, or the given offsets, each of which is the
        offset of the next record to read. When the call returns, the offsets are as durable as acknowledged
        records.

        Without `offsets`, the most recent record or batches are left out if processing may have failed: that
        is, while an exception or cancellation is being handled, or after one has ended your `for` loop. They
        are committed in the background if you then read on.

        Raises UnknownMemberError if this member's partitions have been reassigned, in which case their new
        owners read the uncommitted records again, and PartitionNotOwnedError for a partition that is not
        assigned to it. A consumer with manually assigned partitions can commit only while the group has no
        members, and otherwise gets GroupNotEmptyError.
        """
        await self.member.commit(offsets, has_failed=offsets is None and self._has_failed())

    def _has_failed(self) -> bool:
        """Return whether the application seems to have failed while processing the records that it received
        last.
        """
        member = self.member
        if member.reading_task is None or member.commits is None or not member.commits.has_unprocessed():
            return False
        return member.reading_task.has_failed() or member.has_loop_failed(self._loops.outcome)


async def _may_continue(group: GroupReading) -> bool:
    """Yield to the event loop so that group heartbeats can be handled, then return whether buffered records
    may still be returned. If not, the caller must put the current batch back in the buffer.
    """
    await asyncio.sleep(0)
    return group.may_continue()
