"""A link copies users on request, and changes and deletes only those that it has created."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from streamkeep import Acl
from streamkeep.admin.users import ExportedUsers, import_users, password_ids
from streamkeep.mirror.config import Endpoint, LinkConfig, LinkFileError
from streamkeep.mirror.copying.users import handed_over_users, plan_users
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.failover import failover
from streamkeep.mirror.operations.switchover import switchover
from streamkeep_common.security.scram import make_verifier
from streamkeep_proto.v1.mirror_state_pb2 import CopiedUsers
from tests.simulated.cluster.test_lost_metadata import lose_metadata, rebuilt
from tests.simulator.regions import in_two_regions

GRANT = Acl("User:ANONYMOUS", "export-users", "cluster")


async def prepared(regions, *users, grants=(GRANT,)):
    await regions.east.admin.create_topic("t", partitions=1)
    await regions.east.admin.add_acls(grants)
    for name in users:
        await regions.east.admin.create_user(name, "first")
    return replace(regions.config("t"), users=True)


async def same_passwords(regions):
    """Return whether each of the destination's users has the source's password, after a few rounds."""
    await regions.sleep(5)
    theirs, ours = [await password_ids(each.client) for each in (regions.east, regions.west)]
    return {name: theirs.get(name) == each for name, each in ours.items()}


def about_users(findings):
    return {each.item: each.code for each in findings if each.code.startswith(("user-", "passwords-"))}


@in_two_regions
async def test_a_drill_names_extra_users_and_passwords_that_it_cannot_compare_but_passes(regions):
    config = replace(await prepared(regions, "both"), users=False)
    for name in ("both", "left"):
        await regions.west.admin.create_user(name, "first")
    await regions.run_link(config)
    report = await regions.operate(drill, config, dry_run=True)
    assert about_users(report.details) == {"both": "passwords-unknown", "left": "user-extra"}
    assert report.findings == []


@in_two_regions
async def test_a_link_follows_its_own_users_across_a_restart_and_leaves_the_others_alone(regions):
    east, west = regions.east.admin, regions.west.admin
    config = await prepared(regions, "changes", "leaves", "local", "taken-over")
    await west.create_user("local", "first")
    link = await regions.run_link(config)
    assert await same_passwords(regions) == {
        "changes": True,
        "leaves": True,
        "local": False,
        "taken-over": True,
    }
    await regions.stop_link(link)
    await west.set_password("taken-over", "by hand")
    await east.set_password("changes", "second")
    await east.set_password("local", "second")
    await east.delete_user("leaves")
    await east.delete_user("taken-over")
    await regions.run_link(config)
    assert await same_passwords(regions) == {"changes": True, "local": False, "taken-over": False}
    expected = {"local": "user-not-followed", "taken-over": "user-extra"}
    assert about_users((await regions.operate(drill, config, dry_run=True)).details) == expected
    status = await west.describe_mirror("dr")
    assert (status.state, about_users(status.details)) == ("running", expected)
    await west.delete_user("local")
    assert (await same_passwords(regions))["local"]


@in_two_regions
async def test_a_user_whom_the_link_created_as_it_lost_power_is_still_deleted(regions):
    config = await prepared(regions, "ana")

    async def import_and_hang(*arguments, **options):
        await import_users(*arguments, **options)
        await regions.sleep(1_000)

    with patch("streamkeep.mirror.copying.users.import_users", import_and_hang):
        link = await regions.run_link(config)
        assert await same_passwords(regions) == {"ana": True}
        await regions.stop_link(link)
    await regions.east.admin.delete_user("ana")
    await regions.run_link(config)
    assert await same_passwords(regions) == {}


@in_two_regions
async def test_without_the_grant_the_link_is_degraded_copies_records_and_deletes_nobody(regions):
    east, west = regions.east, regions.west
    await regions.run_link(await prepared(regions, "ana"))
    assert await same_passwords(regions) == {"ana": True}
    await east.admin.remove_acls([GRANT])
    await east.admin.create_user("bo", "first")
    await east.write("t", [b"copied"])
    assert await same_passwords(regions) == {"ana": True}
    status = await west.admin.describe_mirror("dr")
    assert status.state == "degraded" and "export-users" in status.errors[0]
    assert await west.values("t") == [[b"copied"]]
    await east.admin.add_acls([GRANT])
    await regions.sleep(10)
    assert await same_passwords(regions) == {"ana": True, "bo": True}
    assert (await west.admin.describe_mirror("dr")).state == "running"


@in_two_regions
async def test_a_link_that_outlives_a_failover_leaves_the_live_clusters_users_alone(regions):
    await regions.run_link(await prepared(regions, "ana", "bo"))
    await regions.sleep(5)
    await failover(regions.west.client, "dr")
    await regions.west.admin.delete_user("ana")
    await regions.east.admin.delete_user("bo")
    assert await same_passwords(regions) == {"bo": False}


@in_two_regions
async def test_what_the_live_cluster_revokes_stays_revoked_in_both_directions(regions):
    east, west = regions.east.admin, regions.west.admin
    config = await prepared(regions, "changes", "leaves", "leaves-later", "stays")
    await west.add_acls([GRANT])
    await regions.run_link(config)
    await regions.sleep(5)
    await failover(regions.west.client, "dr")
    await east.create_user("local", "first")
    await west.set_password("changes", "second")
    await west.delete_user("leaves")
    await regions.operate(failback, config)
    await regions.run_link(config.reversed())
    assert await same_passwords(regions) == {"changes": True, "leaves-later": True, "stays": True}
    assert list(await password_ids(regions.east.client)) == ["changes", "leaves-later", "local", "stays"]
    await west.create_user("new", "first")
    await regions.sleep(5)
    await regions.operate(switchover, config.reversed())
    await east.set_password("changes", "third")
    for name in ("leaves-later", "new"):
        await east.delete_user(name)
    await regions.sleep(15)
    assert await same_passwords(regions) == {"changes": True, "local": True, "stays": True}


@in_two_regions
async def test_the_standby_keeps_the_users_that_a_rebuild_of_the_source_has_lost(regions):
    await regions.run_link(await prepared(regions, "ana"))
    assert await same_passwords(regions) == {"ana": True}
    await lose_metadata(regions.east.cluster, rebuilt)
    await regions.east.admin.add_acls([GRANT])
    await regions.sleep(30)
    assert await same_passwords(regions) == {"ana": False}


@in_two_regions
async def test_a_calm_link_exports_nothing_so_that_it_does_not_fill_the_audit_log(regions):
    await regions.run_link(await prepared(regions, "ana"))
    await regions.sleep(5)
    with patch("streamkeep.admin.admin.export_users") as export:
        await regions.sleep(20)
    export.assert_not_called()


def test_a_reversed_link_leaves_alone_those_who_are_super_users_in_its_source():
    live = CopiedUsers(passwords=[{"user": "ana"}, {"user": "root"}], super_users=["root"])
    assert [each.user for each in handed_over_users(live, CopiedUsers()).passwords] == ["ana"]


def test_a_user_with_the_sources_password_is_not_adopted():
    verifier = make_verifier("restored from a backup")
    exported = ExportedUsers([verifier.to_record("ana")])
    assert plan_users(exported, {"ana": verifier.password_id()}, CopiedUsers()) == ([], CopiedUsers())


@pytest.mark.parametrize(("source", "users"), [("kafka://a:1", True), ("a:1", "yes")])
def test_a_link_file_is_refused_if_users_cannot_be_copied(source, users):
    with pytest.raises(LinkFileError, match="`users`"):
        LinkConfig(
            name="dr", source=Endpoint(source), destination=Endpoint("b:1"), topics=("t",), users=users
        )
