"""Loads the configuration files of mirror links, and connects to the clusters that they name."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from streamctl.context_file import config_path, read_contexts
from streamctl.invocation import Invocation, local_options, timeout_option, usage_errors

if TYPE_CHECKING:
    from streamkeep import Client
    from streamkeep.mirror.config import Endpoint, LinkConfig

F = TypeVar("F", bound=Callable[..., Any])


def link_options(function: F) -> F:
    """Add the FILE argument (a mirror link's configuration file), --reverse and the common options."""
    file = click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
    reverse = click.option("--reverse", is_flag=True, help="Exchange the file's source and destination.")
    return file(reverse(timeout_option(local_options(function))))


def load_link(invocation: Invocation, file: Path, *, reverse: bool = False) -> LinkConfig:
    """Read a mirror link's configuration file, and look up the contexts (named clusters) that it refers to.

    Raises UsageError or CommandError.
    """
    from streamkeep.mirror.config import LinkConfig

    if flags := sorted(invocation.given & {"bootstrap", "context"} | invocation.security.keys()):
        flag = flags[0].replace("_", "-")
        raise click.UsageError(f"--{flag} does not apply: the link file names both clusters")
    with usage_errors():
        config = LinkConfig.load(file, _find_context)
        return config.reversed() if reverse else config


@asynccontextmanager
async def connected_to(invocation: Invocation, endpoint: Endpoint) -> AsyncIterator[Client]:
    """Connect to the source or destination of a mirror link, which must be a Streamkeep cluster."""
    with usage_errors():
        client = endpoint.client(request_timeout_ms=round(invocation.request_timeout_s * 1_000))
    async with client:
        yield client


def _find_context(name: str) -> tuple[str, Mapping[str, str]]:
    context = read_contexts(config_path()).find(name)
    return context.bootstrap, context.security
