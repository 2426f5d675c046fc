"""What may go wrong with transactions, besides what may go wrong with groups and the cluster."""

import asyncio
from contextlib import suppress

from streamkeep_common.seams import RpcError
from streamkeep_common.topics import TRANSACTIONS_TOPIC
from tests.simulator.faults import cut, note
from tests.simulator.groups import faults as groups
from tests.simulator.replication import faults as replication


def _host(world, rng):
    topic = world.judge.metadata.image.topic(TRANSACTIONS_TOPIC)
    host = None if topic is None else world.brokers.get(rng.choice(topic.partitions).leader)
    return host if host is not None and host.is_up and host.name not in world.busy else None


async def _until_a_commit(world):
    for _ in range(1_000):
        if world.workload.committing:
            return
        await asyncio.sleep(0.002)


async def kill_host(world, rng):
    """At any step of a commit."""
    await _until_a_commit(world)
    await asyncio.sleep(rng.uniform(0, 0.02))
    if host := _host(world, rng):
        note(world, "transaction host killed", host.name)
        await replication._kill_all(world, [host], rng)


async def isolate_host(world, rng):
    """From coordinators and one other broker. Producers still reach it, and it still reaches some leaders."""
    await _until_a_commit(world)
    if host := _host(world, rng):
        brokers = [each for each in world.brokers.values() if each is not host]
        others = [each.name for each in (rng.choice(brokers), *world.coordinators.values())]
        note(world, "transaction host cut off", host.name)
        await cut(world, [link for each in others for link in ((host.name, each), (each, host.name))], rng)


async def repeat_requests(world, rng):
    """Requests of earlier transactions arrive once more, in the middle of later ones (KAFKA-17754)."""

    async def send(target, method, request):
        channel = world.straggler.network.dial(f"{target}:7201")
        with suppress(RpcError):
            await channel.call(method, request, timeout_s=0.2)
        await channel.close()

    for each in list(world.requests):
        await asyncio.sleep(rng.uniform(0, 0.2))
        note(world, "request repeated", each[1].path)
        await world.straggler.spawn(send(*each))


FAULTS = groups.FAULTS | {replication.crash_in_swap: 2, kill_host: 6, isolate_host: 5, repeat_requests: 8}
