"""Every replica releases its disk, only for verified objects, and a lost last copy is never forgotten."""

import asyncio
from collections import Counter
from contextlib import suppress

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.health import check_health
from streamkeep.errors import CorruptLogError
from streamkeep_broker.replication.unreadable_logs import RESCAN_S
from streamkeep_broker.tier import releasing
from streamkeep_broker.tier.audit import AUDIT_S
from streamkeep_broker.tier.downloads import NotReadyError
from streamkeep_common.seams.bucket import archived_object
from tests.simulated.tiers.test_erasure import back_up, scene
from tests.simulator.tiers.accidents import state
from tests.simulator.tiers.scenes import FIRST, T, elect, offloaded, play


def logs(world):
    return [world.log(each, T) for each in world.cluster.brokers]


async def uploaded(world):
    await world.create(T, local_retention_bytes="-1")
    await world.write(T, 100)
    await world.until(lambda: world.pointer(T).end_offset == 100, "an upload")


async def release(world):
    await world.admin.alter_topic_settings(T, set={"local_retention_bytes": "0"})


async def restart(world):
    for each in world.cluster.brokers.values():
        each.kill()
    await asyncio.gather(*map(world.cluster.start_broker, world.cluster.brokers))
    await asyncio.sleep(5)


async def health(world):
    return {each.code for each in await check_health(Cluster(world.client, world.admin, warn=print))}


@pytest.mark.parametrize("is_away", [False, True])
def test_every_replica_releases_a_segment_that_never_fills(is_away):
    async def story(world):
        await world.create(T, segment_bytes="1GiB")
        await world.write(T, 10)
        follower = world.leader(T) % 3 + 1
        if is_away:
            world.cluster.brokers[follower].kill()
            await world.offload(T)
            await world.cluster.start_broker(follower)
        await world.until(lambda: not any(each.size_bytes for each in logs(world)), "the disks are empty")
        await world.read_all(T)

    play(story)


@scene
async def test_followers_keep_large_segments_until_the_topic_has_a_local_retention(world):
    await world.create(T, segment_bytes="1GiB", local_retention_bytes="-2")
    await world.write(T, 10)
    await world.until(lambda: world.pointer(T).end_offset == 10, "an upload")
    await asyncio.sleep(5)
    assert len(world.log(world.leader(T) % 3 + 1, T).segments) == 1
    await release(world)
    await world.until(lambda: not any(each.size_bytes for each in logs(world)), "the disks are empty")


@scene
async def test_the_status_shows_the_fullest_replica(world):
    await world.create(T, segment_bytes="1GiB")
    await world.write(T, 10)
    follower = world.leader(T) % 3 + 1
    for tier in world.brokers()[follower].tiers:
        tier.roll_if_uploaded = lambda: None
    await world.until(lambda: not world.log(world.leader(T), T).size_bytes, "the leader releases")
    (found,) = (await world.admin.describe_tier()).partitions
    assert (found.local_bytes, found.fullest_replica) == (0, follower)
    assert found.fullest_replica_bytes == world.log(follower, T).size_bytes > 0


@scene
async def test_each_byte_is_verified_once_for_all_replicas(world):
    read, get_range = Counter(), world.bucket.get_range

    async def counting(name, start, end):
        read[name] += end - start if end - start > 1 else 0  # the audit reads single bytes
        return await get_range(name, start, end)

    world.bucket.get_range = counting
    await uploaded(world)
    assert not read.total()
    await release(world)
    await world.until(lambda: not any(each.size_bytes for each in logs(world)), "the disks are empty")
    assert read == {key: each.size_bytes for key, each in world.entries(T).items()}


@pytest.mark.parametrize("byte", [10, 1_500, -8], ids=["a header", "a later block", "the index"])
def test_the_disks_keep_the_records_of_a_damaged_object_until_it_is_repaired(byte):
    async def story(world):
        await uploaded(world)
        key, entry = [each for each in world.entries(T).items() if each[1].frames_bytes > 1_500][1]
        world.judge.expects_damage = world.judge.may_start_over = True
        world.bucket.flip_bit(key, byte)
        await release(world)
        await asyncio.sleep(20)
        assert all(each.log_start_offset <= entry.base_offset for each in logs(world))
        assert await state(world) == "unreadable"
        assert not await world.repair({})
        await world.offload(T)
        await world.read_all(T)
        assert await state(world) == "ok"

    play(story)


@scene
async def test_a_damaged_last_copy_in_the_bucket_is_reported_after_restarts_and_elections(world):
    await offloaded(world)
    key, finder = world.keys(".log")[1], world.leader(T)
    world.bucket.flip_bit(key, 150)
    with pytest.raises(CorruptLogError):
        await world.read(T)
    await asyncio.sleep(1)
    await restart(world)
    await elect(world, finder % 3 + 1)
    await asyncio.sleep(20)
    assert "tier-stopped" in await health(world)
    world.bucket.flip_bit(key, 150)
    await asyncio.sleep(25)
    assert await state(world) == "ok"


@scene
async def test_reading_the_intact_beginning_of_a_damaged_block_does_not_end_its_report(world):
    await world.create(T)
    for _ in range(5):
        await world.write(T, 1)
    await world.offload(T)
    key, entry = min(world.entries(T).items())
    world.bucket.flip_bit(key, entry.frames_bytes - 1)
    with pytest.raises(CorruptLogError):
        await world.read(T)
    (tier,) = (each for each in world.brokers()[world.leader(T)].tiers if each.log.topic == T)
    reads = 0
    for _ in range(60):
        with suppress(NotReadyError, CorruptLogError):
            reads += bool(tier.read(0, max_bytes=1, end_offset=5)[0].data)
        await asyncio.sleep(0.5)
    assert reads and await state(world) == "unreadable"
    world.bucket.flip_bit(key, entry.frames_bytes - 1)


async def corrupt_the_only_replica(world, tier, fault="a flipped bit"):
    settings = {"tier": tier, "segment_bytes": 4_096, "tier_upload_ms": "1s"}
    await world.admin.create_topic(T, partitions=1, replication_factor=1, settings=settings)
    await world.write(T, 200)
    await asyncio.sleep(20)  # until the journal no longer has the records
    segment = world.log(world.leader(T), T).segments[1]
    disk = world.cluster.brokers[world.leader(T)].disk
    if fault == "a bad sector":
        disk.cached = False
        disk.fail("read", under=segment.path)
    else:
        disk.flip_bit(segment.path, 150, 0)
    return segment


@pytest.mark.parametrize("fault", ["a flipped bit", "a bad sector"])
def test_a_corrupt_only_replica_is_read_from_the_bucket_and_never_reported_as_lost(fault):
    async def story(world):
        await corrupt_the_only_replica(world, "on", fault)
        reading = asyncio.create_task(world.read_all(T))
        while not reading.done():
            assert "records-unreadable" not in await health(world)
            await asyncio.sleep(0.1)
        await reading
        assert await health(world) & {"logs-corrupt", "records-unreadable"} == {"logs-corrupt"}
        world.damaged.clear()

    play(story)


@scene
async def test_a_new_replica_that_cannot_copy_the_records_does_not_hide_their_loss(world):
    await corrupt_the_only_replica(world, "off")
    await world.admin.reassign_partitions({FIRST: [world.leader(T), world.leader(T) % 3 + 1]})
    await asyncio.sleep(10)
    assert "records-unreadable" in await health(world)
    world.damaged.clear()


@scene
async def test_a_corrupt_last_copy_on_disk_is_reported_after_a_restart_until_it_is_deleted(world):
    segment = await corrupt_the_only_replica(world, "off")
    with pytest.raises(CorruptLogError):
        await world.read(T)
    assert "records-unreadable" in await health(world)
    await asyncio.sleep(1)
    await restart(world)
    assert "records-unreadable" in await health(world)
    await world.admin.delete_records({FIRST: segment.next_offset})
    await asyncio.sleep(5)
    assert "records-unreadable" not in await health(world)
    world.damaged.clear()


@pytest.mark.parametrize("fault", ["a flipped bit", "a bad sector"])
def test_a_corrupt_last_copy_is_reported_until_it_can_be_read_again(fault):
    async def story(world):
        segment = await corrupt_the_only_replica(world, "off", fault)
        disk = world.cluster.brokers[world.leader(T)].disk
        with pytest.raises((CorruptLogError, TimeoutError)):  # a consumer retries after a read error
            await asyncio.wait_for(world.read(T), 5)
        await asyncio.sleep(RESCAN_S + 5)
        assert "records-unreadable" in await health(world)
        if fault == "a bad sector":
            disk.heal()
        else:
            disk.flip_bit(segment.path, 150, 0)
        await asyncio.sleep(2 * RESCAN_S + 5)
        assert "records-unreadable" not in await health(world)
        await world.read_all(T)
        world.damaged.clear()

    play(story)


@scene
async def test_archived_objects_are_reported_and_never_given_up(world):
    await offloaded(world)
    archived, content = world.keys(".log")[:2], world.bucket._content

    def unless_archived(name):
        if name in archived:
            raise archived_object(world.bucket.url, name)
        return content(name)

    world.bucket._content = unless_archived
    faults = (await world.admin.verify_tier(open_bucket=world.bucket.open)).faults
    assert [each.name for each in faults if "archived" in each.problem] == archived
    assert "is archived" in (await back_up(world)).warnings[0]
    await asyncio.sleep(AUDIT_S + 5)
    assert "tier-stopped" in await health(world)
    assert not await world.repair({})
    archived.clear()
    await asyncio.sleep(15)
    assert await state(world) == "ok"


@pytest.mark.parametrize("goes_on", [False, True])
def test_the_status_says_so_while_writes_outrun_the_verification(goes_on, monkeypatch):
    monkeypatch.setattr(releasing, "PACE_S", 20.0)

    async def story(world):
        get_range, delay_s, details = world.bucket.get_range, 6, set()

        async def slow(name, start, end):
            await asyncio.sleep(delay_s if end - start > 1 else 0)
            return await get_range(name, start, end)

        await uploaded(world)
        world.bucket.get_range = slow
        await release(world)
        for _ in range(30):
            await world.write(T, 10 if goes_on else 0)
            await asyncio.sleep(2)
            details |= {(it.state, it.detail) for it in (await world.admin.describe_tier()).partitions}
        assert ("failing", releasing.TOO_SLOW) in details if goes_on else details == {("ok", "")}
        delay_s = 0
        await world.until(lambda: not any(each.size_bytes for each in logs(world)), "the disks are empty")
        assert (await world.admin.describe_tier()).is_healthy

    play(story)
