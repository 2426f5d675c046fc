"""A prune leaves exactly what copying the remaining backups would, and never harms a listed copy."""

import asyncio
from contextlib import suppress
from unittest.mock import patch

import pytest

from streamkeep.backup import BackupError, claims, copy_backup, prune_copies, verify_backup
from streamkeep_common.seams.bucket import BucketDeniedError
from streamkeep_common.tier import manifests
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.bucket import BucketFaults, SimBucket


async def four_backups(world):
    """Each shares one object with the backup before it, and one with the next."""
    await world.create_topic("t", 1)
    names = []
    with patch.object(manifests, "FEWEST_IN_BASE", 1):
        for number in range(4):
            await world.east.write("t", [b"%d" % number])
            (await world.east.admin.delete_records({("t", 0): max(0, number - 1)})).values_or_raise()
            names.append((await world.back_up()).name)
            await world.sleep(2)
    return names


async def vault_with(world, names, label=""):
    vault = world.archive(SimBucket(world.simulation.rng(f"vault{label}"), url="s3://vault"))
    for name in names:
        await copy_backup(world.archive(), vault, name)
    return vault


def keys(archive, suffix):
    return sorted(each for each in archive.bucket.objects if each.endswith(suffix))


async def verified(vault):
    names = [each.name for each in await vault.list_backups()]
    assert [(await verify_backup(vault, each)).problems for each in names] == [[]] * len(names)
    return names


@with_a_bucket
async def test_a_prune_leaves_the_kept_copies_and_what_it_does_not_know(world):
    names = await four_backups(world)
    for rule, kept in (
        ({"keep": 2}, names[2:]),
        ({"keep": 9}, names),
        ({"older_than_ms": 0}, names[3:]),
        ({"keep": 1, "older_than_ms": 3_600_000}, names),
        ({"names": names[1:3]}, names[::3]),
    ):
        vault, expected = await vault_with(world, names), await vault_with(world, kept)
        foreign = {keys(vault, ".log")[0] + ".txt": b"a note"}
        vault.bucket.objects |= foreign
        assert await prune_copies(vault, dry_run=True, **rule) == await prune_copies(vault, **rule)
        assert vault.bucket.objects == expected.bucket.objects | foreign
    assert not (await prune_copies(await vault_with(world, []), keep=1)).removed


@with_a_bucket
async def test_a_copy_that_lacks_an_object_or_a_topic_does_not_count_as_whole(world):
    names = await four_backups(world)
    await world.create_topic("other", 1)
    names.append((await world.back_up(topics=["other"])).name)
    vault = await vault_with(world, names)
    _, second, third, _ = keys(vault, ".log")
    vault.bucket.objects[third] = vault.bucket.objects[third][:-1]
    assert [each.name for each in await vault.list_backups() if third in each.problem] == names[2:4]
    assert [each.name for each in (await prune_copies(vault, keep=1)).kept] == names[1:]
    with pytest.raises(BackupError, match="newest whole copy"):
        await prune_copies(vault, names=[names[1]])
    assert "last-copy" in [each.code for each in (await prune_copies(vault, names=names[4:])).details]
    del vault.bucket.objects[second], world.bucket.objects[keys(vault, ".log")[0]]
    with pytest.raises(BackupError, match="no copy is whole"):
        await prune_copies(vault, keep=1)
    assert [each.name for each in await world.archive().list_backups() if each.problem] == names[:2]


@with_a_bucket
async def test_nothing_is_deleted_in_a_clusters_folder_or_beside_an_unreadable_copy(world):
    async def refuses(archive, reason):
        before = dict(archive.bucket.objects)
        with pytest.raises(BackupError, match=reason):
            await prune_copies(archive, keep=1)
        assert archive.bucket.objects == before

    names = await four_backups(world)
    vault = await vault_with(world, names)
    for key in keys(vault, (".manifest", ".backup")):
        vault.bucket.flip_bit(key, 20)
        await refuses(vault, "unknown which objects")
        vault.bucket.flip_bit(key, 20)
    vault.bucket.flip_bit(keys(vault, ".backup")[0], 20)
    await prune_copies(vault, names=names[:1])
    assert await verified(vault) == names[1:]
    await refuses(world.archive(), "own folder")
    del world.bucket.objects[keys(world.archive(), ".marker")[0]]
    await refuses(world.archive(), "own folder")


@with_a_bucket
async def test_a_copy_that_overlaps_a_prune_at_any_moment_ends_whole(world):
    names = await four_backups(world)

    async def after(delay_s, work):
        await world.sleep(max(0, delay_s))
        await work

    async def overlap(step):
        vault = await vault_with(world, names[::3], step)
        plan = await prune_copies(vault, keep=1, dry_run=True)
        vault.bucket.faults = BucketFaults(failure=0.1 * (step % 2), listing_lag_s=0.3 * (step % 2))
        await asyncio.gather(
            after(step / 40, prune_copies(vault, keep=1, plan=plan)),
            after(-step / 40, copy_backup(world.archive(), vault, names[1], recheck=step % 3 == 0)),
        )
        vault.bucket.heal()
        assert await verified(vault) == names[1::2]

    await asyncio.gather(*map(overlap, range(-30, 30)))


@with_a_bucket
async def test_a_copy_trusts_no_listing_that_still_shows_a_deleted_object(world):
    names = await four_backups(world)
    vault = await vault_with(world, names[3:])
    vault.bucket.faults = BucketFaults(listing_lag_s=10_000)
    await vault.bucket.delete(keys(vault, ".log")[0])
    vault.bucket.faults = BucketFaults()
    await copy_backup(world.archive(), vault, recheck=False)
    assert await verified(vault) == names[3:]


@with_a_bucket
async def test_an_interrupted_prune_leaves_whole_copies_and_a_later_one_finishes(world):
    names = await four_backups(world)
    expected = await vault_with(world, names[3:])

    async def interrupt(step):
        vault = await vault_with(world, names, step)
        with suppress(TimeoutError):
            async with asyncio.timeout(step / 20):
                await prune_copies(vault, keep=1)
        await world.sleep(1)
        assert names[3] in await verified(vault)
        vault.bucket._modified_ms.clear()
        await prune_copies(vault, keep=1)
        assert vault.bucket.objects == expected.bucket.objects

    await asyncio.gather(*map(interrupt, range(30)))


@with_a_bucket
async def test_a_prune_stops_before_its_lease_ends_and_a_copy_needs_no_right_to_delete(world):
    names = await four_backups(world)
    vault = await vault_with(world, names[:1])
    with patch.object(claims, "LEASE_S", 4):
        with patch.object(vault.bucket, "delete", side_effect=BucketDeniedError("denied")):
            async with claims.leased(vault, await vault.backups_folder()) as lease:
                await copy_backup(world.archive(), vault)
                with pytest.raises(BackupError, match="could not renew"):
                    await lease.delete(keys(vault, ".log")[0])
        await prune_copies(vault, keep=1)
    assert vault.bucket.objects == (await vault_with(world, names[3:])).bucket.objects


@with_a_bucket
async def test_intact_copies_do_not_give_way_to_one_with_a_wrong_checksum(world):
    names = await four_backups(world)
    vault = await vault_with(world, names)
    for key in keys(vault, ".log")[2:]:
        vault.bucket.flip_bit(key, 120)
        before = dict(vault.bucket.objects)
        with pytest.raises(BackupError, match="is damaged"):
            await prune_copies(vault, keep=1)
        assert vault.bucket.objects == before
        await copy_backup(world.archive(), vault)
    await prune_copies(vault, keep=1)
    assert await verified(vault) == names[3:]
