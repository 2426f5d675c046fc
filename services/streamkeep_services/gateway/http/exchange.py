"""Reads one HTTP request within the limits, and writes its response."""

from __future__ import annotations

import asyncio
import codecs
from collections.abc import Callable, Mapping
from functools import cache
from itertools import count
from types import GenericAlias
from typing import Any, TypeVar
from urllib.parse import parse_qs

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.types import Receive, Scope, Send

from streamkeep_services.gateway.errors import CallError, json_problem
from streamkeep_services.gateway.http.compression import content_encoding, decompressed
from streamkeep_services.gateway.options import (
    MAX_HTTP_RECORDS,
    MAX_REQUEST_BYTES,
    MAX_REQUEST_HEADERS,
    TIMEOUT_S,
    TOO_MANY_HEADERS,
)

S = TypeVar("S", bound=msgspec.Struct)

JSON = "application/json"
TOO_MANY_RECORDS = f"a request may have at most {MAX_HTTP_RECORDS} records; send fewer at a time"
_HEADERS = {"cache-control": "no-store", "x-content-type-options": "nosniff"}
_MAX_PARAMETERS = 1_000


class Exchange:
    """A request and its response."""

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.request = Request(scope, receive)
        self.path: Mapping[str, str] = {}
        """The parameters in the route's path."""
        self.is_started = False
        self._send = send

    def query(self, kind: type[S]) -> S:
        try:
            text = self.request.scope["query_string"].decode()
            given = parse_qs(text, keep_blank_values=True, errors="strict", max_num_fields=_MAX_PARAMETERS)
            fields: dict[str, Any] = {}
            for name, values in _heeded(given, kind.__struct_fields__).items():
                is_list = getattr(kind(), name, None) == ()
                if len(values) > 1 and not is_list:
                    raise ValueError(f"`{name}` is given more than once")
                fields[name] = values if is_list else values[0]
            return msgspec.convert(fields, kind, strict=False)
        except (ValueError, msgspec.ValidationError) as error:
            raise ValueError(f"the query is invalid: {error}") from None

    async def body(self, on_growth: Callable[[int], None]) -> bytes:
        """Return the decompressed body. `on_growth` is told how much has arrived, and may refuse it."""
        encoding = content_encoding(self.request.headers.getlist("content-encoding"))
        body, declared = bytearray(), int(self.request.headers.get("content-length", 0))
        try:
            async with asyncio.timeout(TIMEOUT_S):
                _check_size(declared)
                async for chunk in self.request.stream():
                    if chunk:
                        body += chunk
                        _check_size(len(body))
                        on_growth(len(body))
        except TimeoutError:
            raise CallError(408, f"the body has not arrived within {TIMEOUT_S} s") from None
        except ClientDisconnect:
            raise CallError(499, "the client has disconnected") from None
        return decompressed(bytes(body), encoding)

    async def fail_when_disconnected(self) -> None:
        while (await self.request.receive())["type"] != "http.disconnect":
            pass
        raise CallError(499, "the client has disconnected")

    async def start(self, status: int, media_type: str, headers: Mapping[str, str]) -> None:
        self.is_started = True
        pairs = {**_HEADERS, "content-type": media_type, **headers}.items()
        encoded = [(name.encode(), value.encode()) for name, value in pairs]
        await self._send({"type": "http.response.start", "status": status, "headers": encoded})

    async def write(self, data: bytes) -> None:
        """Return once the connection has taken most of the data. uvicorn waits only before a write."""
        for part in (data, b""):
            await self._send({"type": "http.response.body", "body": part, "more_body": True})

    async def end(self, data: bytes = b"") -> None:
        await self._send({"type": "http.response.body", "body": data})

    async def respond(
        self, body: bytes, media_type: str = JSON, status: int = 200, headers: Mapping[str, str] | None = None
    ) -> None:
        await self.start(status, media_type, {"content-length": str(len(body)), **(headers or {})})
        await self.end(body)


def _heeded(given: dict[str, list[str]], known: tuple[str, ...]) -> dict[str, list[str]]:
    """Remove the parameters that `ignore` names, on a route that has it."""
    if "ignore" not in known:
        return given
    ignored, unknown = set(given.pop("ignore", ())), given.keys() - known
    if "*" in ignored:
        ignored |= unknown
    if unknown := unknown - ignored:
        name = min(unknown)[:80]
        what = "is only for /batches" if name == "split" else "is unknown"
        raise ValueError(f"the parameter `{name}` {what}; if it is the sender's own, add ignore={name}")
    return {name: values for name, values in given.items() if name not in ignored}


def json_text(body: bytes) -> bytes:
    """Remove the byte order mark with which programs on Windows save JSON."""
    if body.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise ValueError("the body is in UTF-16; save it as UTF-8")
    return body.removeprefix(codecs.BOM_UTF8)


def parse(body: bytes, kind: type[S]) -> S:
    try:
        return msgspec.json.decode(json_text(body), type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError(f"the body is invalid: {json_problem(error)}") from None


def parse_batch(body: bytes, kind: type[S]) -> S:
    """Like `parse`, for an object with a list of `records`, which are counted first, as are their headers."""
    objects = body.count(b"{")  # There cannot be more records or headers than this.
    if objects > MAX_HTTP_RECORDS:
        parse(body, _counted_batch())
    if objects > MAX_REQUEST_HEADERS:
        parse(body, _header_counter())
    return parse(body, kind)


@cache
def counted_items() -> type[msgspec.Struct]:
    """Return a type for an array that leaves its items undecoded, and refuses more than a request may have.

    A list's length is checked only after decoding, when two million tiny items would have taken 100 MiB. This
    keeps one item more than the limit, and skips the rest.
    """
    names = [f"item_{index}" for index in range(MAX_HTTP_RECORDS + 1)]

    def check(items: msgspec.Struct) -> None:
        if getattr(items, names[-1]):
            raise ValueError(TOO_MANY_RECORDS)

    fields = [(name, msgspec.Raw, msgspec.Raw()) for name in names]
    return msgspec.defstruct("CountedItems", fields, array_like=True, namespace={"__post_init__": check})


@cache
def _counted_batch() -> type[msgspec.Struct]:
    return msgspec.defstruct("CountedBatch", [("records", counted_items())])


def _header_counter() -> type[msgspec.Struct]:
    """Return a type for one batch, which keeps nothing of a header, and stops at the first one too many."""
    numbers = count(1)

    def check(_: msgspec.Struct) -> None:
        if next(numbers) > MAX_REQUEST_HEADERS:
            raise ValueError(TOO_MANY_HEADERS)

    header = msgspec.defstruct("CountedHeader", [], namespace={"__post_init__": check})
    record = msgspec.defstruct("CountedRecord", [("headers", GenericAlias(list, header), [])])
    return msgspec.defstruct("CountedHeaders", [("records", GenericAlias(list, record))])


def _check_size(size_bytes: int) -> None:
    if size_bytes > MAX_REQUEST_BYTES:
        raise CallError(413, f"a request may have at most {MAX_REQUEST_BYTES} bytes")
