"""Uploading a table afresh holds up neither backups nor new records, and survives refusals and the sweep."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from streamkeep.backup import Archive, BackupError, copy_backup, create_backup, verify_backup
from streamkeep_common.seams.bucket import BucketUnavailableError
from streamkeep_common.tier.names import generation_of
from streamkeep_common.tier.sweep import committed_history, oldest_needed, unneeded
from tests.simulated.tiers.test_erasure import (
    SECRET,
    archive,
    bytes_of,
    erased,
    in_bucket,
    lengthen_the_delay,
    scene,
)
from tests.simulator.bucket import SimBucket
from tests.simulator.tiers.scenes import T, elect, play
from tests.simulator.tiers.world import DELAY_S


class LostAnswers:
    """Makes the writes of a partition's first object fail, although they are applied."""

    def __init__(self, world):
        self.is_on, self._put = True, world.bucket.put
        world.bucket.put = self.put

    async def put(self, name, data):
        await self._put(name, data)
        if self.is_on and f"/{0:020}-" in name:
            raise BucketUnavailableError("SlowDown")


async def back_up(world, **options):
    return await create_backup(world.client, world.bucket.open, wait_s=5, **options)


async def upload_a_row(world, key):
    await world.write(T, 1, key=key)
    end = max(world.judge.ledgers[T, 0]) + 1
    await world.until(lambda: world.pointer(T).end_offset == end, "new records are uploaded", within_s=10)


@scene
async def test_a_backup_uses_the_old_objects_and_says_so_unless_erasure_is_required(world):
    await lengthen_the_delay(world)
    await erased(world)
    fault = LostAnswers(world)
    with pytest.raises(BackupError, match="had not been uploaded afresh"):
        await back_up(world, require_erasure=True)
    await world.write(T, 1, key=b"later")
    info = await back_up(world)
    assert info.unerased_topics == [T] and "may hold erased values of t" in info.warnings[0]
    assert b"later" in await bytes_of(world, info)
    assert not (await verify_backup(archive(world), info.name)).problems
    assert [each.unerased_topics for each in await archive(world).list_backups()] == [[], [T]]
    vault = Archive(SimBucket(world.rng, url="s3://vault"), clock=world.client.clock, rng=world.client.rng)
    assert (await copy_backup(archive(world), vault)).backup.unerased_topics == [T]

    fault.is_on = False
    info = await back_up(world, require_erasure=True)
    assert not info.unerased_topics and not info.warnings and SECRET not in await bytes_of(world, info)


@pytest.mark.parametrize("ending", ["finished", "another leader", "tier=off"])
def test_a_fresh_upload_that_outlasts_the_delete_delay_loses_and_leaves_nothing(ending):
    async def story(world):
        await erased(world)
        fault = LostAnswers(world)
        await back_up(world)
        first_objects = [each for each in world.keys(".log") if f"/{0:020}-" in each]
        delete = world.bucket.delete = AsyncMock(wraps=world.bucket.delete)
        for key in (b"a", b"b", b"c"):
            await upload_a_row(world, key)
        await asyncio.sleep(2 * DELAY_S)
        assert len(first_objects) == 2 and not any(
            each.args[0] in first_objects for each in delete.call_args_list
        )
        if ending == "another leader":
            await elect(world, world.leader(T) % 3 + 1)
        elif ending == "tier=off":
            await world.admin.alter_topic_settings(T, set={"tier": "off"})
        fault.is_on = False
        await world.until(lambda: not in_bucket(world, SECRET), "it is erased")
        await world.check_no_orphans()
        assert (await world.admin.describe_tier()).is_healthy

    play(story)


@scene
async def test_a_sweep_that_knows_only_names_keeps_the_objects_of_a_fresh_upload_at_any_time(world):
    """That is all that a new leader has, which may run an earlier release."""
    await lengthen_the_delay(world)
    await erased(world)
    fault = LostAnswers(world)
    await back_up(world)
    for key in (b"a", b"b"):
        await upload_a_row(world, key)
    fault.is_on = False
    await back_up(world, require_erasure=True)
    pointer, entries = world.pointer(T), world.entries(T)
    folder, needed = min(entries).rpartition("/")[0], {each.name for each in entries.values()}
    assert generation_of(min(needed)) < pointer.generation - 1
    names = [each.removeprefix(f"{folder}/") for each in world.bucket.objects if each.startswith(folder)]
    history = committed_history(names, pointer)
    for each in history:
        base = world.judge.load(f"{folder}/{oldest_needed(history, each.time_ms)}")
        assert needed.isdisjoint(unneeded(names, base))


@scene
async def test_a_fresh_upload_that_keeps_failing_is_reported(world):
    await erased(world)
    LostAnswers(world)
    await asyncio.sleep(90)
    (found,) = (await world.admin.describe_tier()).partitions
    assert found.state == "failing" and "SlowDown" in found.detail


@scene
async def test_an_interrupted_upload_continues_and_leaves_no_orphans(world):
    await lengthen_the_delay(world)
    await world.create(T)
    fault = LostAnswers(world)
    await world.write(T, 100)
    await asyncio.sleep(20)
    fault.is_on = False
    await world.offload(T)
    assert world.keys(".log") == sorted(world.entries(T))
