"""A small, steady writer that remembers what was acknowledged, and looks for it afterwards."""

import asyncio
import time
from collections import Counter
from contextlib import asynccontextmanager

from streamkeep import Consumer, Producer, StreamkeepError

KEYS = 1_000


async def batches_of(bootstrap, topic):
    """Yield every committed batch that the topic has now."""
    async with Consumer(bootstrap) as consumer:
        partitions = await consumer.partitions_for(topic)
        await consumer.assign(partitions, start="earliest")
        async for batch in consumer.batches(until=await consumer.end_offsets(partitions)):
            yield batch


def value_of(number):
    return b"%09d " % number * 100


def number_of(value):
    number = int(value[:9])
    assert value == value_of(number), f"record {number} has changed"
    return number


class Writer:
    """Writes `burst` numbered records of 1,000 bytes, waits for them, and pauses."""

    def __init__(self, bootstrap, topic, *, burst, pause_s):
        self._bootstrap, self._topic, self._burst, self._pause_s = bootstrap, topic, burst, pause_s
        self._is_stopping = False
        self._sent = 0
        self.acknowledged = {}
        """The partition and offset of each number."""
        self.errors = Counter()
        self.longest_wait_s = 0.0

    @asynccontextmanager
    async def running(self):
        async with Producer(self._bootstrap) as producer, asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_writing(producer))
            yield self
            self._is_stopping = True

    async def _keep_writing(self, producer):
        while not self._is_stopping:
            began_s = time.perf_counter()
            for number, delivery in await self._send(producer):
                try:
                    place = await delivery
                    self.acknowledged[number] = place.partition, place.offset
                except StreamkeepError as error:
                    self.errors[type(error).__name__] += 1
            self.longest_wait_s = max(self.longest_wait_s, time.perf_counter() - began_s)
            await asyncio.sleep(self._pause_s)

    async def _send(self, producer):
        numbers = range(self._sent, self._sent + self._burst)
        self._sent = numbers.stop
        return [(n, await producer.send(self._topic, value_of(n), key=b"%d" % (n % KEYS))) for n in numbers]

    async def check(self, *, is_compacted=False):
        """Assert that each acknowledged record is stored once, at its offset. Return the stored numbers."""
        stored = {}
        async for batch in batches_of(self._bootstrap, self._topic):
            for offset, value in zip(batch.offsets, batch.values, strict=True):
                number = number_of(value)
                assert number not in stored, f"{self._topic} has record {number} twice"
                stored[number] = batch.topic_partition.partition, offset
        latest = {number % KEYS: number for number in sorted(stored)} if is_compacted else {}
        lost = [
            number
            for number, place in self.acknowledged.items()
            if stored.get(number) != place and number >= latest.get(number % KEYS, 0)
        ]
        assert self.acknowledged, f"nothing was written to {self._topic}"
        assert not lost, f"{self._topic} has lost {len(lost):,} acknowledged records, such as {lost[:5]}"
        return set(stored)

    def __str__(self):
        return (
            f"{self._topic}: {len(self.acknowledged):,} records acknowledged, "
            f"failed writes: {dict(self.errors) or 'none'}, longest wait {self.longest_wait_s:.1f} s"
        )
