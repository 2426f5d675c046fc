"""A group whose members join, stop, come back, commit and let go late, while topics grow and hosts change.

After each step: nobody reads what another member with a valid epoch reads, no epoch goes back, nothing was
told that is not stored. When all is quiet each partition has a reader, fairly.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import Random

import pytest

from streamkeep_common.errors import NotEnoughReplicasError, StreamkeepError
from streamkeep_proto.v1.groups_pb2 import MemberResponse, PartitionOffset, TopicOffsets
from tests.simulator.clock import SimClock
from tests.simulator.simulation import Simulation, run_simulation
from tests.support.group_world import GROUP, GroupWorld, HandMember

STEPS = 150
SEEDS = range(40)
ACTIONS = [
    *("join", "disconnect", "back", "leave", "subscribe", "topic", "hold", "doubt", "host", "late_commit"),
    *("carry_out", "commit", "store") * 3,
]


class Chaos:
    """Members that answer late and out of step."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.world = GroupWorld(SimClock())
        self.world.on_told = self.told
        self.count = 0
        self.epochs: dict[str, int] = {}
        self.committed: dict[tuple[bytes, int], int] = {}
        self.positions: dict[tuple[str, bytes, int], int] = {}
        """How far each member is in each partition that it has or had."""

    def told(self, member: HandMember, response: MemberResponse) -> None:
        if response.HasField("assignment"):
            assert self.world.is_stored(member, response.assignment), "told before it was stored"
            epoch = response.assignment.member_epoch
            assert epoch >= self.epochs.get(member.member_id, 0), "an epoch went back"
            self.epochs[member.member_id] = epoch

    def check(self) -> None:
        """By what members read, not by what the host believes."""
        readers: dict[tuple[bytes, int], str] = {}
        for member in self.world.members.values():
            if not self.is_valid(member):
                continue
            for partition in member.owned:
                assert partition not in readers, (
                    f"{readers[partition]} and {member.member_id} read {partition}"
                )
                readers[partition] = member.member_id

    def is_valid(self, member: HandMember) -> bool:
        """The host, or the one before it, counts it as a member."""
        group = self.world.host.find(GROUP).store.groups.get(GROUP)
        return group is not None and member.member_id in group.members

    def step(self) -> None:
        members = [each for each in self.world.members.values() if not each.is_over]
        action = self.rng.choice(ACTIONS)
        member = self.rng.choice(members) if members else None
        if action == "join" and len(members) < 6:
            self.count += 1
            instance_id = self.rng.choice(["", "", "one", "two"])  # of a static member it takes the place
            self.world.member(f"m{self.count}", "flights", "delays", instance_id=instance_id).join()
        elif action == "back":
            away = [each for each in self.world.members.values() if each.is_over and self.is_valid(each)]
            if away:
                self.rng.choice(away).join()
        elif action == "topic":
            name = self.rng.choice(["flights", "delays"])
            known = self.world.image.topic(name)
            self.world.set_topic(
                name, min(12, (len(known.partitions) if known else 0) + self.rng.randint(1, 3))
            )
        elif action == "late_commit":  # of somebody who may be out for long
            had = [each for each in self.world.members.values() if each.owned]
            if had:
                late = self.rng.choice(had)
                self.commit(late, self.rng.choice(late.owned))
        elif action == "hold":
            self.world.log.is_held = True
        elif action == "store":
            self.world.log.is_held = False
            self.world.log.store()
        elif action == "doubt" and self.world.log.is_held:
            self.world.log.fail(NotEnoughReplicasError("one is away"))
        elif action == "host":
            self.world.lose_host()
            if self.rng.random() < 0.5:
                self.world.log.compact()
            self.world.log.is_held = False
            self.world.take_over()
        elif member is not None:
            self.act(member, action)

    def act(self, member: HandMember, action: str) -> None:
        if action == "carry_out":
            self.take_over_places(member)
            member.carry_out()
        elif action == "disconnect":
            member.disconnect()
        elif action == "subscribe":  # to the same, said in another way
            member.request.subscription.topics.reverse()
            member.consumers.subscribe(GROUP, member.member_id, member.request.subscription)
        elif action == "leave":
            member.leave()
            member.owned = []
        elif action == "commit" and member.owned:
            self.commit(member, self.rng.choice(member.owned))

    def take_over_places(self, member: HandMember) -> None:
        """What is new to a member it reads from where the group is."""
        for topic in member.assignment.topics if member.assignment is not None else ():
            for number, offset in zip(topic.partitions, topic.committed_offsets, strict=True):
                if (topic.topic_id, number) not in member.owned:
                    self.positions[member.member_id, topic.topic_id, number] = max(0, offset)

    def commit(self, member: HandMember, partition: tuple[bytes, int]) -> None:
        """How far it is, though others may be further by now."""
        topic_id, number = partition
        offset = self.positions[member.member_id, topic_id, number] + self.rng.randint(0, 3)
        self.positions[member.member_id, topic_id, number] = offset

        def done(failures: object) -> None:
            if not failures:
                assert offset >= self.committed.get(partition, 0), "a committed offset went back"
                self.committed[partition] = offset

        self.world.commit(
            [TopicOffsets(topic_id=topic_id, partitions=[PartitionOffset(partition=number, offset=offset)])],
            done,
            member_id=member.member_id,
            member_epoch=member.epoch,
        )

    def check_offsets(self) -> None:
        group = self.world.host.find(GROUP).store.groups.get(GROUP)
        for partition, offset in self.committed.items():
            assert group is not None
            assert group.offsets[partition].offset >= offset, "a committed offset went back"


async def play(simulation: Simulation) -> None:
    chaos = Chaos(simulation.rng("chaos"))
    chaos.world.set_topic("flights", 3)
    for _ in range(STEPS):
        with suppress(StreamkeepError):  # it was refused, as a real member would hear
            chaos.step()
        chaos.check()
        if chaos.rng.random() < 0.3:
            await asyncio.sleep(chaos.rng.choice([0.0, 0.01, 0.06, 0.4]))
            chaos.check()
            await chaos.world.host.tick()
    await settle(chaos)


async def settle(chaos: Chaos) -> None:
    """The weather is fine: all members that there are carry out what they hear."""
    world = chaos.world
    world.log.is_held = False
    world.log.store()
    for _ in range(20):
        for member in world.members.values():
            if not member.is_over and chaos.is_valid(member):
                member.beat()
                chaos.take_over_places(member)
                member.carry_out()
        chaos.check()
        await asyncio.sleep(1.0)
        await world.host.tick()
    chaos.check_offsets()
    members = [each for each in world.members.values() if not each.is_over and chaos.is_valid(each)]
    if members:
        total = sum(len(topic.partitions) for topic in world.image.topics.values())
        loads = [len(member.owned) for member in members]
        assert sum(loads) == total
        assert max(loads) - min(loads) <= 1
        assert world.group().is_stable


@pytest.mark.parametrize("seed", SEEDS)
def test_a_group_in_chaos_reads_each_partition_once_and_ends_balanced(seed: int) -> None:
    run_simulation(seed, play)
