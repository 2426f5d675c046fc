"""Waits for replicas last as long as these advance, and a stall says why. Low rates stand in for size."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from streamctl.cluster import Cluster
from streamctl.commands.partition.moves import until_moved
from streamctl.commands.partition.pace import Pace
from streamctl.commands.rebalance.proposal import propose
from streamctl.commands.recovering import until_healthy
from streamctl.commands.server.draining import until_drained
from streamctl.errors import CommandError
from streamkeep import Admin, Producer
from streamkeep_common.limits import MIB
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

STALL_S = 10


class Scene:
    def __init__(self, world, client, admin, producer):
        self.world, self.admin, self.producer, self.warnings = world, admin, producer, []
        self.cluster = Cluster(client, admin, warn=self.warnings.append)
        self.value = world.rng.randbytes(MIB // 4)

    async def write(self, mib, partition=0):
        for _ in range(4 * mib):
            await self.producer.send_and_wait("t", self.value, partition=partition)

    async def drain(self, rate_bytes=0):
        proposal = await propose(self.cluster, draining=1)
        await self.admin.drain_broker(1)
        await until_drained(self.cluster, 1, proposal, Pace(4, rate_bytes), stall_timeout_s=STALL_S)

    async def reassign(self):
        await self.admin.reassign_partitions({("t", 0): [2]})
        await until_moved(self.cluster, [("t", 0)], stall_timeout_s=STALL_S)

    async def leave_behind(self, broker):
        await self.admin.reassign_partitions({("t", 0): [1, broker]})
        await self.admin.wait_until_moved()
        self.world.brokers[broker].kill()
        await self.write(30)


@asynccontextmanager
async def scene(simulation, *sizes_mib, brokers=2):
    """Partitions of these sizes on broker 1, which other brokers copy at 1 MiB/s."""
    world = WholeCluster(simulation, brokers=brokers)
    await world.start_coordinator()
    await world.start_broker(1)
    async with world.client() as client, Admin(client) as admin, Producer(client) as producer:
        settings = {"catch_up_rate_bytes": "1MiB", "min_insync_replicas": "1"}
        await admin.create_topic("t", partitions=len(sizes_mib), settings=settings)
        made = Scene(world, client, admin, producer)
        for partition, mib in enumerate(sizes_mib):
            await made.write(mib, partition)
        for number in range(2, brokers + 1):
            await world.start_broker(number)
        yield made


waits = pytest.mark.parametrize("wait", [Scene.drain, Scene.reassign])


def test_staggered_moves_that_each_outlast_the_timeout_finish_and_show_their_progress(monkeypatch, capsys):
    async def story(simulation):
        monkeypatch.setattr("streamctl.ui.progress.monotonic", simulation.loop.time)
        async with scene(simulation, 17, 24, 0, 19) as it:
            await it.drain(MIB)
            assert [each.replicas for each in (await it.admin.describe_topic("t")).partitions] == [[2]] * 4

    run_simulation(1, story)
    lines = [each for each in capsys.readouterr().err.splitlines() if each.startswith("moving 4 partitions")]
    assert len(lines) > 1
    assert all("of 60.0 MiB" in each and "iB/s" in each and each.endswith("left") for each in lines)


def test_the_pause_that_a_low_rate_requires_after_a_batch_is_not_a_stall():
    async def story(simulation):
        async with scene(simulation, 20) as it:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(it.drain(len(it.value) // (2 * STALL_S)), 3 * STALL_S)

    run_simulation(1, story)


@waits
def test_a_burst_of_writes_is_not_a_stall(wait):
    async def story(simulation):
        async with scene(simulation, 20) as it:
            waiting = asyncio.ensure_future(wait(it))
            await it.world.sleep(5)
            await it.write(45)
            await waiting
            assert not await it.admin.list_reassignments()

    run_simulation(1, story)


async def kill(it):
    it.world.brokers[2].kill()


async def disconnect(it):
    it.world.fabric.cut("broker-1", "broker-2")


async def outrun(it):
    while True:
        await it.write(1)
        await it.world.sleep(0.5)


@waits
@pytest.mark.parametrize(
    ("fault", "state"), [(kill, "is down"), (disconnect, "is up, .*disconnected"), (outrun, "is copying")]
)
def test_a_stall_gives_the_state_of_the_broker_and_its_lag(wait, fault, state):
    async def story(simulation):
        async with scene(simulation, 20) as it:
            waiting = asyncio.ensure_future(wait(it))
            await it.world.sleep(3)
            harming = asyncio.ensure_future(fault(it))
            with pytest.raises(
                CommandError, match=rf"broker 2, which {state}.* MiB\) behind, at offset \d+ of"
            ):
                await waiting
            harming.cancel()

    run_simulation(1, story)


def test_a_move_that_cannot_start_until_a_restarted_replica_has_caught_up_waits_for_it():
    async def story(simulation):
        async with scene(simulation, 0, brokers=3) as it:
            await it.leave_behind(2)
            await it.world.start_broker(2)
            await it.drain()
            assert sorted((await it.admin.describe_topic("t")).partitions[0].isr) == [2, 3]

    run_simulation(1, story)


def test_waiting_for_health_keeps_its_total_and_tells_a_catch_up_from_a_dead_broker():
    async def story(simulation):
        async with scene(simulation, 0) as it:
            await it.leave_behind(2)
            assert await until_healthy(it.cluster, timeout_s=5)
            assert it.warnings == ["t:0 is waiting for broker 2, which is down."]
            await it.world.start_broker(2)
            assert await until_healthy(it.cluster, timeout_s=5)
            assert "which is copying, and" in it.warnings[1] and "raise --timeout" in it.warnings[2]
            assert await until_healthy(it.cluster, timeout_s=600) == []

    run_simulation(1, story)
