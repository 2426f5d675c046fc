"""The handlers of the gateway's RPCs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import unquote

import grpc

from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep_services.gateway.callers import Caller
from streamkeep_services.gateway.core import Gateway
from streamkeep_services.gateway.errors import CallError
from streamkeep_services.gateway.options import MAX_GRPC_RECORDS
from streamkeep_services.gateway.reading import Selection, Step, read
from streamkeep_services.gateway.relay import Start
from streamkeep_services.gateway.rpc.consuming import consume
from streamkeep_services.gateway.rpc.messages import (
    formats_of,
    new_records,
    optional,
    positions_bytes,
    records_bytes,
)
from streamkeep_services.gateway.rpc.streams import Context, Stream
from streamkeep_services.web.addresses import host_name
from streamkeep_services.web.audit import Call

SERVICE = "streamkeep.gateway.v1.GatewayService"
OUTCOMES_TRAILER = "streamkeep-outcomes"
_ARRIVING_BYTES = 256 * 1024
"""What a publish counts while it arrives. gRPC tells its size only afterwards."""

Handler = Callable[[Gateway, Caller, Stream], Awaitable[bytes | None]]


def handlers(gateway: Gateway) -> grpc.GenericRpcHandler:
    """Every request is read as a stream, so that a call can be refused before its message is received."""
    methods: dict[str, grpc.RpcMethodHandler[Any, Any]] = {
        "Publish": grpc.stream_unary_rpc_method_handler(_admitting(gateway, "Publish", _publish)),
        "Consume": grpc.stream_stream_rpc_method_handler(_admitting(gateway, "Consume", consume)),
        "Read": grpc.stream_stream_rpc_method_handler(_admitting(gateway, "Read", _read)),
    }
    return grpc.method_handlers_generic_handler(SERVICE, methods)


def _admitting(gateway: Gateway, name: str, handler: Handler) -> Callable[..., Any]:
    async def handle(_requests: object, context: Context) -> bytes | None:
        pairs: Any = context.invocation_metadata() or ()
        headers, address = dict(pairs), host_name(unquote(context.peer()).partition(":")[2])
        if gateway.options.trusted_proxies:
            hops = ",".join(value for key, value in pairs if key == "x-forwarded-for")
            address = gateway.options.client_address(address, hops)
        refusal = gateway.refusal_of_origin(headers.get("origin"))
        try:
            async with gateway.call(Call(address, name), headers.get("authorization", ""), refusal) as caller:
                return await handler(gateway, caller, Stream(context))
        except CallError as failure:
            context.set_code(grpc.StatusCode[failure.code])
            context.set_details(str(failure))
            if failure.outcomes:
                context.set_trailing_metadata([(OUTCOMES_TRAILER, failure.outcomes)])
            return None

    return handle


async def _publish(gateway: Gateway, caller: Caller, stream: Stream) -> bytes:
    with gateway.request(caller, _ARRIVING_BYTES):
        request = await stream.first(pb.PublishRequest)
    formats = formats_of(
        caller, request, key_message=request.key_message, value_message=request.value_message
    )
    return positions_bytes(
        await gateway.publish(caller, request.topic, new_records(request), formats, stream.received_bytes)
    )


async def _read(gateway: Gateway, caller: Caller, stream: Stream) -> None:
    request = await stream.first(pb.ReadRequest)
    offsets = [(each.partition, each.offset) for each in request.start_offsets]
    start = Start.of(request.start or None, optional(request, "start_time_ms"), offsets, default="latest")
    selection = Selection(
        request.topic, start, request.partitions, optional(request, "key"), formats_of(caller, request)
    )
    await read(
        gateway, caller, selection, lambda it: it.follow(MAX_GRPC_RECORDS, _read_response, stream.write)
    )


def _read_response(step: Step) -> bytes:
    rest = pb.ReadResponse(cursor=str(step.after), caught_up=step.has_caught_up)
    return b"".join([*map(records_bytes, step.records), rest.SerializeToString()])
