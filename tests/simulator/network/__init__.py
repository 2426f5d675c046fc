"""The simulated network: hosts, connections between them, and everything that can go wrong.

Messages travel as bytes. Within a connection they arrive in order, as over TCP: what a bad network does
is to delay them, to stop them while a pair of hosts is cut off, and to break the connection. For methods
that promise to bear it, single messages are also lost, repeated and overtaken (see `network_weather`).
"""

from __future__ import annotations

import asyncio
import contextvars
import errno
import random
from collections.abc import Callable, Sequence
from typing import TypeVar

from google.protobuf.message import Message

from streamkeep_common.record_network import AVOIDED_S, RECORD_STREAMS, fallback
from streamkeep_common.seams.messages import parse
from streamkeep_common.seams.network import ClientStream, RpcError, Service, Status, StreamMethod, UnaryMethod
from streamkeep_common.seams.opening import Openings
from tests.simulator.network.byte_streams import ClientEnd, SimByteListener
from tests.simulator.network.connection import KEEPALIVE_S, Connection
from tests.simulator.network.filters import CALLS, RECORDS, Filter, Path
from tests.simulator.network.server import SimListener
from tests.simulator.network.stream import SimClientStream
from tests.simulator.network.weather import Tap, Weather
from tests.simulator.processes import SimProcess
from tests.simulator.trace import Trace

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)

CONNECT_TIMEOUT_S = 1.0


class Fabric:
    """All hosts of one simulation and what lies between them."""

    def __init__(self, loop: asyncio.AbstractEventLoop, rng: random.Random, trace: Trace) -> None:
        self.weather = Weather()
        self.taps: dict[str, Tap] = {}
        """By the path of a method: who sees each message as it is sent."""
        self.byte_listeners: dict[str, SimByteListener] = {}
        self.has_record_ports = False
        """Whether record streams have connections of their own, which fall back to the others' port."""
        self.connect_errors: dict[tuple[str, str], str] = {}
        """By client and server: the error with which new connections fail. Open ones are unaffected."""
        self._filters: list[Filter] = []
        self._loop = loop
        self._rng = rng
        self._trace = trace
        self._context = contextvars.copy_context()  # of no process: what is on its way survives its sender
        self._listeners: dict[str, SimListener] = {}
        self._connections: dict[Connection, None] = {}
        self._cuts: dict[tuple[str, str], object] = {}
        self._next_port = 7_000

    def join(self, process: SimProcess) -> SimNetwork:
        """The network as that process sees it."""
        process.at_kill(lambda: self._close_all_of(process))
        return SimNetwork(self, process)

    def cut(self, source: str, target: str) -> None:
        """Stop what goes from host to host, this way only. What was sent waits; KEEPALIVE_S breaks it."""
        mark = self._cuts.setdefault((source, target), object())
        self.note("cut", f"{source}>{target}")
        self.later(KEEPALIVE_S, lambda: self._expire(source, target, mark))

    def cut_both(self, one: str, other: str) -> None:
        self.cut(one, other)
        self.cut(other, one)

    def mend(self, source: str, target: str) -> None:
        """End one cut, if there is one."""
        if self._cuts.pop((source, target), None) is not None:
            self.note("mend", f"{source}>{target}")
            self._resume_all()

    def add_filter(self, added: Filter) -> Filter:
        """A connection on which it holds a message up for KEEPALIVE_S breaks."""
        self._filters.append(added)
        return added

    def remove_filter(self, removed: Filter) -> None:
        if removed in self._filters:
            self._filters.remove(removed)
            self._resume_all()

    def is_filtered(self, path: Path, size: int) -> bool:
        return any(each.odds >= 1 and each.matches(path, size) for each in self._filters)

    def retransmission_s(self, path: Path, size: int) -> float:
        lossy = (each for each in self._filters if each.odds < 1 and each.matches(path, size))
        return sum(each.delay_s(size, self._rng) for each in lossy)

    def may_connect(self, client: str, server: str, port: str) -> bool:
        """Whether the packets that open a connection get through."""
        paths = [Path(*ends, client, port, self.time()) for ends in ((client, server), (server, client))]
        return not any(self.is_cut(each.source, each.target) or self.is_filtered(each, 0) for each in paths)

    def heal(self) -> None:
        """End all cuts, and remove all filters."""
        self._cuts.clear()
        self._filters.clear()
        self.connect_errors.clear()
        self.note("heal", "")
        self._resume_all()

    def break_connections(self, one: str, other: str, *, port: str = "") -> None:
        """Break all connections between two hosts, or those to one port; both may connect again at once."""
        for connection in tuple(self._connections):
            if {connection.client_host, connection.server_host} == {one, other} and port in (
                "",
                connection.port,
            ):
                connection.break_off("connection reset")

    def is_cut(self, source: str, target: str) -> bool:
        return (source, target) in self._cuts

    def note(self, kind: str, detail: str) -> None:
        self._trace.note(self._loop.time(), f"network.{kind}", detail)

    def time(self) -> float:
        return self._loop.time()

    def latency_s(self) -> float:
        spike = self._rng.random() < self.weather.spike_odds
        return self._rng.uniform(*self.weather.latency_s) + (self.weather.spike_s if spike else 0.0)

    def breaks(self) -> bool:
        """Whether this message is the one that breaks its connection."""
        return self._rng.random() < self.weather.break_odds

    def fates(self, path: str) -> list[float]:
        """For each copy of a message that is going to arrive: how long it waits before it goes its way."""
        weather = self.weather.of_messages.get(path)
        if weather is None:
            return [0.0]
        fates = weather.fates(self._rng)
        counts = self._trace.counts
        counts["message lost"] += not fates
        counts["message repeated"] += len(fates) > 1
        counts["message late"] += any(fates)
        return fates

    def slowness_s(self, path: str) -> float:
        """What a message of that method takes longer than others, and all behind it on its connection."""
        weather = self.weather.of_messages.get(path)
        return 0.0 if weather is None else weather.slowness_s(self._rng)

    def later(self, delay_s: float, action: Callable[[], None]) -> None:
        self._loop.call_later(delay_s, action, context=self._context)

    def connect(self, process: SimProcess, address: str, port: str = CALLS) -> Connection:
        connection = Connection(self, process, address, port)
        self._connections[connection] = None
        self.later(CONNECT_TIMEOUT_S, connection.give_up_connecting)
        return connection

    def connect_bytes(self, address: str, *, client: str = "") -> ClientEnd:
        """Cuts and filters affect the connection if it names its `client` host."""
        if address not in self.byte_listeners:
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"nothing listens on {address}")
        return self.byte_listeners[address].connect(client)

    def forget(self, connection: Connection) -> None:
        self._connections.pop(connection, None)

    def listener_at(self, address: str) -> SimListener | None:
        return self._listeners.get(address)

    def listen(self, process: SimProcess, address: str, services: Sequence[Service]) -> SimListener:
        host, _, port = address.rpartition(":")
        if host != process.name:
            raise OSError(
                errno.EADDRNOTAVAIL, f"cannot listen on {address}: not an address of {process.name}"
            )
        if port == "0":
            self._next_port += 1
            address = f"{host}:{self._next_port}"
        if address in self._listeners:
            raise OSError(errno.EADDRINUSE, f"cannot listen on {address}: Address already in use")
        listener = SimListener(self, process, address, services)
        self._listeners[address] = listener
        return listener

    def stop_listening(self, address: str) -> None:
        self._listeners.pop(address, None)

    def _resume_all(self) -> None:
        for connection in tuple(self._connections):
            connection.resume()
        for listener in self.byte_listeners.values():
            listener.resume()

    def _close_all_of(self, process: SimProcess) -> None:
        self.note("kill", process.name)
        for listener in tuple(self._listeners.values()):
            if listener.process is process:
                self.stop_listening(listener.address)
        for connection in tuple(self._connections):
            connection.close_end_of(process)

    def _expire(self, source: str, target: str, mark: object) -> None:
        if self._cuts.get((source, target)) is not mark:
            return
        for connection in tuple(self._connections):
            if {connection.client_host, connection.server_host} == {source, target}:
                connection.break_off("keepalive timed out", at_once=True)


class SimNetwork:
    """The network of one simulated process; see `seams.Network`."""

    def __init__(self, fabric: Fabric, process: SimProcess) -> None:
        self._fabric = fabric
        self._process = process
        self._avoided_until: dict[str, float] = {}

    def dial(self, address: str) -> SimChannel:
        return SimChannel(self._fabric, self._process, address, self._avoided_until)

    async def serve(self, address: str, services: Sequence[Service], tls: None = None) -> SimListener:
        return self._fabric.listen(self._process, address, services)

    async def serve_bytes(self, address: str, handler, tls: None = None) -> SimByteListener:
        """Listen on the process's own host, so that all brokers can share one `listen` setting."""
        own_address = f"{self._process.name}:{address.rpartition(':')[2]}"
        return SimByteListener(self._fabric, self._process, own_address, handler)


class SimChannel:
    """See `seams.Channel`. `avoided_until` has the addresses whose record port is not tried, as in
    `RecordNetwork`."""

    def __init__(
        self, fabric: Fabric, process: SimProcess, address: str, avoided_until: dict[str, float]
    ) -> None:
        self._avoided_until = avoided_until
        self._openings = Openings()
        self._fabric = fabric
        self._process = process
        self._address = address
        self._connection: Connection | None = None
        self._direct: list[Connection] = []
        """One for each stream on a record port."""
        self._closed = False

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        stream: SimClientStream[Q, R] = self._open(method)
        try:
            async with asyncio.timeout(timeout_s):
                await stream.send(request)
                await stream.half_close()
                data = await stream.receive_bytes()
                assert data is not None, "a unary call ended well without a response"
        except TimeoutError:
            raise RpcError(Status.DEADLINE_EXCEEDED, f"no answer within {timeout_s} s") from None
        finally:
            stream.cancel()
        return parse(method.response_type, data, Status.INTERNAL)

    def open(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        if self._closed or not self._fabric.has_record_ports or method not in RECORD_STREAMS:
            return self._open(method)
        if self._fabric.time() < self._avoided_until.get(self._address, 0.0):
            return self._open(fallback(method))
        if self._may_connect(CALLS) and self._may_connect(RECORDS):
            return self._open_direct(method)
        return self._openings.start(self._fall_back(method))

    async def _fall_back(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        await asyncio.sleep(CONNECT_TIMEOUT_S)
        if not self._may_connect(CALLS):  # where the record port is looked up
            raise RpcError(Status.UNAVAILABLE, f"failed to connect to {self._address}: timed out")
        if self._may_connect(RECORDS):
            return self._open_direct(method)
        self._avoided_until[self._address] = self._fabric.time() + AVOIDED_S
        return self._open(fallback(method))

    def _open_direct(self, method: StreamMethod[Q, R]) -> SimClientStream[Q, R]:
        self._direct.append(self._fabric.connect(self._process, self._address, RECORDS))
        return self._direct[-1].open(method)

    def _may_connect(self, port: str) -> bool:
        return self._fabric.may_connect(self._process.name, self._address.rpartition(":")[0], port)

    async def close(self) -> None:
        self._closed = True
        self._openings.cancel()
        for connection in filter(None, (self._connection, *self._direct)):
            connection.close_end_of(self._process)

    def _open(self, method: UnaryMethod[Q, R] | StreamMethod[Q, R]) -> SimClientStream[Q, R]:
        if self._closed:
            raise RpcError(Status.CANCELLED, "the channel is closed")
        if self._connection is None or not self._connection.alive:
            self._connection = self._fabric.connect(self._process, self._address)
        return self._connection.open(method)
