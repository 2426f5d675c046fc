"""Builds the web console's application from its pages and middleware, and serves it with uvicorn."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager

import uvicorn
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp

from streamctl.cluster import Cluster
from streamctl.console.guard import STATIC_PREFIX, Guard
from streamctl.console.options import DEFAULT_PORT, ConsoleOptions
from streamctl.console.pages import NAVIGATION, SECTIONS, sql
from streamctl.console.rendering import environment
from streamctl.console.routing import Endpoint, respond
from streamctl.console.sampler import Sampler
from streamctl.console.sessions import LoginAttempts, OneTimeLink, Sessions
from streamctl.console.visit import Console, Link, Visit
from streamctl.errors import CommandError, ExitCode

_MAX_CONNECTIONS = 1_000
_SHUTDOWN_TIMEOUT_S = 2
_UNAUTHENTICATED = ("", "none", "anonymous")


@asynccontextmanager
async def serving(
    cluster: Cluster, options: ConsoleOptions, on_new_link: Callable[[str], None]
) -> AsyncIterator[Console]:
    """Serve the console while the block runs.

    Each time the one-time login link is used, `on_new_link` is called with a new link. Raises CommandError if
    the console cannot listen, or if `options.login` is set and the cluster does not authenticate clients.
    """
    caller = await cluster.admin.who_am_i()
    if options.login and caller.mechanism in _UNAUTHENTICATED:
        raise CommandError(
            "--login needs a cluster that authenticates, and credentials for the console", ExitCode.USAGE
        )
    with _listen(options) as listener:
        port = listener.getsockname()[1]
        origins, clock = options.origins(port), cluster.client.clock
        console = Console(
            options,
            port,
            cluster,
            caller.principal,
            Sampler(cluster),
            Sessions(clock),
            OneTimeLink(next(iter(origins.values())) + options.root, on_new_link),
            LoginAttempts(clock),
            environment(options.root),
            _navigation(options),
        )
        guarded = Guard(
            _application(console), console.sessions, origins, read_only=options.read_only, root=options.root
        )
        server = _Server(_config(guarded, options))
        await console.sampler.sample()
        async with _running(console, server, listener):
            yield console


@asynccontextmanager
async def _running(console: Console, server: uvicorn.Server, listener: socket.socket) -> AsyncIterator[None]:
    """Run the server and its background tasks. If one of them fails, the block ends with that error."""
    owner = asyncio.current_task()
    assert owner is not None
    serve = asyncio.create_task(server.serve([listener]))
    background = [asyncio.create_task(each.run()) for each in (console.sampler, console.sessions)]
    for task in (serve, *background):
        task.add_done_callback(lambda _task: server.should_exit or owner.cancel())
    try:
        yield
    finally:
        server.should_exit = True
        for task in background:
            task.cancel()
        await console.sessions.end_all()
        for outcome in await asyncio.gather(serve, *background, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome


def _navigation(options: ConsoleOptions) -> list[Link]:
    offered = [each for each in NAVIGATION if options.sql or each is not sql.section]
    return [Link(each.title, each.path, each.icon) for each in offered]


def _application(console: Console) -> ASGIApp:
    def route(section: str, endpoint: Endpoint) -> Route:
        async def handle(request: Request) -> Response:
            return await respond(Visit(request, console, section), endpoint.handler)

        return Route(endpoint.path, handle, methods=[endpoint.method])

    static = Mount(STATIC_PREFIX.rstrip("/"), StaticFiles(packages=[("streamctl.console", "static")]))
    routes: list[BaseRoute] = [
        route(section.path, each) for section in SECTIONS for each in section.endpoints
    ]
    return Starlette(routes=[static, *routes])


def _config(app: ASGIApp, options: ConsoleOptions) -> uvicorn.Config:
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
        ssl_certfile=options.https_certificate_file,
        ssl_keyfile=options.https_key_file,
    )
    try:
        config.load()
    except OSError as error:
        raise CommandError(
            f"the HTTPS certificate and key cannot be loaded: {error}", ExitCode.USAGE
        ) from None
    return config


class _Server(uvicorn.Server):
    """The HTTP server, without signal handlers. streamctl handles signals by cancelling the command."""

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield


def _listen(options: ConsoleOptions) -> socket.socket:
    family = socket.AF_INET6 if ":" in options.host else socket.AF_INET
    port = DEFAULT_PORT if options.port is None else options.port
    try:
        listener = socket.create_server((options.host, port), family=family)
    except OSError as error:
        if error.errno != errno.EADDRINUSE or options.port is not None or options.public_url:
            reason = error.strerror.partition(" (")[0] if error.strerror else error
            raise CommandError(f"cannot listen on {options.host}:{port}: {reason}; see --listen") from None
        listener = socket.create_server((options.host, 0), family=family)
    # Accepted connections inherit this. Without it, a small response waits 40 ms for a delayed ACK.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener
