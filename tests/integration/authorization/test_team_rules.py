"""The rules for groups of users, and for the config operations."""

import random

import pytest

from streamkeep import Acl, Admin
from streamkeep.errors import AuthorizationFailedError, InvalidRequestError
from streamkeep_common import methods
from streamkeep_common.authorization.authorizer import may_overlap
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.access import acl_to_record
from streamkeep_common.settings.security import SecuritySettings
from streamkeep_coordinator.metadata.access import alter_acls, alter_quota
from streamkeep_coordinator.services.unmatched import unmatched_principals
from streamkeep_proto.v1.authorization_pb2 import AlterAclsRequest, AlterQuotaRequest
from tests.integration.authorization.random_rules import attempts, random_rules
from tests.integration.authorization.test_acls import authorizer_of
from tests.integration.authorization.world import COORDINATOR, simulated

RULES = [
    Acl("Group:a", "read", "topic", "t", deny=True),
    Acl("User:a", "alter-configs", "cluster"),
    Acl("User:a", "describe-configs", "group", "g"),
]
EMPTY = ClusterImage(feature_level=29)


def adding(acl):
    return AlterAclsRequest(add=[acl_to_record(acl)])


def test_the_rules_of_a_users_groups_decide_as_the_users_own_would():
    rng = random.Random(1)
    for _ in range(50):
        acls = random_rules(rng, ["User:a", "User:*", "Group:a", "Group:b"])
        authorizer = authorizer_of(acls)
        for groups in map(frozenset, (["Group:a", "Group:b"], ["Group:b", "Group:c"], [])):
            own = authorizer_of(
                [it._replace(principal="User:a") if it.principal in groups else it for it in acls]
            )
            for attempt in attempts():
                assert authorizer.decide(*attempt, groups).allowed == own.decide(*attempt).allowed
                assert authorizer.allows_any(*attempt[:4], groups) == own.allows_any(*attempt[:4])


def test_rules_that_match_the_same_request_overlap():
    acls = [
        it for seed in range(10) for it in random_rules(random.Random(seed), ["User:a", "User:*", "Group:a"])
    ]
    for attempt in attempts():
        matching = [
            each
            for each in acls
            if each.resource_type == attempt[3]
            and authorizer_of([each]).decide(*attempt, frozenset(["Group:a"])).acl
        ]
        assert all(may_overlap(one, other) for one in matching for other in matching)


@pytest.mark.parametrize(
    ("principal", "complaint"), [("group:a", "mean 'Group:a'"), ("Group:*", "wildcard"), ("Group:", "1 to")]
)
def test_a_malformed_group_is_refused(principal, complaint):
    with pytest.raises(InvalidRequestError, match=complaint):
        alter_acls(EMPTY, adding(RULES[0]._replace(principal=principal)))


def test_a_quota_cannot_name_a_group():
    with pytest.raises(InvalidRequestError, match="cannot name the group"):
        alter_quota(EMPTY, AlterQuotaRequest(quota={"principal": "Group:a", "connections": 1}))


@pytest.mark.parametrize(
    ("principal", "settings", "warning"),
    [
        ("Group:oidc:a", {}, "oidc_groups_claim"),
        ("Group:a", {"oidc_groups_claim": "groups"}, "start with 'Group:oidc:'"),
        ("Group:oidc:a", {"oidc_groups_claim": "groups"}, ""),
        ("User:CN=shop,O=Example", {}, "not 'subject'"),
        ("User:CN=shop,O=Example", {"certificate_principal": "subject"}, ""),
        ("User:2.5.4.5=#130131,CN=shop", {"certificate_principal": "subject"}, "hexadecimal"),
        ("User:shop", {}, ""),
    ],
)
def test_a_principal_that_nobody_can_have_causes_a_warning(principal, settings, warning):
    found = "".join(unmatched_principals([principal], SecuritySettings(**settings)))
    assert warning in found and bool(found) == bool(warning)


@simulated()
async def test_all_rules_are_listed_and_checks_count_groups(world):
    await world.admin.add_acls(RULES)
    listed = await world.call("admin", methods.LIST_ACLS, COORDINATOR)
    assert list(listed.acls) == [acl_to_record(each) for each in RULES]
    assert (await world.admin.check_access("User:b", "read", "topic", "t", groups=["Group:a"])).acl == RULES[
        0
    ]
    await world.allow("b", "read topic t")
    asked = {"principal": "User:b", "operation": "read", "resource_type": "topic", "name": "t"}
    alone = await world.call("admin", methods.CHECK_ACCESS, COORDINATOR, **asked)
    assert alone.allowed and f"`{RULES[0]}` was not checked" in alone.warnings[0]


@simulated()
async def test_alter_configs_changes_settings_and_nothing_else(world):
    await world.allow("ui", "describe topic *", "alter-configs topic *", "alter-configs cluster")
    admin = Admin(world.client_of("ui"))
    await admin.alter_topic_settings("orders", set={"retention_ms": "1d"})
    assert (await admin.describe_topic_settings("orders"))["retention_ms"].value == "86400000"
    for forbidden in (admin.add_partitions("orders", 2), admin.add_acls(RULES), admin.list_acls()):
        with pytest.raises(AuthorizationFailedError):
            await forbidden


@simulated()
async def test_denied_configs_are_neither_shown_nor_changed(world):
    denied = ("describe-configs", "alter-configs")
    await world.admin.add_acls([Acl("User:ann", each, "topic", "orders", deny=True) for each in denied])
    await world.allow("ann", "all topic *")
    admin = Admin(world.client_of("ann"))
    for forbidden in (
        admin.describe_topics(),
        admin.describe_topics(["secret", "orders"]),
        admin.describe_topic_settings("orders"),
        admin.alter_topic_settings("orders", set={"retention_ms": "1d"}),
    ):
        with pytest.raises(AuthorizationFailedError):
            await forbidden
    assert (await admin.describe_topic("secret")).settings
    metadata = await world.call("ann", methods.GET_METADATA, COORDINATOR, names=["orders"])
    assert metadata.topics[0].partitions and not metadata.topics[0].settings
    await admin.add_partitions("orders", 2)
    assert (await (await (await world.producer("ann")).send("orders", b"v"))).offset == 0
