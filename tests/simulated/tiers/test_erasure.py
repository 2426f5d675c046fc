"""With max_compaction_lag_ms, what compaction removes also leaves the bucket and new backups."""

import asyncio
from itertools import pairwise

import pytest

from streamkeep import TopicPartition
from streamkeep.backup import Archive, create_backup, verify_backup
from tests.simulator.tiers.scenes import T, play
from tests.simulator.tiers.world import DELAY_S

SECRET, LEAVER = b"12 Example Road", b"the leaver's key"
TABLE = {"cleanup_policy": "compact", "max_compaction_lag_ms": "1s", "tier_upload_ms": "1s"}
LONG_DELAY_MS = 3_600_000


def scene(story):
    def test():
        play(story)

    return test


def in_bucket(world, text):
    return any(text in each for each in world.bucket.objects.values())


async def put(world, key, value):
    async with world.producer() as producer:
        await (await producer.send(T, value, key=key))


async def is_readable(world, text):
    await asyncio.sleep(0.5)
    log = world.log(world.leader(T), T)
    return any(text in each.file.read(0, each.size) for each in log.segments)


async def erased(world, **settings):
    """Upload a customer among others, and wait until a tombstone has removed it from the leader's log."""
    await world.create(T, **TABLE | settings)
    for number in range(3):
        await world.write(T, 1, key=b"%d" % number)
    await put(world, LEAVER, SECRET)
    await world.until(lambda: world.pointer(T).end_offset == 4, "the customer is uploaded")
    earlier = await back_up(world)
    await put(world, LEAVER, None)
    await world.write(T, 1, key=b"newcomer")
    while await is_readable(world, SECRET):
        pass
    return earlier


async def back_up(world):
    return await create_backup(world.client, world.bucket.open, topics=[T], wait_s=60)


def archive(world):
    return Archive(world.bucket, clock=world.client.clock, rng=world.client.rng)


async def bytes_of(world, info):
    backup = await archive(world).find(info.name)
    return b"".join([await backup.get(each.name) for each in await backup.pieces(TopicPartition(T, 0))])


async def lengthen_the_delay(world):
    await world.admin.enable_tier(world.bucket.url, delete_delay_ms=LONG_DELAY_MS)


@pytest.mark.parametrize("leader", ["the same", "restarted", "another"])
def test_a_new_backup_omits_an_erased_value_and_an_earlier_one_stays_whole(leader):
    async def story(world):
        await lengthen_the_delay(world)
        earlier = await erased(world, tier_upload_ms="1h")
        await asyncio.sleep(5)
        if leader != "the same":
            old = world.leader(T)
            stopped = [old] if leader == "another" else list(world.cluster.brokers)
            for each in stopped:
                world.cluster.brokers[each].kill()
            if leader == "another":
                await world.until(lambda: world.leader(T) not in (0, old), "an election")
            await asyncio.gather(*map(world.cluster.start_broker, stopped))
        later = await back_up(world)
        assert SECRET not in await bytes_of(world, later)
        assert SECRET in await bytes_of(world, earlier)
        for each in (earlier, later):
            assert not (await verify_backup(archive(world), each.name)).problems
        generation = world.pointer(T).generation
        await back_up(world)
        assert world.pointer(T).generation == generation

    play(story)


@pytest.mark.parametrize("tier", ["on", "off"])
def test_an_erased_value_leaves_the_bucket_without_a_backup(tier):
    async def story(world):
        await erased(world)
        await world.admin.alter_topic_settings(T, set={"tier": tier})
        await world.until(lambda: not in_bucket(world, SECRET), "it is erased", within_s=2.5 * DELAY_S + 15)
        await world.read_all(T)

    play(story)


@scene
async def test_the_key_leaves_the_bucket_after_its_tombstone(world):
    await erased(world, delete_retention_ms="30s")
    await world.until(lambda: not in_bucket(world, SECRET), "the value is erased")
    assert in_bucket(world, LEAVER)
    await world.until(lambda: not in_bucket(world, LEAVER), "the key is erased")


@scene
async def test_a_busy_table_is_uploaded_afresh_once_in_each_delete_delay(world):
    await world.create(T, **TABLE)
    uploads_ms = set()
    for _ in range(round(4 * DELAY_S)):
        await world.write(T, 1, key=b"k")
        await asyncio.sleep(1)
        uploads_ms.update(each.upload_time_ms for each in world.entries(T).values() if not each.base_offset)
    gaps_s = [(later - earlier) / 1000 for earlier, later in pairwise(sorted(uploads_ms))]
    assert len(gaps_s) >= 2 and min(gaps_s) >= DELAY_S


@scene
async def test_a_table_that_loses_no_record_is_not_uploaded_again(world):
    await world.create(T, **TABLE)
    for number in range(5):
        await world.write(T, 1, key=b"%d" % number)
        await back_up(world)
        await asyncio.sleep(DELAY_S / 2)
    assert world.log(world.leader(T), T).compacted.cleaned_end
    assert len(world.entries(T)) == 5


@scene
async def test_a_table_without_a_lag_keeps_its_objects(world):
    await lengthen_the_delay(world)
    await erased(world)
    await world.admin.alter_topic_settings(T, unset=["max_compaction_lag_ms"])
    await asyncio.sleep(1)
    assert SECRET in await bytes_of(world, await back_up(world))
