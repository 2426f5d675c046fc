"""Exporting users needs a grant of its own, and importing them overwrites nobody."""

import pytest

from streamctl.commands.acl.roles import BUILT_IN
from streamkeep import Acl, Admin
from streamkeep.admin.users import import_users, password_ids
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.authorization.exposure import unblocked_by
from streamkeep_common.errors import AuthorizationFailedError, InvalidRequestError
from streamkeep_common.image import ScramVerifier
from streamkeep_common.security.scram import is_password_of, make_verifier
from streamkeep_proto.v1.authorization_pb2 import (
    UserImport,
    UserOutcome,
)
from streamkeep_proto.v1.metadata_pb2 import UserRecord
from tests.integration.authorization.world import simulated

GRANT = Acl("User:backup", "export-users", "cluster")
VERIFIER = make_verifier("imported")


async def verifiers(admin):
    return {each.name: ScramVerifier.from_record(each) for each in (await admin.export_users()).users}


def test_no_role_has_the_grant():
    assert not [name for name, path in BUILT_IN.items() if "export-users" in path.read_text()]


def test_a_rule_for_all_operations_denies_the_export_but_does_not_allow_it():
    def allows(*rules):
        return Authorizer.of(rules).decide("User:backup", "", "export-users", "cluster").allowed

    everything = Acl("User:*", "all", "cluster")
    denial = everything._replace(deny=True)
    assert (allows(everything), allows(GRANT), allows(GRANT, denial)) == (False, True, False)
    assert unblocked_by(denial, [GRANT]) == [GRANT]


def test_a_password_id_does_not_depend_on_the_password():
    assert (
        VERIFIER._replace(stored_key=bytes(32), server_key=bytes(32)).password_id() == VERIFIER.password_id()
    )
    assert make_verifier("imported").password_id() != VERIFIER.password_id()


@simulated()
async def test_an_export_needs_the_grant_leaves_out_super_users_and_is_audited(world):
    for name in ("admin", "ana"):
        await world.admin.create_user(name, "secret")
    await world.allow("backup", "all cluster", "all topic *")
    backup = Admin(world.client_of("backup"))
    with pytest.raises(AuthorizationFailedError, match="--operation export-users --cluster"):
        await backup.export_users()
    await world.allow("backup", "export-users cluster")
    exported = await backup.export_users()
    assert ([each.name for each in exported.users], exported.super_users) == (["ana"], ["admin"])
    assert is_password_of(ScramVerifier.from_record(exported.users[0]), "secret")
    assert "stored_key" not in repr(exported)
    await backup.import_users([VERIFIER.to_record("bo")])
    events = {each["rpc"]: each for each in await world.audited(world.coordinators[1], "administration")}
    assert events["ExportUsers"]["rule"] == str(GRANT)
    assert events["ImportUsers"]["request"] == {
        "create": ["bo"],
        "replace": [],
        "delete": [],
        "validate_only": False,
    }


@simulated(authorizer="off")
async def test_an_export_needs_the_grant_even_without_an_authorizer(world):
    await world.admin.create_user("ana", "secret")
    backup = Admin(world.client_of("backup"))
    with pytest.raises(AuthorizationFailedError):
        await backup.export_users()
    await world.allow("backup", "export-users cluster")
    assert list(await verifiers(backup)) == ["ana"]


@simulated()
async def test_an_import_overwrites_nobody_and_creates_no_super_user(world):
    await world.admin.create_user("ana", "her own")
    users = [VERIFIER.to_record(name) for name in ("admin", "ana", "bo")]
    planned = await world.admin.import_users(users, validate_only=True)
    assert await world.admin.list_users() == ["ana"]
    done = await world.admin.import_users(users)
    assert planned == done
    assert (done.created, done.kept, done.super_users) == (["bo"], ["ana"], ["admin"])
    assert (await world.admin.import_users(users)).unchanged == ["bo"]
    assert (await world.admin.import_users([UserRecord(name="ana")])).kept == ["ana"]
    assert await world.admin.list_users() == ["ana", "bo"]
    assert is_password_of((await verifiers(world.admin))["ana"], "her own")


@simulated()
async def test_a_user_is_replaced_only_while_it_has_the_named_password(world):
    client = world.client_of("admin")
    await world.admin.import_users([VERIFIER.to_record(name) for name in ("ana", "bo")])
    ids = await password_ids(client)
    await world.admin.set_password("bo", "changed meanwhile")
    deletions = [UserImport(user=UserRecord(name=name), replaces=ids[name]) for name in ids]
    outcomes = await import_users(client, deletions, timeout_s=5)
    assert outcomes == {"ana": UserOutcome.USER_REPLACED, "bo": UserOutcome.USER_KEPT}
    assert await world.admin.list_users() == ["bo"]


@simulated()
async def test_many_users_and_those_of_kafkas_clients_survive_the_round_trip(world):
    wanted = {f"user{number}": VERIFIER for number in range(1_500)}
    wanted["only-512"] = ScramVerifier.combine({"SCRAM-SHA-512": VERIFIER.sha512._replace(salt=b"s")})
    await world.admin.import_users(each.to_record(name) for name, each in wanted.items())
    assert await verifiers(world.admin) == wanted


@simulated()
async def test_an_import_with_a_malformed_user_changes_nothing(world):
    good = VERIFIER.to_record("good")
    for bad in (
        good,
        VERIFIER.to_record("no name"),
        UserRecord(name="x", salt=b"s"),
        UserRecord(name="x", sha512={}),
    ):
        with pytest.raises(InvalidRequestError):
            await world.admin.import_users([good, bad])
    assert await world.admin.list_users() == []
