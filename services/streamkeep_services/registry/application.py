"""The registry as an ASGI application: reads a request within its limits, and writes the route's answer.

It routes on the raw path, which web frameworks do not, because subjects may contain an encoded slash.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from typing import Any
from urllib.parse import parse_qsl, unquote

from streamkeep._schema_formats import MAX_SCHEMA_BYTES, InvalidSchemaError
from streamkeep_common.client_log import get_logger
from streamkeep_common.limits import MIB
from streamkeep_services.registry.access import ANYONE, Caller, Gate
from streamkeep_services.registry.checker import CheckerUnavailableError
from streamkeep_services.registry.errors import Code, RequestError
from streamkeep_services.registry.requests import Request
from streamkeep_services.registry.routes import Route, Text, find_route
from streamkeep_services.registry.service import Registry
from streamkeep_services.web.addresses import host_name, is_loopback
from streamkeep_services.web.audit import Audit, Call
from streamkeep_services.web.refusals import RefusalError

_logger = get_logger("streamkeep.registry.application")

MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"
MAX_BODY_BYTES = 4 * MAX_SCHEMA_BYTES
"""Leaves room for the escapes of a schema within a JSON string."""
MAX_HELD_BYTES = 64 * MIB
"""The bodies of all requests in progress."""
_BODY_TIMEOUT_S = 30.0
_JSON_TYPES = (MEDIA_TYPE, "application/vnd.schemaregistry+json", "application/json")
_MAX_PARAMETERS = 50
_FRONT_CODES = {each.status: each for each in (Code.UNAUTHENTICATED, Code.TOO_MANY_LOGINS, Code.UNAVAILABLE)}

Message = Mapping[str, Any]
Receive = Callable[[], Awaitable[Message]]


class Application:
    """Without a `gate`, anyone may do anything. `is_local` serves only requests for a loopback name, so that
    no web page can reach the registry by pointing its own name at this machine.
    """

    def __init__(
        self,
        registry: Registry,
        gate: Gate | None = None,
        *,
        is_local: bool = False,
        audit: Audit | None = None,
    ) -> None:
        self._registry = registry
        self._gate = gate
        self._audit = audit
        self._is_local = is_local
        self._held_bytes = 0

    async def __call__(
        self, scope: Message, receive: Receive, send: Callable[[Any], Awaitable[None]]
    ) -> None:
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in scope["headers"]}
        body = bytearray()
        try:
            status, answer = 200, await self._answer(scope, headers, receive, body)
        except Exception as error:
            refusal = _refusal(error)
            status, answer = refusal.code.status, {"error_code": refusal.code.value, "message": str(refusal)}
        finally:
            self._held_bytes -= len(body)
        content = (answer if isinstance(answer, Text) else json.dumps(answer, separators=(",", ":"))).encode()
        accepted = headers.get("accept", "")
        media_type = next((each for each in _JSON_TYPES if each in accepted), MEDIA_TYPE)
        sent = [(b"content-type", media_type.encode()), (b"content-length", b"%d" % len(content))]
        sent.append((b"x-content-type-options", b"nosniff"))
        if status == 401:
            sent.append((b"www-authenticate", b'Basic realm="Streamkeep schema registry"'))
        await send({"type": "http.response.start", "status": status, "headers": sent})
        await send({"type": "http.response.body", "body": content})

    async def _answer(
        self, scope: Message, headers: Mapping[str, str], receive: Receive, body: bytearray
    ) -> Any:
        self._check_origin(headers)
        segments, query = _target(scope)
        route, path = find_route("GET" if scope["method"] == "HEAD" else scope["method"], segments)
        call = Call((scope.get("client") or [""])[0], f"{route.method} {scope['raw_path'].decode()}")
        caller = ANYONE
        if self._gate is not None and not route.is_public:
            caller = await self._gate.admit(headers.get("authorization", ""), call, is_by_id=route.is_by_id)
        if route.method in ("POST", "PUT"):
            _check_media_type(headers)
            await self._read(receive, body)
        return await self._handle(route, Request(path, query, bytes(body)), caller, call)

    async def _handle(self, route: Route, request: Request, caller: Caller, call: Call) -> Any:
        """Run the route, and audit it if it is denied or may have changed something."""
        answer, outcome, denial = None, "unknown", ""
        try:
            answer, outcome = await route.handler(self._registry, request, caller), "ok"
        except Exception as error:
            refusal = _refusal(error)
            outcome = refusal.code.name if refusal.code.status < 500 else outcome
            denial = str(refusal) if refusal.code == Code.FORBIDDEN else ""
            raise refusal from None
        finally:
            if self._audit is not None and denial:
                self._audit.denied(call, caller.identity, denial)
            elif self._audit is not None and route.is_change:
                self._audit.changed(call, caller.identity, _audited(request, answer), outcome)
        return answer

    def _check_origin(self, headers: Mapping[str, str]) -> None:
        if "origin" in headers:
            raise RequestError(Code.FORBIDDEN, "The registry does not serve requests from web pages.")
        if self._is_local and not is_loopback(host_name(headers.get("host", "localhost"))):
            raise RequestError(
                Code.MISDIRECTED,
                "The registry serves only localhost and loopback addresses, unless it runs with --login or "
                "--insecure.",
            )

    async def _read(self, receive: Receive, body: bytearray) -> None:
        try:
            async with asyncio.timeout(_BODY_TIMEOUT_S):
                while (message := await receive())["type"] == "http.request":
                    body += message["body"]
                    self._held_bytes += len(message["body"])
                    if len(body) > MAX_BODY_BYTES:
                        raise RequestError(
                            Code.SCHEMA_TOO_LARGE,
                            f"A request may have at most {MAX_BODY_BYTES} bytes.",
                        )
                    if self._held_bytes > MAX_HELD_BYTES:
                        raise RequestError(Code.UNAVAILABLE, "The registry is too busy. Try again.")
                    if not message.get("more_body"):
                        return
        except TimeoutError:
            raise RequestError(Code.REQUEST_TIMEOUT, "The body did not arrive in time.") from None
        raise RequestError(Code.BAD_REQUEST, "The body is incomplete.")


def _target(scope: Message) -> tuple[list[str], list[tuple[str, str]]]:
    try:
        path = scope["raw_path"].decode().strip("/")
        segments = [unquote(each, errors="strict") for each in path.split("/")] if path else []
        query = parse_qsl(scope["query_string"].decode(), errors="strict", max_num_fields=_MAX_PARAMETERS)
    except ValueError as error:
        raise RequestError(Code.BAD_REQUEST, f"The URL is malformed: {error}") from None
    return segments, query


def _audited(request: Request, answer: Any) -> dict[str, str]:
    """Return what an audit event shows of a change: its target, and the resulting version, level or mode."""
    flags = {name: request.query[name] for name in ("permanent", "force") if name in request.query}
    results = {name: str(value) for name, value in answer.items()} if isinstance(answer, dict) else {}
    return {**request.path, **flags, **results}


def _check_media_type(headers: Mapping[str, str]) -> None:
    media_type = headers.get("content-type", MEDIA_TYPE).partition(";")[0].strip().lower()
    if media_type not in (*_JSON_TYPES, "application/octet-stream"):
        raise RequestError(
            Code.UNSUPPORTED_MEDIA_TYPE, f"HTTP 415 Unsupported Media Type. Send Content-Type: {MEDIA_TYPE}"
        )


def _refusal(error: Exception) -> RequestError:
    if isinstance(error, RequestError):
        return error
    if isinstance(error, RefusalError):
        return RequestError(_FRONT_CODES[error.status], str(error))
    if isinstance(error, InvalidSchemaError):
        return RequestError(Code.INVALID_SCHEMA, f"Invalid schema: {error}")
    if isinstance(error, CheckerUnavailableError):
        return RequestError(Code.UNAVAILABLE, f"The registry cannot check schemas: {error}")
    _logger.error("a request to the schema registry failed", exc_info=error)
    return RequestError(Code.INTERNAL, "The request failed unexpectedly. See the registry's log.")
