"""Passes batches from the event loop to the thread that reads from a blocking consumer.

Batches are passed through a shared attribute, because Ctrl-C could make the thread lose a return value.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from streamkeep._cluster.client import Client
from streamkeep.consumer.cursor import AnyBatch, Cursor
from streamkeep.consumer.group.holdings import Notice
from streamkeep.consumer.group.loops import Outcome
from streamkeep.consumer.member import Member, NoticePending
from streamkeep.consumer.metrics import ConsumerMetrics
from streamkeep.consumer.partition_reader import PartitionReader
from streamkeep.errors import RecordDecodeError
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.topic_partition import AnyTopicPartition, TopicPartition
from streamkeep_common.tasks import start_task


class Handoff(Cursor):
    """Holds the batches that the event loop has fetched for a blocking consumer, and tracks how far the
    application's thread has read them.

    The thread does not report each record that it reads, so the tracked offsets can lag behind it.
    """

    def __init__(self, bootstrap: str | Sequence[str] | Client, arguments: Mapping[str, Any]) -> None:
        self.member = Member(bootstrap, arguments, self)
        super().__init__(self.member.put_back)
        self.arrived: tuple[AnyBatch, ...] = ()
        self.failure: RecordDecodeError | None = None
        """A decoding error that the reading thread has yet to raise. It is raised only once."""
        self.notice: Notice | None = None
        """An assignment change whose rebalance hook the reading thread must run. Hooks may make blocking
        calls, so they cannot run on the event loop.
        """
        self._taken: Mapping[TopicPartition, int] = {}
        """The first offset, in each partition, of the records that the reading thread has taken and may still
        be processing.
        """
        self._stopping: asyncio.Task[None] | None = None

    # --- run on the loop at the thread's request ---

    async def arrive(self) -> bool:
        """Wait until there is something for the reading thread: batches, a decoding error, or an assignment
        change to report to a rebalance hook. Returns False if nothing arrives within `idle_timeout_ms`.
        """
        try:
            if not self.arrived:
                self.arrived = await self.member.poll()
            return bool(self.arrived)
        except RecordDecodeError as error:
            self.failure = error
        except NoticePending as pending:
            self.notice = pending.notice
        return True

    async def gather(self, max_records: int) -> None:
        """Add already fetched batches to the one that is waiting for the application's thread, up to a total
        of `max_records` records.
        """
        if self.arrived:
            first, self.arrived = self.arrived[0], self.arrived[1:]
            self._put_back_arrived()
            self.arrived = tuple(self.member.with_fetched(first, max_records))

    async def arrive_by(self, batches: AsyncGenerator[AnyBatch, None]) -> bool:
        """Wait for the next of `batches`, and store it for the application's thread. Returns False if there
        are no more batches, or if a rebalance hook must run first.
        """
        try:
            self.arrived = (await anext(batches),)
        except StopAsyncIteration:
            return False
        except NoticePending as pending:
            self.notice = pending.notice
            return False
        except RecordDecodeError as error:
            self.failure = error
        return True

    async def settle(self) -> None:
        """Put everything that the application's thread has not received back in the fetch buffer. This
        includes an undecodable record whose error has not been raised yet.
        """
        self._put_back_arrived()
        if self.failure is not None and self.undecodable is not None:
            self.member.put_back_undecodable(self.undecodable)
            self.undecodable = None
        self.failure = None

    async def take_back(self) -> None:
        """Return the reading thread's unread records to the consumer's buffer. They are delivered again if
        their partition is still assigned.
        """
        await self.settle()
        self.put_back_records()

    def stop(self, batches: AsyncGenerator[AnyBatch, None]) -> None:
        """Close, in the background, a generator of batches that the reading thread has stopped using."""
        self._stopping = start_task(self._stop(batches))

    async def _stop(self, batches: AsyncGenerator[AnyBatch, None]) -> None:
        if not self.member.is_closed:
            await self.settle()
        await batches.aclose()

    async def commit(
        self,
        offsets: Mapping[AnyTopicPartition, int | CommittedOffset] | None,
        loop: Outcome,
        *,
        has_failed: bool,
    ) -> None:
        """Commit offsets on behalf of the reading thread. `loop` says how that thread's `for` loop ended, and
        `has_failed` whether the thread is handling an exception.
        """
        has_failed = has_failed or self.member.has_loop_failed(loop)
        if has_failed and offsets is None:
            self._snapshot()
        await self.member.commit(offsets, has_failed=has_failed)

    async def stop_processing(self, loop: Outcome, *, has_failed: bool) -> None:
        """Record that the application has stopped reading, so that the final commit covers only processed
        records.

        `loop` says how the application's `for` loop ended. `has_failed` is true if the application may have
        failed while processing the last records.
        """
        if self.member.commits is not None and not self.member.is_closed:
            self._snapshot()
            self.member.stop_processing(loop, has_failed=has_failed)

    async def begin_to_leave(self) -> None:
        """Start leaving the group. If a rebalance hook must run, store its assignment change in `notice` for
        the application's thread.
        """
        if self.member.group is not None:
            self.notice = self.member.next_final_notice()

    def _snapshot(self) -> None:
        """Save in `in_progress`, for each partition, the first offset that the reading thread may not have
        finished processing. Later reads do not change the saved offsets.
        """
        positions = {each: self.position(reader) for each, reader in self.member.readers.items()}
        self.in_progress = {**positions, **self._taken, **self._current_record()}
        if self.undecodable is not None:
            self.in_progress |= _first_offsets((self.undecodable,))

    def _put_back_arrived(self) -> None:
        batches, self.arrived = self.arrived, ()
        for batch in reversed(batches):
            self._put_back(batch)

    # --- called by the member ---

    def begin_read(self) -> None:
        self._taken = {}
        super().begin_read()

    def position(self, reader: PartitionReader) -> int:
        """Return the offset of the next record that the reading thread will receive from the partition.
        Batches that are waiting for the thread (`arrived`) count as unread.
        """
        waiting = [each.offsets[0] for each in self.arrived if each.source is reader.mark]
        return min([super().position(reader), *waiting])

    def processed_position(self, reader: PartitionReader) -> int:
        """Return the offset up to which the application's thread is known to have processed the partition."""
        position = self.position(reader)
        return min(position, self.in_progress.get(reader.topic_partition, position))

    def forget(self, partition: TopicPartition) -> None:
        self._taken = {each: offset for each, offset in self._taken.items() if each != partition}
        super().forget(partition)

    def put_back_records(self) -> bool:
        self._taken = {**self._taken, **self._current_record()}
        return super().put_back_records()

    def put_back_all(self) -> bool:
        self._put_back_arrived()
        return super().put_back_all()

    # --- called by the reading thread ---

    def must_poll(self) -> bool:
        """Return whether the reading thread must check its group membership before it takes the next record,
        because a rebalance may be pending or the last check is too old.
        """
        group = self.member.group
        if group is None:
            return False
        now_s = group.delivered_s = group.now_s()
        return now_s >= group.until_s

    def metrics(self) -> ConsumerMetrics:
        """Return the consumer's metrics. Batches that are waiting for the reading thread count as buffered,
        not as consumed. Any thread may call this.
        """
        arrived, metrics = self.arrived, self.member.metrics()
        size_bytes = sum(each.size_bytes for each in arrived)
        return replace(
            metrics,
            records=metrics.records - sum(map(len, arrived)),
            bytes=metrics.bytes - size_bytes,
            fetch_buffer_used_bytes=metrics.fetch_buffer_used_bytes + size_bytes,
        )

    def pick(self) -> AnyBatch:
        """Remove and return the first batch that is waiting for the reading thread, or raise the pending
        decoding error.
        """
        failure, self.failure = self.failure, None
        if failure is not None:
            raise failure
        batch = self.arrived[0]
        self._batch, self._taken, self.arrived = None, _first_offsets((batch,)), self.arrived[1:]
        return batch

    def pick_all(self) -> list[AnyBatch]:
        """Remove and return all batches that are waiting for the reading thread, or raise the pending
        decoding error.
        """
        if self.failure is not None:
            self.pick()
        batches = list(self.arrived)
        self._batch, self._taken, self.arrived = None, _first_offsets(self.arrived), ()
        return batches

    def begin(self) -> None:
        """Start iterating over the records of the first batch that is waiting for the reading thread, or
        raise the pending decoding error.
        """
        if not self.arrived:
            self.pick()
        else:
            batch, rest = self.arrived[0], self.arrived[1:]
            records = iter(batch.records())
            # One assignment without calls, so that Ctrl-C cannot leave it half done.
            self._batch, self.records, self._taken, self.arrived = batch, records, {}, rest


def _first_offsets(batches: tuple[AnyBatch, ...]) -> dict[TopicPartition, int]:
    return {each.topic_partition: each.offsets[0] for each in reversed(batches)}
