"""The world of replication, with a group whose members read all that is written."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace

from streamkeep import Admin, TopicPartition
from streamkeep.errors import StreamkeepError, UnknownGroupError
from streamkeep_broker.groups.group import Group
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.simulator.groups.idle import IdleState
from tests.simulator.groups.ledger import GroupLedger
from tests.simulator.groups.members import GROUP, MemberHost
from tests.simulator.replication.watching import Watch
from tests.simulator.replication.world import ANY_TIME, Plan, ReadCheck, ReplicationWorld, Topic
from tests.simulator.simulation import Simulation
from tests.simulator.violation import require

FRESH_OFFSETS = "fetched offsets include every commit that was acknowledged before"

MEMBERS = 3
STATIC_ODDS = 0.3
TOPIC = Topic("flights", 4, 3, ANY_TIME)
"""One is enough, and others would take their time."""


class GroupsWorld(ReplicationWorld):
    """See the module."""

    def __init__(self, simulation: Simulation, watch: Watch, topics: tuple[Topic, ...] = (TOPIC,)) -> None:
        plan = replace(Plan.draw(simulation), brokers=3, topics=topics, compaction_check_ms=2_000)
        super().__init__(simulation, watch, plan)
        self.ledger = GroupLedger(self.find_group, lambda name: self.judge.metadata.image.topic_ids[name])
        self.idle = IdleState(self._client, self.admin, TopicPartition(TOPIC.name, 0))
        rng = simulation.rng("members")
        self.members = [
            MemberHost(
                simulation,
                f"member-{number}",
                self.coordinator_addresses,
                [TOPIC.name],
                self.ledger,
                guard=self.judge.guard,
                instance_id=f"instance-{number}" if rng.random() < STATIC_ODDS else "",
            )
            for number in range(1, MEMBERS + 1)
        ]

    async def begin(self) -> None:
        await super().begin()
        for member in self.members:
            member.start()
        await self.add_idle_state()

    async def add_idle_state(self) -> None:
        await self.as_operator(self.idle.add_groups())

    async def check_idle_state(self) -> None:
        await self._operator_machine.spawn(self.idle.check())

    def ask_for_service(self) -> Callable[[], list[str]]:
        unserved = super().ask_for_service()
        ends = {each: self.history(each).committed_end for each in self.ledgers if each.topic == TOPIC.name}
        asked = self._operator_machine.spawn(self.admin.list_group_offsets([GROUP]))
        return lambda: [
            *unserved(),
            *(
                f"the group has not read {each}"
                for each, end in ends.items()
                if self.ledger.read_to.get(each, 0) < end
            ),
            *(
                []
                if asked.done() and asked.result().values_or_raise()
                else ["the group's host does not answer"]
            ),
        ]

    def read_checks(self) -> list[ReadCheck]:
        return [*super().read_checks(), self._check_committed]

    async def _check_committed(self, admin: Admin) -> None:
        acknowledged = dict(self.ledger.committed)
        try:
            found = (await admin.list_group_offsets([GROUP])).values_or_raise()[GROUP]
        except UnknownGroupError:
            found = {}
        except StreamkeepError:
            return
        self.simulation.note("committed offsets read")
        for partition, offset in acknowledged.items():
            fetched = found[partition].offset if partition in found else -1
            require(fetched >= offset, FRESH_OFFSETS, f"{partition} is at {fetched}, committed: {offset}")

    def pick_leader(self, rng: random.Random) -> int:
        """Mostly the group's host."""
        topic = self.judge.metadata.image.topic(OFFSETS_TOPIC)
        if topic is None or rng.random() < 0.4:
            return super().pick_leader(rng)
        return topic.partitions[partition_of_group(GROUP)].leader

    def heal(self) -> None:
        super().heal()
        for member in self.members:
            member.mend()

    def names(self) -> list[str]:
        return [*super().names(), *(member.name for member in self.members)]

    def pick_member(self, rng: random.Random) -> MemberHost | None:
        free = [each for each in self.members if each.is_up and each.name not in self.busy]
        return rng.choice(free) if free else None

    def find_group(self) -> Group | None:
        """As its current host has it, if that has read everything. A deposed one can be far behind."""
        number, topic = partition_of_group(GROUP), self.judge.metadata.image.topic(OFFSETS_TOPIC)
        for host in [each.broker._services.hosts.groups for each in self.brokers.values() if each.broker]:
            shard = host._shards.get(number)
            if shard is not None and shard.store._log.leader_epoch >= topic.partitions[number].leader_epoch:
                return None if number in host._loading else shard.store.groups.get(GROUP)
        return None

    def is_stable_with(self, members: int) -> bool:
        group = self.find_group()
        return group is not None and group.is_stable and group.member_count == members

    def lag(self) -> list[str]:
        """Partitions of which not all is read and committed, or that nobody has."""
        group = self.find_group()
        if group is None:
            return ["nobody hosts the group"]
        read = [partition for partition in self.ledgers if partition.topic == TOPIC.name]
        return [each for partition in read if (each := self._lag(group, partition))]

    def _lag(self, group: Group, partition: TopicPartition) -> str:
        image = self.partition_image(partition)
        key = (image.topic_id, image.partition)
        end = self.history(partition).committed_end
        read = self.ledger.read_to.get(partition, 0)
        if read < end or key not in group.holders or not group.is_stable:
            return f"{partition} is read to {read} of {end} by {group.holders.get(key)}"
        return ""
