"""A restored cluster gets the lost one's defaults and users, and its backups continue the same history."""

import asyncio
from contextlib import AsyncExitStack, suppress
from unittest.mock import patch

import pytest

from streamkeep.backup import (
    BackupError,
    copy_backup,
    create_backup,
    creating,
    lineage,
    preview_retention,
    prune_copies,
    restoring,
    stored,
    tiers,
    verify_backup,
)
from streamkeep.backup.replacements import restored_backup, topics_with_data
from streamkeep.mirror.operations.failback import failback
from streamkeep_common.image.access import Acl
from streamkeep_common.tier import keeping
from tests.simulated.mirror_operations.scenes import disaster, fail_over
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.bucket import SimBucket
from tests.simulator.regions import Region
from tests.simulator.whole_cluster import WholeCluster

PASSWORD = "a long enough password"
EXPORT = Acl("User:ANONYMOUS", "export-users", "cluster")
DAY_MS = 86_400_000


def items(report, code):
    return [each.item for each in report.details if each.code == code]


def new_vault(world, label=""):
    return world.archive(SimBucket(world.simulation.rng(f"vault{label}"), url="s3://vault"))


async def names_in(archive):
    return [each.name for each in await archive.list_backups()]


async def back_up(world, region, value=None, **options):
    await world.sleep(1)
    if value is not None:
        await region.write("t", [value])
    return (await create_backup(region.client, world.bucket.open, **options)).name


async def lost_cluster(world, *values):
    """Back up each value of the east, whose successor will be the west."""
    await world.create_topic("t", 1)
    return [await back_up(world, world.east, each) for each in values]


async def prepare(world, region):
    """Give a replacement the bucket and a registry's topic, and let its timer fire."""
    await world.enable_tier(region)
    await region.admin.alter_topic_defaults(set={"tier": "on"})
    await region.admin.create_topic("__schemas", partitions=1)
    return await back_up(world, region)


async def third_cluster(world, stack):
    cluster = WholeCluster(world.simulation, brokers=1, prefix="north-")
    cluster.broker_seams["open_bucket"] = world.bucket.open
    await cluster.start()
    return Region(cluster, stack)


async def defaults_of(region):
    described = await region.admin.describe_topic_settings()
    return {name: described[name].value for name in ("retention_ms", "segment_bytes", "tier_upload_ms")}


@with_a_bucket
async def test_an_empty_replacements_backups_are_never_chosen_copied_or_counted(world):
    (real,) = await lost_cluster(world, b"a")
    empty, vault = await prepare(world, world.west), new_vault(world)
    assert (await world.west.admin.describe_tier()).last_backup_ms is None
    assert (await verify_backup(world.archive())).backup.name == real
    assert (await copy_backup(world.archive(), vault)).backup.name == real
    lost = {key: world.bucket.objects.pop(key) for key in list(world.bucket.objects) if real in key}
    assert items(await copy_backup(world.archive(), vault), "empty-not-copied") == [empty]
    assert items(await world.restore(dry_run=True), "backup-empty") == [empty]
    assert await names_in(vault) == [real]
    await copy_backup(world.archive(), vault, empty)
    assert not (await prune_copies(vault, keep=1)).removed
    world.bucket.objects |= lost
    report = await world.restore()
    assert report.backup.name == real and items(report, "empty-passed-over")
    assert await world.west.values("t") == [[b"a"]]
    assert (await verify_backup(world.archive())).backup.name == real
    newest = await back_up(world, world.west, b"b")
    assert (await world.archive().find(at_ms=stored.time_in(newest) - 1)).info.name == real
    await copy_backup(world.archive(), vault)
    await prune_copies(vault, keep=1)
    assert await names_in(vault) == [real, newest]


@with_a_bucket
async def test_the_restore_of_an_empty_backup_does_not_block_the_right_one(world):
    await world.create_topic("__schemas", 1)
    await world.east.write("__schemas", [b"schema"])
    await lost_cluster(world, b"a")
    empty = await prepare(world, world.west)
    assert (await world.restore(name=empty)).unchanged_topics == ["__schemas"]
    await world.west.admin.delete_topic("__schemas")
    assert (await world.restore(name=empty)).topics == ["__schemas"]
    await back_up(world, world.west)
    await world.restore()
    assert [await world.west.values(each) for each in ("__schemas", "t")] == [[[b"schema"]], [[b"a"]]]


@with_a_bucket
async def test_every_command_follows_one_history_through_two_restores(world):
    vault, west = new_vault(world), world.west
    first = await lost_cluster(world, b"a", b"b")
    await prepare(world, west)
    report = await world.restore()
    assert report.predecessor == report.backup.cluster_id and not (await world.restore()).predecessor
    second = [await back_up(world, west, each) for each in (b"c", b"d")]
    assert await restored_backup(west.client) == first[-1]
    for name in first + second:
        await copy_backup(world.archive(), vault, name)
    async with AsyncExitStack() as stack:
        north = await third_cluster(world, stack)
        await world.restore(north, vault.bucket, name=second[-1])
        await world.enable_tier(north)  # A cluster may get its bucket after its restore.
        await north.admin.alter_topic_defaults(set={"tier": "on"})
        newest = await back_up(world, north, b"e")
        assert (await copy_backup(world.archive(), vault)).backup.name == newest
        assert (await verify_backup(vault)).backup.name == newest
        for number, options in enumerate(({}, {"at_ms": stored.time_in(second[0]) - 1})):
            report = await world.restore(north, topics=["t"], rename_to=f"t{number}", **options)
            assert not items(report, "namesake")
        await world.restore(north, topics=["t"], rename_to="t2", from_manifests=True)
        found = [b"".join((await north.values(f"t{each}"))[0]) for each in range(3)]
    assert found == [b"abcde", b"ab", b"abcde"]
    assert not (await prune_copies(vault, keep=2)).removed  # A successor may be only a rehearsal.
    report = await prune_copies(vault, keep=1)
    assert items(report, "predecessor-kept") == [first[-1], second[-1]] and not items(report, "last-copy")
    assert await names_in(vault) == [first[-1], second[-1], newest]
    report = await prune_copies(vault, names=second[-1:])
    assert "last-copy" not in [each.code for each in report.details]
    await prune_copies(vault, keep=1, names=first[-1:])
    expected = new_vault(world, "expected")
    await copy_backup(world.archive(), expected)
    assert vault.bucket.objects == expected.bucket.objects


@with_a_bucket
async def test_the_offsets_that_any_earlier_restore_has_skipped_are_not_records_to_delete(world):
    await lost_cluster(world, b"a")
    await world.east.admin.create_topic("idle", partitions=1, settings={"tier": "on", "retention_ms": "90d"})
    await back_up(world, world.east)
    await prepare(world, world.west)
    await world.restore()
    await back_up(world, world.west)
    await world.west.admin.delete_topic("idle")
    await world.restore(topics=["idle"])
    assert await preview_retention(world.west.client, ["idle"]) == []


@with_a_bucket
async def test_a_topic_that_only_the_predecessor_had_comes_back(world):
    await world.create_topic("gone", 1)
    await world.east.write("gone", [b"old"])
    await lost_cluster(world, b"a")
    await world.east.admin.delete_topic("gone")
    await back_up(world, world.east)
    await prepare(world, world.west)
    await world.restore()
    await world.west.admin.create_topic("new", partitions=1, settings={"tier_upload_ms": "1s"})
    await world.west.write("new", [b"uploaded"])
    await world.sleep(5)
    assert (await world.restore(topics=["new"], rename_to="again")).is_from_manifests
    await back_up(world, world.west)
    assert items(await world.restore(topics=["gone"]), "earlier-backup")
    assert [await world.west.values(each) for each in ("gone", "again")] == [[[b"old"]], [[b"uploaded"]]]


@pytest.mark.parametrize("why", ["the predecessor goes on", "two successors", "only a topic"])
def test_clusters_stay_separate_unless_one_has_replaced_the_other(why):
    async def story(world):
        vault, (first,) = new_vault(world), await lost_cluster(world, b"a")
        await prepare(world, world.west)
        await world.restore(topics=["t"] if why == "only a topic" else [])
        names = [first, await back_up(world, world.west, b"b")]
        async with AsyncExitStack() as stack:
            if why == "the predecessor goes on":
                names.append(await back_up(world, world.east, b"c"))
            elif why == "two successors":
                await prepare(world, north := await third_cluster(world, stack))
                await world.restore(north, name=first)
                names.append(await back_up(world, north, b"c"))
        for name in names:
            await copy_backup(world.archive(), vault, name)
        for refused in (verify_backup(vault), prune_copies(vault, keep=1), world.restore(dry_run=True)):
            with pytest.raises(BackupError, match="several clusters") as caught:
                await refused
            assert names[-1] in caught.value.advice
        assert await names_in(vault) == names

    with_a_bucket(story)()


@with_a_bucket
async def test_a_prune_of_a_predecessor_verifies_its_successor_and_can_be_interrupted(world):
    (first,) = await lost_cluster(world, b"a")
    await prepare(world, world.west)
    await world.restore()
    newest = await back_up(world, world.west, b"b")

    async def vault_with(label, *names):
        vault = new_vault(world, label)
        for name in names:
            await copy_backup(world.archive(), vault, name)
        return vault

    expected, vault = await vault_with("expected", newest), await vault_with("damaged", first, newest)
    vault.bucket.flip_bit(min(each for each in expected.bucket.objects if each.endswith(".log")), 120)
    before = dict(vault.bucket.objects)
    with pytest.raises(BackupError, match="is damaged"):
        await prune_copies(vault, names=[first])
    assert vault.bucket.objects == before

    async def interrupt(step):
        vault = await vault_with(step, first, newest)
        with suppress(TimeoutError):
            async with asyncio.timeout(step / 20):
                await prune_copies(vault, names=[first])
        await world.sleep(1)
        vault.bucket._modified_ms.clear()
        await prune_copies(vault, keep=1, names={first}.intersection(await names_in(vault)))
        assert vault.bucket.objects == expected.bucket.objects

    await asyncio.gather(*map(interrupt, range(40)))


@with_a_bucket
async def test_backups_keep_their_history_if_the_cluster_forgets_it_or_one_is_damaged(world):
    first, last = await lost_cluster(world, b"a", b"b")
    await prepare(world, world.west)
    await world.restore(topics=["t"])
    assert (await world.restore()).predecessor
    await back_up(world, world.west, b"c")
    describe_tier = tiers.describe_tier

    async def rebuilt(*arguments, **options):
        (response := await describe_tier(*arguments, **options)).ClearField("predecessors")
        return response

    with patch.object(tiers, "describe_tier", rebuilt):
        newest = await back_up(world, world.west, b"d")
    for name in (last, first):
        world.bucket.flip_bit(next(each for each in world.bucket.objects if name in each), 50)
        assert (await verify_backup(world.archive())).backup.name == newest


@with_a_bucket
async def test_an_expired_backup_of_the_predecessor_does_not_outrank_partial_ones(world):
    await world.enable_tier(world.east, delete_delay_ms=20_000)
    (whole,) = await lost_cluster(world, b"a")
    await prepare(world, world.west)
    await world.restore()
    for expected in (whole, None):
        partial = await back_up(world, world.west, exclude=["__schemas"])
        assert (await copy_backup(world.archive(), new_vault(world))).backup.name == (expected or partial)
        await world.sleep(20)


@with_a_bucket
async def test_the_grant_to_export_users_comes_back(world):
    await world.east.admin.add_acls([EXPORT])
    await lost_cluster(world, b"a")
    assert not (await world.archive().find()).stored.acls
    assert (await world.restore()).acls == 1 and await world.west.admin.list_acls() == [EXPORT]


@with_a_bucket
async def test_only_a_whole_restore_into_an_empty_cluster_sets_the_defaults(world):
    west = world.west
    saved = {"retention_ms": "90d", "segment_bytes": "2MiB", "tier": "on", "tier_upload_ms": "5m"}
    await world.east.admin.alter_topic_defaults(set=saved)
    await lost_cluster(world, b"a")
    await west.admin.alter_topic_defaults(set={"segment_bytes": "1MiB"})
    before = await defaults_of(west)
    report = await world.restore(topics=["t"], rename_to="other")
    assert (items(report, "default-not-restored"), report.defaults) == (sorted(saved), {})
    await west.admin.delete_topic("other")
    await west.admin.create_topic("used", partitions=1)
    await west.write("used", [b"would expire"])
    assert await topics_with_data(west.client, None) == ["used"]
    report = await world.restore()
    assert items(report, "default-not-restored") == sorted(saved) and await defaults_of(west) == before
    await west.admin.delete_topics(["t", "used"])
    await west.admin.create_topic("unused", partitions=1)
    plan = await world.restore(dry_run=True)
    assert await defaults_of(west) == before and await world.restore() == plan
    assert items(plan, "default-not-restored") == ["segment_bytes", "tier", "tier_upload_ms"]
    assert await defaults_of(west) == before | {"retention_ms": str(90 * DAY_MS)}
    assert (await west.admin.describe_topic_settings("t"))["retention_ms"].value == "-1"
    await west.admin.alter_topic_defaults(unset=["retention_ms"])
    await world.restore()
    assert await defaults_of(west) == before


@with_a_bucket
async def test_the_plan_says_what_a_backup_of_an_earlier_release_lacks(world):
    await world.east.admin.create_user("ann", PASSWORD)
    await lost_cluster(world, b"a")
    assert not items(await world.restore(dry_run=True), "defaults-unknown")
    backup = await world.archive().find()
    backup.stored.ClearField("defaults")
    await backup.store()
    report = await world.restore()
    assert items(report, "defaults-unknown") and items(report, "user-not-restored") == ["ann"]


@with_a_bucket
async def test_users_come_back_on_request_and_none_is_overwritten(world):
    east, west = world.east, world.west

    async def verifiers(region):
        return {each.name: each for each in (await region.admin.export_users()).users}

    for name in ("ann", "bob"):
        await east.admin.create_user(name, PASSWORD)
    await lost_cluster(world, b"a")
    assert "export-users" in (await world.back_up(users=True)).warnings[0]
    assert (await world.restore(dry_run=True)).users == ["ann", "bob"]
    for region in (east, west):
        await region.admin.add_acls([EXPORT])
    await back_up(world, east)
    assert not (await world.archive().find()).stored.verifiers
    await back_up(world, east, users=True)
    await west.admin.create_user("bob", "another long password")
    own = await verifiers(west)
    await world.restore(topics=["t"], rename_to="other")
    plan = await world.restore(dry_run=True)
    assert await verifiers(west) == own and await world.restore() == plan
    assert (plan.restored_users, items(plan, "user-kept"), plan.users) == (["ann"], ["bob"], [])
    assert await verifiers(west) == await verifiers(east) | own
    await west.admin.delete_user("ann")
    assert (await world.restore()).users == ["ann"]


@patch.object(keeping, "NEWEST_BACKUP_MS", 0)
@with_a_bucket
async def test_backups_of_what_a_failback_leaves_stay_partial_and_displace_no_whole_copy(world):
    vault = new_vault(world)
    await world.enable_tier(world.east, delete_delay_ms=60_000)
    await world.east.admin.alter_topic_defaults(set={"tier": "on"})
    config = await disaster(world)
    whole = await world.back_up()
    await copy_backup(world.archive(), vault)
    await world.operate(fail_over, config)
    await world.operate(failback, config)
    for options in ({}, {"exclude": ["t"]}, {}, {}):
        backup = await world.back_up(**options)
        assert backup.is_partial and backup.topics == ["t.diverged"]
        await copy_backup(world.archive(), vault)
        await prune_copies(vault, keep=1)
        await world.sleep(40)
    assert whole.name not in await names_in(world.archive()) and whole.name in await names_in(vault)


@pytest.mark.parametrize("begins", ["before the move", "after the move"])
def test_a_cluster_that_goes_on_without_its_moved_topics_has_its_new_records_copied_and_restored(begins):
    async def story(world):
        east, vault = world.east, new_vault(world)

        async def night():
            name = await back_up(world, east)
            await copy_backup(world.archive(), vault)
            await prune_copies(vault, keep=1)
            return (await world.archive().find(name)).info

        await east.admin.alter_topic_defaults(set={"tier": "on"})
        await world.create_topic("idle", 1)
        await east.write("idle", [b"old"])
        if begins == "before the move":
            await world.create_topic("logs", 1)
        config = await disaster(world)
        last_with_moved = await night()
        await world.operate(fail_over, config)
        await world.operate(failback, config)
        assert (await night()).is_partial and (await night()).is_partial
        if begins == "after the move":
            await world.create_topic("logs", 1)
        for value in (b"a", b"b"):
            await east.write("logs", [value])
            await back_up(world, east, topics=["logs"])
            newest = await night()
            assert await names_in(vault) == [last_with_moved.name, newest.name]
            assert (await vault.find(topics=())).info.name == newest.name
        await world.restore(bucket=vault.bucket, topics=["logs"])
        assert await world.west.values("logs") == [[b"a", b"b"]]

    with_a_bucket(story)()


async def as_of_release_0_7_0(world, name):
    backup = await world.archive().find(name)
    backup.stored.ClearField("defaults")
    backup.stored.scope.Clear()
    await backup.store()
    return name


@with_a_bucket
async def test_leftovers_that_release_0_7_0_has_called_whole_do_not_make_later_backups_whole(world):
    await world.east.admin.alter_topic_defaults(set={"tier": "on"})
    config = await disaster(world)
    await world.back_up()
    await world.operate(fail_over, config)
    await world.operate(failback, config)
    for _ in range(2):
        await as_of_release_0_7_0(world, await back_up(world, world.east))
    for _ in range(2):
        await world.sleep(1)
        assert (await world.back_up()).is_partial


@patch.object(keeping, "NEWEST_BACKUP_MS", 0)
@with_a_bucket
async def test_leftovers_that_pass_for_whole_never_displace_the_last_copy_of_a_topic(world):
    vault = new_vault(world)
    await world.enable_tier(world.east, delete_delay_ms=60_000)
    await world.east.admin.alter_topic_defaults(set={"tier": "on"})
    config = await disaster(world)

    async def night(*, is_upgraded=False):
        name = await back_up(world, world.east)
        await copy_backup(
            world.archive(), vault, name if is_upgraded else await as_of_release_0_7_0(world, name)
        )
        return name, items(await prune_copies(vault, keep=1), "mirrored-kept")

    await night()
    real, _ = await night()
    await world.operate(fail_over, config)
    await world.operate(failback, config)
    # By the upgrade, the bucket has forgotten that it ever had the topic.
    for is_upgraded in (False, False, False, True):
        await world.sleep(40)
        newest, kept = await night(is_upgraded=is_upgraded)
        assert kept == [real] and await names_in(vault) == [real, newest]
    assert not (await vault.find(newest)).info.is_partial
    await prune_copies(vault, names=[real])
    assert await names_in(vault) == [newest]


@with_a_bucket
async def test_the_last_copy_of_a_deleted_topic_is_pruned_unless_it_may_have_become_a_mirror(world):
    vault = new_vault(world)
    await world.create_topic("gone", 1)
    (first,) = await lost_cluster(world, b"a")
    await copy_backup(world.archive(), vault, await as_of_release_0_7_0(world, first))
    await world.east.admin.delete_topic("gone")
    await copy_backup(
        world.archive(), vault, await as_of_release_0_7_0(world, await back_up(world, world.east))
    )
    assert [each.name for each in (await prune_copies(vault, keep=1, dry_run=True)).removed] == [first]
    assert (await world.back_up(users=True)).warnings
    await copy_backup(world.archive(), vault)
    assert len((await prune_copies(vault, keep=1)).kept) == 1


@pytest.mark.parametrize("has_own_records", [False, True])
def test_a_backup_during_a_restore_never_takes_the_place_of_the_restored_one(has_own_records):
    async def story(world):
        vault, west, (real,) = new_vault(world), world.west, await lost_cluster(world, b"a")
        await copy_backup(world.archive(), vault)
        del world.bucket.objects[next(each for each in world.bucket.objects if real in each)]
        await prepare(world, west)
        if has_own_records:
            await west.write("__schemas", [b"schema"])
        with patch.object(restoring._Restore, "promote", side_effect=TimeoutError), suppress(TimeoutError):
            await world.restore(bucket=vault.bucket)
        await back_up(world, west)
        await copy_backup(world.archive(), vault)
        await prune_copies(vault, keep=1)
        assert (await world.restore(bucket=vault.bucket)).backup.name == real
        assert has_own_records or await names_in(vault) == [real]
        newest = await back_up(world, west)
        assert (await copy_backup(world.archive(), vault)).backup.name == newest
        assert (await vault.find(topics=())).info.name == newest

    with_a_bucket(story)()


@with_a_bucket
async def test_a_slow_backup_that_a_whole_restore_overtakes_does_not_claim_its_history(world):
    await lost_cluster(world, b"a")
    await prepare(world, world.west)
    upload = creating._Creation._upload

    async def slow_upload(*arguments):
        await world.restore()
        return await upload(*arguments)

    with patch.object(creating._Creation, "_upload", slow_upload):
        await back_up(world, world.west)
    assert "t" in (await world.archive().find(topics=())).info.topics


@with_a_bucket
async def test_a_rehearsals_backup_is_never_restored_unnoticed(world):
    vault, (first,) = new_vault(world), await lost_cluster(world, b"a")
    await prepare(world, world.west)
    await world.restore()
    rehearsed = await back_up(world, world.west, b"rehearsal")
    for name in (first, rehearsed):
        await copy_backup(world.archive(), vault, name)
    await world.east.admin.delete_topic("t")
    for bucket in (world.bucket, vault.bucket):
        for topics in ([], ["t"]):
            with pytest.raises(BackupError, match="several clusters"):
                await world.restore(world.east, bucket, topics=topics)
    await world.restore(world.east, vault.bucket, name=first, topics=["t"])
    assert await world.east.values("t") == [[b"a"]]
    own = await world.restore(topics=["t"], rename_to="other", dry_run=True)
    assert own.backup.name == rehearsed
    async with AsyncExitStack() as stack:
        north = await third_cluster(world, stack)
        for bucket in (world.bucket, vault.bucket):
            for options in (
                {},
                {"topics": ["t"]},
                {"latest": True},
                {"at_ms": stored.time_in(rehearsed) + 999},
            ):
                with pytest.raises(BackupError, match="several clusters") as caught:
                    await world.restore(north, bucket, **options)
                assert first in caught.value.advice and rehearsed in caught.value.advice


@pytest.mark.parametrize("is_alive", [False, True])
def test_a_successor_is_taken_unasked_only_after_its_predecessor_has_long_been_silent(is_alive):
    async def story(world):
        await world.create_topic("t", 1, tier_upload_ms="1s")
        await back_up(world, world.east, b"a")
        await prepare(world, world.west)
        await world.restore()
        if is_alive:
            await world.east.write("t", [b"real"])
        await world.sleep(10)
        newest = await back_up(world, world.west, b"b")
        async with AsyncExitStack() as stack:
            stack.enter_context(patch.object(lineage, "LOST_AFTER_MS", 10_000))
            north = await third_cluster(world, stack)
            if not is_alive:
                assert (await world.restore(north)).backup.name == newest
                return
            for refused in (world.restore(north), copy_backup(world.archive(), new_vault(world))):
                with pytest.raises(BackupError, match="several clusters") as caught:
                    await refused
                assert "has uploaded until" in caught.value.advice

    with_a_bucket(story)()


@with_a_bucket
async def test_a_mirror_that_no_whole_backup_had_makes_none_partial(world):
    await world.create_topic("t", 1)
    await world.run_link(world.config("t"))
    await prepare(world, world.west)
    assert not (await create_backup(world.west.client, world.bucket.open)).is_partial
