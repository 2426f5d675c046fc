"""The demo's workload: a producer that kills a broker halfway through, and a group that gains a member."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from itertools import pairwise

from streamctl.commands.demo.flights import Departures
from streamctl.ui.progress import progress_bar
from streamkeep import Admin, Client, Consumer, Deliveries, Producer, TopicPartition
from streamkeep_common.progress import ProgressDeadline
from streamkeep_common.seams import Clock
from streamkeep_common.seams.real.clock import RealClock

CHUNK_RECORDS = 250
CHUNK_EVERY_S = 0.02
"""The interval between two chunks of flight records.

Sending all flights then takes about two seconds, which leaves time to kill a broker.
"""

GROUP = "departures"

FIRST_MEMBERS = 2

STALL_S = 15.0
"""How long the demo waits for the next record to be consumed before it treats the rest as missing."""

POLL_S = 0.02


@dataclass(slots=True)
class BrokerKill:
    """The broker that the demo killed, and the timings that show how long writes stalled as a result.

    `killed_s` and `acknowledged_s` are the monotonic times of the kill and of each write acknowledgement.
    """

    broker: int
    led_partitions: int
    killed_s: float
    sent_before: int = 0
    acknowledged_s: list[float] = field(default_factory=list)

    @property
    def stall_s(self) -> float:
        """The longest gap between acknowledgements after the kill."""
        times = [self.killed_s, *(each for each in self.acknowledged_s if each > self.killed_s)]
        return max(after - before for before, after in pairwise(times))


async def stream(
    client: Client, topic: str, departures: Departures, *, kill: Callable[[int], None], clock: Clock
) -> BrokerKill:
    """Send all departures at a steady pace, kill a leader halfway, and wait for all acknowledgements."""
    total = len(departures.values)
    acknowledged_s: list[float] = []
    broker_kill: BrokerKill | None = None
    with progress_bar("sent", total, "departures") as advance:

        async def acknowledged(deliveries: Deliveries) -> None:
            await deliveries
            acknowledged_s.append(clock.monotonic())
            advance(len(deliveries))

        async with Producer(client) as producer, asyncio.TaskGroup() as group:
            for start in range(0, total, CHUNK_RECORDS):
                if broker_kill is None and start >= total // 2:
                    broker_kill = await _kill_a_leader(Admin(client), topic, kill, clock)
                    broker_kill.sent_before, broker_kill.acknowledged_s = start, acknowledged_s
                chunk = slice(start, start + CHUNK_RECORDS)
                deliveries = await producer.send_many(
                    topic, departures.values[chunk], keys=departures.keys[chunk]
                )
                group.create_task(acknowledged(deliveries))
                await clock.sleep(CHUNK_EVERY_S)
    assert broker_kill is not None, "the loop always passes the halfway point"
    return broker_kill


async def _kill_a_leader(admin: Admin, topic: str, kill: Callable[[int], None], clock: Clock) -> BrokerKill:
    """Kill the leader of the first partition."""
    leaders = [partition.leader for partition in (await admin.describe_topic(topic)).partitions]
    broker_kill = BrokerKill(leaders[0], leaders.count(leaders[0]), clock.monotonic())
    kill(broker_kill.broker)
    return broker_kill


class Readers:
    """Runs the members of the demo's consumer group, and collects the records that they read."""

    def __init__(self, client: Client, topic: str, *, clock: Clock) -> None:
        self.values: dict[tuple[int, int], bytes | None] = {}
        """The values read, by partition and offset."""
        self.read_again = 0
        """The number of records delivered twice, because a member lost a partition before committing."""
        self.first_record_s: float | None = None
        """How long the newest group member had to wait for its first record."""
        self._client = client
        self._topic = topic
        self._clock = clock

    @asynccontextmanager
    async def reading(self, *, another_after: int) -> AsyncIterator[None]:
        """Run two members until the block ends, and add a third after `another_after` records."""
        async with asyncio.TaskGroup() as members:
            tasks = [members.create_task(self._read()) for _ in range(FIRST_MEMBERS)]
            tasks.append(members.create_task(self._join(another_after)))
            try:
                yield
            finally:
                for task in tasks:
                    task.cancel()

    async def wait_for(self, count: int) -> None:
        """Wait until `count` records have been read, or no more arrive."""
        deadline = ProgressDeadline(STALL_S, RealClock())
        while len(self.values) < count and not deadline.has_passed:
            deadline.observe("values", len(self.values))
            await self._clock.sleep(POLL_S)

    async def _join(self, after: int) -> None:
        while len(self.values) < after:
            await self._clock.sleep(POLL_S)
        joins_s = self._clock.monotonic()

        def first() -> None:
            if self.first_record_s is None:
                self.first_record_s = self._clock.monotonic() - joins_s

        await self._read(first)

    async def _read(self, on_batch: Callable[[], None] = lambda: None) -> None:
        async with Consumer(self._client, group=GROUP) as consumer:

            async def commit(_partitions: list[TopicPartition]) -> None:
                await consumer.commit()

            await consumer.subscribe(self._topic, on_revoked=commit)
            with suppress(asyncio.CancelledError):
                async for batch in consumer.batches():
                    on_batch()
                    before = len(self.values)
                    positions = ((batch.partition, offset) for offset in batch.offsets)
                    self.values |= zip(positions, batch.values, strict=True)
                    self.read_again += before + len(batch) - len(self.values)
