"""The ASGI application: finds a request's route, keeps foreign web pages out, and reports failures."""

from __future__ import annotations

from msgspec.json import encode
from starlette.datastructures import Headers
from starlette.middleware.cors import CORSMiddleware
from starlette.routing import compile_path
from starlette.types import ASGIApp, Receive, Scope, Send

from streamkeep_services.gateway.core import Gateway
from streamkeep_services.gateway.errors import CallError
from streamkeep_services.gateway.http import shapes
from streamkeep_services.gateway.http.exchange import Exchange
from streamkeep_services.gateway.http.handlers import CONFLUENT, EVENTS
from streamkeep_services.gateway.http.routes import ROUTES, Route
from streamkeep_services.web.addresses import host_name, is_loopback
from streamkeep_services.web.audit import Call

_PATTERNS = [(compile_path(route.path)[0], route) for route in ROUTES]
_FAILURE_HEADERS = {
    401: {"www-authenticate": 'Basic realm="Streamkeep", charset="UTF-8"'},
    429: {"retry-after": "1"},
    503: {"retry-after": "1"},
}


def application(gateway: Gateway) -> ASGIApp:
    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        exchange, path = Exchange(scope, receive, send), scope["path"]
        found = {
            route.method: (route, match) for pattern, route in _PATTERNS if (match := pattern.fullmatch(path))
        }
        if "GET" in found and found["GET"][0].is_public:
            found["HEAD"] = found["GET"]  # The server leaves out the body.
        if scope["method"] not in found:
            failure = CallError(
                405 if found else 404, f"there is no route {scope['method']} {path}; see /openapi.json"
            )
            await exchange.respond(
                _error(failure), status=failure.status, headers={"allow": ", ".join(found)}
            )
            return
        route, match = found[scope["method"]]
        exchange.path = match.groupdict()
        try:
            await (route.handler(gateway, exchange) if route.is_public else _call(gateway, route, exchange))
        except CallError as failure:
            await _report(route, exchange, failure)

    if not (origins := gateway.options.allow_origins):
        return serve
    # A browser sends every beacon with credentials. With logins, those would include a password that it
    # remembers, which no page may use.
    return CORSMiddleware(
        serve,
        origins,
        ("GET", "POST"),
        ["*"],
        allow_credentials=not gateway.options.login,
        allow_private_network=True,
    )


async def _call(gateway: Gateway, route: Route, exchange: Exchange) -> None:
    headers, client = exchange.request.headers, exchange.request.client
    call = Call(client.host if client else "", f"{route.method} {route.path}")
    async with gateway.call(call, headers.get("authorization", ""), _refusal(gateway, headers)) as caller:
        await route.handler(gateway, caller, exchange, exchange.query(route.query))


def _refusal(gateway: Gateway, headers: Headers) -> str:
    """Say why the request may come from a web page that is not allowed, also by way of DNS rebinding."""
    if not (
        gateway.options.login or gateway.options.insecure or is_loopback(host_name(headers.get("host", "")))
    ):
        return "without --login or --insecure, the Host header must name a loopback address"
    if "origin" not in headers and headers.get("sec-fetch-site") in ("cross-site", "same-site"):
        return "a request from another site must have an Origin header"
    return gateway.refusal_of_origin(headers.get("origin"))


async def _report(route: Route, exchange: Exchange, failure: CallError) -> None:
    if exchange.is_started:
        await exchange.end(
            b"event: failure\ndata: %b\n\n" % _error(failure) if EVENTS in route.response else b""
        )
    else:
        body = _error(failure, failure.status * 100 + 1 if CONFLUENT in route.response else 0)
        await exchange.respond(body, status=failure.status, headers=_FAILURE_HEADERS.get(failure.status))


def _error(failure: CallError, error_code: int = 0) -> bytes:
    return encode(shapes.Error(failure.status, failure.code, str(failure), failure.outcomes, error_code))
