"""Load only slows producers down: it fences no broker, moves no leader and shrinks no ISR."""

import asyncio
import os
import random
from dataclasses import replace
from pathlib import Path

import pytest

from streamkeep import Admin, Producer
from streamkeep_broker.metadata.coordinators import Registrar
from streamkeep_proto.v1.coordinator_pb2 import SessionRequest
from tests.simulated.cluster.stories import TOPIC, acknowledged, led_anew, with_cluster, write
from tests.simulator.disk import SimDisk
from tests.simulator.network.stream import SimClientStream
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster
from tests.simulator.workers import SimWorker, SimWorkers
from tests.trials.replication.status import all_in_sync, topic_when

PARTITIONS = 6
LOAD_S = 12.0
SEEDS = range(int(os.environ.get("SEEDS", "1")))


def machines(hosts):
    return [host.machine for host in hosts.values()]


async def slow_cpus(cluster, rng):
    """Every server is several hundred times slower than it should be."""
    for machine in machines(cluster.brokers) + machines(cluster.coordinators):
        machine.process.callback_s = rng.uniform(0.01, 0.03)
    await asyncio.sleep(LOAD_S)


async def frozen_machine(cluster, rng):
    """All servers share a machine that is suspended again and again."""
    processes = [each.process for each in machines(cluster.brokers) + machines(cluster.coordinators)]
    for _ in range(3):
        for process in processes:
            process.pause()
        await asyncio.sleep(rng.uniform(1.0, 6.0))
        for process in rng.sample(processes, len(processes)):
            process.resume()
            await asyncio.sleep(0.02)
        await asyncio.sleep(1.0)


async def slow_disks(cluster, _rng):
    """Two flushes in a row take longer than replica_lag_ms."""
    for machine in machines(cluster.brokers):
        machine.workers.delay_s = (1.5, 1.9)
    await asyncio.sleep(LOAD_S)


async def stalled_disks(cluster, _rng):
    """Every flush takes longer than disk_stall_ms."""
    for machine in machines(cluster.brokers):
        machine.workers.delay_s = (2.5, 4.5)
    await asyncio.sleep(LOAD_S)


async def stalled_coordinator_and_slow_broker(cluster, rng):
    """The brokers give up on their sessions, and one needs longer than the grace period to open another."""
    cluster.brokers[1].machine.process.callback_s = 0.03
    for _ in range(3):
        cluster.coordinators[1].machine.process.pause()
        await asyncio.sleep(rng.uniform(1.2, 2.0))
        cluster.coordinators[1].machine.process.resume()
        await asyncio.sleep(3.0)


def relieve(cluster):
    for machine in machines(cluster.brokers) + machines(cluster.coordinators):
        machine.process.callback_s = 0.0
        machine.workers.delay_s = (20e-6, 500e-6)


def under_writes(story, *, seed=1, coordinators=1):
    """Run the story while a producer writes to all partitions. Every record must be acknowledged."""

    async def keep_writing(producer, deliveries):
        while True:
            deliveries += [producer.send_nowait(TOPIC, b"x", partition=each) for each in range(PARTITIONS)]
            await asyncio.sleep(0.2)

    async def live(simulation):
        cluster = WholeCluster(simulation, brokers=3, coordinators=coordinators)
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin, Producer(client) as producer:
            await admin.create_topic(TOPIC, partitions=PARTITIONS)
            await topic_when(admin, TOPIC, all_in_sync)
            await (await producer.send(TOPIC, b"first"))
            deliveries = []
            writing = asyncio.create_task(keep_writing(producer, deliveries))
            await story(cluster, admin)
            writing.cancel()
            for delivery in deliveries:
                await delivery
        assert not cluster.failures

    run_simulation(seed, live)


async def epochs(admin, field):
    """An epoch reveals a change even if it has been undone."""
    return [getattr(each, field) for each in (await admin.describe_topic(TOPIC)).partitions]


def check_unchanged(field, load, *, seed, coordinators):
    async def story(cluster, admin):
        await asyncio.sleep(1.0)
        before = await epochs(admin, field)
        await load(cluster, random.Random(seed))
        relieve(cluster)
        await asyncio.sleep(5.0)
        assert await epochs(admin, field) == before

    under_writes(story, seed=seed, coordinators=coordinators)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("load", [slow_cpus, frozen_machine, slow_disks])
def test_load_on_all_replicas_changes_no_leader_and_no_isr(load, seed):
    check_unchanged("partition_epoch", load, seed=seed, coordinators=3)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("load", [stalled_disks, stalled_coordinator_and_slow_broker])
def test_load_that_costs_a_follower_its_place_in_the_isr_still_changes_no_leader(load, seed):
    check_unchanged("leader_epoch", load, seed=seed, coordinators=1)


def test_a_broker_keeps_its_old_session_if_it_gives_up_on_it_while_sending_a_heartbeat(monkeypatch):
    """A gRPC send takes several event loop iterations, and cancelling it ends the stream."""
    send, register = SimClientStream.send, Registrar.register
    slow_streams = []
    send_s, register_s, stall_s = 0.3, 2.0, 1.2  # The injected delays, on the simulation's virtual clock.

    async def send_slowly(stream, message):
        await send(stream, message)
        if isinstance(message, SessionRequest) and message.register.broker_id == 1:
            slow_streams.append(stream)
        elif stream in slow_streams:
            try:
                await asyncio.sleep(send_s)
            except asyncio.CancelledError:
                stream.cancel()
                raise

    async def register_slowly(registrar):
        if registrar._registration().broker_id == 1:
            await asyncio.sleep(register_s)
        return await register(registrar)

    async def stalled_coordinator(cluster, _rng):
        monkeypatch.setattr(Registrar, "register", register_slowly)
        cluster.coordinators[1].machine.process.pause()
        await asyncio.sleep(stall_s)
        cluster.coordinators[1].machine.process.resume()

    monkeypatch.setattr(SimClientStream, "send", send_slowly)
    check_unchanged("leader_epoch", stalled_coordinator, seed=0, coordinators=1)


@pytest.mark.parametrize(
    ("fail", "within_s"),
    [
        pytest.param(lambda host: host.kill(), 0.5, id="killed"),
        pytest.param(lambda host: host.machine.process.pause(), 3.2, id="stopped"),
        pytest.param(lambda host: host.machine.workers.stall(), 2.4, id="disk-hangs"),
    ],
)
def test_a_leader_that_has_really_failed_is_replaced_promptly(fail, within_s):
    async def story(cluster, admin):
        partition = (await admin.describe_topic(TOPIC)).partitions[0]
        fail(cluster.brokers[partition.leader])
        await topic_when(admin, TOPIC, led_anew(partition), within_s=within_s)

    under_writes(story)


def test_a_leader_whose_disk_hangs_is_replaced_although_the_other_disks_are_slow():
    async def story(cluster, admin):
        partition = (await admin.describe_topic(TOPIC)).partitions[0]
        for machine in machines(cluster.brokers):
            machine.workers.delay_s = (0.6, 0.7)
        await asyncio.sleep(3.0)
        cluster.brokers[partition.leader].machine.workers.stall()
        await topic_when(admin, TOPIC, led_anew(partition), within_s=19.0)
        relieve(cluster)

    under_writes(story)


def test_a_hung_disk_does_not_keep_lost_followers_in_the_isr_of_the_brokers_other_disks(monkeypatch):
    async def live(simulation):
        cluster = WholeCluster(simulation, brokers=3, broker_settings={"data_dirs": "/data,/second"})
        host, second_disk = cluster.brokers[1], SimWorkers(simulation.rng("second"))
        host.disk = SimDisk(simulation.rng("disks"), mounts={Path("/second"): 1 << 40})
        second = host.disk.file_system(Path("/second")).id
        flushers = (f"flush-{second}", f"journal-{second}")

        def start(workers, name):
            is_second = host.machine and workers is host.machine.workers and name in flushers
            return SimWorker(second_disk if is_second else workers, name)

        monkeypatch.setattr(SimWorkers, "start", start)
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin, Producer(client) as producer:
            await admin.create_topic(TOPIC, partitions=9)
            await topic_when(admin, TOPIC, all_in_sync)
            second_disk.stall()
            await acknowledged([await producer.send(TOPIC, b"x", partition=each) for each in range(9)])
            await asyncio.sleep(21.0)
            partitions = (await admin.describe_topic(TOPIC)).partitions
            assert any(1 not in each.isr for each in partitions)
            healthy = next(each.partition for each in partitions if each.leader == 1)
            cluster.fabric.cut_both("broker-1", "broker-2")
            async with asyncio.timeout(5.0):
                await producer.send_and_wait(TOPIC, b"x", partition=healthy)
        assert not cluster.failures

    run_simulation(1, live)


@pytest.mark.parametrize(("round_trip_s", "timeout_ms"), [(0.7, 1_000), (1.8, 2_000)])
def test_records_do_not_expire_while_a_slow_broker_answers_within_the_timeout(round_trip_s, timeout_ms):
    def distance_s(source, target):
        return round_trip_s / 2 if "client" in (source, target) else 0.0

    async def story(cluster, client, _admin):
        async with Producer(client, delivery_timeout_ms=timeout_ms) as producer:
            await acknowledged(await write(producer, [0]))
            cluster.fabric.weather = replace(cluster.fabric.weather, distance_s=distance_s)
            deliveries = []
            for number in range(1, 13):
                deliveries += await write(producer, [number])
                await asyncio.sleep(round_trip_s / 3)
            assert await acknowledged(deliveries) == list(range(1, 13))

    with_cluster(story)


def test_a_broker_reports_overload_while_it_lasts():
    async def overloaded(admin):
        return [number for number in (1, 2, 3) if (await admin.describe_broker_load(number)).overloaded]

    async def story(cluster, admin):
        assert await overloaded(admin) == []
        cluster.brokers[2].machine.process.callback_s = 0.03
        await asyncio.sleep(10.0)
        assert 2 in await overloaded(admin)
        assert (await admin.describe_broker_load(2)).event_loop_lag_ms >= 100
        assert b"streamkeep_overloaded 1.0" in cluster.metrics[2].render()
        relieve(cluster)
        await admin.describe_broker_load(2)  # It answers once its last slow pass, of seconds, has ended.
        await asyncio.sleep(7.0)
        assert await overloaded(admin) == []

    under_writes(story)
