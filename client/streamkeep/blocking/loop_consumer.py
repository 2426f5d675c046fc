"""A consumer on the loop, with a place where batches lie between arriving and the thread that reads them.

A thread that waits may leave at any moment (Ctrl-C). So what has arrived is never the outcome of a call,
which would be lost then: it lies in `arrived` until the thread has taken it, or until it is put back.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator
from operator import length_hint
from typing import Any

from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.grouping import Hook
from streamkeep.consumer.holdings import Notice
from streamkeep.consumer.records import ConsumedBatch, Record
from streamkeep.errors import RecordDecodeError, StreamkeepError
from streamkeep.topic_partition import TopicPartition, topic_partition_of
from streamkeep_common.seams.tasks import start_task

ARRIVING = 64
"""So many batches cross over at once if they are there: small ones would cost more on the way than inside."""


class NoticeForThread(Exception):  # noqa: N818 - it is no error, it ends a wait
    """The thread is to hear something of its partitions before it gets more."""


class LoopConsumer(Consumer[Any, Any]):
    """The methods of this class are called on the loop, unless they say otherwise."""

    _turn_s = float("inf")
    """The loop has its turns while the thread reads."""

    picked: tuple[ConsumedBatch[Any, Any], ...] = ()
    """What the thread was given last, if it wants whole batches."""

    notice: Notice | None = None
    """For the thread to hear. It calls `heard` when it has."""

    arrived: tuple[ConsumedBatch[Any, Any], ...] = ()
    failure: RecordDecodeError | None = None
    """As `arrived`, for what cannot be read and is raised only once."""

    _stopping: asyncio.Task[None] | None = None

    def __del__(self) -> None:
        """The handle complains."""

    async def arrive(self) -> bool:
        """Until there is a batch, or a notice; with it come others that need no decoding, which might fail.
        False if none comes for `idle_timeout_ms`."""
        if self.arrived:
            return True
        try:
            batch = await self._next_batch()
        except RecordDecodeError as error:
            self.failure = error
            return True
        except NoticeForThread:
            return True
        if batch is None:
            return False
        self.arrived = (batch,)
        if self._as_they_are:
            self.arrived += tuple(self._at_once())
        return True

    def _at_once(self) -> Iterator[ConsumedBatch[Any, Any]]:
        """What need not be waited for. What is in its way is raised when nothing else is left."""
        for _ in range(ARRIVING - 1):
            try:
                batch = self._running().take()
            except StreamkeepError:
                return
            if batch is None:
                return
            if not self._hand_out([batch]):
                self._put_back(batch)
                return
            yield batch

    async def gather(self, max_records: int) -> None:
        """Make `arrived` all that needs no wait, up to so many records."""
        if self.arrived:
            first, self.arrived = self.arrived[0], self.arrived[1:]
            self._put_back_arrived()
            self.arrived = tuple(self._with_arrived(first, max_records))

    async def arrive_by(self, batches: AsyncGenerator[ConsumedBatch[Any, Any], None]) -> bool:
        """Until there is a batch of those; False if there are no more."""
        try:
            self.arrived = (await anext(batches),)
        except (StopAsyncIteration, NoticeForThread):
            return False
        except RecordDecodeError as error:
            self.failure = error
        return True

    async def settle(self) -> None:
        """Put back what nobody took. A failure that nobody heard of is behind us all the same."""
        self._put_back_arrived()

    def _rewind(self) -> None:
        if not self._closed:
            self._put_back_arrived()
        super()._rewind()

    def _put_back_arrived(self) -> None:
        batches, self.arrived = self.arrived, ()
        for batch in reversed(batches):
            self._put_back(batch)

    def stop(self, batches: AsyncGenerator[ConsumedBatch[Any, Any], None]) -> None:
        """Nobody reads these any more."""
        self._stopping = start_task(self._stop(batches))

    async def _stop(self, batches: AsyncGenerator[ConsumedBatch[Any, Any], None]) -> None:
        if not self._closed:
            await self.settle()
        await batches.aclose()

    # --- its group ---

    @property
    def has_group(self) -> bool:
        """It is a member of one."""
        return self._group is not None

    async def _tell(self, notice: Notice) -> None:
        """Hooks are the application's, and call this package: the thread is the one to call them."""
        self.notice = notice
        raise NoticeForThread

    async def heard(self) -> None:
        """The thread has heard the notice."""
        if self._group is not None:
            self._group.told()

    def _turn_with_group_s(self) -> float:
        """The thread has to say how far it is as often as that is committed."""
        interval_ms = self._options.group.commit_interval_ms
        return float("inf") if interval_ms is None else interval_ms / 1_000

    async def begin_to_leave(self) -> None:
        """The thread is to hear what there is to hear at the end, one notice after the other."""
        if self._group is not None:
            self._in_hand = self._last_given()
            self._group.begin_to_leave()
            self.notice = self._group.next_notice()

    async def _leave_group(self) -> None:
        """The thread has heard all that it wants to hear."""
        if self._group is not None:
            await self._end_group(self._group)

    async def take_back(self) -> None:
        """What the thread has at hand is handed out again, if its group lets it be."""
        await self.settle()
        self._put_back_records()

    def _last_given(self) -> dict[TopicPartition, int]:
        """What the thread, which waits now, was busy with before, and from which offset on."""
        batch, left = self._batch, length_hint(self._records)
        if batch is not None and left < len(batch):
            return {batch.topic_partition: batch.offsets[len(batch) - left - 1]}
        return {each.topic_partition: each.offsets[0] for each in reversed(self.picked)}

    def _done_position(self, topic_partition: TopicPartition) -> int:
        """The thread may have gone on by now, in what it was given."""
        begun = self._in_hand.get(topic_partition)
        return self.position(topic_partition) if begun is None else begun

    # --- the thread that reads ---

    def has_to_look_up(self) -> bool:
        """The thread wants the next record, and may not simply take it from what is at hand."""
        group = self._group
        if group is None:
            return False
        now_s = group.stepped_s = group.now_s()
        return now_s >= group.until_s

    def hook(self, notice: Notice) -> Hook:
        """What the thread is to call with the partitions."""
        return self._hooks[notice.kind]

    def position(self, topic_partition: tuple[str, int]) -> int:
        """What has arrived was not handed out yet."""
        position = super().position(topic_partition)
        named = topic_partition_of(topic_partition)
        return min([position, *(each.offsets[0] for each in self.arrived if each.topic_partition == named)])

    @property
    def at_hand(self) -> Iterator[Record[Any, Any]]:
        """The records that are being handed out one by one."""
        return self._records

    def pick(self) -> ConsumedBatch[Any, Any]:
        """What has arrived, as it is. Raises what cannot be read."""
        failure, self.failure = self.failure, None
        if failure is not None:
            raise failure
        self.picked, self.arrived = self.arrived[:1], self.arrived[1:]
        return self.picked[0]

    def pick_all(self) -> list[ConsumedBatch[Any, Any]]:
        """As `pick`, for all that has arrived."""
        if self.failure is not None:
            self.pick()
        batches = list(self.arrived)
        self.picked, self.arrived = self.arrived, ()
        return batches

    def begin(self) -> None:
        """What has arrived is now at hand. Raises what cannot be read."""
        if not self.arrived:
            self.pick()
        else:
            self.picked = ()
            batch, rest = self.arrived[0], self.arrived[1:]
            records = iter(batch.records())
            # No call between these: Ctrl-C strikes before all of them or behind.
            self._batch, self._records, self.arrived = batch, records, rest
