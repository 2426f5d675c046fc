"""Members of a group: the shipping consumer on machines that are killed, stopped and cut off."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence

from streamkeep import Client, Consumer, TopicPartition
from streamkeep.errors import StreamkeepError
from tests.simulator.groups.ledger import GroupLedger
from tests.simulator.simulation import Machine, Simulation
from tests.simulator.victim import wake

GROUP = "readers"
COMMIT_ODDS = 0.4
SLOW_ODDS = 0.2
SLOW_S = 0.4
"""Some commits come after a while of work, or no fault would ever fall between reading and committing."""
RETRY_S = 0.2


class MemberHost:
    """Where one member runs. `guard` hears of what it finds wrong."""

    def __init__(
        self,
        simulation: Simulation,
        name: str,
        coordinators: Sequence[str],
        topics: Sequence[str],
        ledger: GroupLedger,
        *,
        guard: Callable[..., None],
        instance_id: str = "",
    ) -> None:
        self.name = name
        self.machine: Machine | None = None
        self._simulation = simulation
        self._coordinators = coordinators
        self._topics = topics
        self._ledger = ledger
        self._guard = guard
        self._instance_id = instance_id
        self._rng = simulation.rng(f"{name}/choices")

    @property
    def is_up(self) -> bool:
        return self.machine is not None

    def start(self) -> None:
        self.machine = self._simulation.machine(self.name)
        self._guard(self.machine.spawn(self._run(self.machine, self._rng)))

    def kill(self) -> None:
        """kill -9."""
        assert self.machine is not None
        self.machine.kill()
        self.machine = None

    def mend(self) -> None:
        if self.machine is None:
            self.start()
        else:
            wake(self.machine)

    async def _run(self, machine: Machine, rng: random.Random) -> None:
        client = Client(
            list(self._coordinators), network=machine.network, clock=machine.clock, rng=machine.rng
        )
        async with (
            client,
            Consumer(
                client, group=GROUP, client_id=self.name, instance_id=self._instance_id, reset="earliest"
            ) as consumer,
        ):

            async def assigned(partitions: list[TopicPartition]) -> None:
                for each in partitions:
                    self._ledger.begin(self.name, each, consumer.position(each))

            while True:
                try:
                    await consumer.subscribe(self._topics, on_assigned=assigned)
                    await self._read(consumer, rng)
                except StreamkeepError as error:
                    self._simulation.note("member refused", f"{self.name}: {type(error).__name__}")
                    await machine.clock.sleep(RETRY_S)

    async def _read(self, consumer: Consumer[bytes, bytes], rng: random.Random) -> None:
        async for batch in consumer.batches():
            partition = batch.topic_partition
            self._ledger.read(self.name, partition, batch.offsets)
            if rng.random() < COMMIT_ODDS:
                if rng.random() < SLOW_ODDS:
                    await asyncio.sleep(rng.uniform(0, SLOW_S))
                await self._commit(consumer, partition, batch.offsets[-1] + 1)

    async def _commit(self, consumer: Consumer[bytes, bytes], partition: TopicPartition, offset: int) -> None:
        try:
            await consumer.commit({partition: offset})
        except StreamkeepError as error:
            self._simulation.note(f"commit {type(error).__name__}", f"{self.name} {partition} {offset}")
        else:
            self._ledger.commit(partition, offset)
            self._simulation.note("committed", f"{self.name} {partition} {offset}")
