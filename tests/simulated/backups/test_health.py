"""Health warns while backups fail, lack a topic or do not come, and never in a cluster that needs none."""

import asyncio
from unittest.mock import patch

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.health import check_health
from streamctl.reports.problems import faults
from streamctl.reports.tier import bucket_table, status_with_warnings
from streamkeep.backup import BackupError, create_backup
from streamkeep_coordinator.metadata import tier_store
from tests.simulator.backups.world import with_a_bucket

INTERVAL_MS, OVERDUE_S = 10_000, 31


def operator(region):
    return Cluster(region.client, region.admin, warn=pytest.fail)


async def warnings(region):
    """Return health's warnings about backups by code. `tier status` must give the same."""
    found = await check_health(operator(region))
    own = {each.code: each for each in found if each.kind == "backup"}
    _, in_status = await status_with_warnings(operator(region), ())
    assert [each.code for each in in_status] == list(own)
    assert all(each.is_warning for each in own.values()) and not faults(found)
    return own


async def fill(world, topic="t"):
    await world.create_topic(topic, 1)
    await world.east.write(topic, [b"a"])


async def expect_backups(world, region=None, interval_ms=INTERVAL_MS):
    return await (region or world.east).admin.enable_tier(world.bucket.url, backup_interval_ms=interval_ms)


@with_a_bucket
async def test_a_new_topic_is_backed_up_unless_it_says_otherwise_and_then_stops_nothing(world):
    await fill(world)
    await world.back_up()
    await world.east.admin.create_topic("new", partitions=1)
    await world.create_topic("scratch", 1, tier="off")
    for options in ({}, {"exclude": ["scratch"]}):
        backup = await world.back_up(**options)
        assert (backup.topics, backup.is_partial) == (["new", "t"], False)
        assert any("scratch" in each for each in backup.warnings) == (not options)
        assert not await warnings(world.east)
    with pytest.raises(BackupError, match="scratch have tier=off"):
        await world.back_up(topics=["scratch"])


@with_a_bucket
async def test_a_topic_that_an_earlier_release_left_out_fails_health_but_stops_no_backup(world):
    west = world.west
    await west.admin.create_topic("old", partitions=1)
    with patch.object(tier_store, "tier_all_topics", return_value=()):
        await world.enable_tier(west)
    await west.admin.create_topic("new", partitions=1)
    for topic in ("old", "new"):
        await west.write(topic, [b"a"])
    backup = await create_backup(west.client, world.bucket.open)
    assert (backup.topics, backup.is_partial) == (["new"], False) and "lacks old" in backup.warnings[0]
    assert not [each for each in world.bucket.objects if "/old-" in each]
    (found,) = (await warnings(west)).values()
    assert found.code == "backup-incomplete" and "(old)" in found.problem
    assert "(old)" not in found.as_seen_with(topics=["new"], cluster=True).problem
    await west.admin.alter_topic_defaults(set={"tier": "on"})
    assert (await create_backup(west.client, world.bucket.open)).topics == ["new", "old"]
    assert not await warnings(west)


@with_a_bucket
async def test_backups_that_have_never_succeeded_are_a_warning_whatever_the_cause(world):
    def without_keys(_url):
        raise ValueError("the environment has no keys")

    await fill(world)
    with pytest.raises(ValueError, match="no keys"):
        await create_backup(world.east.client, without_keys)
    assert "no backup has been made" in (await warnings(world.east))["backup-failing"].problem
    await world.back_up()
    assert not await warnings(world.east)


@with_a_bucket
async def test_a_job_that_never_runs_or_stops_running_is_a_warning(world):
    await fill(world)
    await expect_backups(world)
    assert not await warnings(world.east)
    for last, age in (("no backup has been made", "never"), ("the last backup was made 3", "s ago")):
        await asyncio.sleep(OVERDUE_S)
        await expect_backups(world)  # Running the provisioning again excuses nothing.
        assert last in (await warnings(world.east))["backup-overdue"].problem
        assert bucket_table(await world.east.admin.describe_tier()).rows[0][-1].endswith(age)
        await world.back_up()
        assert not await warnings(world.east)


@with_a_bucket
async def test_a_cluster_that_is_not_meant_to_have_backups_gets_no_warning(world):
    await fill(world)
    await world.create_topic("scratch", 1, tier="off")
    with pytest.raises(BackupError):
        await world.back_up(topics=["misspelt"])
    with patch("streamctl.reports.backup_health.ASSUMED_INTERVAL_MS", INTERVAL_MS):
        await asyncio.sleep(OVERDUE_S)
        assert not await warnings(world.east) and not await warnings(world.west)
        await world.back_up(topics=["t"])
        await asyncio.sleep(OVERDUE_S)
        assert "--backup-interval 0" in (await warnings(world.east))["backup-overdue"].problem
        await expect_backups(world, interval_ms=0)
        assert not await warnings(world.east)


@with_a_bucket
async def test_a_new_cluster_is_not_overdue_for_the_time_in_which_it_had_nothing_to_back_up(world):
    await expect_backups(world)
    await asyncio.sleep(OVERDUE_S)
    assert not await warnings(world.east)
    with pytest.raises(BackupError, match="no topic"):
        await world.back_up()
    await fill(world)
    assert not await warnings(world.east)


@with_a_bucket
async def test_a_standby_expects_no_backups_of_its_mirrors_or_of_diverged_records(world):
    await fill(world)
    await expect_backups(world, world.west)
    await world.run_link(world.config("t"))
    await world.west.admin.create_topic("t.diverged", partitions=1)
    await asyncio.sleep(OVERDUE_S)
    assert not await warnings(world.west)
    await world.west.admin.create_topic("own", partitions=1)
    await world.west.write("own", [b"a"])
    assert "backup-overdue" in await warnings(world.west)
