"""Serves an ASGI application with uvicorn, within the caller's event loop."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import uvicorn

from streamkeep_common.tasks import start_task

_MAX_CONNECTIONS = 1_000
_SHUTDOWN_TIMEOUT_S = 2


def listen(host: str, port: int) -> socket.socket:
    """Raises OSError."""
    listener = socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    # Accepted connections inherit this. Without it, a small response waits 40 ms for a delayed ACK.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener


def http_server(
    app: Callable[..., Any], certificate_file: Path | None, key_file: Path | None
) -> uvicorn.Server:
    """Raises OSError if the certificate and key cannot be loaded."""
    config = uvicorn.Config(
        app,
        http="h11",
        ws="none",
        lifespan="off",
        log_config=None,
        access_log=False,
        server_header=False,
        proxy_headers=False,
        limit_concurrency=_MAX_CONNECTIONS,
        timeout_graceful_shutdown=_SHUTDOWN_TIMEOUT_S,
        ssl_certfile=certificate_file,
        ssl_keyfile=key_file,
    )
    config.load()
    return _Server(config)


@asynccontextmanager
async def running(
    server: uvicorn.Server, listener: socket.socket, *work: Coroutine[Any, Any, None]
) -> AsyncIterator[None]:
    """Run the server and its background work. If one of them fails, the block ends with that error."""
    owner = asyncio.current_task()
    assert owner is not None
    serve = start_task(server.serve([listener]))
    background = [start_task(each) for each in work]
    for task in (serve, *background):
        task.add_done_callback(lambda _task: server.should_exit or owner.cancel())
    try:
        yield
    finally:
        server.should_exit = True
        for task in background:
            task.cancel()
        for outcome in await asyncio.gather(serve, *background, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome


class _Server(uvicorn.Server):
    """The HTTP server, without signal handlers. Its owner handles signals by cancelling it."""

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield
