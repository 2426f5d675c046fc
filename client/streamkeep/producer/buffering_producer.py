"""The ways of bytes into the queues. Nothing here knows of serializers or interceptors."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from streamkeep.producer.accumulator import TopicBuffer
from streamkeep.producer.arguments import (
    HeadersArgument,
    check_size,
    checked_bytes,
    checked_timestamp,
    header_pairs,
    record_size,
)
from streamkeep.producer.base import ProducerBase
from streamkeep.producer.batch import ENTRY_OVERHEAD_BYTES
from streamkeep.producer.columns import Columns
from streamkeep.producer.delivery import Delivery, Span
from streamkeep.topic_partition import TopicPartition
from streamkeep.user_values import partition_number
from streamkeep_common.errors import BufferFullError

T = TypeVar("T")

_STALE = -2
"""Stands for a time that has to be read again; no batch has it."""


class BufferingProducer(ProducerBase):
    """See `Producer`."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._now_ms = _STALE

    async def _open(self, topic: str) -> TopicBuffer:
        """The topic's queues."""
        transaction = self._open_transaction
        buffer = await self._running().open_topic(topic)
        self._check_transaction(transaction)
        return buffer

    async def _get_ready(self, topic: str, partition: int | None) -> None:
        """Before something is buffered that does not go the short way: let what is full be sent, and ask for
        a partition that the topic did not have."""
        sender = self._running()
        if sender.has_full:
            sender.has_full = False
            await asyncio.sleep(0)
        buffer = self._buffers.get(topic)
        if partition is not None and (buffer is None or partition_number(partition) >= len(buffer.queues)):
            transaction = self._open_transaction
            await self._client.metadata.learn([TopicPartition(topic, partition)])
            self._check_transaction(transaction)

    def _append_fast(self, topic: str, value: Any, key: Any) -> Delivery | None:
        """The short way, for a record with a value and perhaps a key whose batch is open and has room for it.

        None where `_append` has to look: that may also be because they are no bytes.
        """
        if key is None:
            batch = self._plain.get(topic)
            if batch is None or value.__class__ is not bytes:
                return None
            size = len(value) + ENTRY_OVERHEAD_BYTES
            if batch.size + size > batch.room:
                return None
            if batch.plain_ms == self._now_ms:
                batch.size += size
                values = batch.values
                values.append(value)
                delivery = Delivery()  # as `delivery_of`
                delivery._receipt = batch.receipt
                delivery._index = len(values) - 1
                return delivery
        else:
            buffer = self._keyed.get(topic)
            if buffer is None or value.__class__ is not bytes or key.__class__ is not bytes:
                return None
            number = buffer.partition_of(key)
            batch = None if number is None else buffer.queues[number].open
            size = len(value) + len(key) + 2 * ENTRY_OVERHEAD_BYTES
            if batch is None or batch.size + size > batch.room:
                return None
        return batch.append(
            value, key, None, self._now_ms if self._now_ms != _STALE else self._read_clock(), size
        )

    def _append(
        self,
        buffer: TopicBuffer,
        value: Any,
        key: Any,
        *,
        headers: HeadersArgument | None,
        timestamp_ms: int | None,
        partition: int | None,
    ) -> Delivery | None:
        """Any record, whatever it has. None if there is no room. TypeError if it is not bytes."""
        value, key = checked_bytes("value", value), checked_bytes("key", key)
        pairs = header_pairs(headers) if headers else None
        if timestamp_ms is not None:
            timestamp_ms = checked_timestamp(timestamp_ms)
        size = record_size(value, key, pairs)
        check_size(size, self._max_record_bytes)
        queue = buffer.queue_for(key, partition, size)
        if queue.opens_batch(size):
            self._now_ms = _STALE
        now_ms = self._read_clock()
        batch = queue.room_for(size, now_ms, self._clock.monotonic())
        if batch is None:
            return None
        delivery = batch.append(value, key, pairs, now_ms if timestamp_ms is None else timestamp_ms, size)
        if batch.size >= self._batch_bytes:
            queue.close_full()
        elif key is None and partition is None and self._as_they_are:
            self._plain[buffer.topic] = batch
        return delivery

    def _append_now(
        self,
        topic: str,
        value: Any,
        key: Any,
        *,
        headers: HeadersArgument | None,
        timestamp_ms: int | None,
        partition: int | None,
    ) -> Delivery:
        """As `_append`, but raises BufferFullError where that finds no room, or no topic."""
        self._running()
        buffer = self._buffers.get(topic)
        if buffer is None:
            self._check_transaction(self._open_transaction)
            raise BufferFullError(f"the partitions of topic '{topic}' are not known yet")
        if self._pool.line.locked():
            raise BufferFullError("others wait for room already")
        delivery = self._append(
            buffer, value, key, headers=headers, timestamp_ms=timestamp_ms, partition=partition
        )
        if delivery is None:
            raise BufferFullError(f"{self._pool.used_bytes} of {self._pool.capacity_bytes} bytes are in use")
        return delivery

    async def _append_or_wait(
        self,
        topic: str,
        value: Any,
        key: Any,
        *,
        headers: HeadersArgument | None,
        timestamp_ms: int | None,
        partition: int | None,
    ) -> Delivery:
        """As `_append`, as soon as there is room."""
        append = partial(
            self._append,
            value=value,
            key=key,
            headers=headers,
            timestamp_ms=timestamp_ms,
            partition=partition,
        )
        return await self._in_turn(topic, append)

    async def _in_turn(self, topic: str, append: Callable[[TopicBuffer], T | None]) -> T:
        """What `append` gives as soon as it finds room: first come, first served.

        Whoever finds the topic gone does not look it up at the head of the line.
        """
        while True:
            buffer = self._buffers.get(topic) or await self._open(topic)
            if not self._pool.line.locked():
                appended = append(buffer)
                if appended is not None:
                    return appended
            async with self._pool.line:
                while topic in self._buffers:
                    appended = append(self._buffers[topic])
                    if appended is not None:
                        return appended
                    await self._pool.freed()

    async def _append_keyed(
        self, topic: str, columns: Columns, partition: int | None, spans: list[Span]
    ) -> None:
        """Records to a partition, or each to its key's."""
        buffer = self._buffers.get(topic) or await self._open(topic)
        parts = columns.by_partition(buffer.partition_of) if partition is None else [(partition, columns)]
        for number, part in parts:
            await self._append_columns(topic, part, number, spans)

    async def _append_columns(
        self, topic: str, columns: Columns, partition: int | None, spans: list[Span]
    ) -> None:
        start = 0

        def extend(buffer: TopicBuffer) -> Span | None:
            queue = buffer.queue_for(None, partition)
            return queue.extend(columns, start, self._read_clock(), self._clock.monotonic())

        while start < len(columns):
            await self._get_ready(topic, partition)
            span = await self._in_turn(topic, extend)
            spans.append(span)
            start += len(span.inputs)

    def _read_clock(self) -> int:
        """The time for records that bring none; read once in each pass of the event loop."""
        if self._now_ms == _STALE:
            self._now_ms = self._clock.now_ms()
            asyncio.get_running_loop().call_soon(self._forget_time)
        return self._now_ms

    def _forget_time(self) -> None:
        self._now_ms = _STALE
