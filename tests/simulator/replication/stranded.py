"""A client that reaches only part of the cluster. Its reads may fail, but must never be stale."""

import asyncio
from contextlib import suppress

from streamkeep import Admin, Client
from streamkeep.errors import StreamkeepError
from tests.simulator.faults import note
from tests.simulator.replication.clients import cancelled
from tests.simulator.violation import require

FRESH_ENDS = "an end offset covers every record that was acknowledged before it was asked for"


async def strand_client(world, rng):
    """With a leader and one coordinator, and perhaps a second broker, while the others move on."""
    leader = world.brokers.get(world.pick_leader(rng))
    if leader is None:
        return
    machine = world.simulation.machine(f"stranded-{len(world.simulation.processes)}")
    minority = {leader.name, rng.choice(list(world.coordinators.values())).name, machine.process.name}
    if rng.random() < 0.2:
        minority.add(rng.choice(list(world.brokers.values())).name)
    links = [(one, other) for one in sorted(minority) for other in world.names() if other not in minority]
    links += [(other, one) for one, other in links]
    reading = machine.spawn(_read_until_cancelled(world, machine))
    world.judge.guard(reading)
    await asyncio.sleep(0.5)  # It learns who leads, and connects.
    note(world, "client stranded", " ".join(sorted(minority)))
    for link in links:
        world.fabric.cut(*link)
    await asyncio.sleep(rng.uniform(8, 16))
    await cancelled(reading)
    for link in links:
        world.fabric.mend(*link)


async def _read_until_cancelled(world, machine):
    async def repeat(check):
        while True:
            await check(admin)
            await machine.clock.sleep(1.0)

    seams = {"network": machine.network, "clock": machine.clock, "rng": machine.rng}
    async with Client(world.coordinator_addresses, request_timeout_ms=5_000, **seams) as client:
        admin = Admin(client)
        await asyncio.gather(*map(repeat, world.read_checks()))


async def check_end(world, partition, admin):
    acknowledged_end = max(world.ledgers[partition].acknowledged.values(), default=-1) + 1
    with suppress(StreamkeepError):
        end = (await admin.list_offsets({partition: "latest"})).values_or_raise()[partition].offset
        note(world, "end offset read", f"{partition} {end}")
        is_fresh = end >= acknowledged_end or bool(world.history(partition).losses)
        require(is_fresh, FRESH_ENDS, f"{partition} ends at {end}, acknowledged: {acknowledged_end}")
