"""Reads compacted topics to restore the state that views, Streams and Connect keep in them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from typing import Self

from streamkeep._cluster.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.offsets import Isolation, confirmed_ends
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.tasks import cancel_and_wait, start_task

_logger = get_logger("streamkeep.compacted")

PARTITION_CHECK_S = 5.0
_STALL_CHECK_S = 10.0


class Loader:
    """Reads partitions of compacted topics and passes each batch to `apply`. A loader must be used by only
    one task, and closed afterwards. It awaits `after_batch` before it reads on.

    A load is complete when it has reached each partition's high watermark, as confirmed by the current
    leader. Stopping at the last stable offset could miss acknowledged records that follow an open
    transaction.
    """

    def __init__(
        self,
        client: Client,
        apply: Callable[[ConsumedBatch], None],
        *,
        isolation: Isolation = "read_committed",
        after_batch: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self.partition_count = 0
        """How many partitions are being read."""
        self._client = client
        self._apply = apply
        self._after_batch = after_batch
        self._consumer = Consumer(client, isolation=isolation)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        await self._consumer.close()

    async def assign(self, starts: Mapping[TopicPartition, int | None]) -> None:
        """Read each partition from the given offset, or from its beginning if that is None."""
        await self._consumer.assign({each: "earliest" if at is None else at for each, at in starts.items()})
        self.partition_count = len(starts)

    async def assign_topic(self, topic: str) -> None:
        """Read all partitions of a topic from their beginnings. Raises UnknownTopicError."""
        await self.assign(dict.fromkeys(await self._consumer.partitions_for(topic)))

    def position(self, partition: TopicPartition) -> int:
        return self._consumer.position(partition)

    async def catch_up(self, *, wait: bool = True) -> dict[TopicPartition, int]:
        """Apply everything that was committed before the call, and return the offsets that were reached.

        The call waits for open transactions to end. With `wait=False` it stops at the first open transaction
        instead, so the result may be incomplete. Raises a retriable error if the current leaders cannot
        confirm the end offsets.
        """
        partitions = self._consumer.assignment()
        if wait:
            ends = await confirmed_ends(self._client, partitions)
        else:
            ends = await self._consumer.end_offsets(partitions)
        await self.read_to(ends)
        return ends

    async def read_to(self, ends: Mapping[TopicPartition, int]) -> None:
        """Apply the records before the offsets in `ends`, which usually come from `confirmed_ends`. Logs a
        warning if an open transaction holds up the reading.
        """
        watching = start_task(self._warn_of_stalls(ends))
        try:
            await self._read(ends)
        finally:
            watching.cancel()

    async def follow(self, topic: str, on_caught_up: Callable[[], None]) -> None:
        """Keep applying the records of a topic, including those of partitions that are added to it.
        `on_caught_up` is called every PARTITION_CHECK_S seconds while no partition has unread records.
        """
        while True:
            reading = start_task(self._read(None))
            growing = start_task(self._wait_for_partitions(topic, on_caught_up))
            try:
                await asyncio.wait((reading, growing), return_when=asyncio.FIRST_COMPLETED)
                if reading.done():
                    return reading.result()
            finally:
                await cancel_and_wait(reading, growing)
            positions = {each: self._consumer.position(each) for each in self._consumer.assignment()}
            await self.assign({each: positions.get(each) for each in growing.result()})

    async def _read(self, until: Mapping[TopicPartition, int] | None) -> None:
        async with aclosing(self._consumer.batches(until=until)) as batches:
            async for batch in batches:
                self._apply(batch)
                if self._after_batch is not None:
                    await self._after_batch()

    async def _wait_for_partitions(
        self, topic: str, on_caught_up: Callable[[], None]
    ) -> list[TopicPartition]:
        """Wait until partitions are added to the topic, and return its full list of partitions. Meanwhile,
        call `on_caught_up` at each check that finds the assigned partitions read to their ends.
        """
        assigned = self._consumer.assignment()
        while True:
            await self._client.clock.sleep(PARTITION_CHECK_S)
            try:
                partitions = await self._consumer.partitions_for(topic)
            except StreamkeepError:
                # Reading continues without a coordinator, and the reading task reports a deleted topic.
                continue
            if len(partitions) > len(assigned):
                return partitions
            if all(self._consumer.lag(each) == 0 for each in assigned):
                on_caught_up()

    async def _warn_of_stalls(self, ends: Mapping[TopicPartition, int]) -> None:
        while True:
            await self._client.clock.sleep(_STALL_CHECK_S)
            for each, end in ends.items():
                if (position := self._consumer.position(each)) < end and self._consumer.lag(each) == 0:
                    _logger.warning(
                        "loading %s is waiting for an open transaction at offset %d to end", each, position
                    )
                    return


async def load(
    client: Client,
    partition: TopicPartition,
    *,
    prefix: bytes = b"",
    wait: bool = True,
    isolation: Isolation = "read_committed",
    on_batch: Callable[[], None] = lambda: None,
) -> dict[bytes, bytes]:
    """Read a partition and return the latest value of each key that starts with `prefix`, omitting deleted
    keys. See `Loader.catch_up` for `wait` and for the errors.
    """
    rows: dict[bytes, bytes | None] = {}

    def apply(batch: ConsumedBatch) -> None:
        on_batch()
        if batch.keys is not None:
            pairs = zip(batch.keys, batch.values, strict=True)
            rows.update((key, value) for key, value in pairs if key is not None and key.startswith(prefix))

    async with Loader(client, apply, isolation=isolation) as loader:
        await loader.assign({partition: None})
        await loader.catch_up(wait=wait)
    return {key: value for key, value in rows.items() if value is not None}
