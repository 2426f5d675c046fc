"""A gateway in the test's event loop, with a gRPC and an HTTP client."""

import json
import ssl
from contextlib import asynccontextmanager
from dataclasses import dataclass

import grpc
import httpx2
import pytest

from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep.gateway.v1.gateway_pb2_grpc import GatewayServiceStub
from streamkeep_services.gateway.options import GatewayOptions
from streamkeep_services.gateway.server import serving


@dataclass
class Clients:
    channel: grpc.aio.Channel
    rpc: GatewayServiceStub
    http: httpx2.AsyncClient
    grpc_address: str

    async def publish(self, topic, *values, metadata=(), **fields):
        records = [pb.NewRecord(value=each, **fields) for each in values]
        return await self.rpc.Publish(pb.PublishRequest(topic=topic, records=records), metadata=metadata)

    async def join(self, topic, metadata=(), **fields):
        stream = self.rpc.Consume(metadata=metadata)
        await stream.write(pb.ConsumeRequest(join=pb.Join(topics=[topic], **fields)))
        assert not (await stream.read()).records
        return stream

    async def page(self, topic, status=200, **query):
        response = await self.http.get(f"/v1/topics/{topic}/records", params=query)
        assert response.status_code == status, response.text
        return response.json()

    async def values(self, topic, **query):
        return [each["value"] for each in (await self.page(topic, **query))["records"]]


@asynccontextmanager
async def connected(url, address, ca_file=None):
    options = [("grpc.enable_http_proxy", 0)]
    channel = (
        grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(ca_file.read_bytes()), options)
        if ca_file
        else grpc.aio.insecure_channel(address, options)
    )
    verify = ca_file is not None and ssl.create_default_context(cafile=ca_file)
    async with channel, httpx2.AsyncClient(base_url=url, timeout=60, trust_env=False, verify=verify) as http:
        yield Clients(channel, GatewayServiceStub(channel), http, address)


@asynccontextmanager
async def gateway_of(cluster, ca_file=None, **options):
    options = GatewayOptions(port=0, grpc_port=0, **options)
    async with serving(cluster.bootstrap, options) as at, connected(*at, ca_file) as clients:
        yield clients


async def receive(stream, count):
    records = []
    while len(records) < count:
        records += (await stream.read()).records
    return records


async def ack(stream, *records):
    await stream.write(pb.ConsumeRequest(acks=[each.ack_id for each in records]))


async def leave(stream):
    await stream.done_writing()
    while await stream.read() is not grpc.aio.EOF:
        pass
    assert await stream.code() == grpc.StatusCode.OK


async def fails(work, code, text=""):
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await work
    assert (caught.value.code().name, text in caught.value.details()) == (code, True), caught.value
    return caught.value


async def events(response):
    """Yield the (type, id, data) of server-sent events."""
    fields = {}
    async for line in response.aiter_lines():
        if line:
            fields.update([line.split(": ", 1)])
        else:
            yield fields.get("event", "message"), fields.get("id"), json.loads(fields["data"])
            fields = {}
