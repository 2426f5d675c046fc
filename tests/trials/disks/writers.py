"""Programs that write through every fault, and remember what they were told."""

import asyncio
import itertools
from collections import defaultdict
from contextlib import suppress

from streamkeep import Consumer, Producer, StreamkeepError
from streamkeep.producer.producer import close_quietly

SMALL, LARGE, TRANSFERS, TABLE = "small", "large", "transfers", "table"
TOPICS = {
    SMALL: {"segment_bytes": "256KiB"},
    LARGE: {"segment_bytes": "4MiB"},
    TRANSFERS: {"segment_bytes": "256KiB"},
    TABLE: {"cleanup_policy": "compact", "segment_bytes": "64KiB", "max_compaction_lag_ms": "2s"},
}
PARTITIONS = 2
KEYS = 20
LARGE_BYTES = 80_000
"""Too large for the journal."""
PATIENCE_MS = 120_000
"""A producer retries across a restart, so the next broker process is asked about the last one's records."""


class Writers:
    def __init__(self, bootstrap, rng):
        self._bootstrap, self._rng = bootstrap, rng
        self._stored = defaultdict(dict)
        """The acknowledged values of each topic, by partition and offset."""
        self._committed, self._aborted = set(), set()
        self._versions = {}

    @property
    def counts(self):
        """How far each writer has come."""
        versions = max(self._versions.values(), default=0)
        return len(self._stored[SMALL]), len(self._stored[LARGE]), len(self._committed), versions

    def work(self):
        return (
            self._append(SMALL, 50, 0.005),
            self._append(LARGE, LARGE_BYTES, 0.1),
            self._transfer(),
            self._update(),
        )

    async def _producers(self, write, **options):
        """Call `write` with a producer and a rising number for ever. An error replaces the producer."""
        numbers = itertools.count(1)
        while True:
            producer = Producer(self._bootstrap, delivery_timeout_ms=PATIENCE_MS, **options)
            try:
                with suppress(StreamkeepError):
                    await producer.start()
                    while True:
                        await write(producer, next(numbers))
            finally:
                with suppress(StreamkeepError):
                    await close_quietly(producer, timeout_ms=0)
            await asyncio.sleep(0.2)

    async def _append(self, topic, size, pause_s):
        async def write(producer, number):
            value, partition = self._rng.randbytes(size), number % PARTITIONS
            stored = await producer.send_and_wait(topic, value, partition=partition)
            self._stored[topic][partition, stored.offset] = value
            await asyncio.sleep(pause_s)

        await self._producers(write)

    async def _transfer(self):
        async def write(producer, number):
            transaction = await producer.begin_transaction()
            for partition in range(PARTITIONS):
                await producer.send_and_wait(TRANSFERS, b"%d" % number, partition=partition)
            if self._rng.random() < 0.2:
                self._aborted.add(number)
                await transaction.abort()
            else:
                await transaction.commit()
                self._committed.add(number)
            await asyncio.sleep(0.02)

        await self._producers(write, transactional_id="transfers")

    async def _update(self):
        async def write(producer, number):
            key = b"%d" % self._rng.randrange(KEYS)
            await producer.send_and_wait(TABLE, b"%0500d" % number, key=key)
            self._versions[key] = number
            await asyncio.sleep(0.01)

        await self._producers(write)

    async def broken_promises(self, topics):
        """Read these topics, and return what contradicts the acknowledgements so far."""
        stored = {topic: dict(values) for topic, values in self._stored.items()}
        committed, versions, found = set(self._committed), dict(self._versions), []
        for topic in (each for each in (SMALL, LARGE) if each in topics):
            read = {(each.partition, each.offset): each.value for each in await self._read(topic)}
            if lost := [place for place, value in stored[topic].items() if read.get(place) != value]:
                found.append(f"{len(lost)} records of {topic} are lost or changed, such as {lost[0]}")
            if len(set(read.values())) < len(read):
                found.append(f"{topic} repeats records")
        if TABLE in topics:
            read = {each.key: int(each.value) for each in await self._read(TABLE)}
            if old := [key for key, version in versions.items() if read.get(key, 0) < version]:
                found.append(f"{len(old)} keys of {TABLE} have gone back to older values")
        if TRANSFERS in topics:
            found += await self._broken_transfers(committed)
        return found

    async def _broken_transfers(self, committed):
        """A commit is acknowledged before its markers are written, so the latest ones may need a moment."""
        expected = {(partition, number) for number in committed for partition in range(PARTITIONS)}
        for _ in range(20):
            read = [(each.partition, int(each.value)) for each in await self._read(TRANSFERS)]
            if not (lost := expected.difference(read)):
                break
            await asyncio.sleep(0.5)
        wrong = {
            "committed records are lost": len(lost),
            "aborted records can be read": sum(number in self._aborted for _, number in read),
            "records are repeated": len(read) - len(set(read)),
        }
        return [f"{TRANSFERS}: {count} {what}" for what, count in wrong.items() if count]

    async def _read(self, topic):
        partitions = [(topic, number) for number in range(PARTITIONS)]
        async with Consumer(self._bootstrap, isolation="read_committed") as consumer:
            await consumer.assign(dict.fromkeys(partitions, 0))
            return [each async for each in consumer.records(until=await consumer.end_offsets(partitions))]
