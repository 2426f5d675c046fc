"""A hole is also filled from a copy that is compacted less far, or that begins later."""

import asyncio

import pytest

from streamkeep import Producer
from streamkeep_broker.log.background.cleaner import Cleaner
from tests.simulated.cluster.test_mending import BROKERS, RECORDS, T, play
from tests.trials.replication.status import all_in_sync, partition_of, topic_when


async def table_of(scene):
    latest = {record.key: record.value for record in await scene.read()}
    return {key: value for key, value in latest.items() if value is not None}


async def start_with_last_copy(scene, last):
    """The others report their damage first, so that `last` is the replica that has to mend itself."""
    await asyncio.gather(*(scene.cluster.launch_broker(each) for each in BROKERS if each != last))
    await topic_when(scene.admin, T, lambda it: [*it.partitions[0].isr, *it.partitions[0].elr] == [last])
    await scene.cluster.start_broker(last)


@pytest.fixture
def lagging(monkeypatch):
    """The brokers whose cleaners find nothing to do."""
    brokers, check_due = set(), Cleaner.check_due

    async def unless_lagging(cleaner, log):
        return None if cleaner._settings.id in brokers else await check_due(cleaner, log)

    monkeypatch.setattr(Cleaner, "check_due", unless_lagging)
    return brokers


@pytest.mark.parametrize("power_fails", [False, True])
def test_a_copy_that_is_compacted_less_far_fills_a_hole_and_no_deleted_key_returns(power_fails, lagging):
    async def story(scene):
        await scene.fill(cleanup_policy="compact", min_cleanable_ratio="0.01")
        await asyncio.sleep(5)
        last = (await partition_of(scene.admin, T)).leader
        lagging.update(broker for broker in BROKERS if broker != last)
        async with Producer(scene.client) as producer:
            await (await producer.send(T, None, key=b"20"))
        await scene.write(range(RECORDS, RECORDS + 40))
        await asyncio.sleep(5)
        assert [record.value for record in await scene.read() if record.key == b"20"] == [None]
        expected = await table_of(scene)

        await scene.stop()
        holder = max(n for n, path in enumerate(scene.segments(last)) if int(path.stem) <= 20)
        assert holder > 0
        scene.harm(last, holder, "emptied")
        for broker in lagging:
            scene.harm(broker, 0, "cut")
        await start_with_last_copy(scene, last)
        assert await table_of(scene) == expected
        if power_fails:
            for host in scene.cluster.brokers.values():
                host.cut_power()
            await scene.start()
        await topic_when(scene.admin, T, all_in_sync, within_s=60)

        lagging.clear()
        await scene.admin.alter_topic_settings(T, set={"delete_retention_ms": "1s"})
        await asyncio.sleep(30)
        assert b"20" not in [record.key for record in await scene.read()]
        assert await table_of(scene) == expected

    play(story, compaction_check_ms="1s")


@pytest.mark.parametrize("how", ["emptied", "flipped"])
def test_a_hole_needs_no_copy_of_records_that_were_deleted(how):
    """A replica that was copied again lacks them, although the first segment of another one has them."""

    async def story(scene):
        await scene.fill()
        last = (await partition_of(scene.admin, T)).leader
        others = [broker for broker in BROKERS if broker != last]
        await scene.admin.delete_records({(T, 0): 8})
        for broker in others:
            scene.harm(broker, 2, "emptied")
            scene.cluster.brokers[broker].kill()
            await scene.cluster.start_broker(broker)
            await asyncio.sleep(20)
            await topic_when(scene.admin, T, all_in_sync)
            assert int(scene.segments(broker)[0].stem) == 8
            _, quarantined = scene.folders(broker)
            scene.cluster.brokers[broker].disk.remove_file(quarantined / f"{0:020}.log")

        await scene.stop()
        for broker in others:
            scene.harm(broker, 2, "emptied")
        scene.harm(last, 0, how)
        if how == "flipped":  # among the deleted records, and the other hole among the rest
            scene.harm(last, 0, "cut")
        await start_with_last_copy(scene, last)
        await topic_when(scene.admin, T, all_in_sync, within_s=60)
        assert [int(record.value) for record in await scene.read()] == list(range(8, RECORDS))
        await scene.stop()
        await scene.start()
        await scene.write([RECORDS])
        assert [int(record.value) for record in await scene.read()] == list(range(8, RECORDS + 1))
        assert not await scene.advice()

    play(story)


def test_giving_up_the_one_record_that_no_replica_has_saves_the_rest_of_a_hole():
    async def story(scene):
        await scene.fill()
        last = (await partition_of(scene.admin, T)).leader
        lost = int(scene.segments(last)[2].stem)
        await scene.stop()
        scene.harm(last, 2, "emptied")
        for broker in set(BROKERS) - {last}:
            scene.cluster.brokers[broker].disk.flip_bit(scene.segments(broker)[2], 500, 1)
            scene.harm(broker, 4, "emptied")
        await start_with_last_copy(scene, last)
        await scene.meet_all_holes()
        assert "only those that all replicas lack are lost" in await scene.advice()
        await scene.admin.delete_records({(T, 0): lost + 1})
        await topic_when(scene.admin, T, all_in_sync, within_s=60)
        assert [int(record.value) for record in await scene.read()] == list(range(lost + 1, RECORDS))

    play(story)
