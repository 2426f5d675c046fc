"""Builds the web console's application from its pages and middleware, and serves it with uvicorn."""

from __future__ import annotations

import errno
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager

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
from streamctl.console.proxy_login import require_tokens
from streamctl.console.rendering import environment
from streamctl.console.routing import Endpoint, respond
from streamctl.console.sampler import Sampler
from streamctl.console.sessions import MAX_SESSIONS, OneTimeLink, Sessions
from streamctl.console.visit import Console, Link, Visit
from streamctl.errors import CommandError, ExitCode
from streamkeep_services.web.audit import Audit
from streamkeep_services.web.front import Front
from streamkeep_services.web.logins import UNAUTHENTICATED
from streamkeep_services.web.serving import http_server, listen, running
from streamkeep_services.web.visitors import Visitors

_MAX_PROXIED_HEADER_BYTES = 128 << 10
"""An authenticating proxy sends the token, and often its own cookies with several more tokens in them."""


@asynccontextmanager
async def serving(
    cluster: Cluster, options: ConsoleOptions, on_new_link: Callable[[str], None]
) -> AsyncIterator[Console]:
    """Serve the console while the block runs.

    Each time the one-time login link is used, `on_new_link` is called with a new link. Raises CommandError if
    the console cannot listen, or if `options.login` is set and the cluster cannot check users.
    """
    caller = await cluster.admin.who_am_i()
    if options.login and caller.mechanism in UNAUTHENTICATED:
        raise CommandError(
            "--login needs a cluster that authenticates, and credentials for the console", ExitCode.USAGE
        )
    async with AsyncExitStack() as stack:
        listener = stack.enter_context(_listen(options))
        port = listener.getsockname()[1]
        front, audit = _front(cluster, options, stack)
        if front and options.token_header:
            await require_tokens(front.visitors)
        origins, clock = options.origins(port), cluster.client.clock
        console = Console(
            options,
            port,
            cluster,
            caller.principal,
            Sampler(cluster),
            Sessions(clock),
            OneTimeLink(next(iter(origins.values())) + options.root, on_new_link),
            front,
            audit,
            environment(options.root),
            _navigation(options),
        )
        server = _server(Guard(_application(console), console), options)
        await console.sampler.sample()
        work = [console.sampler.run(), console.sessions.run(), *([front.run()] if front else [])]
        await stack.enter_async_context(running(server, listener, *work))
        stack.push_async_callback(console.sessions.end_all)
        yield console


def _front(
    cluster: Cluster, options: ConsoleOptions, stack: AsyncExitStack
) -> tuple[Front | None, Audit | None]:
    """A console on its user's own machine has no logins, and audits only on request."""
    front = audit = None
    clock, timeout_s = cluster.client.clock, cluster.client.request_timeout_s
    if options.login or options.audit_log:
        audit = Audit("console", clock, options.audit_log)
        stack.push_async_callback(audit.close)
    if options.login and audit and (tls := options.security.tls):
        # The spare place lets a login reach the limit on sessions, which may end the user's oldest.
        visitors = Visitors(options.bootstrap, tls, clock, timeout_s=timeout_s, limit=MAX_SESSIONS + 1)
        front = Front(clock, visitors, audit, expects_guesses=not options.token_header)
        stack.push_async_callback(front.close)
    return front, audit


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


def _server(app: ASGIApp, options: ConsoleOptions) -> uvicorn.Server:
    try:
        return http_server(
            app, options, max_header_bytes=_MAX_PROXIED_HEADER_BYTES if options.token_header else None
        )
    except OSError as error:
        raise CommandError(
            f"the HTTPS certificate and key cannot be loaded: {error}", ExitCode.USAGE
        ) from None


def _listen(options: ConsoleOptions) -> socket.socket:
    port = DEFAULT_PORT if options.port is None else options.port
    try:
        return listen(options.bind or options.host, port)
    except OSError as error:
        if error.errno != errno.EADDRINUSE or options.port is not None or options.public_url:
            reason = error.strerror.partition(" (")[0] if error.strerror else error
            raise CommandError(f"cannot listen on {options.host}:{port}: {reason}; see --listen") from None
        return listen(options.bind or options.host, 0)
