"""A shutdown takes as long as its logs need, but does not wait for a disk that has hung."""

from streamkeep_broker.log.manager import STOP_TIMEOUT_S
from tests.simulator.simulation import Simulation
from tests.support.broker.host import Host, acknowledge, append, create
from tests.unit.broker.simulated import simulated


async def stop_with_slow_disk(sim: Simulation, *, logs: int, delay_s: float) -> bool:
    """Return whether the next start finds a clean shutdown."""
    host = Host(sim)
    manager = await host.start()
    made = [create(manager, partition) for partition in range(logs)]
    await acknowledge(manager, made[0], b"flushed")
    host.machine.workers.delay_s = (delay_s, delay_s)
    for log in made:
        append(manager, log, b"not flushed yet")
    await manager.stop()
    host.die()
    return (await host.start()).clean_start


@simulated
async def test_a_shutdown_that_makes_progress_is_not_cut_off(sim: Simulation) -> None:
    assert await stop_with_slow_disk(sim, logs=300, delay_s=STOP_TIMEOUT_S / 2)


@simulated
async def test_a_shutdown_does_not_wait_for_a_hung_disk(sim: Simulation) -> None:
    assert not await stop_with_slow_disk(sim, logs=2, delay_s=1000)


@simulated
async def test_a_shutdown_waits_for_a_disk_that_is_known_to_be_slow(sim: Simulation) -> None:
    host = Host(sim)
    manager = await host.start()
    log = create(manager, 0)
    host.machine.workers.delay_s = (1.2 * STOP_TIMEOUT_S, 1.2 * STOP_TIMEOUT_S)
    await acknowledge(manager, log, b"flushed slowly")
    await manager.stop()
    host.die()
    assert (await host.start()).clean_start
