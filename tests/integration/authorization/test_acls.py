"""What rules mean, and how they are kept in the metadata."""

import random
from itertools import product
from unittest.mock import patch

import pytest

from streamkeep import Acl, Quota
from streamkeep.errors import InvalidRequestError, UnknownUserError, UserExistsError
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.image import ClusterImage, SnapshotBuilder, apply, to_records
from streamkeep_common.image.access import acl_to_record
from streamkeep_coordinator.metadata.access import alter_acls, alter_quota, alter_user
from streamkeep_proto.v1.authorization_pb2 import AlterAclsRequest, AlterQuotaRequest, AlterUserRequest
from tests.integration.authorization.world import simulated

RULE = Acl("User:a", "write", "topic", "orders")
EMPTY = ClusterImage(feature_level=6)
USER = {"name": "a", "salt": bytes(16), "iterations": 4096, "stored_key": bytes(32), "server_key": bytes(32)}
CHANGES = [
    (alter_user, AlterUserRequest(user=USER, create=True)),
    (alter_acls, AlterAclsRequest(add=[acl_to_record(RULE)])),
    (alter_quota, AlterQuotaRequest(quota={"principal": "User:a", "connections": 3})),
]


def authorizer_of(acls, super_users=()):
    return Authorizer(
        {who: [each for each in acls if each.principal == who] for who, *_ in acls}, super_users
    )


def allowed_by_definition(acls, *attempt):
    principal, host, operation, kind, name = attempt
    matching = [
        each
        for each in acls
        if each.principal in (principal, "User:*")
        and each.host in (host, "*", host.partition(".")[0] + ".0.0.0/8")
        and each.resource_type == kind
        and (name.startswith(each.name) if each.prefix else each.name in (name, "*"))
    ]
    denied, granted = ({each.operation for each in matching if each.deny == deny} for deny in (True, False))
    implying = {"read", "write", "delete", "alter"} if operation == "describe" else set()
    return not denied & {operation, "all"} and bool(granted & {operation, "all", *implying})


def test_random_rules_decide_as_the_definition_does():
    rng, operations, kinds = random.Random(1), ["read", "create", "describe"], ["topic", "group"]
    fields = [
        ["User:a", "User:*"],
        [*operations, "all"],
        kinds,
        ["x", "xy", "*"],
        [0, 1],
        [0, 0, 1],
        ["*", "10.0.0.0/8", "::1"],
    ]
    for _ in range(100):
        acls = [Acl(*map(rng.choice, fields)) for _ in range(rng.randrange(15))]
        authorizer = authorizer_of(acls)
        for attempt in product(
            ["User:a", "User:A"], ["10.1.1.1", "::1", ""], operations, kinds, ["x", "xyz", "X"]
        ):
            assert authorizer.decide(*attempt).allowed == allowed_by_definition(acls, *attempt), (
                acls,
                attempt,
            )


def test_no_rule_applies_to_a_super_user():
    assert (
        authorizer_of([RULE._replace(deny=True)], ["User:a"])
        .decide("User:a", "", "write", "topic", "orders")
        .allowed
    )


@pytest.mark.parametrize(
    ("name", "prefix", "remains"),
    [("orders", False, True), ("orders.x", True, True), ("ord", True, False), ("*", False, False)],
)
def test_writing_to_some_topic_is_allowed_unless_a_deny_covers_all(name, prefix, remains):
    acls = [RULE._replace(prefix=True), RULE._replace(name=name, prefix=prefix, deny=True)]
    assert authorizer_of(acls).allows_any("User:a", "", "write", "topic") == remains


@pytest.mark.parametrize(
    ("field", "value", "complaint"),
    [
        ("name", "orders ", "trailing whitespace"),
        ("name", "ord\u200bers", "invisible"),
        ("name", "orders*", "not a pattern"),
        ("name", "a,b", "no topic can match"),
        ("name", "", "1 to 249"),
        ("principal", "User:a ", "trailing whitespace"),
        ("principal", "User: a", "leading"),
        ("principal", "user:a", "did you mean 'User:a'"),
        ("operation", "Write", "did you mean 'write'"),
        ("resource_type", "group", "one of read, delete"),
        ("host", "example.test", "not an IP address"),
        ("host", "10.0.0.1/8", "as '10.0.0.0/8'"),
    ],
)
def test_a_rule_that_could_never_match_is_refused(field, value, complaint):
    with pytest.raises(InvalidRequestError, match=complaint):
        alter_acls(EMPTY, AlterAclsRequest(add=[acl_to_record(RULE._replace(**{field: value}))]))


@pytest.mark.parametrize("wrong", [{"salt": b"x"}, {"iterations": 1}, {"name": "ANONYMOUS"}, {"name": "*"}])
def test_a_weak_verifier_or_reserved_name_is_refused(wrong):
    with pytest.raises(InvalidRequestError):
        alter_user(EMPTY, AlterUserRequest(user=USER | wrong, create=True))


@pytest.mark.parametrize(("decide", "change"), CHANGES)
def test_a_change_can_be_repeated_and_survives_a_snapshot(decide, change):
    image, _ = apply(EMPTY, decide(EMPTY, change).records, 1)
    assert decide(image, change).records == ()
    builder = SnapshotBuilder()
    builder.add(list(to_records(image)))
    assert builder.finish(1).access == image.access != EMPTY.access


def test_a_field_of_a_newer_client_does_not_reach_the_log():
    request = AlterAclsRequest(add=[acl_to_record(RULE)])
    request.add[0].MergeFromString(b"\x78\x01")
    assert apply(EMPTY, alter_acls(EMPTY, request).records, 1)[0].access.has_acl(RULE)


@simulated()
async def test_users_acls_and_quotas_survive_a_power_cut(world):
    admin, acls = world.admin, [RULE._replace(name=name) for name in "abcde"]
    await admin.create_user("a", "password")
    await admin.add_acls(acls)
    await admin.set_quota(Quota("User:a", connections=1))
    await admin.set_quota(Quota("User:a", requests_per_s=2))
    world.coordinators[1].cut_power()
    await world.start_coordinator(1)
    with patch("streamkeep_coordinator.services.access.ACLS_PER_PAGE", 2):
        assert await admin.list_acls() == acls
    assert await admin.list_quotas() == [Quota("User:a", requests_per_s=2, connections=1)]
    with pytest.raises(UserExistsError):
        await admin.create_user("a", "password")
    assert [await admin.delete_user("a"), await admin.delete_user("a")] == [True, False]
    with pytest.raises(UnknownUserError):
        await admin.set_password("a", "password")
