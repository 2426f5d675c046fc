"""Limits, metrics, the standard services and the graceful stop."""

import asyncio
from contextlib import AsyncExitStack

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep.gateway.v1.gateway_pb2_grpc import GatewayServiceStub
from streamkeep.testing import Cluster
from streamkeep_services.gateway.errors import PortInUseError
from streamkeep_services.gateway.options import GatewayOptions
from streamkeep_services.gateway.rpc.service import SERVICE
from streamkeep_services.gateway.server import serving
from tests.integration.gateway.clients import ack, connected, events, fails, gateway_of, receive
from tests.support.ports import reserve_address
from tests.support.waiting import eventually


async def has_metric(gateway, address, line):
    async def check():
        assert f"streamkeep_gateway_{line}" in (await gateway.http.get(f"http://{address}/metrics")).text

    await eventually(check)


async def test_health_and_reflection_describe_the_service(gateway):
    health = await health_pb2_grpc.HealthStub(gateway.channel).Check(
        health_pb2.HealthCheckRequest(service=SERVICE)
    )
    assert health.status == health.SERVING
    request = reflection_pb2.ServerReflectionRequest(file_containing_symbol=SERVICE)
    answer = (
        await reflection_pb2_grpc.ServerReflectionStub(gateway.channel).ServerReflectionInfo([request]).read()
    )
    assert len(answer.file_descriptor_response.file_descriptor_proto) == 1
    assert (await gateway.http.get("/readyz", headers={"host": "pod.example"})).text == "ok\n"
    for path in ("/healthz", "/readyz"):
        response = await gateway.http.head(path)
        assert (response.status_code, response.content) == (200, b"")


async def test_a_taken_port_is_named(cluster, gateway):
    options = GatewayOptions(port=0, grpc_port=int(gateway.grpc_address.rpartition(":")[2]))
    with pytest.raises(PortInUseError, match=gateway.grpc_address):
        await serving(cluster.bootstrap, options).__aenter__()


async def test_streams_beyond_the_limit_are_refused_until_others_disconnect(cluster, topic):
    metrics = reserve_address()
    async with gateway_of(cluster, max_streams=2, metrics_listen=metrics) as gateway:
        member = await gateway.join(topic, queue=topic)
        async with gateway.http.stream("GET", f"/v1/topics/{topic}/events"):
            await gateway.page(topic, 429)
            await fails(gateway.rpc.Read(pb.ReadRequest(topic=topic)).read(), "RESOURCE_EXHAUSTED")
            await gateway.publish(topic, b"a")
            await receive(member, 1)
        member.cancel()
        for line in (
            "streams 0.0",
            'calls_total{code="OK",route="Publish"} 1.0',
            "published_records_total 1.0",
        ):
            await has_metric(gateway, metrics, line)
        for use in ("requests", "fetched", "jobs", "responses"):
            await has_metric(gateway, metrics, f'memory_bytes{{use="{use}"}} 0.0')
        assert await gateway.values(topic) == ["a"]


async def test_a_full_budget_refuses_publishes_and_a_stop_answers_those_that_wait():
    metrics = reserve_address()
    options = GatewayOptions(
        port=0, grpc_port=0, memory_bytes=2**20, stop_timeout_ms=0, metrics_listen=metrics
    )
    async with Cluster() as cluster, AsyncExitStack() as clients:
        topic = await cluster.topic()
        await cluster.kill_broker(1)
        async with serving(cluster.bootstrap, options) as at:
            gateway = await clients.enter_async_context(connected(*at))
            waiting = asyncio.create_task(gateway.publish(topic, bytes(500_000)))
            await has_metric(gateway, metrics, 'memory_bytes{use="requests"} 1.5')
            await fails(gateway.publish(topic, b"a"), "RESOURCE_EXHAUSTED")
            assert (await gateway.http.post(f"/v1/topics/{topic}/records", content=b"a")).status_code == 429
        await fails(waiting, "UNAVAILABLE")


@pytest.mark.parametrize("kind", ["group", "queue"])
async def test_a_graceful_stop_waits_for_acknowledgements_and_repeats_nothing(cluster, gateway, topic, kind):
    await gateway.publish(topic, b"a", b"b", b"c")
    server = serving(cluster.bootstrap, GatewayOptions(port=0, grpc_port=0))
    async with connected(*await server.__aenter__()) as stopping:
        stream = await stopping.join(topic, max_unacked=2, **{kind: topic})
        held = await receive(stream, 2)
        async with stopping.http.stream("GET", f"/v1/topics/{topic}/events") as response:
            stopped = asyncio.create_task(server.__aexit__(None, None, None))
            *_, (name, _, error) = [each async for each in events(response)]
        assert (name, error["status"]) == ("failure", 503)
        await ack(stream, *held)
        await fails(receive(stream, 1), "UNAVAILABLE", "stopping")
        await stopped
    (record,) = await receive(await gateway.join(topic, **{kind: topic}), 1)
    assert (record.value, record.delivery_count) == (b"c", int(kind == "queue"))


async def test_a_stop_does_not_blame_the_jobs_that_it_interrupts(cluster, gateway, topic):
    await gateway.publish(topic, b"slow")
    async with (
        AsyncExitStack() as clients,
        serving(cluster.bootstrap, GatewayOptions(port=0, grpc_port=0, stop_timeout_ms=0)) as at,
    ):
        stream = await (await clients.enter_async_context(connected(*at))).join(topic, queue=topic)
        await receive(stream, 1)
    (job,) = await receive(await gateway.join(topic, queue=topic), 1)
    assert job.delivery_count == 1


async def test_a_publish_counts_before_its_message_has_arrived(cluster, topic):
    async with gateway_of(
        cluster, memory_bytes=2**20, metrics_listen=(metrics := reserve_address())
    ) as gateway:
        _arriving = [gateway.channel.stream_unary(f"/{SERVICE}/Publish")() for _ in range(4)]
        await has_metric(gateway, metrics, 'memory_bytes{use="requests"} 1.0')
        await fails(gateway.publish(topic, b"a"), "RESOURCE_EXHAUSTED")


async def test_unread_responses_keep_out_only_large_records(cluster, topic):
    async with gateway_of(
        cluster, memory_bytes=2**20, metrics_listen=(metrics := reserve_address())
    ) as gateway:
        for value in (b"small", *[bytes(900_000)] * 3):
            await gateway.publish(topic, value)
        options = [("grpc.enable_http_proxy", 0), ("grpc.http2.bdp_probe", 0)]
        async with grpc.aio.insecure_channel(gateway.grpc_address, options) as channel:
            _unread = [
                GatewayServiceStub(channel).Read(pb.ReadRequest(topic=topic, start="earliest"))
                for _ in range(2)
            ]
            await has_metric(gateway, metrics, 'memory_bytes{use="responses"} 3.6')
            cursor = (await gateway.page(topic, limit=1))["cursor"]
            await gateway.page(topic, 429, start=cursor)
        await eventually(lambda: gateway.page(topic, start=cursor))
