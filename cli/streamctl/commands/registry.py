"""`streamctl registry`: run the built-in schema registry."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from streamctl.commands.web import front_flags, log_as_service
from streamctl.errors import CommandError
from streamctl.invocation import Invocation, cluster_options, pass_invocation, usage_errors
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamkeep_local.extras import install_command

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_services.registry.options import RegistryOptions


@click.group(cls=NounGroup)
def registry() -> None:
    """Run the built-in schema registry."""


@registry.command()
@click.option(
    "--listen",
    metavar="HOST:PORT",
    default="127.0.0.1:8081",
    show_default=True,
    help="The address to serve. Port 0 picks a free port.",
)
@click.option("--login", is_flag=True, help="Require the cluster's passwords or tokens, and apply its ACLs.")
@click.option("--insecure", is_flag=True, help="Serve any address without --login, so that anyone may write.")
@front_flags
@cluster_options
@pass_invocation
def run(invocation: Invocation, /, **flags: Any) -> None:
    """Serve Confluent's schema registry API for Avro, Protobuf and JSON Schema.

    Prints its URL when it is ready, and runs until Ctrl-C. The schemas are stored in the topic __schemas, so
    any number of these processes can serve one cluster.

    \b
    streamctl registry run
    streamctl registry run --listen 0.0.0.0:8081 --login --https-certificate-file a.pem --https-key-file a.key
    """
    from streamctl.connection import ask
    from streamkeep_services.registry import is_installed

    if not is_installed():
        raise CommandError(f"the registry needs an extra: {install_command('registry-server')}")
    options = _options(invocation, **flags)

    async def serve(cluster: Cluster) -> None:
        import asyncio

        from streamkeep_common.platforms import raise_open_file_limit
        from streamkeep_services.registry.server import serving

        log_as_service()
        raise_open_file_limit()
        async with serving(cluster.client, options) as url:
            if invocation.is_data:
                emit(invocation, {"url": url})
            else:
                click.echo(url)
            note("The schema registry is ready. Press Ctrl-C to stop it.")
            await asyncio.Event().wait()

    ask(invocation, serve)


def _options(invocation: Invocation, *, listen: str, login: bool, **flags: Any) -> RegistryOptions:
    from streamctl.contexts.security import security_of
    from streamctl.contexts.target import find_target
    from streamkeep_services.registry.options import DEFAULT_PORT, Login, RegistryOptions
    from streamkeep_services.web.addresses import parse_listen

    tls = security_of(invocation).tls
    with usage_errors():
        if login and tls is None:
            raise ValueError("--login needs a cluster with TLS and authentication; give --ca-file or --tls")
        way_in = Login(find_target(invocation).bootstrap, tls) if login and tls else None
        return RegistryOptions(*parse_listen(listen, DEFAULT_PORT), login=way_in, **flags)
