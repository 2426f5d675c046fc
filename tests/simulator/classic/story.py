"""One seed: a classic group under the faults of the `groups` world, and then a failover of its host alone."""

import asyncio

from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from streamkeep_proto.v1.group_records_pb2 import CLASSIC_STABLE
from tests.simulator.classic.ledger import NO_REBALANCE, ClassicLedger
from tests.simulator.classic.members import KAFKA_PORT, SESSION_TIMEOUT_MS, ClassicMemberHost
from tests.simulator.faults import note
from tests.simulator.groups import faults as groups
from tests.simulator.groups.members import GROUP
from tests.simulator.groups.story import shortened
from tests.simulator.groups.world import TOPIC, GroupsWorld
from tests.simulator.replication.counting import counting
from tests.simulator.replication.recovery import recover
from tests.simulator.replication.watching import Watch
from tests.simulator.replication.world import ReplicationWorld
from tests.simulator.seed_run import Result, run_story, trouble, until
from tests.simulator.violation import require

MEMBERS = 4
STATIC_ODDS = 0.4
SESSION_TIMEOUT_S = SESSION_TIMEOUT_MS / 1000

REQUIRED = (
    "assigned",
    "commit NONE",
    "commit UNKNOWN_MEMBER_ID",
    "commit NOT_COORDINATOR",
    "commit COORDINATOR_NOT_AVAILABLE",
    "offset fetched",
    "leader replaced without a rebalance",
    "compacted",
    "member killed",
    "member stopped",
    "member cut off",
    "group host killed",
)
"""The events that the default seeds of `make sim` must include."""


class ClassicWorld(GroupsWorld):
    """The `groups` world with Kafka listeners, and with Kafka's consumers as its members."""

    def __init__(self, simulation, watch):
        super().__init__(simulation, watch)
        self.ledger = ClassicLedger()
        rng, brokers = simulation.rng("classic members"), [each.name for each in self.brokers.values()]
        self.members = [
            ClassicMemberHost(
                simulation,
                f"member-{number}",
                brokers,
                [TOPIC.name],
                self.ledger,
                guard=self.judge.guard,
                instance_id=f"instance-{number}" if rng.random() < STATIC_ODDS else "",
            )
            for number in range(1, MEMBERS + 1)
        ]

    def _settings_of(self, number):
        listener = {
            "listeners.kafka.listen": f"broker-{number}:{KAFKA_PORT}",
            "listeners.kafka.protocol": "kafka",
        }
        return super()._settings_of(number) | listener

    def read_checks(self):
        return ReplicationWorld.read_checks(self)

    def is_stable_with(self, members):
        return self.stable_generation(members) is not None

    def stable_generation(self, members=MEMBERS):
        """Return the generation if all members are in it and every partition has an owner, or else None."""
        group = self.find_group()
        if group is None or group.record.classic.state != CLASSIC_STABLE or group.member_count != members:
            return None
        is_owned = all((group.epoch, each) in self.ledger.owners for each in range(TOPIC.partitions))
        return group.epoch if is_owned else None

    async def settle(self):
        """Wait until a generation has outlasted the sessions of dead members, and return it."""
        for _ in range(5):
            await until(self.stable_generation, 60, "the group is stable")
            generation = self.stable_generation()
            await asyncio.sleep(SESSION_TIMEOUT_S * 1.5)
            if generation == self.stable_generation():
                return generation
        raise AssertionError("the group keeps rebalancing")

    async def fail_over(self, rng):
        generation = await self.settle()
        partition = self.judge.metadata.image.topic(OFFSETS_TOPIC).partitions[partition_of_group(GROUP)]
        host = self.brokers[partition.leader]
        if rng.random() < 0.7:
            host.kill()
        else:
            await host.shut_down()
        await asyncio.sleep(SESSION_TIMEOUT_S * 2)
        after = self.stable_generation()
        require(after == generation, NO_REBALANCE, f"generation {generation} has become {after}")


async def leave_and_rejoin(world, rng):
    if member := world.pick_member(rng):
        note(world, "member leaves", member.name)
        member.wants_to_leave = True


FAULTS = groups.FAULTS | {leave_and_rejoin: 25, groups.kill_member: 15}
"""With many more rebalances than the faults of the cluster would cause."""


async def story(simulation, watch):
    world = ClassicWorld(simulation, watch)
    with counting(world):
        await world.begin()
        await trouble(world, FAULTS, simulation.rng("faults"))
        simulation.note("healed")
        world.heal()
        await recover(world)
        await world.check_idle_state()
        await world.fail_over(simulation.rng("failover"))
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    watch = Watch()
    return run_story(
        seed, lambda simulation: story(simulation, watch), shortened=shortened(watch), keep_trace=keep_trace
    )
