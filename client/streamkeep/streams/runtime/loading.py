"""Reads topics into local stores. It restores state from changelogs, and keeps copies of table topics up to
date for views and global tables.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from contextlib import aclosing
from functools import partial
from typing import Any

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import Loader
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.row_keys import key_columns
from streamkeep.streams.codecs import Codec
from streamkeep.streams.engine.columns import Headers
from streamkeep.streams.engine.state.latest import LatestRows
from streamkeep.streams.engine.state.store import Backend, MemoryBackend
from streamkeep.streams.errors import NotReadyError
from streamkeep.streams.metrics import Metrics
from streamkeep.streams.rows import declared_key
from streamkeep.streams.runtime.loop_calls import on_loop
from streamkeep.streams.runtime.stopping import Stopping
from streamkeep.streams.runtime.threads import in_thread
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.limits import MIB
from streamkeep_common.tasks import cancel_and_wait, start_task

_WRITE_BYTES = 16 * MIB
"""How much memory the changes for a store on disk may take before they are written."""
_ROW_OVERHEAD_BYTES = 120

_OFFSETS_PER_READ = 20_000
_LOOK_BACK = 100


async def restore(
    client: Client,
    backends: Mapping[TopicPartition, Backend],
    ends: Mapping[TopicPartition, int],
    metrics: Metrics,
) -> None:
    """Restore state stores from their changelogs. Each backend gets the committed records of its changelog
    partition, from the backend's own offset up to the offset in `ends`.
    """
    starts = {each: backend.offset for each, backend in backends.items() if backend.offset < ends[each]}
    if starts:
        writer = _StoreWriter(backends, metrics)
        async with Loader(client, writer.add, after_batch=writer.write_if_full) as loader:
            await loader.assign(starts)
            await loader.read_to({each: ends[each] for each in starts})
        await writer.write()


class _StoreWriter:
    """Applies changelog records to stores. Those on disk get few large writes, in a thread, because the event
    loop also sends the process's heartbeats and requests.
    """

    def __init__(self, backends: Mapping[TopicPartition, Backend], metrics: Metrics) -> None:
        self._backends = backends
        self._metrics = metrics
        self._changes: dict[TopicPartition, dict[bytes, bytes | None]] = {}
        self._offsets: dict[TopicPartition, int] = {}
        self._size_bytes = 0

    def add(self, batch: ConsumedBatch) -> None:
        self._metrics.restored += len(batch)
        if batch.keys is None:
            return
        changes: dict[Any, bytes | None] = dict(zip(batch.keys, batch.values, strict=True))
        changes.pop(None, None)
        if isinstance(backend := self._backends[batch.topic_partition], MemoryBackend):
            backend.write(changes, batch.next_offset)
            return
        self._changes.setdefault(batch.topic_partition, {}).update(changes)
        self._offsets[batch.topic_partition] = batch.next_offset
        self._size_bytes += sum(map(len, filter(None, changes.values()))) + sum(map(len, changes))
        self._size_bytes += _ROW_OVERHEAD_BYTES * len(changes)

    async def write_if_full(self) -> None:
        if self._size_bytes >= _WRITE_BYTES:
            await self.write()

    async def write(self) -> None:
        self._size_bytes = 0
        while self._changes:
            changelog, changes = self._changes.popitem()
            write = self._backends[changelog].write
            await in_thread(partial(write, changes, self._offsets[changelog]))


def read_below(
    client: Client, stopping: Stopping, partition: TopicPartition, end: int
) -> Iterator[ConsumedBatch]:
    """Yield a partition's committed records below the offset `end`, in the processing thread."""
    batches: list[ConsumedBatch] = []
    loader = Loader(client, batches.append)
    try:
        stopping.wait_for(loader.assign, {partition: None})
        while (position := loader.position(partition)) < end:
            stopping.check()
            stopping.wait_for(loader.read_to, {partition: min(end, position + _OFFSETS_PER_READ)})
            yield from batches
            batches.clear()
    finally:
        on_loop(loader.close)


async def read_some(
    client: Client, topic: str, count: int, records: int, *, newest: bool = False
) -> list[ConsumedBatch]:
    """Read about so many of each partition's oldest records, or of its newest if it has more than that. Open
    transactions are not waited for."""
    found: list[ConsumedBatch] = []
    if not count:
        return found
    async with Consumer(client, reset="earliest") as consumer:
        ends = await consumer.end_offsets(TopicPartition(topic, each) for each in range(count))
        for partition, end in ends.items():
            if end <= (records if newest else 0):
                continue
            await consumer.assign({partition: end - records if newest else "earliest"})
            missing = records
            async with aclosing(consumer.batches(until={partition: end})) as batches:
                async for batch in batches:
                    found.append(batch)
                    if (missing := missing - len(batch)) <= 0:
                        break
    return found


async def headers_before(client: Client, partition: TopicPartition, offset: int) -> Headers:
    """Return the headers of the last record below an offset, unless that is far away."""
    headers: Headers = ()
    async with Consumer(client, reset="earliest") as consumer:
        first = (await consumer.beginning_offsets([partition]))[partition]
        await consumer.assign({partition: max(first, offset - _LOOK_BACK)})
        async for batch in consumer.batches(until={partition: offset}):
            headers = batch.headers.get(len(batch) - 1, ())
    return headers


class TopicCopy:
    """An in-memory copy of the latest value of each key of a topic, which is updated in the background. Any
    thread may read `rows`. `check_batch` may raise an error to keep a batch out, which ends the updates.
    """

    def __init__(
        self,
        client: Client,
        topic: str,
        key: Codec,
        *,
        owns_client: bool = False,
        check_batch: Callable[[ConsumedBatch], None] = lambda _: None,
    ) -> None:
        self._check_batch = check_batch
        self.latest = LatestRows(key.canonical)
        self.rows = self.latest.rows
        self._key = key
        self._client = client
        self._owns_client = owns_client
        self._topic = topic
        self._loader = Loader(client, self._apply)
        self._following: asyncio.Task[None] | None = None

    async def catch_up(self) -> None:
        """Load all records committed before this call, and go on following the topic."""
        await cancel_and_wait(self._following)
        await self._loader.catch_up()
        self._following = start_task(self._loader.follow(self._topic, self.latest.forget_deleted))

    async def start(self, timeout_s: float | None = None) -> None:
        """Load into `rows` all records committed before this call, then follow the topic in the
        background."""
        try:
            async with asyncio.timeout(timeout_s) as timeout:
                await self._loader.assign_topic(self._topic)
                await self.catch_up()
        except TimeoutError:
            if not timeout.expired():
                raise
            raise NotReadyError(
                f"topic '{self._topic}' was not loaded within {timeout_s:g} s",
                advice="Allow more time, and check whether a transaction is open on the topic.",
            ) from None

    def check(self) -> None:
        """Raise the error that stopped the background updates, if there is one."""
        if (following := self._following) is not None and following.done() and not following.cancelled():
            following.result()

    async def close(self) -> None:
        following, self._following = self._following, None
        await cancel_and_wait(following)
        try:
            await self._loader.close()
        finally:
            if self._owns_client:
                await self._client.close()

    def _apply(self, batch: ConsumedBatch) -> None:
        self._check_batch(batch)
        if batch.keys is not None:
            keys, count = list(batch.keys), self._loader.partition_count
            for index, headers in batch.headers.items():
                if (columns := key_columns(headers)) and (key := keys[index]) is not None:
                    keys[index] = declared_key(self._key, key, columns)
            records = zip(keys, batch.values, batch.timestamps_ms, strict=True)
            self.latest.apply(batch.topic_partition.partition, count, records, batch.headers)
