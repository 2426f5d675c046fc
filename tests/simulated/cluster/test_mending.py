"""A partition mends itself while each record has one intact copy, and keeps all copies where it cannot."""

import asyncio
import logging
from contextlib import suppress
from pathlib import Path

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.health import check_health
from streamkeep import Admin, Consumer, Producer
from streamkeep_broker.log.mending import copies
from streamkeep_broker.services.log_copies import LogCopiesService
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams import RpcError, Status
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import DATA, WholeCluster
from tests.trials.replication.status import all_in_sync, partition_of, topic_when

T, BROKERS, RECORDS, BEGAN_MS = "t", (1, 2, 3), 120, 1_700_000_000_000
HARMS = ("cut", "emptied", "removed", "flipped")


class Scene:
    def __init__(self, cluster, client, admin):
        self.cluster, self.client, self.admin = cluster, client, admin

    async def fill(self, **settings):
        await self.admin.create_topic(T, partitions=1, settings={"segment_bytes": "16384", **settings})
        await topic_when(self.admin, T, all_in_sync)
        await self.write(range(RECORDS))

    async def write(self, numbers):
        async with Producer(self.client) as producer:
            for number in numbers:
                value, key = b"%-1000d" % number, b"%d" % number
                await (await producer.send(T, value, key=key, timestamp_ms=BEGAN_MS + number))

    def folders(self, broker):
        disk = self.cluster.brokers[broker].disk
        return [
            Path(DATA, name) for name in sorted(disk.list_directory(Path(DATA))) if name.startswith("t-0.")
        ]

    def segments(self, broker):
        folder = self.folders(broker)[0]
        names = self.cluster.brokers[broker].disk.list_directory(folder)
        return [folder / name for name in sorted(names) if name.endswith(".log")]

    def files(self):
        return {
            (number, path): host.disk.read_file(path)
            for number, host in self.cluster.brokers.items()
            for path in self.segments(number)
        }

    def harm(self, broker, segment, how):
        disk, path = self.cluster.brokers[broker].disk, self.segments(broker)[segment]
        if how == "removed":
            disk.remove_file(path)
        elif how == "flipped":
            disk.flip_bit(path, 200 + 1200 * broker, 1)
        else:
            disk.cut_short(path, lost_bytes=100 if how == "cut" else disk.file_size(path))
        disk.sync_all()

    async def stop(self):
        await asyncio.sleep(20)  # for a checkpoint, so that recovery does not read the closed segments
        for host in self.cluster.brokers.values():
            host.kill()

    async def start(self):
        await asyncio.gather(*map(self.cluster.launch_broker, BROKERS))

    async def records(self):
        async with Consumer(self.client) as consumer:
            await consumer.assign([(T, 0)])
            ends = await consumer.end_offsets([(T, 0)])
            return [record async for record in consumer.records(until=ends)]

    async def try_reading(self):
        with suppress(StreamkeepError, TimeoutError):
            return await asyncio.wait_for(self.records(), 10)
        await asyncio.sleep(1)
        return None

    async def read(self):
        async with asyncio.timeout(120):
            while (records := await self.try_reading()) is None:
                pass
        return records

    async def is_whole(self):
        assert [int(record.value) for record in await self.read()] == list(range(RECORDS))
        async with asyncio.timeout(60):
            while await self.advice() or not (await self.admin.verify_replicas([T]))[0].identical:
                await asyncio.sleep(2)
        await topic_when(self.admin, T, all_in_sync)
        await self.write([RECORDS])
        assert [int(record.value) for record in await self.read()] == list(range(RECORDS + 1))

    async def advice(self):
        problems = await check_health(Cluster(self.client, self.admin, warn=print))
        return " ".join(each.problem for each in problems if each.code.startswith(("logs-", "records-")))

    async def meet_all_holes(self):
        """Read until only one replica is left in sync."""
        async with asyncio.timeout(120):
            while len((await partition_of(self.admin, T)).isr) != 1:
                assert await self.try_reading() is None
        assert await self.try_reading() is None
        await asyncio.sleep(20)


def play(story, seed=1, **settings):
    async def live(simulation):
        cluster = WholeCluster(simulation, brokers=3, broker_settings=settings)
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin:
            await story(Scene(cluster, client, admin))
        assert not cluster.failures

    run_simulation(seed, live)


def test_a_lookup_by_time_that_meets_a_hole_is_answered_by_another_replica():
    async def story(scene):
        await scene.fill()
        leader = (await partition_of(scene.admin, T)).leader
        wanted = int(scene.segments(leader)[1].stem) + 2
        scene.harm(leader, 1, "emptied")
        async with Consumer(scene.client) as consumer:
            found = await consumer.offsets_for_times({(T, 0): BEGAN_MS + wanted})
        assert list(found.values()) == [wanted]
        await scene.is_whole()

    play(story)


@pytest.mark.parametrize("how", HARMS)
@pytest.mark.parametrize("segments", [(1, 3, 5), (0, 1, -2), (-2, 0, 4)])
def test_replicas_with_different_holes_mend_each_other(how, segments, monkeypatch):
    monkeypatch.setattr(copies, "PIECE_BYTES", 4000)

    async def story(scene):
        await scene.fill()
        await scene.stop()
        for broker, segment in zip(BROKERS, segments, strict=True):
            scene.harm(broker, segment, how)
        await scene.start()
        await scene.is_whole()
        assert any(len(scene.folders(broker)) == 1 for broker in BROKERS), "a mended log is not copied again"

    play(story)


@pytest.mark.parametrize("is_running", [False, True])
def test_flipped_bits_in_every_active_segment_are_mended(is_running):
    async def story(scene):
        await scene.fill(segment_bytes="1MiB")
        if not is_running:
            await scene.stop()
        for broker in BROKERS:
            scene.harm(broker, -1, "flipped")
        if not is_running:
            await scene.start()
        await scene.is_whole()

    play(story)


def test_one_hole_is_filled_from_several_replicas():
    async def story(scene):
        await scene.fill()
        last = (await partition_of(scene.admin, T)).replicas[-1]
        await scene.stop()
        for broker in BROKERS:
            scene.harm(broker, 2, "emptied" if broker == last else "flipped")
        await scene.start()
        await scene.is_whole()

    play(story)


def test_a_replica_that_has_lost_its_end_is_not_preferred_to_those_with_holes():
    async def story(scene):
        await scene.fill()
        await scene.stop()
        scene.harm(1, 0, "removed")
        scene.harm(2, -2, "cut")
        scene.harm(3, -1, "emptied")
        await scene.cluster.start_broker(1)
        await scene.cluster.start_broker(2)
        await scene.cluster.start_broker(3)
        await scene.is_whole()

    play(story)


@pytest.mark.parametrize("how", ["cut", "removed"])
@pytest.mark.parametrize("step", range(6))
def test_a_power_cut_at_any_step_of_a_repair_loses_nothing(how, step):
    async def story(scene):
        await scene.fill()
        await scene.stop()
        for broker in BROKERS:  # recovery finds missing first segments itself, and then they are swapped in
            scene.harm(broker, broker, how)
        if how == "removed":
            scene.harm(1, 0, how)
            scene.harm(2, 0, how)
        struck, steps = asyncio.Event(), 0
        for host in scene.cluster.brokers.values():

            def check(operation, path, real=host.disk.check):
                nonlocal steps
                steps += bool(steps or path.suffix == ".cleaned") and "t-0." in str(path)
                if steps > 16 * step:
                    struck.set()
                real(operation, path)

            host.disk.check = check
        await scene.start()
        reading = asyncio.ensure_future(scene.read())
        await asyncio.wait_for(struck.wait(), 120)
        for host in scene.cluster.brokers.values():
            host.cut_power()
        await scene.start()
        await reading
        await scene.is_whole()

    play(story, seed=step)


def test_quarantined_logs_fill_holes_after_a_rolling_upgrade(monkeypatch):
    """An older leader answers no CheckLog and fills no holes, so its followers quarantine their logs."""
    is_old, check_log, read_copy = True, LogCopiesService.check_log, LogCopiesService.read_copy

    def unless_old(real):
        async def handle(*arguments):
            if is_old:
                raise RpcError(Status.UNIMPLEMENTED, "unknown method")
            return await real(*arguments)

        return handle

    monkeypatch.setattr(LogCopiesService, "check_log", unless_old(check_log))
    monkeypatch.setattr(LogCopiesService, "read_copy", unless_old(read_copy))
    monkeypatch.setattr("streamkeep_broker.replication.replica_trouble.ReplicaTrouble.is_last_copy", False)

    async def story(scene):
        nonlocal is_old
        await scene.fill()
        await scene.stop()
        for broker in BROKERS:
            scene.harm(broker, broker, "emptied")
        await scene.start()
        await scene.meet_all_holes()
        assert sum(len(scene.folders(broker)) for broker in BROKERS) == 5
        assert "delete" not in await scene.advice()
        is_old = False
        monkeypatch.undo()
        await scene.is_whole()

    play(story)


def test_health_advises_a_restore_only_once_every_replica_is_known_to_lack_the_records():
    async def story(scene):
        await scene.fill()
        await scene.stop()
        for broker in BROKERS:
            scene.harm(broker, 2, "emptied")
        before = scene.files()
        await scene.start()
        await scene.meet_all_holes()
        assert "restore them" in await scene.advice()
        assert scene.files() == before

        follower = (await partition_of(scene.admin, T)).leader % 3 + 1
        scene.cluster.brokers[follower].kill()
        await asyncio.sleep(60)
        advice = await scene.advice()
        assert "keep all files" in advice
        assert "restore" not in advice
        assert "delete" not in advice

        await scene.cluster.start_broker(follower)
        start = int(scene.segments(follower)[3].stem)
        await scene.admin.delete_records({(T, 0): start})
        await topic_when(scene.admin, T, all_in_sync, within_s=120)
        assert [int(record.value) for record in await scene.read()] == list(range(start, RECORDS))

    play(story)


COMPACTED = {"cleanup_policy": "compact", "delete_retention_ms": "1s", "min_cleanable_ratio": "0.01"}


async def delete_a_key(scene):
    async with Producer(scene.client) as producer:
        await (await producer.send(T, None, key=b"20"))
    await scene.write(range(RECORDS, RECORDS + 40))
    await asyncio.sleep(30)
    await scene.write(range(RECORDS + 40, RECORDS + 80))
    await asyncio.sleep(30)


def test_equally_compacted_replicas_mend_each_other():
    async def story(scene):
        await scene.fill(**COMPACTED)
        await delete_a_key(scene)
        expected = [(each.offset, each.key, each.value) for each in await scene.read()]
        assert b"20" not in [key for _, key, _ in expected]
        await scene.stop()
        for broker in BROKERS:
            scene.harm(broker, broker - 1, "emptied")
            scene.harm(broker, broker + 6, "cut")
        await scene.start()
        assert [(each.offset, each.key, each.value) for each in await scene.read()] == expected
        await topic_when(scene.admin, T, all_in_sync, within_s=60)

    play(story, compaction_check_ms="1s")


def test_a_copy_that_still_has_a_deleted_key_is_kept_and_not_used(caplog):
    async def story(scene):
        await scene.fill(**COMPACTED)
        await asyncio.sleep(20)
        scene.cluster.brokers[3].kill()
        await delete_a_key(scene)
        await asyncio.sleep(20)
        for broker in 1, 2:
            scene.cluster.brokers[broker].kill()
            holder = max(n for n, path in enumerate(scene.segments(broker)) if int(path.stem) <= 20)
            scene.harm(broker, holder, "emptied")
        scene.harm(3, 0, "cut")
        scene.harm(3, -1, "flipped")  # so that it knows of its damage, and follows nobody
        before = scene.files()
        await scene.start()
        await scene.meet_all_holes()
        assert scene.files() == before
        assert "keep all files" in await scene.advice()

    with caplog.at_level(logging.WARNING):
        play(story, compaction_check_ms="1s")
    assert "a deleted key could return" in caplog.text
