"""A client with a password file outlasts a change of its password, and nobody else learns of the change."""

from dataclasses import replace
from datetime import timedelta

import pytest

from streamkeep import Password
from streamkeep_common import methods
from streamkeep_common.seams import Headers, RpcError, Status
from streamkeep_common.security import login
from streamkeep_common.security.networks import client_network
from streamkeep_common.security.rotation import SessionFate
from streamkeep_common.security.scram import make_verifier
from streamkeep_proto.v1.authentication_pb2 import WhoAmIRequest
from tests.integration.security.world import PASSWORD, principal, principal_after_retries, refused
from tests.support.clock import ManualClock
from tests.support.ports import reserve_address


class Service:
    """A client that has logged in with a password file. Its waits follow `clock`."""

    def __init__(self, world, file, clock):
        self.world, self.file, self.clock = world, file, clock
        file.write_text(PASSWORD)
        self.network = client_network(world.trust, Password("alice", file=file))
        self.channel = self.dial()

    def dial(self):
        channel = self.network.dial(self.world.address)
        self.world.push_async_callback(channel.close)
        return channel


@pytest.fixture
async def service(world, tmp_path, monkeypatch):
    clock = ManualClock()
    monkeypatch.setattr(login, "RealClock", lambda: clock)
    await world.start(listen=reserve_address())
    made = Service(world, tmp_path / "password", clock)
    await who(made.channel)
    return made


async def who(channel, header=""):
    method = replace(methods.WHO_AM_I, headers=Headers(header))
    return (await channel.call(method, WhoAmIRequest(), timeout_s=30)).principal


async def waits(channel):
    with refused("waiting up to 120 s", Status.UNAVAILABLE):
        await who(channel)


async def test_streams_end_at_once_and_the_client_goes_on_when_its_file_follows(world, service, wire):
    await principal(stream := service.channel.open(wire))
    world.users["alice"] = make_verifier("new")
    with refused("has a new password", Status.UNAVAILABLE):
        await stream.receive()
    await waits(service.channel)
    service.clock.now_s += 119
    await waits(service.channel)
    service.file.write_text("new")
    assert await principal_after_retries(service.channel, wire) == "User:alice"


async def test_each_change_is_awaited_for_120_s_and_no_longer(world, service):
    world.users["alice"] = make_verifier("second")
    await waits(service.channel)
    service.clock.now_s += 100
    service.file.write_text("second")
    await who(service.channel)
    world.users["alice"] = make_verifier("third")
    for _ in range(2):
        await waits(service.channel)
        service.clock.now_s += 60
    for _ in range(2):
        with refused("wrong password, or no user 'alice'"):
            await who(service.channel)


async def test_a_server_that_the_client_has_not_used_before_is_awaited_too(world, service):
    world.users["alice"] = make_verifier("new")
    await world.start()
    await waits(service.dial())


async def test_a_file_that_changes_first_waits_for_the_cluster(world, service):
    service.file.write_text("new")
    await waits(other := service.dial())
    assert await who(service.channel) == "User:alice"
    world.users["alice"] = make_verifier("new")
    assert await who(other) == "User:alice"


async def test_a_wait_outlasts_a_restart_and_seldom_repeats_the_refused_login(world, service):
    world.users["alice"] = make_verifier("new")
    await waits(service.channel)
    await world.listeners.stop(0)
    await world.start(listen=world.address)
    service.clock.now_s += 30
    await waits(other := service.dial())
    world.refusals.clear()
    await waits(other)
    assert not world.refusals


@pytest.mark.parametrize("is_waiting", [False, True])
async def test_a_removed_user_does_not_wait(world, service, is_waiting):
    if is_waiting:
        world.users["alice"] = make_verifier("new")
        await waits(service.channel)
    del world.users["alice"]
    with refused("wrong password, or no user 'alice'"):
        await who(service.channel)


async def test_a_fixed_password_and_a_first_login_do_not_wait(world, service):
    await who(fixed := world.dial(world.trust, Password("alice", PASSWORD)))
    world.users["alice"] = make_verifier("new")
    for channel in (fixed, world.dial(world.trust, Password("alice", file=service.file))):
        with refused("wrong password, or no user 'alice'"):
            await who(channel)


async def test_only_a_session_that_was_valid_learns_what_became_of_its_user(world, service, wire):
    async def fate(header):
        with pytest.raises(RpcError) as caught:
            await who(world.dial(world.trust), header)
        return caught.value.detail

    await principal(service.channel.open(wire))
    session = world.callers[0].headers.authorization
    world.users["alice"] = make_verifier("new")
    assert await fate(session) == SessionFate.PASSWORD_CHANGED.value
    forged = [session.replace("alice", "bob"), session.replace("alice", "nobody"), session[:-64] + "0" * 64]
    assert {await fate(each) for each in forged} == {SessionFate.UNKNOWN.value}
    world.let_pass(timedelta(hours=13))
    assert await fate(session) == SessionFate.UNKNOWN.value
