"""Members of a consumer group who come and go, some without a word, and write down what they were handed."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterable

from streamkeep import Client, Consumer, TopicPartition
from streamkeep.errors import StreamkeepError
from tests.trials.replication.clients import PAUSE_S, TOPIC, Run, take
from tests.trials.replication.judge import Reading
from tests.trials.replication.places import Places

GROUP = "history"
LIFE_S = (2.0, 40.0)
MAX_PROCESSING_MS = 1_500
SESSION_TIMEOUTS_MS = (2_000, 4_000)
"""Each new host waits so long for members that have crashed, and here hosts change every few seconds."""
BUSY_ODDS = 0.003
BUSY_S = (0.5, 4.0)
"""Sometimes a program takes so long that its member has to leave."""
COMMIT_ODDS = 0.3
CRASH_ODDS = 0.5


class Member:
    """One after the other under one name."""

    def __init__(self, run: Run, places: Places, name: str, rng: random.Random) -> None:
        self.is_catching_up = False
        """The faults are over, and it reads without pauses."""
        self._run = run
        self._places = places
        self._name = name
        self._rng = rng
        self._lives = 0
        self._readings: dict[TopicPartition, Reading] = {}

    async def run(self) -> None:
        """Until it is cancelled."""
        while True:
            try:
                await self._one_life()
            except StreamkeepError as error:
                self._run.refusals[f"member: {type(error).__name__}"] += 1
                await asyncio.sleep(PAUSE_S)

    async def _one_life(self) -> None:
        self._lives += 1
        self._readings.clear()
        client = Client(self._run.bootstrap, rng=random.Random(self._rng.random()))
        consumer = Consumer(
            client,
            group=GROUP,
            client_id=self._name,
            max_processing_ms=MAX_PROCESSING_MS,
            session_timeout_ms=self._rng.choice(SESSION_TIMEOUTS_MS),
            commit_interval_ms=self._rng.choice((None, 200)),
        )
        async with client, consumer:
            try:
                async with asyncio.timeout(self._rng.uniform(*LIFE_S)):
                    await self._read(consumer)
            except TimeoutError:
                if self._rng.random() < CRASH_ODDS:
                    await client.close()  # the group's host does not hear that it leaves

    async def _read(self, consumer: Consumer[bytes, bytes]) -> None:
        async def revoked(partitions: list[TopicPartition]) -> None:
            await self._commit(consumer, partitions)

        await consumer.subscribe(TOPIC, on_assigned=self._begin, on_revoked=revoked, on_lost=self._end)
        async for batch in consumer.batches():
            reading = self._readings[batch.topic_partition]
            self._places.read(reading, batch.offsets)
            take(self._run, reading, batch)
            if self.is_catching_up:
                continue
            if self._rng.random() < BUSY_ODDS:
                await asyncio.sleep(self._rng.uniform(*BUSY_S))
            if self._rng.random() < COMMIT_ODDS:
                await self._commit(consumer, [batch.topic_partition])

    def _begin(self, partitions: list[TopicPartition]) -> None:
        for each in partitions:
            reading = self._readings[each] = Reading(f"{self._name}.{self._lives}", each.partition)
            self._run.readings.append(reading)

    def _end(self, partitions: list[TopicPartition]) -> None:
        for each in partitions:
            del self._readings[each]

    async def _commit(self, consumer: Consumer[bytes, bytes], partitions: Iterable[TopicPartition]) -> None:
        """How far it is in these."""
        readings = {each: self._readings[each] for each in partitions if self._readings[each].offsets}
        offsets = {each: reading.offsets[-1] + 1 for each, reading in readings.items()}
        might = {each: self._places.may_commit(reading) for each, reading in readings.items()}
        try:
            await consumer.commit(offsets)
        except StreamkeepError as error:
            self._run.refusals[f"commit: {type(error).__name__}"] += 1
            return
        for each, offset in offsets.items():
            self._places.committed(readings[each], offset, might=might[each])
