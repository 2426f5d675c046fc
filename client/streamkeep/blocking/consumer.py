"""The blocking consumer. The event loop fetches batches, and the calling thread iterates over their
records."""

from __future__ import annotations

import random
import sys
import threading
from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from operator import length_hint
from types import TracebackType
from typing import Any, Generic, ParamSpec, TypeVar, Unpack, overload

from streamkeep._program.user_functions import UNRUN, unrun_error
from streamkeep._program.user_values import check_max_records
from streamkeep.blocking.client import Client, on_loop
from streamkeep.blocking.handle import Handle
from streamkeep.blocking.handoff import Handoff
from streamkeep.blocking.portal import PORTAL
from streamkeep.consumer.group.loops import LoopWatcher, Outcome
from streamkeep.consumer.group.subscription import Hook, Topics
from streamkeep.consumer.interceptors import ConsumerInterceptor
from streamkeep.consumer.member import OVERLAPPING_READS, defer_notice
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
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.offsets import Isolation
from streamkeep.security import Credentials, Tls
from streamkeep.serializers import BYTES, K, Serializer, V
from streamkeep.topic_partition import AnyTopicPartition, TopicPartition
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network

P = ParamSpec("P")
T = TypeVar("T")

_UNKNOWN = Outcome.UNKNOWN  # Looking up a member of an enum is too slow to do for each record.


class Consumer(Handle, Generic[K, V]):
    """Reads topics as a member of a consumer group, or reads manually assigned partitions.

    The options and errors are those of `streamkeep.Consumer`. Serializers and interceptors run on the SDK's
    background thread, one batch at a time, so they must not call `streamkeep.blocking`.

    Iterate with `for record in consumer`, or faster with `for batch in consumer.batches()`; each continues
    where the other stopped. Ctrl-C interrupts a wait immediately, and no record is skipped when you iterate
    again. Use the consumer in a `with` statement, or call `close`.

    Several threads may read, but only one at a time: a read that overlaps another thread's raises
    RuntimeError. Any thread may call `metrics`, `position`, `lag` and `close` at any time.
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
        self._handoff = Handoff(on_loop(bootstrap), locals())
        self.member = self._handoff.member
        """The SDK's internal interface to this consumer. It may change in any release."""
        self._was_interrupted = False
        """Whether Ctrl-C has interrupted a wait for records. The wait may still finish on the event loop, and
        any batch that it yields must then be put back in the consumer's buffer.
        """
        self._guard = ReadGuard()
        self._loops = LoopWatcher(has_group=bool(group))
        super().__init__(self.member, bootstrap)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None:
            self.member.mark_failed()
        self.close()

    def close(self) -> None:
        """Leave the group and release all resources. A waiting iteration raises ClosedError. Concurrent calls
        all wait until the consumer is closed."""
        try:
            self._run_final_hooks()
        finally:
            self._leave(self.member.close)

    # --- group membership ---

    def subscribe(
        self,
        topics: Topics,
        *,
        tied: Iterable[Iterable[str]] = (),
        on_assigned: Hook | None = None,
        on_revoked: Hook | None = None,
        on_lost: Hook | None = None,
    ) -> None:
        """Subscribe to topics and join the group, like `streamkeep.Consumer.subscribe`. The rebalance hooks
        are plain functions that run on the iterating thread, and they may use this consumer. An async
        hook raises TypeError.
        """
        self._cross(
            partial(
                self.member.subscribe,
                topics,
                tied=tied,
                on_assigned=on_assigned,
                on_revoked=on_revoked,
                on_lost=on_lost,
            )
        )

    def unsubscribe(self) -> None:
        """Leave the group, as `close` does, but keep the consumer open. Uncommitted records will be read
        again."""
        try:
            if self.member.group is not None:
                self._run_final_hooks()
        finally:
            self._cross(self.member.unsubscribe)

    def commit(self, offsets: Mapping[AnyTopicPartition, int | CommittedOffset] | None = None) -> None:
        """Like `streamkeep.Consumer.commit`: commit all records returned so far, or the given offsets.
        While an exception or Ctrl-C is being handled, or after one has ended your loop, `commit()`
        excludes the last record or batch that you received."""
        self._cross(self._handoff.commit, offsets, self._loops.outcome, has_failed=self._guard.has_failed())

    def committed(
        self, topic_partitions: Iterable[tuple[str, int]] | None = None
    ) -> dict[TopicPartition, CommittedOffset | None]:
        """Return the group's committed offsets for these partitions, by default the assigned ones. The value
        is None for a partition in which no consumer has committed an offset. If an open transaction is
        committing offsets for these partitions, this waits until it ends."""
        return self._cross(self.member.committed, topic_partitions)

    # --- assignment and positions ---

    def partitions_for(self, topic: str) -> list[TopicPartition]:
        """Return all partitions of a topic, for use with `assign`. Raises UnknownTopicError."""
        return self._cross(self.member.partitions_for, topic)

    def assign(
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
        self._cross(self.member.assign, topic_partitions, start=start)

    def assignment(self) -> list[TopicPartition]:
        """Return the partitions that are assigned to this consumer, in assignment order."""
        return self.member.assignment()

    def seek(self, topic_partition: tuple[str, int], start: Start) -> None:
        """Move the position in a partition to `start`. Discards its prefetched records and clears its
        error."""
        self._cross(self.member.seek, topic_partition, start)

    def position(self, topic_partition: tuple[str, int]) -> int:
        """Return the offset of the next record that will be returned from the partition."""
        self._end_wait()
        return self.member.position(topic_partition)

    def lag(self, topic_partition: tuple[str, int]) -> int | None:
        """Return the number of offsets between the position and the end offset, or None until the broker has
        reported the end offset."""
        self._end_wait()
        return self.member.lag(topic_partition)

    def high_watermark(self, topic_partition: tuple[str, int]) -> int | None:
        """Return the last known high watermark (the first offset that is not yet replicated), or None until
        the broker has reported it."""
        return self.member.high_watermark(topic_partition)

    def pause(self, *topic_partitions: tuple[str, int]) -> None:
        """Stop returning records from these partitions until `resume`. They still prefetch up to their share
        of the fetch buffer."""
        self._settle()
        self._run(partial(self.member.pause, *topic_partitions))

    def resume(self, *topic_partitions: tuple[str, int]) -> None:
        """Resume reading partitions that were paused."""
        self._settle()
        self._run(partial(self.member.resume, *topic_partitions))

    # --- offsets ---

    def beginning_offsets(self, topic_partitions: Iterable[tuple[str, int]]) -> dict[TopicPartition, int]:
        """Return the log start offset of each partition."""
        return self._cross(self.member.beginning_offsets, topic_partitions)

    def end_offsets(self, topic_partitions: Iterable[tuple[str, int]]) -> dict[TopicPartition, int]:
        """Return the end offset of each partition: the last stable offset, or the high watermark with
        `isolation="read_uncommitted"`."""
        return self._cross(self.member.end_offsets, topic_partitions)

    def offsets_for_times(
        self, times_ms: Mapping[AnyTopicPartition, int]
    ) -> dict[TopicPartition, int | None]:
        """Return the first offset in each partition whose timestamp is at or after the given time, or None if
        there is no such record."""
        return self._cross(self.member.offsets_for_times, times_ms)

    def metrics(self) -> ConsumerMetrics:
        """Return a snapshot of the counters and buffer usage. Cheap enough to call every second."""
        return self._handoff.metrics()

    # --- reading ---

    def __iter__(self) -> Iterator[Record[K, V]]:
        return self._loops.iterator(self, sys._getframe(1))

    def __next__(self) -> Record[K, V]:
        if not self._is_here[0]:  # saves a call
            self._check_process()
        self._loops.outcome = _UNKNOWN
        handoff = self._handoff
        if not handoff.must_poll():
            for record in handoff.records:
                return record
        while self._guard.read(self._refill):
            for record in handoff.records:
                return record
        self._loops.outcome = Outcome.PROCESSED
        raise StopIteration

    def batches(
        self, *, until: Mapping[AnyTopicPartition, int] | None = None
    ) -> Generator[ConsumedBatch[K, V], None, None]:
        """Iterate over batches of records in columnar form, indefinitely or up to the offsets in `until`
        (exclusive).

        With `until`, only the partitions named there are read, and iteration ends once each has reached its
        offset, which may come from `end_offsets`. A group member reads only those that are assigned to it. If
        the generator has not ended, close it (`contextlib.aclosing`, or `closing` without asyncio) before you
        read in another way. An error also ends it: after a RecordDecodeError, call `batches` again to
        continue with the next record.
        """
        return self._loops.generator(self._batches(until))

    def records(self, *, until: Mapping[AnyTopicPartition, int]) -> Generator[Record[K, V], None, None]:
        """Iterate over records up to the offsets in `until`, like `batches`."""
        return self._loops.generator(self._records_until(until))

    def next_batches(self, *, max_records: int = 10_000) -> list[ConsumedBatch[K, V]]:
        """Like `streamkeep.Consumer.next_batches`: wait for a batch, and return it with all others that
        have arrived."""
        check_max_records(max_records)
        self._loops.outcome = Outcome.UNKNOWN
        return self._take(partial(self._gather, max_records))

    def _batches(
        self, until: Mapping[AnyTopicPartition, int] | None
    ) -> Generator[ConsumedBatch[K, V], None, None]:
        if until is None:
            while taken := self._take(self._next_batch):
                yield taken[0]
            self._loops.outcome = Outcome.PROCESSED
            return
        with closing(self._arrivals(until)) as arrivals:
            while taken := self._take(partial(self._next_batch_from, arrivals)):
                yield taken[0]

    def _records_until(self, until: Mapping[AnyTopicPartition, int]) -> Generator[Record[K, V], None, None]:
        with closing(self._arrivals(until)) as arrivals:
            while self._guard.read(partial(self._refill_from, arrivals)):
                while (record := next(self._handoff.records, None)) is not None:
                    yield record
                    if self._handoff.must_poll() or not self._is_here[0]:
                        break  # waiting for the next batch puts the unread records back

    # --- the steps of a read, which run under `ReadGuard` ---

    def _refill(self) -> bool:
        """Wait until the calling thread has records to iterate over. Returns False if none arrive within
        `idle_timeout_ms`.
        """
        if self._handoff.must_poll():
            self._call(self._handoff.take_back)
        if not length_hint(self._handoff.records):
            if not self._wait():
                return False
            self._handoff.begin()
        return True

    def _refill_from(self, arrivals: Generator[bool, None, None]) -> bool:
        has_arrived = next(arrivals, False)
        if has_arrived:
            self._handoff.begin()
        return has_arrived

    def _next_batch(self) -> list[ConsumedBatch[K, V]]:
        # The unread records of the current batch must be returned before the batches that arrived later.
        if length_hint(self._handoff.records) or self._handoff.must_poll():
            self._settle()
        return [self._handoff.pick()] if self._wait() else []

    def _next_batch_from(self, arrivals: Generator[bool, None, None]) -> list[ConsumedBatch[K, V]]:
        return [self._handoff.pick()] if next(arrivals, False) else []

    def _gather(self, max_records: int) -> list[ConsumedBatch[K, V]]:
        self._settle()
        if not self._wait():
            return []
        self._was_interrupted = True
        self._call(self._handoff.gather, max_records)
        self._was_interrupted = False
        return self._handoff.pick_all()

    # --- internals ---

    def _take(self, step: Callable[[], list[ConsumedBatch[K, V]]]) -> list[ConsumedBatch[K, V]]:
        """Run `step`, which takes fetched batches, while no other thread reads, and return those batches.

        If Ctrl-C arrives after `step` has taken the batches, they are kept for the next read so that none is
        lost.
        """
        self._check_process()
        taken: list[ConsumedBatch[K, V]] = []
        try:
            self._guard.read(lambda: taken.extend(step()))
        except BaseException:
            if taken:
                self._handoff.arrived = (*taken, *self._handoff.arrived)
            raise
        return taken

    def _wait(self) -> bool:
        """Wait for a batch or a decoding error, unless one has already arrived. Returns False after
        `idle_timeout_ms`."""
        while not self._handoff.arrived and self._handoff.failure is None:
            self._run_hook()
            self._was_interrupted = True
            has_come = self._call(self._handoff.arrive)
            self._was_interrupted = False
            if not has_come:
                return False
        return True

    def _run_hook(self) -> bool:
        """Call the program's rebalance hook for the pending assignment change. Returns False if none is
        pending.
        """
        notice, self._handoff.notice = self._handoff.notice, None
        if notice is None:
            return False
        try:
            answer: object = self.member.hooks[notice.kind](notice.partitions)
            if isinstance(answer, UNRUN):
                raise unrun_error(answer)
        finally:
            self._run(self.member.end_notice)
        return True

    def _run_final_hooks(self) -> None:
        """Run the final rebalance hooks before leaving the group, while offsets can still be committed."""
        if self.member.commits is None or self._is_out_of_reach:
            return
        has_failed = self._guard.has_failed() or self._guard.was_read_elsewhere()
        self._call(self._handoff.stop_processing, self._loops.outcome, has_failed=has_failed)
        self._call(self._handoff.begin_to_leave)
        while self._run_hook():
            self._call(self._handoff.begin_to_leave)

    def _arrivals(self, until: Mapping[AnyTopicPartition, int]) -> Generator[bool, None, None]:
        """Yield once for each batch that becomes ready for this thread, until every partition has reached its
        offset in `until`. Rebalance hooks run between batches.
        """
        self._settle()
        batches = self.member.batches_until(until, defer_notice)
        try:
            self._was_interrupted = True
            while self._call(self._handoff.arrive_by, batches) or self._handoff.notice is not None:
                self._was_interrupted = False
                if self._run_hook():
                    batches = self.member.batches_until(until, defer_notice)
                else:
                    yield True
                self._was_interrupted = True
            self._loops.outcome = Outcome.PROCESSED
        finally:
            if not self._is_out_of_reach:
                PORTAL.post(self._handoff.stop, batches)

    def _cross(self, work: Callable[P, Coroutine[Any, Any, T]], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run `work` on the background event loop and return its result.

        Batches that were fetched for this thread but not read yet are first returned to the consumer's
        buffer, so that `work` sees the application's true position.
        """
        self._settle()
        return self._call(work, *args, **kwargs)

    def _end_wait(self) -> None:
        """If Ctrl-C interrupted the last wait for records, return any batch that the wait fetched to the
        consumer's buffer, so that the consumer's position is accurate.
        """
        self._check_process()
        if self._was_interrupted:
            self._settle()

    def _settle(self) -> None:
        self._guard.between_reads(self._put_back_untaken)

    def _put_back_untaken(self) -> None:
        if self._was_interrupted or self._handoff.arrived or self._handoff.failure is not None:
            self._call(self._handoff.settle)
            self._was_interrupted = False


class ReadGuard:
    """Lets only one thread at a time read from a consumer, and remembers which thread read last.

    Its two locks are reentrant, because rebalance hooks use the consumer in the middle of a read.
    """

    def __init__(self) -> None:
        self._reading = threading.RLock()
        self._batches = threading.RLock()
        """The lock that lets only one thread at a time access the fetched batches."""
        self._reader: threading.Thread | None = None
        self._handled: BaseException | None = None

    def read(self, step: Callable[[], T]) -> T:
        """Call `step`, which reads from the consumer, and return its result. Raises RuntimeError if another
        thread is reading.
        """
        try:
            if not self._reading.acquire(blocking=False):
                raise RuntimeError(OVERLAPPING_READS)
            with self._batches:
                self._reader, self._handled = threading.current_thread(), sys.exception()
                return step()
        finally:
            _release_if_held(self._reading)

    def between_reads(self, work: Callable[[], None]) -> None:
        """Run `work`, unless another thread is in the middle of a read."""
        try:
            if self._batches.acquire(blocking=False):
                work()
        finally:
            _release_if_held(self._batches)

    def has_failed(self) -> bool:
        """Return whether the calling thread seems to have failed on the records that it read last.

        That is the case if it was the last thread to read, and is now handling an exception that was raised
        after that read.
        """
        return self._reader is threading.current_thread() and sys.exception() not in (None, self._handled)

    def was_read_elsewhere(self) -> bool:
        """Return whether the last read was made by a thread other than the caller. The caller then cannot
        know whether those records have been processed.
        """
        return self._reader not in (None, threading.current_thread())


def _release_if_held(lock: threading.RLock) -> None:
    """Release the lock if this thread holds it. The caller cannot know whether it does, because Ctrl-C can
    arrive just after `acquire` returns.
    """
    with suppress(RuntimeError):
        lock.release()
