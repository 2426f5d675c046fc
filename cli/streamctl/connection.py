"""Connects to the cluster that --bootstrap, --context or the current context selects."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import TypeVar

import click

from streamctl.cluster import Cluster
from streamctl.contexts.danger import warn_of
from streamctl.contexts.security import security_of
from streamctl.contexts.target import find_target
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation
from streamctl.kafka_port import find_kafka_port
from streamctl.ui.interrupts import run
from streamctl.ui.output import note
from streamctl.ui.sdk_log import showing_sdk_warnings
from streamkeep import Admin, Client
from streamkeep_common.errors import UnavailableError

T = TypeVar("T")

NO_LISTENER_TIMEOUT_S = 0.4
"""If every bootstrap address refuses connections for this long, the cluster is down or the addresses are
wrong."""


@asynccontextmanager
async def connected(invocation: Invocation) -> AsyncIterator[Cluster]:
    """Connect to the selected cluster for the duration of the block.

    If that is the default cluster on this machine and it is down, the error explains how to start it.
    """
    timeout_ms = round(invocation.request_timeout_s * 1_000)
    target = find_target(invocation)
    warn_of(invocation, target)
    security = security_of(invocation)
    try:
        client = Client(
            target.bootstrap,
            request_timeout_ms=timeout_ms,
            tls=security.tls,
            credentials=security.credentials,
        )
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    client.loop.check()  # This loads gRPC, which must not use up a command's timeout.
    client.coordinators.no_listener_timeout_s = NO_LISTENER_TIMEOUT_S
    with showing_sdk_warnings(is_debug=invocation.debug):
        async with client:
            try:
                yield Cluster(client, Admin(client, request_timeout_ms=timeout_ms), warn=note)
            except UnavailableError as error:
                if not target.is_local:
                    await _refuse_kafka_port(client)
                    raise
                hint = "`streamctl dev` starts a cluster on this machine, or use --bootstrap for another"
                raise CommandError(f"{error.message}; {hint}", ExitCode.UNAVAILABLE) from error


async def _refuse_kafka_port(client: Client) -> None:
    """Raise CommandError if no coordinator has answered because a bootstrap address is a Kafka listener."""
    coordinators = client.coordinators
    if not coordinators.cluster_id and (address := await find_kafka_port(coordinators.bootstrap)):
        raise CommandError(
            f"{address} is the port for Kafka's clients; streamctl needs a coordinator's address instead, "
            "such as localhost:7101",
            ExitCode.UNAVAILABLE,
        )


def ask(invocation: Invocation, work: Callable[[Cluster], Awaitable[T]]) -> T:
    """Connect to the cluster, run `work` on a new event loop, and return its result."""

    async def connect() -> T:
        async with connected(invocation) as cluster:
            return await work(cluster)

    return run(connect())


def asking(invocation: Invocation, work: Callable[..., Awaitable[T]], *arguments: object) -> Callable[[], T]:
    """Return a function that runs `work(cluster, *arguments)` as `ask` does, each time that it is called."""
    return lambda: ask(invocation, lambda cluster: work(cluster, *arguments))
