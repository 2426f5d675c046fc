"""A writer and a reader of a compacted topic, which is compared with a dict again and again."""

from __future__ import annotations

import asyncio
import random
import time

from streamkeep import Consumer, Producer, TopicPartition
from streamkeep.errors import StreamkeepError

TABLE = "table"
TOMBSTONE_ODDS = 0.1
DELIVERY_TIMEOUT_MS = 600_000
"""Longer than any fault, so that every update is acknowledged and the dict is exact."""


class Table:
    """What was written to the topic, and what readers have found wrong."""

    def __init__(self, bootstrap: str, rng: random.Random, *, keys: int, delete_retention_s: float) -> None:
        self._bootstrap = bootstrap
        self._rng = rng
        self._keys = keys
        self._delete_retention_s = delete_retention_s
        self._values: dict[bytes, bytes | None] = {}
        self._writing = asyncio.Lock()
        self.updates = self.comparisons = 0
        self.ends: dict[int, int] = {}
        """By partition, as of the last reading."""
        self.findings: list[str] = []
        self.stopping = False

    @property
    def live_keys(self) -> int:
        return sum(value is not None for value in self._values.values())

    async def write(self, updates: int, *, chunk: int, pause_s: float = 0.0) -> None:
        """So many updates, unless it is told to stop earlier."""
        rng = self._rng
        async with Producer(self._bootstrap, delivery_timeout_ms=DELIVERY_TIMEOUT_MS) as producer:
            while self.updates < updates and not self.stopping:
                numbers = range(self.updates, min(self.updates + chunk, updates))
                keys = [b"key %d" % rng.randrange(self._keys) for _ in numbers]
                values = [None if rng.random() < TOMBSTONE_ODDS else b"%030d" % each for each in numbers]
                async with self._writing:
                    await (await producer.send_many(TABLE, values, keys=keys))
                    self._values.update(zip(keys, values, strict=True))
                    self.updates += len(numbers)
                await asyncio.sleep(pause_s)
        self.stopping = True

    async def keep_comparing(self, *, pause_s: float) -> None:
        """Until the writer stops. A reading that a fault interrupts begins again."""
        while not self.stopping:
            try:
                await self.compare()
            except StreamkeepError as error:
                if not error.retriable:
                    raise
            await asyncio.sleep(pause_s)

    async def compare(self) -> int:
        """Read the whole topic, the last bit of it while the writer waits. Returns the number of records."""
        found: dict[bytes, bytes | None] = {}
        began_s = time.perf_counter()
        async with Consumer(self._bootstrap) as consumer:
            partitions = await consumer.partitions_for(TABLE)
            await consumer.assign(partitions, start="earliest")
            count = await self._read_on(consumer, partitions, found)
            async with self._writing:
                count += await self._read_on(consumer, partitions, found)
                self._judge(
                    found, saw_all_tombstones=time.perf_counter() - began_s < self._delete_retention_s
                )
        return count

    async def _read_on(
        self, consumer: Consumer, partitions: list[TopicPartition], found: dict[bytes, bytes | None]
    ) -> int:
        ends, count = await consumer.end_offsets(partitions), 0
        self.ends = {each.partition: end for each, end in ends.items()}
        async for batch in consumer.batches(until=ends):
            count += len(batch)
            for key, value in zip(batch.keys, batch.values, strict=True):
                if value and (before := found.get(key)) and value <= before:
                    self.findings.append(f"{key!r} went back from {before!r} to {value!r}")
                found[key] = value
        return count

    def _judge(self, found: dict[bytes, bytes | None], *, saw_all_tombstones: bool) -> None:
        self.comparisons += 1
        if (offsets := sum(self.ends.values())) != self.updates:
            self.findings.append(
                f"{self.updates} updates take {offsets} offsets: some are lost or duplicated"
            )
        for key in self._values.keys() | found.keys():
            expected = self._values.get(key)
            if found.get(key) != expected and (expected is not None or saw_all_tombstones):
                self.findings.append(f"{key!r} is {found.get(key)!r}, and {expected!r} was written last")
