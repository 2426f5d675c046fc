"""Serves gRPC's health and reflection services beside Streamkeep's, so that probes and grpcurl work.

Only servers import this module, because its libraries belong to the [server] extra.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import grpc
import grpc.aio
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_health.v1.health import aio

from streamkeep_common.seams.network import Service

WATCH_POLL_S: Final = 0.05
"""How often a gRPC health `Watch` call checks the status of its service.

It is shorter than the server's shutdown grace period for these calls, so that watchers are told of the
shutdown before they are disconnected.
"""

_Response = health_pb2.HealthCheckResponse

HEALTH_SERVICE: Final = "grpc.health.v1.Health"
REFLECTION_SERVICE: Final = "grpc.reflection.v1alpha.ServerReflection"


async def add_health(server: grpc.aio.Server, services: Sequence[Service]) -> Health:
    """Add gRPC's health service to the server, and return it.

    It reports SERVING for the whole server and for each service, except those with an `is_serving` function.
    """
    health = Health({each.name: each.is_serving for each in services if each.is_serving is not None})
    health_pb2_grpc.add_HealthServicer_to_server(health, server)
    for service in services:
        await health.set(service.name, _Response.SERVING)
    return health


class Health(aio.HealthServicer):  # type: ignore[misc]  # the library has no types
    """The gRPC health service. `probes` maps a service's name to a function that says if it is healthy."""

    def __init__(self, probes: Mapping[str, Callable[[], bool]]) -> None:
        super().__init__()
        self._probes = probes
        self._is_stopping = False

    async def Check(self, request: health_pb2.HealthCheckRequest, context: Any) -> Any:  # noqa: N802
        if request.service not in self._probes:
            return await super().Check(request, context)
        return self._answer(request.service)

    async def Watch(self, request: health_pb2.HealthCheckRequest, context: Any) -> None:  # noqa: N802
        if request.service not in self._probes:
            await super().Watch(request, context)
            return
        last_sent = None
        while True:
            answer = self._answer(request.service)
            if answer != last_sent:
                await context.write(answer)
                last_sent = answer
            await asyncio.sleep(WATCH_POLL_S)

    async def enter_graceful_shutdown(self) -> None:
        """Report every service as not serving from now on."""
        self._is_stopping = True
        await super().enter_graceful_shutdown()

    def _answer(self, name: str) -> health_pb2.HealthCheckResponse:
        is_serving = not self._is_stopping and self._probes[name]()
        return _Response(status=_Response.SERVING if is_serving else _Response.NOT_SERVING)


class Reflection(grpc.GenericRpcHandler):
    """Describes the services to tools such as grpcurl.

    Its library takes 3 MiB, so it is loaded on first use.
    """

    def __init__(self, names: Sequence[str]) -> None:
        self._names = (*names, HEALTH_SERVICE, REFLECTION_SERVICE)
        self._handler: grpc.RpcMethodHandler[Any, Any] | None = None

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[Any, Any] | None:
        if details.method != f"/{REFLECTION_SERVICE}/ServerReflectionInfo":
            return None
        if self._handler is None:
            self._handler = self._load()
        return self._handler

    def _load(self) -> grpc.RpcMethodHandler[Any, Any]:
        from grpc_reflection.v1alpha import reflection, reflection_pb2

        return grpc.stream_stream_rpc_method_handler(
            reflection.aio.ReflectionServicer(self._names).ServerReflectionInfo,
            reflection_pb2.ServerReflectionRequest.FromString,
            reflection_pb2.ServerReflectionResponse.SerializeToString,
        )
