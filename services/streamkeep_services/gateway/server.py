"""Starts a gateway's two listeners, and stops them gracefully."""

from __future__ import annotations

import errno
import math
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from typing import NamedTuple

import uvicorn

from streamkeep import Client
from streamkeep.errors import AuthenticationFailedError
from streamkeep_common.seams import Clock
from streamkeep_common.server.metrics import MetricsEndpoint
from streamkeep_services.gateway.core import Gateway
from streamkeep_services.gateway.errors import PortInUseError, StartError
from streamkeep_services.gateway.formats import converter_for
from streamkeep_services.gateway.http.application import application
from streamkeep_services.gateway.options import MAX_OTHER_CALLS, TIMEOUT_S, GatewayOptions
from streamkeep_services.gateway.rpc.listener import RpcListener
from streamkeep_services.web.audit import Audit
from streamkeep_services.web.front import Front
from streamkeep_services.web.serving import http_server, listen, running
from streamkeep_services.web.visitors import Visitors

_KEEP_ALIVE_S = 75
"""Longer than proxies keep idle connections, or a publish could fail on one that is just being closed."""
_POLL_S = 0.05
_LAST_RESPONSES_S = 2.0


class Addresses(NamedTuple):
    """The URL of the HTTP API, and HOST:PORT of the gRPC API."""

    url: str
    grpc: str


@asynccontextmanager
async def serving(bootstrap: str, options: GatewayOptions) -> AsyncIterator[Addresses]:
    """Serve while the block runs, and then stop gracefully. Raises StartError, or the cluster's error."""
    tls = options.tls and replace(options.tls, certificate_file=None, key_file=None)
    async with AsyncExitStack() as stack:
        listener = stack.enter_context(_listen(options.host, options.port))
        if option := getattr(socket, "TCP_USER_TIMEOUT", None):  # Connections inherit it. Only Linux has it.
            listener.setsockopt(socket.IPPROTO_TCP, option, options.ping_timeout_ms)
        _listen(options.grpc_host, options.grpc_port).close()  # gRPC would not say why it cannot listen.
        client = await stack.enter_async_context(
            Client(bootstrap, tls=tls, request_timeout_ms=TIMEOUT_S * 1_000)
        )
        await _check(client, options)
        clock, front = client.clock, None
        audit = Audit("gateway", clock, options.audit_log)
        stack.push_async_callback(audit.close)
        if options.login and tls:
            front = Front(
                clock, Visitors(bootstrap, tls, clock, timeout_s=TIMEOUT_S, limit=options.max_callers), audit
            )
            stack.push_async_callback(front.close)
        gateway = Gateway(client, options, audit, front)
        stack.push_async_callback(gateway.close)
        await _serve_metrics(gateway, stack)
        web = _http_server(gateway)
        rpc = RpcListener(gateway)
        stack.push_async_callback(rpc.close)
        grpc_port = await rpc.start(_address(options.grpc_host, options.grpc_port))
        await stack.enter_async_context(
            running(web, listener, gateway.maintain(), *([front.run()] if front else []))
        )
        scheme = "https" if options.https_certificate_file else "http"
        try:
            url = f"{scheme}://{_address(options.host, listener.getsockname()[1])}"
            yield Addresses(url, _address(options.grpc_host, grpc_port))
        finally:
            web.should_exit = True
            await rpc.refuse_new_calls()
            await gateway.drain()
            await _disconnect(web, clock)


async def _check(client: Client, options: GatewayOptions) -> None:
    if options.schema_registry:
        try:
            converter_for(options, None, client.clock)
        except ValueError as error:
            raise StartError(str(error)) from None
    if not options.login and (failure := await client.metadata.refresh()) is not None:
        if isinstance(failure, AuthenticationFailedError):
            advice = "The gateway has no identity of its own: on a secured cluster, give --login."
            raise StartError(failure.message, advice=advice)
        raise failure


async def _serve_metrics(gateway: Gateway, stack: AsyncExitStack) -> None:
    if address := gateway.options.metrics_listen:
        endpoint = MetricsEndpoint(gateway.metrics)
        try:
            await endpoint.start(address)
        except OSError as error:
            raise StartError(f"cannot serve metrics: {error}", advice="Check --metrics-listen.") from None
        stack.push_async_callback(endpoint.stop)


def _http_server(gateway: Gateway) -> uvicorn.Server:
    options = gateway.options
    try:
        server = http_server(
            application(gateway),
            options,
            max_connections=options.max_streams + MAX_OTHER_CALLS,
            shutdown_timeout_s=math.ceil(options.stop_timeout_ms / 1_000) + 10,
        )
    except OSError as error:
        raise StartError(f"the HTTPS certificate and key cannot be loaded: {error}") from None
    server.config.timeout_keep_alive = _KEEP_ALIVE_S
    return server


async def _disconnect(web: uvicorn.Server, clock: Clock) -> None:
    """Cut off the clients that do not read their last response, for which uvicorn would wait."""
    connections, until_s = web.server_state.connections, clock.monotonic() + _LAST_RESPONSES_S
    while connections and clock.monotonic() < until_s:
        await clock.sleep(_POLL_S)
    for each in list(connections):
        each.transport.abort()


def _listen(host: str, port: int) -> socket.socket:
    try:
        return listen(host, port)
    except OSError as error:
        kind = PortInUseError if error.errno == errno.EADDRINUSE else StartError
        reason = error.strerror.partition(" (")[0] if error.strerror else error
        raise kind(
            f"cannot listen on {_address(host, port)}: {reason}", advice=PortInUseError.advice
        ) from None


def _address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
