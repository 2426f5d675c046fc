"""`streamctl console`: serve the web console. `dev --console` and `demo --console` also use this module."""

from __future__ import annotations

import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

import click

from streamctl.commands.web import front_flags, log_as_service
from streamctl.contexts.registry_flags import optional_registry, registry_flags
from streamctl.errors import CommandError
from streamctl.invocation import (
    REQUEST_TIMEOUT_S,
    F,
    Invocation,
    cluster_options,
    pass_invocation,
    usage_errors,
)
from streamctl.ui.output import emit, note
from streamkeep_local.extras import install_command

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.console.options import ConsoleOptions
    from streamkeep.security import ClientSecurity


def _console_options(function: F) -> F:
    for option in (
        click.option(
            "--hsts", is_flag=True, help="Tell browsers to use only HTTPS for this host name, for a year."
        ),
        click.option(
            "--public-url",
            metavar="URL",
            help="The address that browsers use, such as a proxy's. It may have a path.",
        ),
        click.option(
            "--login",
            is_flag=True,
            help="Let users log in with their own credentials. Required for any address but loopback.",
        ),
        click.option(
            "--sql/--no-sql", default=None, help="Offer the SQL page.  [default: yes, unless --login]"
        ),
        click.option(
            "--read-only/--no-read-only",
            default=None,
            help="Refuse every change.  [default: only in a context that is marked as dangerous]",
        ),
        click.option("--no-browser", is_flag=True, help="Only print the link."),
        click.option(
            "--listen",
            metavar="HOST:PORT",
            help="The address to serve. Port 0 picks a free port.  [default: 127.0.0.1:7100, or a free port]",
        ),
    ):
        function = option(function)
    return function


def _single_sign_on_options(function: F) -> F:
    for option in (
        click.option(
            "--logout-url",
            metavar="URL",
            help="With --token-header, where the proxy logs a user out, such as /oauth2/sign_out.",
        ),
        click.option(
            "--token-header",
            metavar="NAME",
            help="Single sign-on: with --login, take each user's token from this header, such as "
            "Authorization, and refuse every request that does not come from a --trusted-proxy.",
        ),
    ):
        function = option(function)
    return function


@click.command()
@_console_options
@_single_sign_on_options
@front_flags
@registry_flags
@cluster_options
@pass_invocation
def console(invocation: Invocation, /, *, no_browser: bool, **flags: Any) -> None:
    """Show the cluster in a web browser: health, topics, records, groups, SQL and more.

    Prints a link and opens it, and runs until Ctrl-C. The link works once, and lets that browser act with
    this command's credentials. With --login, users act with their own credentials instead.

    \b
    streamctl console
    streamctl console --context prod --read-only
    streamctl console --login --listen 0.0.0.0:7100 --public-url https://console.example.com
    """
    from streamctl.connection import ask

    require_console()
    options = _options(invocation, **flags)

    async def serve(cluster: Cluster) -> None:
        import asyncio

        if options.login:
            log_as_service()
        async with _announced(cluster, options, opens_browser=not no_browser) as url:
            if invocation.is_data:
                emit(invocation, {"url": url})
            else:
                click.echo(url)
            note("Open this link to see the console. Press Ctrl-C to stop it.")
            await asyncio.Event().wait()

    ask(invocation, serve)


def require_console() -> None:
    """Raise CommandError if the extra `console` is not installed."""
    if not all(map(find_spec, ("jinja2", "msgspec", "starlette", "uvicorn"))):
        raise CommandError(f"the console needs the extra 'console': {install_command('console')}")


@asynccontextmanager
async def local_console(
    name: str, bootstrap: str, security: ClientSecurity, **options: Any
) -> AsyncIterator[None]:
    """Serve the web console for a cluster on this machine while the block runs, and open it in a browser."""
    from streamctl.cluster import Cluster
    from streamctl.console.options import ConsoleOptions
    from streamkeep import Admin, Client

    chosen = ConsoleOptions(name, bootstrap, security, sql=_has_sql(), **options)
    timeout_ms = round(REQUEST_TIMEOUT_S * 1_000)
    async with Client(bootstrap, request_timeout_ms=timeout_ms, tls=security.tls) as client:
        cluster = Cluster(client, Admin(client, request_timeout_ms=timeout_ms), note)
        async with _announced(cluster, chosen, opens_browser=True) as url:
            note(f"The console is at {url}")
            yield


def _options(
    invocation: Invocation, *, listen: str | None, read_only: bool | None, sql: bool | None, **flags: Any
) -> ConsoleOptions:
    from streamctl.console.options import DEFAULT_PORT, ConsoleOptions
    from streamctl.contexts.security import security_of
    from streamctl.contexts.target import find_target
    from streamkeep_services.web.addresses import parse_listen

    if sql and not _has_sql():
        raise CommandError(f"--sql needs the extra 'tables': {install_command('tables')}")
    target = find_target(invocation)
    name = "dev" if target.is_local else target.bootstrap.partition(",")[0]
    with usage_errors():
        host, port = ("127.0.0.1", None) if listen is None else parse_listen(listen, DEFAULT_PORT)
        return ConsoleOptions(
            target.context.name if target.context else name,
            target.bootstrap,
            security_of(invocation),
            host,
            port,
            read_only=target.is_dangerous if read_only is None else read_only,
            sql=(_has_sql() and not flags["login"]) if sql is None else sql,
            registry=optional_registry(invocation),
            **flags,
        )


def _has_sql() -> bool:
    return all(map(find_spec, ("duckdb", "pyarrow")))


@asynccontextmanager
async def _announced(cluster: Cluster, options: ConsoleOptions, *, opens_browser: bool) -> AsyncIterator[str]:
    """Serve the web console while the block runs, and yield the URL to give to the user."""
    from streamctl.console.server import serving

    async with serving(
        cluster, options, lambda url: note(f"That link is now used. For another browser: {url}")
    ) as running:
        if opens_browser and not options.login:
            _open_browser(running.link.url)
        yield running.link.origin if options.login else running.link.url


def _open_browser(url: str) -> None:
    """Open the URL in a graphical browser, if streamctl runs on a terminal.

    Text browsers are not used, because they would take over the terminal.
    """
    import threading
    import webbrowser

    has_display = sys.platform != "linux" or os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")
    if has_display and sys.stderr.isatty():
        threading.Thread(target=webbrowser.open, args=[url], daemon=True).start()
