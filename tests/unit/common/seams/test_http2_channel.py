"""The HTTP/2 client with peers that the contract suites lack: silent, foreign, limited or broken ones."""

import asyncio
from contextlib import asynccontextmanager, closing, suppress

import pytest
from google.protobuf.wrappers_pb2 import BytesValue
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import PingReceived, RemoteSettingsChanged, RequestReceived
from h2.exceptions import ProtocolError

from streamkeep_common.seams import RpcError, Status
from streamkeep_common.seams.http2 import connection
from streamkeep_common.seams.http2.channel import Http2Channel
from streamkeep_common.seams.real import network_client
from streamkeep_common.seams.real.network import GrpcNetwork
from tests.simulator.contracts.service import TALK, fails_with

EMPTY_SETTINGS, SETTINGS_ACK = bytes.fromhex("000000 04 00 00000000"), bytes.fromhex("000000 04 01 00000000")
GRPCIO_DEFAULT_S = 60
"""How long grpcio waits for the answer to a ping, whatever its keepalive timeout is."""


@asynccontextmanager
async def channel_to(react, dial=Http2Channel):
    """`react` gets the server's connection and each event. It may return bytes to send instead."""

    async def serve(reader, writer):
        peer = H2Connection(H2Configuration(client_side=False))
        peer.initiate_connection()
        with closing(writer), suppress(ConnectionError, ProtocolError):  # grpcio sends after GOAWAY
            while data := await reader.read(65_536):
                for event in peer.receive_data(data):
                    instead = react(peer, event)
                    writer.write(peer.data_to_send() if instead is None else instead)
        ended.set()

    ended = asyncio.Event()
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        channel = dial(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        yield channel
        await channel.close()
        await ended.wait()


def answering(status, body):
    def react(peer, event):
        if isinstance(event, RequestReceived):
            peer.send_headers(event.stream_id, [(":status", status)])
            peer.send_data(event.stream_id, body)
            peer.send_headers(event.stream_id, [("grpc-status", "0")], end_stream=True)

    return react


async def test_a_connection_lives_as_long_as_its_pings_are_answered(monkeypatch):
    monkeypatch.setattr(connection, "KEEPALIVE_MS", 10)
    pings = []

    def react(_peer, event):
        if isinstance(event, PingReceived):
            pings.append(event)
        if len(pings) == 2:
            monkeypatch.setattr(connection, "KEEPALIVE_TIMEOUT_MS", 100)
        return b"" if len(pings) > 2 else None

    async with channel_to(react) as channel:
        with pytest.raises(RpcError, match=r"UNAVAILABLE: lost the connection .* timed out"):
            await channel.open(TALK).receive()
    assert len(pings) == 3


async def test_grpcio_also_gives_up_a_server_that_reads_but_answers_no_ping(monkeypatch):
    sooner = [
        (name, value // 50 if "keepalive_time" in name or "ping_timeout" in name else value)
        for name, value in network_client.CLIENT_OPTIONS
    ]
    monkeypatch.setattr(network_client, "CLIENT_OPTIONS", sooner)

    def react(peer, event):
        peer.clear_outbound_data_buffer()
        return EMPTY_SETTINGS + SETTINGS_ACK if isinstance(event, RemoteSettingsChanged) else b""

    async with channel_to(react, GrpcNetwork().dial) as channel:
        with pytest.raises(RpcError, match=r"UNAVAILABLE: .*(ping|keepalive).* timeout"):
            await asyncio.wait_for(channel.open(TALK).receive(), GRPCIO_DEFAULT_S / 2)


@pytest.mark.parametrize(
    ("react", "status"),
    [
        (lambda *_: b"HTTP/1.1 400 Bad Request\r\n\r\n", Status.UNAVAILABLE),
        (answering("503", b"<html>"), Status.UNAVAILABLE),
        (answering("200", b"\0\xff\xff\xff\xff"), Status.RESOURCE_EXHAUSTED),
        (answering("200", b"\1\0\0\0\0"), Status.INTERNAL),
        (answering("200", b"\0\0\0\0\2a"), Status.INTERNAL),
    ],
    ids=["http1", "proxy", "oversized", "compressed", "truncated"],
)
async def test_an_invalid_answer_fails_the_call(react, status):
    async with channel_to(react) as channel, fails_with(status):
        await channel.open(TALK).receive()


async def test_streams_beyond_the_servers_limit_wait_their_turn():
    async with channel_to(answering("200", bytes(5))) as channel:
        streams = [channel.open(TALK) for _ in range(150)]
        assert [await each.receive() for each in streams] == [BytesValue()] * 150
