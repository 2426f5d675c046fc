"""What may go wrong with members, besides what may go wrong with the cluster."""

from __future__ import annotations

import asyncio
import random

from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.simulator.faults import note
from tests.simulator.groups.idle import misset_clock
from tests.simulator.groups.members import GROUP
from tests.simulator.groups.world import GroupsWorld
from tests.simulator.replication import faults
from tests.simulator.replication.stranded import strand_client


async def kill_member(world: GroupsWorld, rng: random.Random) -> None:
    """Another process comes in its place."""
    member = world.pick_member(rng)
    if member is None:
        return
    world.busy.add(member.name)
    note(world, "member killed", member.name)
    member.kill()
    await asyncio.sleep(rng.choice((0.0, rng.uniform(0.1, 1.0), rng.uniform(1.0, 15.0))))
    if not member.is_up:
        member.start()
    world.busy.discard(member.name)


async def stop_member(world: GroupsWorld, rng: random.Random) -> None:
    """SIGSTOP, and SIGCONT when others may have its partitions."""
    member = world.pick_member(rng)
    if member is None or member.machine is None:
        return
    world.busy.add(member.name)
    note(world, "member stopped", member.name)
    machine = member.machine
    machine.process.pause()
    await asyncio.sleep(rng.choice((rng.uniform(0.1, 2.0), rng.uniform(8.0, 16.0))))
    if member.machine is machine and machine.process.paused:
        machine.process.resume()
    world.busy.discard(member.name)


async def cut_member_off(world: GroupsWorld, rng: random.Random) -> None:
    """From the group's host, which others still reach; one way or both."""
    member = world.pick_member(rng)
    image = world.judge.metadata.image
    topic = image.topic(OFFSETS_TOPIC)
    leader = 0 if topic is None else topic.partitions[partition_of_group(GROUP)].leader
    if member is None or not leader:
        return
    host = world.brokers[leader].name
    note(world, "member cut off", f"{member.name} from {host}")
    links = rng.choice(
        ([(member.name, host)], [(host, member.name)], [(member.name, host), (host, member.name)])
    )
    await faults.cut(world, links, rng)


async def kill_host(world: GroupsWorld, rng: random.Random) -> None:
    """The group's."""
    topic = world.judge.metadata.image.topic(OFFSETS_TOPIC)
    leader = 0 if topic is None else topic.partitions[partition_of_group(GROUP)].leader
    if leader and world.brokers[leader].is_up and world.brokers[leader].name not in world.busy:
        note(world, "group host killed", world.brokers[leader].name)
        await faults._kill_all(world, [world.brokers[leader]], rng)


FAULTS = {fault: odds for fault, odds in faults.FAULTS.items() if fault is not faults.delete_records} | {
    kill_member: 6,
    stop_member: 5,
    cut_member_off: 5,
    kill_host: 4,
    strand_client: 7,
    misset_clock: 5,
}
"""Records that are deleted would be skipped, as they must."""
