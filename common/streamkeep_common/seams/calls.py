"""The RPC logic that the TCP and in-process transports share.

Servers dispatch calls to handlers and convert their outcomes to statuses. A unary call is a stream with one
message each way.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol, TypeVar

from google.protobuf.message import Message

from streamkeep_common.seams.network import (
    ClientStream,
    RpcError,
    ServerStream,
    Service,
    Status,
    StreamHandler,
    UnaryHandler,
)
from streamkeep_common.tasks import start_task

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)


class ServedStream(ServerStream[Any, Any], Protocol):
    """The server's end of an RPC, through which the listener also reports the handler's outcome."""

    def finish(self, error: RpcError | None) -> None:
        """Tell the client that the handler has finished, normally or with `error`."""
        ...


class Calls:
    """Dispatches a listener's calls to their handlers, and tracks the running handlers' tasks."""

    def __init__(self, services: Sequence[Service], logger: logging.Logger) -> None:
        self._logger = logger
        self._handlers: dict[str, StreamHandler] = {}
        self._request_types: dict[str, type[Message]] = {}
        self._tasks: dict[asyncio.Task[None], ServedStream] = {}
        self._stopping = False
        for service in services:
            for unary, handler in service.unary.items():
                self._handlers[unary.path] = _as_stream_handler(handler)
                self._request_types[unary.path] = unary.request_type
            for stream, stream_handler in service.streams.items():
                self._handlers[stream.path] = stream_handler
                self._request_types[stream.path] = stream.request_type

    @property
    def streams(self) -> Sequence[ServedStream]:
        """The streams whose handlers are running."""
        return tuple(self._tasks.values())

    def request_type(self, path: str) -> type[Message] | None:
        """Return a method's request type, or None if the method has no handler."""
        return self._request_types.get(path)

    def start(self, path: str, stream: ServedStream) -> asyncio.Task[None] | None:
        """Start the method's handler on the stream, or tell the client that there is no such method."""
        handler = self._handlers.get(path)
        if handler is None:
            stream.finish(RpcError(Status.UNIMPLEMENTED, f"unknown method {path}"))
            return None
        task = start_task(self._run(handler, stream))
        self._tasks[task] = stream
        task.add_done_callback(self._tasks.pop)
        return task

    async def stop(self, grace_s: float) -> None:
        """Let handlers finish for `grace_s`, then cancel them with a retriable status."""
        if self._tasks:
            await asyncio.wait(tuple(self._tasks), timeout=grace_s)
        self._stopping = True
        for task in tuple(self._tasks):
            task.cancel()
        if self._tasks:
            await asyncio.wait(tuple(self._tasks))

    async def _run(self, handler: StreamHandler, stream: ServedStream) -> None:
        try:
            await handler(stream)
        except RpcError as error:
            stream.finish(error)
        except asyncio.CancelledError:
            if not self._stopping:
                raise
            stream.finish(RpcError(Status.UNAVAILABLE, "the server is stopping"))
        except Exception:
            self._logger.exception("a request handler failed")
            stream.finish(RpcError(Status.INTERNAL, "internal error; see the server's log"))
        else:
            stream.finish(None)


def _as_stream_handler(handler: UnaryHandler) -> Callable[[ServerStream[Any, Any]], Awaitable[None]]:
    async def answer(stream: ServerStream[Any, Any]) -> None:
        request = await stream.receive()
        if request is None:
            raise RpcError(Status.INVALID_ARGUMENT, "the call has no request message")
        await stream.send(await handler(request, stream.info))

    return answer


async def unary_call(stream: ClientStream[Q, R], request: Q, *, timeout_s: float) -> R:
    """Send one request on the stream and return the response. The stream is ended, whatever the outcome."""
    try:
        async with asyncio.timeout(timeout_s):
            await stream.send(request)
            await stream.half_close()
            response = await stream.receive()
    except TimeoutError:
        raise RpcError(Status.DEADLINE_EXCEEDED, f"no answer within {timeout_s} s") from None
    finally:
        stream.cancel()
    if response is None:
        raise RpcError(Status.INTERNAL, "the call completed without a response")
    return response
