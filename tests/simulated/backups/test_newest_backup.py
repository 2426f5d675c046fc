"""The newest whole backup outlives the delete delay, within its limit and the deadlines of erasure."""

import pytest

from streamkeep.backup import BackupError
from streamkeep_common.tier import keeping
from streamkeep_common.tier.keeping import Cutoffs, cutoffs, may_be_emptied
from streamkeep_proto.v1.metadata_pb2 import TierFolderRecord, TierStoreRecord
from tests.simulator.backups.world import with_a_bucket

DAY_MS, HOUR_MS = 86_400_000, 3_600_000
BACKUP_MS = 100 * DAY_MS
BEGAN_MS = BACKUP_MS - HOUR_MS
STORE = TierStoreRecord(delete_delay_ms=7 * DAY_MS, last_backup_ms=BACKUP_MS)
TABLE = {"cleanup_policy": "compact"}


@pytest.mark.parametrize(
    ("settings", "day", "expected"),
    [
        ({}, 101, Cutoffs(94 * DAY_MS, 94 * DAY_MS)),
        ({}, 137, Cutoffs(BEGAN_MS, BEGAN_MS)),
        ({}, 138, Cutoffs(131 * DAY_MS, 131 * DAY_MS)),
        ({"retention_ms": "-1"}, 130, Cutoffs(BEGAN_MS, BEGAN_MS)),
        (TABLE | {"retention_ms": "1000"}, 130, Cutoffs(BEGAN_MS, BEGAN_MS)),
        ({"retention_ms": "1000"}, 109, Cutoffs(BEGAN_MS, BEGAN_MS)),
        ({"retention_ms": "1000"}, 130, Cutoffs(116 * DAY_MS, BEGAN_MS)),
        ({"max_compaction_lag_ms": "1000"}, 130, Cutoffs(116 * DAY_MS, BEGAN_MS)),
        (TABLE | {"max_compaction_lag_ms": "1000"}, 109, Cutoffs(102 * DAY_MS, BEGAN_MS)),
    ],
)
def test_what_a_sweep_keeps(settings, day, expected):
    assert cutoffs(STORE, settings, day * DAY_MS) == expected


@pytest.mark.parametrize(
    ("deleted_day", "waits", "day", "is_emptied"),
    [(101, True, 130, False), (101, True, 138, True), (101, False, 108, True), (99, True, 106, True)],
)
def test_a_deleted_topic_stays_only_for_a_backup_that_has_it(deleted_day, waits, day, is_emptied):
    deleted = TierFolderRecord(deleted_at_ms=deleted_day * DAY_MS, waits_for_backup=waits)
    assert may_be_emptied(deleted, STORE, day * DAY_MS) == is_emptied


def has(world, value):
    return any(value in each for each in world.bucket.objects.values())


async def outdate_a_backup(world):
    """Make a backup, and leave it unreplaced for several delete delays, in which its records are deleted."""
    east = world.east
    await world.enable_tier(east, delete_delay_ms=10_000)
    for topic in ("t", "gone"):
        await world.create_topic(topic, 1, tier_upload_ms="1s")
        await east.write(topic, [b"backed up"])
    await world.back_up()
    await east.admin.delete_topic("gone")
    await east.admin.delete_records({("t", 0): 1})
    await east.write("t", [b"later"])
    await world.sleep(50)


@with_a_bucket
async def test_it_stays_restorable_until_a_whole_one_replaces_it(world):
    await outdate_a_backup(world)
    (whole,) = await world.archive().list_backups()
    await world.create_topic("other", 1)
    await world.back_up(topics=["other"])
    await world.sleep(30)
    await world.restore(name=whole.name)
    assert await world.west.values("t") == await world.west.values("gone") == [[b"backed up"]]
    await world.back_up()
    while has(world, b"backed up"):
        await world.sleep(5)
    assert whole.name not in {each.name for each in await world.archive().list_backups()}


def test_it_goes_after_its_limit(monkeypatch):
    monkeypatch.setattr(keeping, "NEWEST_BACKUP_MS", 60_000)

    @with_a_bucket
    async def story(world):
        await outdate_a_backup(world)
        assert has(world, b"backed up")
        while has(world, b"backed up"):
            await world.sleep(5)
        with pytest.raises(BackupError):
            await world.restore()

    story()


@with_a_bucket
async def test_a_deadline_erases_its_values_but_leaves_the_rest_restorable(world):
    east = world.east
    await world.enable_tier(east, delete_delay_ms=10_000)
    await world.create_topic("t", 1, tier_upload_ms="1s", retention_ms="30d")
    await east.write("t", [b"personal"])
    await world.back_up()
    await east.write("t", [b"harmless"])
    await world.sleep(5)
    backup = await world.back_up()
    await east.write("t", [b"later"])
    await world.sleep(50)
    assert [each.problem for each in await world.archive().list_backups() if each.name == backup.name] == [""]
    await east.admin.delete_records({("t", 0): 1})
    await world.sleep(50)
    assert not has(world, b"personal")
    await world.restore(name=backup.name, skip_missing=True)
    assert await world.west.values("t") == [[b"harmless"]]
