"""Which way a stream of records goes: over a plain connection if there can be one, else over gRPC."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from streamkeep_common import record_network
from streamkeep_common.methods import BROKER_SERVICE, FETCH, INIT_PRODUCER, PROBE_RECORDS, PRODUCE, REPLICATE
from streamkeep_common.record_network import RecordNetwork, RecordPort
from streamkeep_common.seams import CallInfo, Listener, Network, RpcError, ServerStream, Service, Status
from streamkeep_common.seams.memory.network import MemoryNetwork
from streamkeep_common.seams.tcp import Endpoint, client
from streamkeep_proto.v1.broker_pb2 import (
    FetchRequest,
    FetchResponse,
    InitProducerRequest,
    InitProducerResponse,
    ProduceRequest,
    ProduceResponse,
)
from streamkeep_proto.v1.replication_pb2 import ReplicateRequest, ReplicateResponse
from tests.support.ports import reserve_address
from tests.support.waiting import until

peers: list[str] = []
"""Who has opened produce streams: in memory they have no port."""


async def init_producer(_request: InitProducerRequest, _info: CallInfo) -> InitProducerResponse:
    return InitProducerResponse(producer_id=7)


async def produce(stream: ServerStream[ProduceRequest, ProduceResponse]) -> None:
    peers.append(stream.info.peer)
    while await stream.receive() is not None:
        await stream.send(ProduceResponse())


async def fetch(_stream: ServerStream[FetchRequest, FetchResponse]) -> None:
    await asyncio.get_running_loop().create_future()


async def replicate(stream):
    peers.append(stream.info.peer)
    while await stream.receive() is not None:
        await stream.send(ReplicateResponse())


BROKER = Service(
    BROKER_SERVICE,
    {INIT_PRODUCER: init_producer},
    {PRODUCE: produce, FETCH: fetch, REPLICATE: replicate, PROBE_RECORDS: fetch},
)


@pytest.fixture
def grpc() -> Network:
    """What stands for it here: whoever comes over it is known by his name."""
    peers.clear()
    return MemoryNetwork()


@asynccontextmanager
async def listening(network: Network) -> AsyncIterator[Listener]:
    listener = await network.serve(reserve_address(), [BROKER])
    yield listener
    await listener.stop(0)


async def produce_once(network: Network, address: str) -> bool:
    """Whether the stream had a plain connection."""
    channel = network.dial(address)
    stream = channel.open(PRODUCE)
    await stream.send(ProduceRequest())
    assert await stream.receive() == ProduceResponse()
    await channel.close()
    return peers[-1].startswith("127.0.0.1:")


async def test_records_have_plain_connections_and_all_else_goes_over_grpc(grpc: Network) -> None:
    async with listening(RecordNetwork(grpc)) as listener:
        assert await produce_once(RecordNetwork(grpc), listener.address)
        answer = await grpc.dial(listener.address).call(INIT_PRODUCER, InitProducerRequest(), timeout_s=5)
        assert answer.producer_id == 7


async def test_who_speaks_only_grpc_is_served_all_the_same(grpc: Network) -> None:
    async with listening(RecordNetwork(grpc)) as listener:
        assert not await produce_once(grpc, listener.address)


async def test_a_broker_without_a_port_for_records_gets_them_over_grpc(grpc: Network) -> None:
    async with listening(grpc) as listener:
        assert not await produce_once(RecordNetwork(grpc), listener.address)


async def test_where_the_port_cannot_be_reached_records_go_over_grpc_and_it_is_not_tried_each_time(
    grpc: Network,
) -> None:
    class Translated(RecordNetwork):
        """Its port is another one on the way, and nobody was told."""

        asked = 0

        async def find(self, address: str) -> Endpoint:
            self.asked += 1
            await super().find(address)
            return Endpoint("127.0.0.1:1")

    async with listening(RecordNetwork(grpc)) as listener:
        network = Translated(grpc)
        assert not await produce_once(network, listener.address)
        asked = network.asked
        assert not await produce_once(network, listener.address)
        assert network.asked == asked


async def test_a_broker_that_is_stopped_while_a_stream_is_opened_is_not_avoided_later(
    grpc: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "CONNECT_TIMEOUT_S", 0.05)

    async def listen_and_say_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()
        gone.set()

    gone = asyncio.Event()

    class Stopped(RecordNetwork):
        async def find(self, address: str) -> Endpoint:
            return Endpoint("{}:{}".format(*silent.sockets[0].getsockname()))

    async with (
        await asyncio.start_server(listen_and_say_nothing, "127.0.0.1", 0) as silent,
        listening(RecordNetwork(grpc)) as listener,
    ):
        network = Stopped(grpc)
        assert not await produce_once(network, listener.address)
        assert network.is_plain(PRODUCE, listener.address)
        await gone.wait()


async def test_a_broker_too_busy_to_say_where_its_port_is_is_waited_for_over_grpc(grpc: Network) -> None:
    class Busy(RecordNetwork):
        async def find(self, address: str) -> Endpoint:
            raise RpcError(Status.DEADLINE_EXCEEDED, "no answer within 1 s")

    async with listening(RecordNetwork(grpc)) as listener:
        assert not await produce_once(Busy(grpc), listener.address)


async def test_where_the_port_leads_to_another_broker_records_go_over_grpc(grpc: Network) -> None:
    class Crossed(RecordNetwork):
        async def find(self, address: str) -> Endpoint:
            meant, other = await super().find(address), await super().find(second.address)
            return Endpoint(other.address, meant.listener_id)

    async with listening(RecordNetwork(grpc)) as first, listening(RecordNetwork(grpc)) as second:
        assert not await produce_once(Crossed(grpc), first.address)


async def test_a_broker_that_is_down_is_unavailable_and_not_avoided_when_it_is_back(grpc: Network) -> None:
    network = RecordNetwork(grpc)
    async with listening(RecordNetwork(grpc)) as listener:
        address = listener.address
    with pytest.raises(RpcError) as caught:
        await network.dial(address).open(PRODUCE).receive()
    assert caught.value.status is Status.UNAVAILABLE
    back = await RecordNetwork(grpc).serve(address, [BROKER])
    assert await produce_once(network, address)
    await back.stop(0)


async def test_a_stream_that_is_cancelled_while_it_is_opened_leaves_nothing_behind(grpc: Network) -> None:
    async with listening(RecordNetwork(grpc)) as listener:
        channel = RecordNetwork(grpc).dial(listener.address)
        stream = channel.open(PRODUCE)
        receiving = asyncio.ensure_future(stream.receive())
        await asyncio.sleep(0)
        stream.cancel()
        with pytest.raises(RpcError) as caught:
            await receiving
        assert caught.value.status is Status.CANCELLED
        await channel.close()
    assert not peers


async def test_a_port_for_records_that_is_taken_is_told_and_nothing_listens(grpc: Network) -> None:
    async with listening(RecordNetwork(grpc)) as first:
        taken = await RecordNetwork(grpc).find(first.address)
        port = RecordPort(int(taken.address.rpartition(":")[2]))
        second = RecordNetwork(grpc, record_ports={"127.0.0.1:23456": port})
        with pytest.raises(OSError, match=taken.address):
            await second.serve("127.0.0.1:23456", [BROKER])
        await (await grpc.serve("127.0.0.1:23456", [])).stop(0)


async def test_where_one_in_between_has_another_port_that_one_is_told(grpc: Network) -> None:
    ports = {"127.0.0.1:23457": RecordPort(advertised=30_301)}
    listener = await RecordNetwork(grpc, record_ports=ports).serve("127.0.0.1:23457", [BROKER])
    assert (await RecordNetwork(grpc).find("127.0.0.1:23457")).address == "127.0.0.1:30301"
    await listener.stop(0)


class Troubled(RecordNetwork):
    """Its way to the record port has the `trouble` "closed" or "busy", or none."""

    def __init__(self, grpc, trouble):
        super().__init__(grpc)
        self.trouble, self.asked, self.nowhere = trouble, 0, Endpoint(reserve_address())

    async def find(self, address):
        self.asked += 1
        if self.trouble == "busy":
            raise RpcError(Status.DEADLINE_EXCEEDED, "no answer within 3 s")
        return self.nowhere if self.trouble else await super().find(address)


async def is_direct(stream):
    await stream.send(ReplicateRequest())
    assert await stream.receive() == ReplicateResponse()
    return peers[-1].startswith("127.0.0.1:")


@pytest.mark.parametrize("trouble", ["closed", "busy"])
async def test_replication_is_undisturbed_while_the_port_fails_and_returns_when_it_works(
    grpc, monkeypatch, trouble
):
    monkeypatch.setattr(record_network, "RETRY_S", 0.01)
    async with listening(RecordNetwork(grpc)) as listener:
        network = Troubled(grpc, trouble)
        channel = network.dial(listener.address)
        stream = channel.open(REPLICATE)
        assert not await is_direct(stream)
        await until(lambda: network.asked > 10)
        assert not await is_direct(stream) and len(peers) == 1
        network.trouble = ""
        with pytest.raises(RpcError):
            await stream.receive()
        assert await is_direct(channel.open(REPLICATE))
        await channel.close()


async def test_a_port_that_keeps_failing_again_interrupts_replication_ever_more_rarely(grpc, monkeypatch):
    monkeypatch.setattr(record_network, "RETRY_S", 0.01)
    async with listening(RecordNetwork(grpc)) as listener:
        network, pauses_s = Troubled(grpc, "closed"), []
        for _ in range(3):
            pauses_s.append(network.first_retry_s(listener.address))
            network.trouble, channel = "closed", network.dial(listener.address)
            stream = channel.open(REPLICATE)
            assert not await is_direct(stream)
            network.trouble = ""
            with pytest.raises(RpcError):
                await stream.receive()
            await channel.close()
        assert pauses_s == [0.01, 0.02, 0.04]
        monkeypatch.setattr(record_network, "MAX_RETRY_S", 0.0)  # so that the last return has lasted
        assert network.first_retry_s(listener.address) == 0.01


async def test_a_closed_channel_stops_trying_the_port(grpc):
    async with listening(RecordNetwork(grpc)) as listener:
        channel = Troubled(grpc, "closed").dial(listener.address)
        assert not await is_direct(channel.open(REPLICATE))
        (retry,) = channel._retries
        await channel.close()
        assert retry.cancelled()


@pytest.mark.parametrize(("has_returned", "brief_s"), [(True, 1e9), (True, 0.0), (False, 1e9)])
async def test_a_return_to_a_port_that_connects_but_does_not_carry_replication_is_undone(
    grpc, monkeypatch, has_returned, brief_s
):
    monkeypatch.setattr(record_network, "BRIEF_S", brief_s)
    async with listening(RecordNetwork(grpc)) as listener:
        network, were_direct = RecordNetwork(grpc), []
        if has_returned:
            network.resume(listener.address, record_network.RETRY_S)
        for _ in range(2):  # A follower closes its channel when the leader falls silent, and dials again.
            channel = network.dial(listener.address)
            were_direct.append(await is_direct(channel.open(REPLICATE)))
            await channel.close()
        assert were_direct == [True, not (has_returned and brief_s)]
