"""A link copies rules that need a higher feature level than its destination has."""

from dataclasses import replace

from streamkeep import Acl
from streamkeep.mirror.copying.acls import ACLS_AT_A_TIME, possible_changes
from tests.simulator.regions import in_two_regions

ALLOW = Acl("User:*", "read", "topic", "t")
DENY = Acl("Group:guests", "read", "topic", "t", deny=True)


def test_the_link_is_degraded_copies_records_and_grants_nothing_that_the_source_denies(monkeypatch):
    monkeypatch.setattr("streamkeep_coordinator.metadata.cluster.MAX_FEATURE_LEVEL", 16)

    @in_two_regions
    async def story(regions):
        east, west = regions.east, regions.west
        replaced, revoked = DENY._replace(principal="User:guest"), ALLOW._replace(principal="User:old")
        unrelated = Acl("User:a", "write", "topic", "t")
        await east.admin.create_topic("t", partitions=1)
        await east.admin.upgrade_features()
        await east.admin.add_acls([replaced, revoked])
        await regions.run_link(replace(regions.config("t"), acls=True))
        await regions.sleep(5)
        await east.admin.add_acls([ALLOW, DENY, unrelated, Acl("User:a", "alter-configs", "topic", "t")])
        await east.admin.remove_acls([replaced, revoked])
        await east.write("t", [b"copied"])
        await regions.sleep(5)
        status = await west.admin.describe_mirror("dr")
        assert status.state == "degraded" and "feature level 17" in str(status)
        assert set(await west.admin.list_acls()) == {replaced, unrelated}
        assert await west.values("t") == [[b"copied"]]

        await west.admin.upgrade_features()
        await regions.sleep(30)
        assert await west.admin.list_acls() == await east.admin.list_acls()
        assert (await west.admin.describe_mirror("dr")).state != "degraded"

    story()


def test_many_waiting_rules_hold_up_no_other_and_deny_rules_go_first():
    many = [ALLOW._replace(principal=f"Group:{each}") for each in range(ACLS_AT_A_TIME)]
    assert possible_changes([*many, ALLOW], [], 16) == ([ALLOW], [])
    assert DENY in possible_changes([*many, DENY], [], 17)[0]
