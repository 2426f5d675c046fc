"""Copies topics into backends: a changelog up to its end, or a table's topic for as long as it is needed."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from streamkeep.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.security import Credentials, Tls
from streamkeep.streams.engine.store import Backend, MemoryBackend
from streamkeep.streams.metrics import Metrics
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams.tasks import start_task

PARTITION_CHECK_S = 5.0


async def restore(
    client: Client,
    backends: Mapping[TopicPartition, Backend],
    ends: Mapping[TopicPartition, int],
    metrics: Metrics,
) -> None:
    """Apply the committed records up to `ends`. It ends by position, as the last offset may be a marker."""
    starts = {each: backend.offset for each, backend in backends.items() if backend.offset < ends[each]}
    if not starts:
        return
    async with Consumer(client) as consumer:
        await consumer.assign(starts)
        async for batch in consumer.batches(until={each: ends[each] for each in starts}):
            _apply(batch, backends[batch.topic_partition])
            metrics.restored += len(batch)


class TopicCopy:
    """The latest value of each key of a topic, kept up to date. Any thread may read `rows`."""

    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        topic: str,
        tls: Tls | None = None,
        credentials: Credentials | None = None,
    ) -> None:
        self.rows = MemoryBackend()
        self._topic = topic
        self._consumer = Consumer(bootstrap, tls=tls, credentials=credentials)
        self._following: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Returns when all that was committed before the call is in `rows`."""
        partitions = await self._consumer.partitions_for(self._topic)
        await self._consumer.assign(partitions)
        await self._read(await self._consumer.end_offsets(partitions))
        self._following = start_task(self._follow())

    def check(self) -> None:
        """Raises the error that has ended the updates, if there is one."""
        if self._following is not None and self._following.done():
            self._following.result()

    async def close(self) -> None:
        following, self._following = self._following, None
        if following is not None:
            following.cancel()
            await asyncio.gather(following, return_exceptions=True)
        await self._consumer.close()

    async def _follow(self) -> None:
        while True:
            reading, growing = start_task(self._read(None)), start_task(self._wait_for_partitions())
            try:
                await asyncio.wait((reading, growing), return_when=asyncio.FIRST_COMPLETED)
                if reading.done():
                    return reading.result()
            finally:
                reading.cancel()
                growing.cancel()
                await asyncio.gather(reading, growing, return_exceptions=True)
            positions = {each: self._consumer.position(each) for each in self._consumer.assignment()}
            await self._consumer.assign({each: positions.get(each, "earliest") for each in growing.result()})

    async def _wait_for_partitions(self) -> list[TopicPartition]:
        """All partitions of the topic, once there are more than are read."""
        while True:
            await self._consumer._client.clock.sleep(PARTITION_CHECK_S)
            with suppress(StreamkeepError):  # Reading needs no coordinator, and reports a deleted topic.
                partitions = await self._consumer.partitions_for(self._topic)
                if len(partitions) > len(self._consumer.assignment()):
                    return partitions

    async def _read(self, until: Mapping[TopicPartition, int] | None) -> None:
        async for batch in self._consumer.batches(until=until):
            _apply(batch, self.rows)


def _apply(batch: ConsumedBatch, backend: Backend) -> None:
    if batch.keys is not None:
        changes: dict[Any, bytes | None] = dict(zip(batch.keys, batch.values, strict=True))
        changes.pop(None, None)
        backend.write(changes, batch.next_offset)
