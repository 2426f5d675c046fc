"""grpcio's channels on a slow link, and with a slow resolver."""

import asyncio
import socket
import threading
from contextlib import closing, suppress

import pytest
from google.protobuf.wrappers_pb2 import BytesValue

from streamkeep_common.limits import KIB, MIB
from streamkeep_common.seams import Service, redialing
from streamkeep_common.seams.real import network_client
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.seams.tcp.resolver import Resolver
from tests.unit.common.seams.real_service import ASK, listening


async def trickle(reader, writer):
    with closing(writer), suppress(OSError):
        while data := await reader.read(32 * KIB):
            writer.write(data)
            await asyncio.sleep(0.01)


async def test_an_answer_may_take_longer_to_arrive_than_a_ping_may(monkeypatch):
    options = dict(network_client.CLIENT_OPTIONS) | {"grpc.http2.ping_timeout_ms": 200}
    monkeypatch.setattr(network_client, "CLIENT_OPTIONS", tuple(options.items()))
    large = BytesValue(value=bytes(3 * MIB))

    async def answer(_request, _info):
        return large

    async def relay(from_client, to_client):
        from_server, to_server = await asyncio.open_connection(*listener.address.split(":"))
        await asyncio.gather(trickle(from_client, to_server), trickle(from_server, to_client))

    async with (
        listening(Service("real.v1.Real", {ASK: answer}, {})) as listener,
        await asyncio.start_server(relay, "127.0.0.1") as link,
    ):
        channel = GrpcNetwork().dial(f"127.0.0.1:{link.sockets[0].getsockname()[1]}")
        try:
            assert await channel.call(ASK, BytesValue(), timeout_s=60) == large
        finally:
            await channel.close()


@pytest.fixture
def teardown_event():
    ended = threading.Event()
    yield ended
    ended.set()


async def test_a_new_process_connects_while_only_the_systems_resolver_hangs(monkeypatch, teardown_event):
    """It does so for 5 s per query if the first of two name servers is down."""
    async with listening() as listener:
        monkeypatch.setattr(redialing, "RESOLVER", Resolver())
        monkeypatch.setattr(redialing, "needs_name_server", lambda _host: True)
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: teardown_event.wait() and [])
        channel = GrpcNetwork().dial(listener.address.replace("127.0.0.1", "localhost"))
        try:
            assert (await channel.call(ASK, BytesValue(value=b"hello"), timeout_s=60)).value == b"hello"
        finally:
            await channel.close()
