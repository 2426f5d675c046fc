"""Short stories of a group, each with a coincidence that random faults need dozens of seeds to produce."""

import asyncio

from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.simulator.groups.members import GROUP
from tests.simulator.groups.story import shortened
from tests.simulator.groups.world import GroupsWorld
from tests.simulator.replication.stranded import strand_client
from tests.simulator.replication.watching import Watch
from tests.simulator.seed_run import Result, run_story, until


def run_scene(seed, scene, world_type=GroupsWorld):
    """Only `scene` happens to a group that has become stable. Raises SeedFailedError."""

    async def tell(simulation):
        world = world_type(simulation, watch)
        await world.begin()
        await _until_stable(world, len(world.members))
        await scene(world)
        return Result.of(simulation)

    watch = Watch()
    return run_story(seed, tell, shortened=shortened(watch))


async def rebalance_around_a_deaf_member(world):
    """The only member releases nothing, because it does not hear of two rebalances in a row."""
    deaf, *others = world.members
    for each in others:
        each.kill()
    await _until_stable(world, 1)
    await asyncio.sleep(1.0)
    world.fabric.cut(_host(world).name, deaf.name)
    for each in others:
        each.start()
        await asyncio.sleep(2.0)


async def lose_a_host_without_followers(world):
    """The host takes commits that it cannot replicate, and then dies with the members."""
    await until(lambda: world.ledger.committed, 30, "a member has committed")
    host = _host(world)
    for each in world.brokers.values():
        if each is not host:
            world.fabric.cut_both(host.name, each.name)
    await asyncio.sleep(1.0)
    for each in (host, *world.members):
        each.kill()
    await until(lambda: _host(world) not in (host, None), 30, "the group has a new host")
    for check in world.read_checks():
        await world.as_operator(check(world.admin))


async def strand_a_client(world):
    await strand_client(world, world.simulation.rng("faults"))


async def wake_expired_members(world):
    """Members are paused until a later generation has begun without them."""
    _, *paused = world.members
    for each in paused:
        each.machine.process.pause()
    await _until_stable(world, 1)
    await asyncio.sleep(1.0)
    for each in paused:
        each.machine.process.resume()
    await _until_stable(world, len(world.members))


def _host(world):
    partition = world.judge.metadata.image.topic(OFFSETS_TOPIC).partitions[partition_of_group(GROUP)]
    return world.brokers.get(partition.leader)


async def _until_stable(world, members):
    await until(lambda: world.is_stable_with(members), 60, f"the group is stable with {members} members")
