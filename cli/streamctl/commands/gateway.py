"""`streamctl gateway`: serve gRPC and HTTP clients, and print the proto that they use."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from streamctl.commands.web import front_flags, log_as_service
from streamctl.errors import CommandError
from streamctl.invocation import F, Invocation, cluster_options, pass_invocation, usage_errors
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamkeep_local.extras import install_command

if TYPE_CHECKING:
    from streamkeep_services.gateway.options import GatewayOptions

_ADDRESS: dict[str, Any] = {"metavar": "HOST:PORT", "show_default": True}


def _number(flag: str, lowest: int, default: int, text: str, highest: int | None = None) -> Callable[[F], F]:
    return click.option(
        flag, type=click.IntRange(lowest, highest), metavar="N", default=default, show_default=True, help=text
    )


@click.group(cls=NounGroup, invoke_without_command=True)
@click.option(
    "--listen", default="127.0.0.1:8082", help="The address for HTTP. Port 0 picks a free port.", **_ADDRESS
)
@click.option("--grpc-listen", default="127.0.0.1:8083", help="The address for gRPC.", **_ADDRESS)
@click.option("--metrics-listen", help="Serve Prometheus metrics at this address.", **_ADDRESS)
@click.option(
    "--login", is_flag=True, help="Require the cluster's passwords or tokens, and act as each caller."
)
@click.option("--insecure", is_flag=True, help="Serve any address without --login, so that anyone may write.")
@click.option(
    "--allow-origin",
    "allow_origins",
    metavar="URL",
    multiple=True,
    help="Let web pages of this origin use the gateway. Can be repeated.",
)
@front_flags
@click.option("--schema-registry", metavar="URL", help="Use this schema registry instead of the context's.")
@click.option("--schema-registry-ca-file", metavar="FILE", help="The CA that verifies the schema registry.")
@_number("--memory-bytes", 2**20, 64 * 2**20, "The budget for the records that the gateway holds.")
@_number("--max-streams", 1, 1_000, "The most open streams and requests for pages.")
@_number("--max-callers", 1, 500, "The most passwords and tokens in use at once.")
@_number("--stop-timeout-ms", 0, 25_000, "How long a stop waits for publishes and acknowledgements.")
@_number(
    "--ping-timeout-ms",
    1_000,
    60_000,
    "Disconnect a client that answers no pings for this long, as when its process blocks.",
    highest=86_400_000,
)
@cluster_options
@pass_invocation
def gateway(invocation: Invocation, /, **flags: Any) -> None:
    """Serve a simple gRPC and HTTP API, for programs in any language.

    Prints its URL and its gRPC address when it is ready, and runs until Ctrl-C. It stores nothing, so any
    number can run behind a load balancer. It never uses your credentials, only those of its callers.

    \b
    streamctl gateway
    streamctl gateway --allow-origin http://localhost:3000
    streamctl gateway proto > gateway.proto
    """
    if click.get_current_context().invoked_subcommand is not None:
        return
    from streamctl.ui.interrupts import run
    from streamkeep_common.platforms import raise_open_file_limit
    from streamkeep_services.gateway import is_installed

    if not is_installed():
        raise CommandError(f"the gateway needs an extra: {install_command('gateway')}")
    options = _options(invocation, **flags)
    raise_open_file_limit()
    run(_serve(invocation, options), is_server=True)


@gateway.command()
def proto() -> None:
    """Print the proto file of the gRPC API, which imports no other file.

    \b
    streamctl gateway proto > gateway.proto
    """
    from importlib.resources import files

    click.echo(files("streamkeep.gateway.v1").joinpath("gateway.proto").read_text(encoding="utf-8"), nl=False)


async def _serve(invocation: Invocation, options: GatewayOptions) -> None:
    import asyncio
    import gc
    from contextlib import suppress

    from streamctl.contexts.target import find_target
    from streamkeep_services.gateway.server import serving

    log_as_service()
    async with serving(find_target(invocation).bootstrap, options) as addresses:
        gc.freeze()  # Otherwise each full collection visits all imported modules again.
        if invocation.is_data:
            emit(invocation, addresses._asdict())
        else:
            click.echo("\n".join(addresses))
        note("The gateway is ready. Press Ctrl-C to stop it.")
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()


def _options(invocation: Invocation, *, listen: str, grpc_listen: str, **flags: Any) -> GatewayOptions:
    from streamctl.contexts.security import security_of
    from streamctl.contexts.target import find_target
    from streamkeep._cluster.client import parse_bootstrap
    from streamkeep_services.gateway.options import DEFAULT_GRPC_PORT, DEFAULT_PORT, GatewayOptions
    from streamkeep_services.web.addresses import parse_listen

    target = find_target(invocation)
    if flags["schema_registry"] in (None, target.registry.get("schema_registry")):
        for name in ("schema_registry", "schema_registry_ca_file"):
            flags[name] = flags[name] or target.registry.get(name)
    with usage_errors():
        parse_bootstrap(target.bootstrap)
        flags["host"], flags["port"] = parse_listen(listen, DEFAULT_PORT)
        flags["grpc_host"], flags["grpc_port"] = parse_listen(grpc_listen, DEFAULT_GRPC_PORT)
        return GatewayOptions(tls=security_of(invocation).tls, **flags)
