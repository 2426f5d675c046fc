"""When and where real channels dial, with both gRPC clients, on both wires, with and without TLS."""

import asyncio
import gc
import socket
import threading
from dataclasses import replace
from datetime import timedelta
from uuid import uuid4

import pytest
from cryptography import x509

from streamkeep import Password
from streamkeep_common import methods
from streamkeep_common.seams import RpcError, Status
from streamkeep_common.seams.failures import Cause, cause_of
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.seams.redialing import pause_s
from streamkeep_common.seams.tcp import resolver
from streamkeep_common.seams.tcp.resolver import RESOLVER
from streamkeep_common.seams.tls.contexts import TlsContexts
from streamkeep_common.security.networks import server_network
from streamkeep_local.certificates import LOOPBACK
from streamkeep_proto.v1.authentication_pb2 import WhoAmIRequest
from tests.integration.security.world import PASSWORD, WIRES, principal, principal_after_retries
from tests.support.ports import reserve_address
from tests.support.waiting import until


class NameServer:
    """Answers for one new name."""

    def __init__(self):
        self.name, self.ips, self.fault = f"{uuid4().hex}.test", ["127.0.0.1"], ""
        self.repaired = threading.Event()
        self._real = socket.getaddrinfo

    def getaddrinfo(self, host, *arguments, **options):
        if host != self.name:
            return self._real(host, *arguments, **options)
        if self.fault == "denies":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        if self.fault == "hangs":
            self.repaired.wait()
        return [each for ip in self.ips for each in self._real(ip, *arguments, **options)]

    def repair(self):
        self.fault = ""
        self.repaired.set()


@pytest.fixture
def names(monkeypatch):
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    monkeypatch.setattr(resolver, "REUSE_S", -60)
    monkeypatch.setattr(resolver, "HANG_S", 60)  # On a busy machine, a sound lookup can take long too.
    yield server
    server.repair()


async def start(world, names, *, is_tls, certified_name=None, **options):
    """Start a server that the process has heard of but never dialed. Return its address, and a channel."""
    world.authority.issue("broker", names=[x509.DNSName(certified_name or names.name)])
    await world.start(**{"tls_mode": "prefer", "authentication": "certificate,anonymous"} | options)
    address = world.address.replace("127.0.0.1", names.name)
    RESOLVER.remember("first", [address])
    await RESOLVER.resolve(names.name, or_last_known=False)
    return address, world.dial(world.trust if is_tls else None, address=address)


async def ask(channel):
    await channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=30)


async def failure_of(work):
    with pytest.raises(RpcError) as caught:
        await work
    return caught.value


@pytest.mark.parametrize("is_tls", [False, True])
@pytest.mark.parametrize("fault", ["denies", "hangs"])
async def test_the_last_known_address_serves_while_lookups_fail(world, names, fault, is_tls, monkeypatch):
    monkeypatch.setattr(resolver, "HANG_S", 0.05)
    address, channel = await start(world, names, is_tls=is_tls)
    names.fault = fault
    await ask(channel)
    for wire in WIRES.values():
        assert await principal(channel.open(wire)) == "User:ANONYMOUS"
    await until(lambda: RESOLVER.unresolved([address, "127.0.0.1:1"]) == [names.name])
    names.repair()
    await until(lambda: RESOLVER.remember("first", [address]) or not RESOLVER.unresolved([address]))


@pytest.mark.parametrize("is_tls", [False, True])
async def test_a_stranger_at_the_last_known_address_gets_no_call(world, names, wire, is_tls):
    world.image = replace(world.image, cluster_id="second")
    _, channel = await start(world, names, is_tls=is_tls, certified_name="stranger.test")
    names.fault = "denies"
    error = await failure_of(principal(channel.open(wire)))
    assert (error.status, cause_of(error), world.callers) == (Status.UNAVAILABLE, Cause.NAME, [])


@pytest.mark.parametrize("is_tls", [False, True])
async def test_a_new_address_wins(world, names, wire, is_tls):
    names.ips = ["::1"]
    _, channel = await start(world, names, is_tls=is_tls)
    names.fault = "denies"
    await failure_of(ask(channel))
    names.ips, names.fault = ["::1", "127.0.0.1"], ""
    assert await principal_after_retries(channel, wire) == "User:ANONYMOUS"


@pytest.mark.parametrize("is_tls", [False, True])
async def test_another_server_of_the_cluster_at_the_last_known_address_gets_no_call(
    world, names, wire, is_tls
):
    _, channel = await start(world, names, is_tls=is_tls, is_another_server=lambda _: True)
    names.fault = "denies"
    error = await failure_of(principal(channel.open(wire)))
    assert (error.status, cause_of(error), world.callers) == (Status.UNAVAILABLE, Cause.NAME, [])


@pytest.mark.parametrize("is_tls", [False, True])
async def test_a_server_that_does_not_say_who_it_is_gets_no_call(world, names, wire, is_tls):
    def refuse(_address):
        raise RpcError(Status.UNIMPLEMENTED, "no such method")

    _, channel = await start(world, names, is_tls=is_tls, is_another_server=refuse)
    names.fault = "denies"
    error = await failure_of(principal(channel.open(wire)))
    assert (error.status, cause_of(error), world.callers) == (Status.UNAVAILABLE, Cause.NAME, [])


@pytest.mark.parametrize("is_another", [False, True])
async def test_asking_who_answers_needs_no_login(world, names, wire, is_another):
    options = {"tls_mode": "require", "authentication": "certificate,scram"}
    address, _ = await start(world, names, is_tls=True, is_another_server=lambda _: is_another, **options)
    names.fault = "denies"
    call = principal(world.dial(world.trust, Password("alice", PASSWORD), address=address).open(wire))
    if is_another:
        assert cause_of(await failure_of(call)) is Cause.NAME
    else:
        assert await call == "User:alice"
    assert b'mechanism="none"} 0.0' in world.metrics.render()


@pytest.mark.parametrize("is_tls", [False, True])
async def test_a_last_known_address_is_given_up_once_the_name_resolves_elsewhere(world, names, is_tls):
    _, channel = await start(world, names, is_tls=is_tls)
    names.fault = "denies"
    await ask(channel)
    names.ips, names.fault = ["::1"], ""
    with pytest.raises(RpcError):  # Nothing listens at the new address.
        async with asyncio.timeout(30):
            while True:
                await ask(channel)


async def test_a_failure_names_its_cause(world, names):
    names.fault = "denies"
    assert cause_of(await failure_of(ask(world.dial(None, address=f"{names.name}:1")))) is Cause.NAME
    names.repair()
    address, channel = await start(world, names, is_tls=True, certified_name="stranger.test")
    assert cause_of(await failure_of(ask(channel))) is Cause.CERTIFICATE
    await world.listeners.stop(0)
    assert cause_of(await failure_of(ask(world.dial(None, address=address)))) is Cause.REFUSAL
    with socket.create_server(("127.0.0.1", 0)) as silent:
        channel = world.dial(None, address=f"127.0.0.1:{silent.getsockname()[1]}")
        call = channel.call(methods.WHO_AM_I, WhoAmIRequest(), timeout_s=0.05)
        assert cause_of(await failure_of(call)) is Cause.SILENCE


async def test_the_refusal_of_a_server_does_not_look_like_that_of_its_client(world):
    await world.start()
    contexts = TlsContexts(world.certified("late", lifetime=timedelta(hours=1)), clock=world.clock)
    channel = server_network(contexts, GrpcNetwork(contexts)).dial(world.address)
    world.push_async_callback(channel.close)
    world.let_pass(timedelta(hours=2))
    error = await failure_of(ask(channel))
    assert (error.status, cause_of(error)) == (Status.UNAVAILABLE, Cause.CERTIFICATE)
    assert "a server's certificate" in error.detail


async def test_a_running_client_waits_for_the_renewal_of_a_servers_certificate(world, wire):
    await world.start(listen=reserve_address())
    channel = world.dial(world.certified("alice"))
    await ask(channel)
    await world.listeners.stop(0)
    world.authority.issue("broker", names=LOOPBACK, lifetime=timedelta(hours=-1))
    await world.start(listen=world.address)
    async with asyncio.timeout(30):
        while "expired" not in (error := await failure_of(principal(channel.open(wire)))).detail:
            await asyncio.sleep(0.02)
    assert (error.status, cause_of(error)) == (Status.UNAVAILABLE, Cause.CERTIFICATE)
    world.authority.issue("broker", names=LOOPBACK)
    assert await principal_after_retries(channel, wire) == "User:alice"


@pytest.fixture
def count_grpcio_calls():
    """Stops the garbage collector, and counts the new calls, each of which keeps its channel dialing."""
    gc.disable()
    gc.collect(0)
    yield lambda: sum(type(each).__name__ == "_AioCall" for each in gc.get_objects(0))
    gc.enable()


@pytest.mark.parametrize("peer", ["refuses", "is silent", "answers"])
async def test_a_closed_channel_ends_although_its_streams_and_errors_are_kept(
    world, peer, count_grpcio_calls
):
    await world.start(tls_mode="prefer", authentication="certificate,anonymous")
    if peer == "refuses":
        await world.listeners.stop(0)
    silent = world.enter_context(socket.create_server(("127.0.0.1", 0)))
    address = f"127.0.0.1:{silent.getsockname()[1]}" if peer == "is silent" else world.address
    kept = []
    for use in (
        principal,
        lambda each: each.send(b""),
        lambda each: each.receive(),
        lambda each: each.half_close(),
    ):
        for is_abandoned in (False, True):
            channel = world.dial(None, address=address)
            stream = channel.open(WIRES["grpc"])
            tasks = [asyncio.create_task(each) for each in (use(stream), ask(channel))]
            await asyncio.wait(tasks, timeout=0.02)
            for task in tasks if is_abandoned else ():
                task.cancel()
            kept += [stream, tasks, channel.open(WIRES["grpc"])]
            await channel.close()
            for task in tasks:
                try:
                    await task
                except (RpcError, asyncio.CancelledError) as error:
                    kept.append(error)
    await until(lambda: not count_grpcio_calls())


def test_attempts_slow_down_only_after_ten_seconds_and_to_one_a_second():
    assert [pause_s(each) for each in (0, 1, 9.9, 10, 3_600)] == [0.05, 0.2, 0.2, 1, 1]
