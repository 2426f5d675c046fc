"""Limits before authentication, calls between servers, and the settings of listeners."""

import asyncio
import gc
import socket
import ssl
from contextlib import suppress

import grpc.aio
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc

from streamkeep import Password, Tls, Token
from streamkeep_common import methods
from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.record_network import RecordNetwork
from streamkeep_common.seams import Status
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.seams.tls import accepting
from streamkeep_common.seams.tls.pending import PendingConnections
from streamkeep_common.security import secured_listener
from streamkeep_common.security.scram import make_verifier
from streamkeep_local.certificates import LOOPBACK, Authority
from streamkeep_proto.v1.authentication_pb2 import LoginRequest
from tests.integration.security.world import BETWEEN_SERVERS, PASSWORD, WIRES, principal, refused


async def port_of(world, wire):
    address = world.address
    if wire is WIRES["records"]:
        address = (await RecordNetwork(GrpcNetwork()).find(address)).address
    return tuple(address.split(":"))


async def connect(world, wire, context):
    reader, writer = await asyncio.open_connection(*await port_of(world, wire), ssl=context)
    world.callback(lambda kept: kept.transport.abort(), writer)  # a writer that is collected closes itself
    return reader


async def test_connections_that_do_not_authenticate_in_time_are_closed(world, monkeypatch):
    monkeypatch.setattr(accepting, "AUTHENTICATION_S", 2)
    await world.start()
    admitted = [world.dial(world.certified("alice")).open(wire) for wire in WIRES.values()]
    await asyncio.gather(*map(principal, admitted))
    contexts = (None, ssl.create_default_context(cafile=world.authority.ca_file))
    silent = [await connect(world, wire, context) for wire in WIRES.values() for context in contexts]
    half_a_login = world.dial(world.trust).open(methods.LOGIN)
    async with asyncio.timeout(9):  # before the wires' own limits for silence
        await asyncio.gather(*(reader.read() for reader in silent))
        with refused(None, Status.UNAVAILABLE):
            await half_a_login.receive()
    assert await asyncio.gather(*map(principal, admitted)) == ["User:alice"] * 2


@pytest.mark.parametrize("closing", ["client", "server"])
async def test_tls_ends_with_close_notify(world, wire, closing, monkeypatch):
    await world.start()
    host, port = await port_of(world, wire)
    context = ssl.create_default_context(cafile=world.authority.ca_file)
    context.options &= ~getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    deadlines = []
    monkeypatch.setattr(
        accepting.AcceptedConnection,
        "_close_unless_admitted",
        lambda self, _: deadlines.append(self._shut_down),
    )
    loop = asyncio.get_running_loop()

    def talk():
        plain = socket.create_connection((host, port), timeout=30)
        with context.wrap_socket(plain, server_hostname=host, suppress_ragged_eofs=False) as tls:
            assert tls.recv(4_096), "the greeting"
            if closing == "client":
                tls.unwrap()
                return
            loop.call_soon_threadsafe(deadlines[-1])
            while tls.recv(4_096):
                pass

    await asyncio.to_thread(talk)


async def test_idle_connections_make_room_for_clients_that_authenticate(world, wire, monkeypatch):
    monkeypatch.setattr(secured_listener, "MAX_PENDING", 3)
    await world.start()
    alice = world.certified("alice")
    earlier = world.dial(alice).open(wire)
    await principal(earlier)
    idle = [await connect(world, wire, None) for _ in range(4)]
    async with asyncio.timeout(accepting.AUTHENTICATION_S - 1):
        assert await idle[0].read() == b""
    assert await principal(world.dial(alice).open(wire)) == await principal(earlier) == "User:alice"


def test_the_host_with_the_most_pending_connections_loses_its_oldest():
    pending = PendingConnections(3)
    assert [pending.add(name, name[0]) for name in ("a1", "b1", "b2", "b3", "c1")] == [
        None,
        None,
        None,
        "b1",
        "b2",
    ]


async def test_a_large_message_is_not_read_before_authentication(world, monkeypatch):
    monkeypatch.setattr(accepting, "OVER_LIMIT_S", 0.1)
    await world.start()
    stream = world.dial(world.trust).open(methods.LOGIN)
    with refused(None, Status.UNAVAILABLE):
        await stream.send(LoginRequest(scram="x" * accepting.UNAUTHENTICATED_BYTES))
        await stream.receive()
    assert not world.refusals, "the handler never got the message"


async def test_a_large_first_call_passes_with_credentials_and_is_told_why_without(world):
    await world.start()
    large = LoginRequest(scram="x" * 2_000_000)
    answer = await world.dial(world.certified("alice")).call(methods.WHO_AM_I, large, timeout_s=30)
    assert answer.principal == "User:alice"
    with refused("gave no credentials"):
        await world.dial(world.trust).call(methods.WHO_AM_I, LoginRequest(scram="x" * 100_000), timeout_s=30)


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion:DeprecationWarning")
async def test_tls_1_2_is_the_oldest_version(world, wire):
    await world.start()
    context = ssl.create_default_context(cafile=world.authority.ca_file)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    assert await (await connect(world, wire, context)).read(1)
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_1
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"):
        await connect(world, wire, context)


async def test_the_grpc_server_behind_tls_serves_only_relayed_connections(world):
    await world.start(tls_mode="prefer", authentication="certificate,anonymous")
    await principal(world.dial(world.trust).open(WIRES["grpc"]))
    inner = world.callers.pop().connection._inner._relay.inner_address
    with refused("did not arrive on an open connection", Status.UNAVAILABLE):
        await principal(world.dial(None, address=inner).open(WIRES["grpc"]))
    assert not world.callers


async def test_probes_need_neither_tls_nor_credentials(world):
    await world.start(tls_client_certificate="required")
    async with grpc.aio.insecure_channel(world.address, [("grpc.enable_http_proxy", 0)]) as channel:
        answer = await health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest())
    assert answer.status == answer.SERVING


async def test_only_the_named_certificates_may_join_replicate_or_vote(world):
    await world.start(authentication="certificate,scram,oidc,anonymous")
    world.users["broker"] = make_verifier(PASSWORD)
    callers = {
        "broker": world.dial(world.certified("broker", names=LOOPBACK)),
        "coordinator": world.dial(world.certified("coordinator")),
        "another certificate": world.dial(world.certified("admin")),
        "anonymous": world.dial(world.trust),
        "a user of that name": world.dial(world.trust, Password("broker", PASSWORD)),
        "a token for that name": world.dial(world.trust, Token(world.provider.token("coordinator"))),
    }
    for method in BETWEEN_SERVERS:
        role = "coordinator" if methods.RAFT_SERVICE in method.path else "broker"
        assert await callers[role].open(method).receive() is None
        for other in callers.keys() - {role}:
            with refused(f"is not a {role}", Status.PERMISSION_DENIED):
                await callers[other].open(method).receive()


async def test_a_plaintext_listener_beside_a_secured_one_serves_only_clients(world, wire):
    own = {"listen": "127.0.0.1:0", "tls_mode": "off", "authentication": "anonymous"}
    await world.start(**{f"listeners.legacy.{name}": text for name, text in own.items()})
    channel = world.dial(None, address=world.listeners.further[0].address)
    assert await principal(channel.open(wire)) == "User:ANONYMOUS"
    for method in BETWEEN_SERVERS:
        with refused("only on the default listener", Status.PERMISSION_DENIED):
            await channel.open(method).receive()


async def test_a_further_listener_is_secured_like_the_default_one_unless_it_says_otherwise(
    world, wire, tmp_path
):
    public = Authority(tmp_path / "public")
    certificate, key = public.issue("public", names=LOOPBACK)
    own = {"listen": "127.0.0.1:0", "tls_certificate_file": certificate, "tls_key_file": key}
    await world.start(**{f"listeners.outside.{name}": str(text) for name, text in own.items()})
    tls, address = Tls(ca_file=public.ca_file), world.listeners.further[0].address
    assert (
        await principal(world.dial(tls, Password("bob", PASSWORD), address=address).open(wire)) == "User:bob"
    )
    with refused("gave no credentials"):
        await principal(world.dial(tls, address=address).open(wire))


async def test_settings_that_would_protect_less_than_they_seem_to_are_refused(world):
    for overrides, reason in [
        ({"tls_key_file": ""}, "TLS needs"),
        ({"tls_mode": "off"}, "needs TLS"),
        ({"tls_mode": "prefer"}, "must include anonymous"),
        ({"tls_mode": "allow", "authentication": "certificate,anonymous"}, "calls servers in plaintext"),
        (
            {
                "authentication": "certificate,anonymous",
                "broker_principals": "",
                "coordinator_principals": "",
            },
            "must name the servers",
        ),
        ({"tls_ca_file": ""}, "need tls_ca_file"),
        ({"authentication": "scram"}, "must include certificate"),
        ({"broker_principals": ""}, "scram needs broker_principals"),
        ({"coordinator_principals": ""}, "must name the servers"),
        ({"broker_principals": "broker"}, "User:name"),
        ({"broker_principals": "User:a,User:b"}, "semicolons"),
        ({"certificate_principal": "cn:("}, "regular expression is invalid"),
        ({"oidc_audience": ""}, "needs oidc_issuer and oidc_audience"),
        ({"oidc_jwks": "", "oidc_issuer": "http://issuer.test"}, "oidc_issuer must be an https URL"),
        ({"oidc_jwks": "http://issuer.test/keys"}, "https URL"),
        ({"listeners.a.listen": "127.0.0.1:1", "listeners.a.tls_mode": "off"}, "listener a of the broker"),
    ]:
        with pytest.raises(InvalidSettingError, match=reason):
            world.settings(**overrides)


@pytest.mark.parametrize("passes", range(5))
async def test_a_connection_that_arrives_while_the_listener_stops_is_closed(world, wire, passes):
    """asyncio takes several passes of its loop to set up a connection that it has accepted."""
    await world.start()
    host, port = await port_of(world, wire)
    stopping = asyncio.create_task(world.listeners.stop(0))
    for _ in range(passes):
        await asyncio.sleep(0)
    with suppress(ConnectionError), socket.create_connection((host, int(port)), timeout=5) as client:
        await stopping
        while client.recv(1_000):  # It blocks the loop, so stop() itself must have closed the other end.
            pass
    await stopping
    gc.collect()  # An unclosed transport warns here.
