"""Reads Kafka partitions and their mirrors side by side."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, closing, suppress

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException

from streamkeep._cluster.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.sources.kafka.admin import TIMEOUT_S, KafkaAdmin, error_of
from streamkeep.mirror.sources.kafka.converting import KafkaRecord
from streamkeep.mirror.sources.kafka.differences import Differences
from streamkeep.mirror.sources.kafka.reading import (
    POLL_S,
    ROUND_BYTES,
    ROUND_RECORDS,
    new_consumer,
    record_of,
)
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import InvalidBatchError, UnavailableError
from streamkeep_common.progress import ProgressDeadline

_Records = AsyncGenerator[KafkaRecord]


class Comparer:
    """Compares one partition at a time. It must be closed."""

    def __init__(self, config: LinkConfig, admin: KafkaAdmin, destination: Client) -> None:
        self._admin = admin
        self._destination = destination
        self._consumer = new_consumer(config)
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="streamkeep-kafka")

    async def aclose(self) -> None:
        closed = self._thread.submit(self._consumer.close)
        self._thread.shutdown(wait=False)
        await asyncio.shield(asyncio.wrap_future(closed))

    async def first_difference(
        self, partition: TopicPartition, offsets: range, *, is_compacted: bool, reached: Callable[[int], None]
    ) -> str:
        """Describe the first difference between the committed records at these offsets, or return ""."""
        with closing(Differences(is_compacted=is_compacted)) as differences:
            return await self._compare(partition, offsets, differences, reached)

    async def _compare(
        self,
        partition: TopicPartition,
        offsets: range,
        differences: Differences,
        reached: Callable[[int], None],
    ) -> str:
        async with (
            aclosing(self._in_kafka(partition, offsets, reached)) as originals,
            aclosing(self._in_mirror(partition, offsets)) as copies,
        ):
            original, copy = await anext(originals, None), await anext(copies, None)
            while (original or copy) and not differences.is_final:
                offset = min(each.offset for each in (original, copy) if each is not None)
                ours, theirs = (each if each and each.offset == offset else None for each in (copy, original))
                differences.compare(theirs, ours)
                original = await anext(originals, None) if theirs else original
                copy = await anext(copies, None) if ours else copy
        if differences.first and not differences.is_final:
            # Compaction may have removed a record in favor of one that was written during the comparison.
            end = (await self._admin.stable_offsets([partition]))[partition]
            async with aclosing(self._in_kafka(partition, range(offsets.stop, end))) as later:
                async for record in later:
                    differences.supersede(record.key)
        return differences.first

    async def _in_mirror(self, partition: TopicPartition, offsets: range) -> _Records:
        async with Consumer(self._destination, null_headers=True) as consumer:
            start = max(offsets.start, (await consumer.beginning_offsets([partition]))[partition])
            if start < offsets.stop:
                await consumer.assign({partition: start})
                async for each in consumer.records(until={partition: offsets.stop}):
                    yield KafkaRecord(each.offset, each.key, each.value, each.timestamp_ms, each.headers)

    async def _in_kafka(
        self, partition: TopicPartition, offsets: range, reached: Callable[[int], None] = lambda _offset: None
    ) -> _Records:
        loop, clock, position = asyncio.get_running_loop(), self._destination.clock, offsets.start
        await loop.run_in_executor(self._thread, self._consumer.assign, [])
        await loop.run_in_executor(
            self._thread, self._consumer.assign, [kafka.TopicPartition(*partition, position)]
        )
        deadline = ProgressDeadline(TIMEOUT_S, clock)
        while position < offsets.stop:
            records, position = await loop.run_in_executor(self._thread, self._poll, position)
            for record in records:
                if record.offset < offsets.stop:
                    yield record
            deadline.observe(partition, position)
            if deadline.has_passed:
                raise UnavailableError(f"Kafka returned nothing from offset {position} of {partition}")
            reached(min(position, offsets.stop))

    def _poll(self, position: int) -> tuple[list[KafkaRecord], int]:
        """Return the records that have arrived, and the offset after them."""
        records: list[KafkaRecord] = []
        size_bytes = 0
        while size_bytes < ROUND_BYTES and len(records) < ROUND_RECORDS:
            try:
                message = self._consumer.poll(0 if records else POLL_S)
            except KafkaException as failure:
                raise error_of(failure.args[0]) from None
            if message is None or message.topic() is None:
                break
            if (error := message.error()) is not None:
                if error.code() != KafkaError._PARTITION_EOF:
                    raise error_of(error)
                return records, max(position, message.offset() or 0)
            position = (message.offset() or 0) + 1
            with suppress(InvalidBatchError):  # If the mirror has passed it, an operator has skipped it.
                records.append(record_of(message))
                size_bytes += records[-1].size_bytes
        return records, position
