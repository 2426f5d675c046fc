"""The table of HTTP routes, and the OpenAPI document that is made from it."""

from __future__ import annotations

import inspect
import re
from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from typing import Any, NamedTuple

import msgspec

from streamkeep_services.gateway.core import STOPPING, Gateway
from streamkeep_services.gateway.errors import CallError
from streamkeep_services.gateway.http import handlers, shapes
from streamkeep_services.gateway.http.exchange import JSON, Exchange

_TEXT = "text/plain; charset=utf-8"
_REFERENCE = "#/components/schemas/{name}"
_PATH_PARAMETERS = {
    "topic": {"type": "string", "pattern": "^[a-zA-Z0-9._-]{1,249}$"},
    "partition": {"type": "integer", "minimum": 0},
}


class Route(NamedTuple):
    """`response` and `body` have the shape for each media type, or None if it is not JSON.

    The handler of a public route gets neither a caller nor a query.
    """

    method: str
    path: str
    handler: Callable[..., Awaitable[None]]
    response: Mapping[str, type | None]
    query: type[shapes.Strict] = shapes.Strict
    body: Mapping[str, type | None] = {}
    is_public: bool = False


async def health(_gateway: Gateway, exchange: Exchange) -> None:
    """Succeed while the process serves requests."""
    await exchange.respond(b"ok\n", _TEXT)


async def readiness(gateway: Gateway, exchange: Exchange) -> None:
    """Succeed until the gateway begins to stop."""
    if gateway.stopping.is_set():
        raise CallError(503, STOPPING)
    await health(gateway, exchange)


async def openapi(gateway: Gateway, exchange: Exchange) -> None:
    """Return this document."""
    await exchange.respond(_document(has_logins=gateway.options.login))


_TOPIC = "/v1/topics/{topic}"
_CONFLUENT = (
    handlers.produce,
    {handlers.CONFLUENT: shapes.ConfluentOffsets},
    shapes.Strict,
    dict.fromkeys(handlers.CONFLUENT_BODIES, shapes.ConfluentBatch),
)
ROUTES = (
    Route(
        "POST",
        f"{_TOPIC}/records",
        handlers.publish_record,
        {JSON: shapes.Position},
        shapes.RecordQuery,
        {"application/octet-stream": None},
    ),
    Route(
        "POST",
        f"{_TOPIC}/batches",
        handlers.publish_batch,
        {JSON: shapes.Positions},
        shapes.BatchQuery,
        {JSON: shapes.Batch},
    ),
    Route("GET", f"{_TOPIC}/records", handlers.read_page, {JSON: shapes.Page}, shapes.PageQuery),
    Route("GET", f"{_TOPIC}/events", handlers.read_events, {handlers.EVENTS: None}, shapes.EventsQuery),
    Route("POST", "/topics/{topic}", *_CONFLUENT),
    Route("POST", "/topics/{topic}/partitions/{partition}", *_CONFLUENT),
    Route("GET", "/healthz", health, {_TEXT: None}, is_public=True),
    Route("GET", "/readyz", readiness, {_TEXT: None}, is_public=True),
    Route("GET", "/openapi.json", openapi, {JSON: None}, is_public=True),
)


@cache
def _document(*, has_logins: bool) -> bytes:
    kinds = [kind for route in ROUTES for kind in (*route.response.values(), *route.body.values()) if kind]
    paths: dict[str, dict[str, Any]] = {}
    for route in ROUTES:
        security: list[Any] = [{"basic": []}, {"bearer": []}] if has_logins and not route.is_public else []
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route) | {"security": security}
    components = {
        "schemas": msgspec.json.schema_components([*kinds, shapes.Error], ref_template=_REFERENCE)[1],
        "securitySchemes": {each: {"type": "http", "scheme": each} for each in ("basic", "bearer")},
    }
    info = {"title": "Streamkeep gateway", "version": "1"}
    return msgspec.json.encode({"openapi": "3.1.0", "info": info, "paths": paths, "components": components})


def _operation(route: Route) -> dict[str, Any]:
    in_path = re.findall(r"{(\w+)}", route.path)
    parameters = [
        {"name": name, "in": "path", "required": True, "schema": _PATH_PARAMETERS[name]} for name in in_path
    ]
    (query,) = msgspec.json.schema_components([route.query])[1].values()
    parameters += [
        {"name": name, "in": "query", "description": schema.pop("description"), "schema": schema}
        for name, schema in query["properties"].items()
    ]
    if handlers.EVENTS in route.response:
        parameters.append({"name": "Last-Event-ID", "in": "header", "schema": {"type": "string"}})
    operation = {
        "operationId": route.handler.__name__ + "_to_partition" * ("partition" in in_path),
        "description": inspect.getdoc(route.handler) or "",
        "parameters": parameters,
        "responses": {
            "200": {"description": "Success.", "content": _content(route.response)},
            "default": {
                "description": "A failure. Try again after 429 and 503.",
                "content": _content({JSON: shapes.Error}),
            },
        },
    }
    body = {"required": all(route.body.values()), "content": _content(route.body)}
    return {**operation, "requestBody": body} if route.body else operation


def _content(kinds: Mapping[str, type | None]) -> dict[str, Any]:
    return {
        media_type: {"schema": {"$ref": _REFERENCE.format(name=kind.__name__)}} if kind else {}
        for media_type, kind in kinds.items()
    }
