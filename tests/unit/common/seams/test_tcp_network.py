"""What only the plain network has: strangers on its port, servers that die, clients that stay too long."""

from __future__ import annotations

import asyncio
import os
import socket
import struct
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from pathlib import Path

import pytest
from google.protobuf.wrappers_pb2 import BytesValue

from streamkeep_common.limits import MIB
from streamkeep_common.seams import Listener, RpcError, ServerStream, Service, Status
from streamkeep_common.seams.sending import waiter_for_client
from streamkeep_common.seams.tcp import TcpNetwork, addresses, client, server, stream
from streamkeep_common.seams.tcp.frames import HEADER, Kind
from tests.support.waiting import DEADLINE_S
from tests.unit.common.seams.real_service import ASK, REAL, TALK, talk


@asynccontextmanager
async def listening() -> AsyncIterator[Listener]:
    listener = await TcpNetwork().serve("127.0.0.1:0", [REAL])
    try:
        yield listener
    finally:
        async with asyncio.timeout(5):
            await listener.stop(0)


async def assert_serves_plainly(listener: Listener) -> None:
    channel = TcpNetwork().dial(listener.address)
    assert await channel.call(ASK, BytesValue(value=b"still there"), timeout_s=5)


async def said_to_a_stranger(listener: Listener, words: bytes) -> bytes:
    """All that the server says, behind its greeting, until it hangs up."""
    host, _, port = listener.address.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(words)
    try:
        async with asyncio.timeout(5):
            said = await reader.read()
            assert said.startswith(HEADER.pack(16, Kind.GREETING))
            return said[HEADER.size + 16 :]
    except ConnectionResetError:
        return b""
    finally:
        writer.close()


@pytest.mark.parametrize(
    "words",
    [
        b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        HEADER.pack(4, Kind.MESSAGE) + b"what",
        HEADER.pack(201, Kind.OPEN) + b"/" * 201,
        HEADER.pack(2**31, Kind.OPEN),
    ],
    ids=["http", "grpc", "a message first", "an endless path", "an endless frame"],
)
async def test_who_speaks_something_else_is_hung_up_on(words: bytes) -> None:
    async with listening() as listener:
        assert await said_to_a_stranger(listener, words) == b""
        await assert_serves_plainly(listener)


async def test_who_connects_and_says_nothing_is_hung_up_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "OPENING_S", 0.05)
    async with listening() as listener:
        assert await said_to_a_stranger(listener, b"") == b""


async def test_who_hangs_up_at_once_leaves_nothing_behind() -> None:
    unseen: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _loop, context: unseen.append(context))
    async with listening() as listener:
        host, _, port = listener.address.rpartition(":")
        for _ in range(20):
            with socket.create_connection((host, int(port))) as stranger:
                stranger.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        await assert_serves_plainly(listener)
    assert not unseen


async def test_who_opens_a_stream_while_the_server_stops_is_hung_up_on(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for timer in ("OPENING_S", "LINGER_S"):  # so that no timer closes the connection instead
        monkeypatch.setattr(server, timer, 600)
    listener = await TcpNetwork().serve("127.0.0.1:0", [REAL])
    host, _, port = listener.address.rpartition(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    await assert_serves_plainly(listener)  # so the other connection has been accepted, too
    stopping = asyncio.ensure_future(listener.stop(0))
    path = TALK.path.encode()
    writer.write(HEADER.pack(len(path), Kind.OPEN) + path)
    async with asyncio.timeout(30):
        await stopping
        with suppress(ConnectionResetError):
            assert len(await reader.read()) == HEADER.size + 16  # the greeting
    writer.close()


@contextmanager
def held_by_a_child() -> Iterator[None]:
    """All descriptors of this process, as if it had been forked."""
    with ExitStack() as child:
        for descriptor in Path("/proc/self/fd").iterdir():
            with suppress(OSError):  # that of the listing itself
                child.callback(os.close, os.dup(int(descriptor.name)))
        yield


async def test_a_stream_is_over_for_the_server_though_a_forked_child_holds_its_connection_too() -> None:
    ended = asyncio.Event()

    async def serve(stream: ServerStream[BytesValue, BytesValue]) -> None:
        await stream.send(BytesValue())
        try:
            await stream.receive()
        finally:
            ended.set()

    listener = await TcpNetwork().serve("127.0.0.1:0", [Service("real.v1.Real", {}, {TALK: serve})])
    stream = TcpNetwork().dial(listener.address).open(TALK)
    await stream.receive()
    with held_by_a_child():
        stream.cancel()
        async with asyncio.timeout(5):
            await ended.wait()
    await listener.stop(0)


async def test_a_stream_is_opened_though_all_threads_of_the_program_are_busy() -> None:
    loop, answered = asyncio.get_running_loop(), threading.Event()
    with ThreadPoolExecutor(1) as executor:
        loop.set_default_executor(executor)
        waiting = loop.run_in_executor(None, answered.wait, 5)
        async with listening() as listener:
            await assert_serves_plainly(listener)
        answered.set()
        assert await waiting


async def test_empty_messages_fill_the_window_too() -> None:
    async def read_nothing(_stream: ServerStream[BytesValue, BytesValue]) -> None:
        await asyncio.get_running_loop().create_future()

    listener = await TcpNetwork().serve("127.0.0.1:0", [Service("real.v1.Real", {}, {TALK: read_nothing})])
    host, _, port = listener.address.rpartition(":")
    _, writer = await asyncio.open_connection(host, int(port))
    path = TALK.path.encode()
    writer.write(HEADER.pack(len(path), Kind.OPEN) + path)
    with pytest.raises(TimeoutError):
        for _ in range(100):  # 50 MB: more than the system keeps for the two
            writer.write(HEADER.pack(0, Kind.MESSAGE) * 100_000)
            async with asyncio.timeout(1):
                await writer.drain()
    writer.transport.abort()
    await listener.stop(0)


@pytest.mark.parametrize("name", ["TCP_KEEPIDLE", "TCP_KEEPALIVE"], ids=["Linux", "macOS"])
def test_an_idle_connection_is_probed_within_seconds_whatever_the_option_is_called(name, monkeypatch):
    own_name = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"
    option = getattr(socket, own_name)
    monkeypatch.delattr(socket, own_name)
    monkeypatch.setattr(socket, name, option, raising=False)
    with socket.socket() as connection:
        addresses.notice_dead_peer(connection)
        assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert connection.getsockopt(socket.IPPROTO_TCP, option) < addresses.DEAD_AFTER_MS / 1_000


async def test_who_lives_and_does_not_read_for_long_is_not_taken_for_dead(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(addresses, "DEAD_AFTER_MS", 500)
    monkeypatch.setitem(addresses._OPTIONS, "TCP_USER_TIMEOUT", 500)
    monkeypatch.setattr(stream, "PROBE_S", 0.1)

    async def read_late(stream: ServerStream[BytesValue, BytesValue]) -> None:
        await asyncio.sleep(2)
        await talk(stream)

    listener = await TcpNetwork().serve("127.0.0.1:0", [Service("real.v1.Real", {}, {TALK: read_late})])
    talking = TcpNetwork().dial(listener.address).open(TALK)
    large = BytesValue(value=bytes(MIB))

    async def say_much() -> None:
        for _ in range(20):  # more than the system keeps for the two
            await talking.send(large)

    async with asyncio.timeout(DEADLINE_S), asyncio.TaskGroup() as group:
        group.create_task(say_much())
        for _ in range(20):
            assert await talking.receive() == large
    talking.cancel()
    await listener.stop(0)


async def test_a_server_waits_for_a_client_that_neither_reads_nor_sends_probes(monkeypatch):
    monkeypatch.setattr(addresses, "DEAD_AFTER_MS", 500)
    monkeypatch.setitem(addresses._OPTIONS, "TCP_USER_TIMEOUT", 500)
    monkeypatch.setattr(stream, "PROBE_S", 1_000)
    large, served = BytesValue(value=bytes(MIB)), asyncio.Future()

    async def say_much(stream):
        served.set_result(stream)
        for _ in range(20):  # more than the system keeps for the two
            await stream.send(large)

    listener = await TcpNetwork().serve("127.0.0.1:0", [Service("real.v1.Real", {}, {TALK: say_much})])
    talking = TcpNetwork().dial(listener.address).open(TALK)
    async with asyncio.timeout(DEADLINE_S):
        wait_for_client = waiter_for_client(await served)
        for _ in range(20):
            wait_for_client()
            await asyncio.sleep(0.1)
        for _ in range(20):
            assert await talking.receive() == large
    await listener.stop(0)


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine speaks one family only")
@pytest.mark.parametrize("wildcard", ["0.0.0.0", "[::]"])
async def test_a_wildcard_is_both_families_as_with_grpc(wildcard: str) -> None:
    listener = await TcpNetwork().serve(f"{wildcard}:0", [REAL])
    port = listener.address.rpartition(":")[2]
    for host in ("127.0.0.1", "[::1]"):
        channel = TcpNetwork().dial(f"{host}:{port}")
        assert await channel.call(ASK, BytesValue(value=b"here"), timeout_s=5)
    await listener.stop(0)


async def test_a_server_that_dies_is_unavailable_and_what_it_had_said_arrives() -> None:
    async def die(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1)
        last_words = BytesValue(value=b"last words").SerializeToString()
        writer.write(HEADER.pack(16, Kind.GREETING) + bytes(16))
        writer.write(HEADER.pack(len(last_words), Kind.MESSAGE) + last_words + HEADER.pack(9, Kind.MESSAGE))
        writer.close()

    async with await asyncio.start_server(die, "127.0.0.1", 0) as dying:
        host, port = dying.sockets[0].getsockname()
        stream = TcpNetwork().dial(f"{host}:{port}").open(TALK)
        assert await stream.receive() == BytesValue(value=b"last words")
        with pytest.raises(RpcError) as caught:
            await stream.receive()
        assert caught.value.status is Status.UNAVAILABLE


async def test_a_stream_that_has_ended_is_dropped_if_its_client_keeps_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server, "LINGER_S", 0.05)
    path = TALK.path.encode()
    async with listening() as listener:
        words = HEADER.pack(len(path), Kind.OPEN) + path + HEADER.pack(0, Kind.HALF_CLOSE)
        assert await said_to_a_stranger(listener, words) == HEADER.pack(1, Kind.END) + b"\0"


async def test_a_connection_that_times_out_gives_the_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "CONNECT_TIMEOUT_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        channel = TcpNetwork().dial("{}:{}".format(*silent.getsockname()))
        with pytest.raises(RpcError, match=r"no connection to \S+: TimeoutError"):
            await channel.call(ASK, BytesValue(), timeout_s=DEADLINE_S)
        await channel.close()
