"""SCRAM logins and their sessions, on both wires."""

import asyncio
from dataclasses import replace

import pytest

from streamkeep import Password
from streamkeep_common import methods
from streamkeep_common.seams import Headers, Status
from streamkeep_common.security.scram import make_verifier
from streamkeep_proto.v1.authentication_pb2 import LoginRequest, WhoAmIRequest
from tests.integration.security.world import PASSWORD, principal, principal_after_retries, refused
from tests.support.ports import reserve_address


async def test_a_password_names_the_caller(world, wire):
    await world.start()
    channel = world.dial(world.trust, Password("alice", PASSWORD))
    assert await principal(channel.open(wire), padding=1_000_000) == "User:alice"
    assert world.callers[0].mechanism == "scram"
    assert "Session" not in repr(world.callers)


@pytest.mark.parametrize("user", ["alice", "nobody"])
async def test_a_wrong_password_is_refused_whatever_else_the_caller_has(world, wire, user, caplog):
    await world.start(authentication="certificate,scram,anonymous")
    channel = world.dial(world.certified("admin"), Password(user, "hunter2"))
    streams = [channel.open(wire) for _ in range(5)]
    for stream in streams:
        with refused(f"wrong password, or no user '{user}'"):
            await principal(stream)
    assert [each[:2] for each in world.refusals] == [("127.0.0.1", user)]
    assert "hunter2" not in caplog.text + str(world.refusals)


async def test_a_removed_user_is_cut_off_and_nobody_else(world, wire):
    await world.start()
    channels = [world.dial(world.trust, Password(user, PASSWORD)) for user in ("alice", "bob")]
    alice, bob = (channel.open(wire) for channel in channels)
    await asyncio.gather(principal(alice), principal(bob))
    del world.users["alice"]
    with refused("was removed", Status.UNAVAILABLE):
        await alice.receive()
    with refused("no user 'alice'"):
        await principal(channels[0].open(wire))
    assert await principal(bob) == "User:bob"


async def test_a_client_follows_its_password_file(world, tmp_path):
    await world.start()
    channel = world.dial(world.trust, Password("alice", file=tmp_path / "password"))
    with refused("cannot read the password file"):
        await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)
    for password in ("first", "zwölf, =2"):
        (tmp_path / "password").write_text(password + "\n")
        world.users["alice"] = make_verifier(password)
        assert (await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)).principal == "User:alice"


async def test_a_restarted_server_is_no_reason_to_give_up(world, wire):
    await world.start(listen=reserve_address())
    channel = world.dial(world.trust, Password("alice", PASSWORD))
    await principal(channel.open(wire))
    await world.listeners.stop(0)
    await world.start(listen=world.address)
    assert await principal_after_retries(channel, wire) == "User:alice"


async def test_a_server_that_may_not_know_the_user_yet_says_to_try_again(world, wire):
    await world.start()
    channel = world.dial(world.trust, Password("alice", PASSWORD))
    world.is_loaded = False
    with refused("has not loaded its users", Status.UNAVAILABLE):
        await principal(channel.open(wire))
    world.is_loaded, late = True, iter([None])
    world.verifier = lambda user: next(late, world.users[user])
    assert await principal_after_retries(channel, wire) == "User:alice"
    assert not world.refusals


async def test_a_user_who_changes_between_login_and_call_is_no_reason_to_give_up(world):
    await world.start()
    channel = world.dial(world.trust, Password("alice", PASSWORD))
    changing = iter([make_verifier(PASSWORD) for _ in range(4)])  # two logins, and the call after each
    world.verifier = lambda user: next(changing, world.users[user])
    with refused("log in again", Status.UNAVAILABLE):
        await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)
    assert (await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)).principal == "User:alice"


async def test_a_session_holds_only_as_it_was_issued(world, wire):
    await world.start(tls_mode="prefer", authentication="certificate,scram,anonymous")
    await principal(world.dial(world.trust, Password("alice", PASSWORD)).open(wire))
    session = world.callers[0].headers.authorization
    for tls, header, reason in [
        (world.trust, session.replace("alice", "bob"), "is invalid or has expired"),
        (world.trust, session.replace(" ", " 9"), "is invalid or has expired"),
        (world.trust, "Session x", "malformed"),
        (world.trust, "Basic x", "scheme"),
        (world.trust, "Bearer x", "tokens are not accepted"),
        (None, session, "only over TLS"),
    ]:
        with refused(reason):
            await principal(world.dial(tls).open(replace(wire, headers=Headers(header))))


async def test_the_challenge_for_an_unknown_user_has_the_form_of_a_real_one(world):
    await world.start()
    challenges = []
    for user in ("alice", "nobody", "nobody"):
        stream = world.dial(world.trust).open(methods.LOGIN)
        await stream.send(LoginRequest(scram=f"n,,n={user},r=b"))
        challenges.append((await stream.receive()).scram.split(",")[1:])
    assert len({(len(salt), iterations) for salt, iterations in challenges}) == 1
    assert challenges[1] == challenges[2]


async def test_malformed_logins_are_refused(world):
    await world.start()
    channel = world.dial(world.trust)
    for first in ("", "n,,", "n,,n=,r=", "p=tls-unique,,n=a,r=b", "n,,n=\0,r=b", "n,,n=a,r=" + "b" * 2000):
        stream = channel.open(methods.LOGIN)
        await stream.send(LoginRequest(scram=first))
        with refused("SCRAM message"):
            await stream.receive()
    for last in ("", "c=biws,r={},p=AAAA", "c=biws,r={},p=ü", "c=biws,r={}"):
        stream = channel.open(methods.LOGIN)
        await stream.send(LoginRequest(scram="n,,n=alice,r=b"))
        nonce = (await stream.receive()).scram.split(",")[0].removeprefix("r=")
        await stream.send(LoginRequest(scram=last.format(nonce)))
        with refused("wrong password"):
            await stream.receive()


async def test_an_unknown_user_has_one_salt_on_all_servers_of_a_cluster_and_another_elsewhere(world):
    async def salt_on_a_new_server(user):
        await world.start()
        stream = world.dial(world.trust).open(methods.LOGIN)
        await stream.send(LoginRequest(scram=f"n,,n={user},r=b"))
        return (await stream.receive()).scram.split(",")[1]

    salt = await salt_on_a_new_server("nobody")
    world.users["carol"] = world.users.pop("alice")
    assert await salt_on_a_new_server("nobody") == salt != await salt_on_a_new_server("somebody")
    world.image = replace(world.image, cluster_id="second")
    assert await salt_on_a_new_server("nobody") != salt


async def test_sha_512_logs_in_a_user_who_has_no_other_credential(world, wire):
    await world.start()
    sha512 = make_verifier("of kafka").sha512
    world.users["carol"] = sha512.combine({"SCRAM-SHA-512": sha512})
    channel = world.dial(world.trust, Password("carol", "of kafka"))
    assert await principal(channel.open(wire)) == "User:carol"
    assert not world.refusals
    world.users["carol"] = make_verifier("newer")._replace(sha512=sha512)
    with refused("wrong password"):
        await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)
