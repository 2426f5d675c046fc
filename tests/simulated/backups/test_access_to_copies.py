"""Whatever copies records keeps their protection, or says who gains access."""

import pytest

from streamkeep import Acl
from streamkeep.mirror.operations.failback import failback
from streamkeep_common.seams.real.folder_modes import is_as_private
from tests.simulated.mirror_operations.scenes import (
    disaster,
    fail_over,
)
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.regions import in_two_regions

RULES = [
    Acl("User:bi", "read", "topic", "sales.", prefix=True),
    Acl("User:hr", "read", "topic", "sales.", prefix=True),
    Acl("User:bi", "all", "topic", "sales.pay", deny=True),
]


def gaining(report):
    return [(each.item, each.topic) for each in report.details if each.code == "access-widened"]


@with_a_bucket
async def test_a_restore_names_those_who_gain_access_under_another_name_or_in_another_cluster(world):
    await world.create_topic("sales.pay", 1)
    await world.east.write("sales.pay", [b"a"])
    await world.east.admin.add_acls(RULES)
    await world.west.admin.add_acls(RULES[:2])
    await world.back_up()
    for dry_run in (True, False):
        report = await world.restore(world.east, topics=["sales.pay"], rename_to="sales.old", dry_run=dry_run)
        assert gaining(report) == [("User:bi", "sales.old")] and "User:bi" in str(report.warnings)
    assert not gaining(await world.restore(world.east, topics=["sales.pay"], rename_to="private"))
    assert gaining(await world.restore(topics=["sales.pay"], dry_run=True)) == [("User:bi", "sales.pay")]
    assert not gaining(await world.restore())


@in_two_regions
async def test_a_failover_and_a_failback_name_those_who_gain_access_to_the_saved_records(regions):
    config = await disaster(regions)
    rules = [Acl("User:*", "read", "topic", "*"), Acl("Group:interns", "read", "topic", "t", deny=True)]
    for region, operation in ((regions.west, fail_over), (regions.east, failback)):
        await region.admin.add_acls(rules)
        for dry_run in (True, False):
            report = await regions.operate(operation, config, dry_run=dry_run)
            assert gaining(report) == [("Group:interns", "t.diverged")]


@pytest.mark.parametrize(
    ("folder_mode", "file_mode", "closed"), [(0o755, 0o644, 0), (0o755, 0o640, 0o007), (0o700, 0o644, 0o077)]
)
async def test_a_copy_that_is_more_open_than_the_original_is_reported_and_keeps_its_mode(
    tmp_path, folder_mode, file_mode, closed
):
    original, new, old = (tmp_path / each for each in ("original", "new", "old"))
    original.mkdir()
    old.mkdir()
    new.mkdir(0o755 & ~closed)
    (original / "object").touch()
    for path, mode in {
        tmp_path: 0o755,
        old: 0o755,
        original: folder_mode,
        original / "object": file_mode,
    }.items():
        path.chmod(mode)
    assert await is_as_private(str(original), str(new))
    assert await is_as_private(str(original), str(old)) == (not closed)
    assert old.stat().st_mode & 0o777 == 0o755
