"""The worlds in which contract suites run: the real machine, a simulation, and the network in memory."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

import uvloop
from google.protobuf.wrappers_pb2 import BytesValue

from streamkeep_common.record_network import RecordNetwork
from streamkeep_common.seams import Clock, Network, StreamMethod, Workers
from streamkeep_common.seams.http2.channel import Http2Channel
from streamkeep_common.seams.memory.network import MemoryNetwork
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.seams.real.workers import RealWorkers
from streamkeep_common.seams.tcp import TcpNetwork
from tests.simulator.simulation import Simulation, run_simulation

SERVER_HOST = "127.0.0.1"
"""In all worlds, where servers of a contract suite listen."""
NAME = "contract.v1.Contract"
TALK = StreamMethod(f"/{NAME}/Talk", BytesValue, BytesValue)
"""The stream of that suite's service, which one of the worlds takes for one of records."""


class Seams(Protocol):
    clock: Clock
    workers: Workers
    server_network: Network
    client_network: Network


Scenario = Callable[[Seams], Coroutine[Any, Any, None]]
RunScenario = Callable[[Scenario], None]


class _RealWorld:
    def __init__(self) -> None:
        self.clock: Clock = RealClock()
        self.workers: Workers = RealWorkers()
        self.server_network: Network = GrpcNetwork()
        self.client_network: Network = self.server_network


class Http2Network(GrpcNetwork):
    """The client of forked children, against grpcio's server."""

    def dial(self, address: str) -> Http2Channel:
        return Http2Channel(address, self._tls)


class _Http2World(_RealWorld):
    def __init__(self) -> None:
        super().__init__()
        self.client_network = Http2Network()


class _PlainWorld:
    def __init__(self) -> None:
        self.clock: Clock = RealClock()
        self.workers: Workers = RealWorkers()
        self.server_network: Network = TcpNetwork()
        self.client_network: Network = self.server_network


class _WorldOfRecords:
    def __init__(self) -> None:
        self.clock: Clock = RealClock()
        self.workers: Workers = RealWorkers()
        self.server_network: Network = RecordNetwork(GrpcNetwork(), streams=[TALK])
        self.client_network: Network = self.server_network


class _WorldInMemory:
    def __init__(self) -> None:
        self.clock: Clock = RealClock()
        self.workers: Workers = RealWorkers()
        self.server_network: Network = MemoryNetwork()
        self.client_network: Network = MemoryNetwork()


class _SimulatedWorld:
    def __init__(self, simulation: Simulation) -> None:
        server, client = simulation.machine(SERVER_HOST), simulation.machine("client")
        self.clock: Clock = server.clock
        self.workers: Workers = server.workers
        self.server_network: Network = server.network
        self.client_network: Network = client.network


def run_really(scenario: Scenario) -> None:
    """Fails also if a task or callback died unseen."""
    run_in(_RealWorld, scenario)


def run_on_http2(scenario: Scenario) -> None:
    run_in(_Http2World, scenario)


def run_plainly(scenario: Scenario) -> None:
    """As `run_really`, over plain connections."""
    run_in(_PlainWorld, scenario)


def run_plainly_as_servers_do(scenario: Scenario) -> None:
    """The same on uvloop."""
    run_in(_PlainWorld, scenario, loop_factory=uvloop.new_event_loop)


def run_with_records(scenario: Scenario) -> None:
    """As `run_really`, with streams over plain connections that are found by a call of gRPC."""
    run_in(_WorldOfRecords, scenario)


def run_in_memory(scenario: Scenario) -> None:
    """As `run_really`."""
    run_in(_WorldInMemory, scenario)


def run_in(
    make_world: Callable[[], Seams],
    scenario: Scenario,
    loop_factory: Callable[[], asyncio.AbstractEventLoop] | None = None,
) -> None:
    unseen: list[dict[str, Any]] = []

    async def run() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _loop, context: unseen.append(context))
        await scenario(make_world())
        gc.collect()

    with asyncio.Runner(loop_factory=loop_factory) as runner:
        runner.run(run())
    assert not unseen, unseen


def run_simulated(scenario: Scenario) -> None:
    for seed in range(5):
        run_simulation(seed, lambda simulation: scenario(_SimulatedWorld(simulation)))


async def eventually(condition: Callable[[], bool], *, within_s: float = 30.0) -> None:
    """Wait until it holds; fail if it does not in time. In a simulation the time is virtual."""
    async with asyncio.timeout(within_s):
        while not condition():
            await asyncio.sleep(0.002)
