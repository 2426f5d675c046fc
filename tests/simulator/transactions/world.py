"""The world of groups with a compacted topic, and transactional programs on machines of their own."""

from collections import deque
from contextlib import suppress
from dataclasses import replace
from functools import partial

from google.protobuf.message import DecodeError

from streamkeep import Client, Producer
from streamkeep_common.methods import ADD_TO_TRANSACTION, END_TRANSACTION, STAGE_OFFSETS, WRITE_MARKERS
from tests.simulator.groups.world import TOPIC, GroupsWorld
from tests.simulator.replication.world import ANY_TIME, COMPACTED, RACKS, Topic
from tests.simulator.victim import wake
from tests.support.transaction_history.ledger import BALANCES
from tests.support.transaction_history.workload import ALL_PARTITIONS, PARTITIONS, PROGRAMS, Program, Workload

TOPICS = (replace(TOPIC, partitions=2), Topic("table", 1, 3, COMPACTED))
ROLLING = {**ANY_TIME, "segment_bytes": "4096"}
"""So that recovery needs the aborted transactions of many snapshots."""


class ProgramHost:
    """Where one transactional program runs. It meets the same faults as a member of the group."""

    def __init__(self, world, name, work):
        self.name, self.machine = name, None
        self._world, self._work = world, work
        self._rng = world.simulation.rng(f"{name}/choices")

    @property
    def is_up(self):
        return self.machine is not None

    def start(self):
        self.machine = self._world.simulation.machine(self.name)
        self._world.run_on(self.machine, self._run)

    def kill(self):
        self.machine.kill()
        self.machine = None

    def mend(self):
        wake(self.machine) if self.is_up else self.start()

    async def _run(self, client):
        await self._work(Program(self._world.workload, client, self.name, self._rng, self._die_in))

    def _die_in(self, seconds):
        self._world.fabric.later(seconds, partial(self._restart, self.machine))

    def _restart(self, machine):
        if self.machine is machine:
            self.kill()
            self.start()


class TransactionsWorld(GroupsWorld):
    """See the module."""

    def __init__(self, simulation, watch):
        super().__init__(simulation, watch, TOPICS)
        self.workload = Workload(simulation.note, pause_s=5.0)
        self.members += [ProgramHost(self, name, work) for name, work in PROGRAMS.items()]
        self.requests = deque(maxlen=24)
        """The latest requests about transactions, for a network that delivers them again."""
        self.straggler = simulation.machine("straggler")
        for method in (ADD_TO_TRANSACTION, END_TRANSACTION, STAGE_OFFSETS, WRITE_MARKERS):
            self.fabric.taps[method.path] = partial(self._overhear, method)

    def _overhear(self, method, source, target, data):
        """A tap sees answers too. Those that parse as a request are refused when they are sent as one."""
        if source != "straggler" and target.startswith("broker") and data:
            with suppress(DecodeError):
                self.requests.append((target, method, method.request_type.FromString(data)))

    async def begin(self):
        await super().begin()
        rack = self.rng.choice(("", RACKS[1]))
        self.run_on(
            self.simulation.machine("auditor"), partial(self.workload.read, name="auditor", rack=rack)
        )

    async def add_idle_state(self):
        await super().add_idle_state()
        await self.as_operator(self.idle.add_transactional_ids())

    async def _create_topics(self):
        await super()._create_topics()
        for name, partitions in PARTITIONS.items():
            settings = COMPACTED if name == BALANCES else ROLLING
            await self.admin.create_topic(
                name, partitions=partitions, replication_factor=3, settings=settings
            )

    def ask_for_service(self):
        """Two transactions over all partitions. They are aborted, so that the ledger need not know them."""

        async def transact():
            async with Producer(self._client, transactional_id="pulse") as producer:
                for _ in range(2):  # The second has to wait for the markers of the first.
                    async with producer.transaction() as transaction:
                        for topic, number in ALL_PARTITIONS:
                            await transaction.send_and_wait(topic, b"pulse", key=b"pulse", partition=number)
                        await transaction.abort()

        unserved, asked = super().ask_for_service(), self._operator_machine.spawn(transact())
        return lambda: unserved() + ([] if asked.done() and not asked.result() else ["a transaction waits"])

    def run_on(self, machine, work):
        """Start `work(client)`. Whatever it raises ends the simulation."""

        async def run():
            seams = {"network": machine.network, "clock": machine.clock, "rng": machine.rng}
            async with Client(self.coordinator_addresses, **seams) as client:
                await work(client)

        self.judge.guard(machine.spawn(run()))

    async def finish(self):
        await self._operator_machine.spawn(self.workload.finish(self._client, self.admin, within_s=60))
