"""One seed: generated programs share a group, fail and restart. Then a sound program reads what is left."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from unittest.mock import patch

from streamkeep import Admin, Consumer, Producer
from streamkeep.errors import (
    PartitionNotOwnedError,
    RecordDecodeError,
    TransactionOutcomeUnknownError,
    UnknownMemberError,
)
from streamkeep_common import topics
from streamkeep_coordinator.metadata import internal_topics
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.programs.ledger import Ledger
from tests.simulator.programs.plan import (
    AT_AWAITS,
    CLOSES,
    FAULTS,
    PLAIN_COMMITS,
    READS,
    TRANSACTIONAL_COMMITS,
    Plan,
)
from tests.simulator.programs.program import GROUP, INPUT, OUTPUT, PARTITIONS, Program
from tests.simulator.seed_run import Result, run_story, until
from tests.simulator.whole_cluster import WholeCluster

MEMBERS = ("member-1", "member-2")
RUNS = 3
"""Programs that each member runs, one after the other."""
WRITES = 10

REQUIRED = (
    *(f"fault {each}" for each in FAULTS),
    *(f"failed reading {each}" for each in READS),
    *(f"failed committing {each}" for each in (*PLAIN_COMMITS, *TRANSACTIONAL_COMMITS)),
    *(f"failed closing {each}" for each in CLOSES),
    *(f"{fault} in {phase}" for fault in AT_AWAITS for phase in ("read", "work", "commit")),
    *(f"transaction timed out in {phase}" for phase in ("begin", "work", "commit")),
    "ended by RecordDecodeError",
    "transaction aborted early",
    "transaction committed",
    "revoked at close",
    "revoked in a rebalance",
    "start earliest",
    "start latest",
)
"""Over a hundred seeds none of these may be zero."""

EXPECTED_ENDS = (
    LookupError,
    KeyboardInterrupt,
    SystemExit,
    TimeoutError,
    asyncio.CancelledError,
    RecordDecodeError,
    TransactionOutcomeUnknownError,
    PartitionNotOwnedError,
    UnknownMemberError,
)
"""Any other exception that ends a program fails the seed."""


class ProgramsWorld:
    """The cluster is healthy throughout: only the programs fail."""

    def __init__(self, simulation):
        self.note = simulation.note
        self.rng = simulation.rng("programs")
        self.start = self.rng.choice(("earliest", "earliest", "latest"))
        self.ledger = Ledger()
        self._is_transactional = self.rng.random() < 0.4
        self._simulation = simulation
        self._cluster = WholeCluster(simulation)
        self._surprises = []

    async def play(self):
        await self._cluster.start()
        async with self._cluster.client() as self._client:
            for topic, partitions in ((INPUT, PARTITIONS), (OUTPUT, 1)):
                await Admin(self._client).create_topic(topic, partitions=partitions)
            async with Consumer(self._client, group=GROUP) as bystander:
                if self.start == "latest":  # Until a commit, the start lasts only while there is a member.
                    await bystander.subscribe(OUTPUT)
                await self._begin()
                await asyncio.gather(self._write(WRITES), *map(self._supervise, MEMBERS))
                await self._finish()
        assert not self._cluster.failures, self._cluster.failures

    def note_fault(self, name, plan):
        self.note(f"fault {plan.fault}", name)
        for kind in (f"reading {plan.reads}", f"committing {plan.commits}", f"closing {plan.closes}"):
            self.note(f"failed {kind}")

    def ended_by(self, error):
        self.note(f"ended by {type(error).__name__}")
        if type(error) not in EXPECTED_ENDS:
            self._surprises.append(error)

    async def _begin(self):
        """With "latest", the group starts where its first member does, which never commits."""
        self.note(f"start {self.start}")
        await self._write(PARTITIONS)
        if self.start == "latest":
            self.ledger.due.clear()
            async with Consumer(self._client, group=GROUP, start="latest", idle_timeout_ms=1) as first:
                await first.subscribe(INPUT)
                assert await first.next_batches() == []
                await until(lambda: len(first.assignment()) == PARTITIONS, 5, "it has all partitions")
                await self._write(PARTITIONS)

    async def _write(self, batches):
        async with Producer(self._client) as producer:
            for _ in range(batches):
                values = [self.rng.randbytes(8) for _ in range(self.rng.randint(1, 5))]
                partition = self.rng.randrange(PARTITIONS)
                deliveries = await producer.send_many(INPUT, values, partition=partition)
                await deliveries
                self.ledger.due.update((partition, each.result().offset) for each in deliveries)
                await asyncio.sleep(self.rng.uniform(0, 0.1))

    async def _supervise(self, name):
        for _ in range(RUNS):
            await asyncio.sleep(self.rng.uniform(0, 0.2))
            await self._run(name, Plan.draw(self.rng, is_transactional=self._is_transactional))
            if not self._is_transactional:
                self.ledger.check_committed(await self._committed())

    async def _run(self, name, plan):
        self.note("program", f"{name}: {plan}")
        machine, ended = self._simulation.machine(name), asyncio.Event()

        def kill():
            ended.set()
            machine.kill()

        async def main():
            try:
                async with self._cluster.client(machine) as client:
                    await Program(self, name, plan, client, kill).run()
            except BaseException as error:
                self.ended_by(error)
            ended.set()

        machine.spawn(main())
        await ended.wait()
        if self._surprises:
            raise AssertionError(f"a program raised {self._surprises[0]!r}") from self._surprises[0]

    async def _finish(self):
        commits = "named at begin" if self._is_transactional else "each step"
        if self._is_transactional:
            for name in MEMBERS:  # This aborts what a killed program has left open.
                async with Producer(self._client, transactional_id=name):
                    pass
        ends = {partition: offset + 1 for partition, offset in sorted(self.ledger.due)}
        for _ in range(5):  # A killed member keeps its partitions for a moment.
            await self._run(MEMBERS[0], Plan("next_batches", commits))
            committed = await self._committed()
            if ends.items() <= committed.items():
                break
        if self._is_transactional:
            self.ledger.check_output(await self._output())
        self.ledger.check_committed(committed)
        self.ledger.check_complete()

    async def _committed(self):
        async with Consumer(self._client, group=GROUP) as observer:
            found = await observer.committed((INPUT, number) for number in range(PARTITIONS))
        return {each.partition: committed.offset for each, committed in found.items() if committed}

    async def _output(self):
        async with Consumer(self._client) as reader:
            await reader.assign([(OUTPUT, 0)])
            records = reader.records(until=await reader.end_offsets([(OUTPUT, 0)]))
            return [tuple(map(int, record.value.split())) async for record in records]


async def story(simulation):
    await ProgramsWorld(simulation).play()
    return Result.of(simulation)


@contextmanager
def shortened():
    with (
        few_offsets_partitions(),
        patch.object(topics, "TRANSACTIONS_PARTITIONS", 1),
        patch.object(internal_topics, "TRANSACTIONS_PARTITIONS", 1),
    ):
        yield


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=shortened(), keep_trace=keep_trace)
