"""`streamctl dev`: a cluster of real processes on this machine. Without a verb it starts one."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from streamctl.invocation import Folder, Invocation, local_options, pass_invocation
from streamctl.ui.command_groups import NounGroup
from streamkeep_local.plan import DEFAULT_BROKERS, MAX_BROKERS, MAX_COORDINATORS, ROLES

F = TypeVar("F", bound=Callable[..., Any])

_data_dir = click.option(
    "--data-dir",
    type=Folder(),
    help="Directory for data, logs and dev.json.  [default: ~/.local/share/streamkeep/dev]",
)

_data_dir_of_known = click.option(
    "--data-dir",
    type=Folder(),
    help="Data directory of the cluster.  [default: that of the cluster that `dev` started on this machine]",
)

_console = click.option("--console", is_flag=True, help="Also serve the web console, and open it.")

_kafka_port = click.option(
    "--kafka-port",
    type=click.IntRange(0, 65_000),
    help="Port on which the first broker serves Kafka clients; the others use the next ports. 0 picks free "
    "ports. If it is in use, the cluster starts without the Kafka protocol.  [default: none with "
    "--port-base; otherwise the ports of the last start, initially 9092]",
)


def _start_options(function: F) -> F:
    function = local_options(function)
    for option in (
        click.option(
            "--detach",
            is_flag=True,
            help="Run in the background once the cluster is ready; `dev stop` stops it.",
        ),
        click.option(
            "--secure",
            is_flag=True,
            help="Use TLS, authentication and ACLs; makes a CA and the super user `admin`. The data"
            " directory stays secured.",
        ),
        _kafka_port,
        _console,
        click.option(
            "--port-base",
            type=click.IntRange(0, 65_000),
            help="Port of the first coordinator; the others use the next ports, and brokers start 100 "
            "higher. 0 picks free ports. It cannot be changed once several coordinators have "
            "data.  [default: the ports of the last start, initially 7101]",
        ),
        click.option(
            "--brokers",
            type=click.IntRange(1, MAX_BROKERS),
            default=DEFAULT_BROKERS,
            show_default=True,
            help="Number of brokers.",
        ),
        click.option(
            "--coordinators",
            type=click.IntRange(1, MAX_COORDINATORS),
            help="Number of coordinators.  [default: as many as have data, initially 3]",
        ),
        _data_dir,
    ):
        function = option(function)
    return function


def _process_arguments(function: F) -> F:
    function = local_options(_data_dir_of_known(function))
    function = click.argument("number", type=click.IntRange(1), metavar="ID")(function)
    return click.argument("role", type=click.Choice(ROLES), metavar="ROLE")(function)


@click.group(cls=NounGroup, invoke_without_command=True)
@_start_options
@click.pass_context
def dev(context: click.Context, /, **options: Any) -> None:
    """Run a whole cluster on this machine, for development.

    Starts three coordinators and three brokers, each in its own process. Runs until Ctrl-C, or in the
    background with --detach. Kafka clients connect to localhost:9092. The data is kept for the next start.
    The servers inherit settings from the environment, such as STREAMKEEP_BROKER_*.
    """
    if context.invoked_subcommand is None:
        context.invoke(start, **options)
        return
    # Options given before the subcommand also apply to it.
    given = {
        name: value
        for name, value in options.items()
        if context.get_parameter_source(name) is not click.core.ParameterSource.DEFAULT
    }
    context.default_map = dict.fromkeys(("start", "status", "stop", "start-process", "stop-process"), given)


@dev.command()
@_start_options
@pass_invocation
def start(
    invocation: Invocation,
    /,
    *,
    data_dir: Path | None,
    coordinators: int | None,
    brokers: int,
    port_base: int | None,
    kafka_port: int | None,
    secure: bool,
    detach: bool,
    console: bool,
) -> None:
    """Start the cluster; the same as plain `streamctl dev`."""
    import random

    from streamctl.commands.dev import shell
    from streamctl.ui.interrupts import run
    from streamkeep_local.failures import LocalClusterError
    from streamkeep_local.requirements import missing_server_extra
    from streamkeep_local.security import is_secured, secured
    from streamkeep_local.store import ClusterStore, default_data_dir
    from streamkeep_local.supervisor import Supervisor

    if (problem := missing_server_extra()) is not None:
        raise LocalClusterError(problem)
    if console:
        shell.check_console(detach=detach)
    store = ClusterStore((data_dir or default_data_dir()).absolute())
    plan = shell.planned(store, coordinators=coordinators, brokers=brokers, port_base=port_base)
    if kafka_port is not None or port_base is None:
        plan = shell.with_kafka(plan, store, kafka_port)
    if secure or is_secured(store.data_dir):
        plan = secured(plan)
    supervisor = Supervisor(plan, store, random.SystemRandom())
    if detach:
        run(shell.run_detached(invocation, supervisor, store))
    else:
        run(shell.run_attached(invocation, supervisor, store, with_console=console))


@dev.command()
@_data_dir_of_known
@local_options
@pass_invocation
def status(invocation: Invocation, /, *, data_dir: Path | None) -> None:
    """Show the state of each process of every cluster that `dev` started.

    Exit codes: 0 all are running, 10 some are dead, stopped or paused, 3 there is no cluster.
    """
    from streamctl.commands.dev import shell
    from streamctl.contexts.dev_cluster import chosen_stores

    shell.show_status(invocation, chosen_stores(data_dir))


@dev.command()
@_data_dir_of_known
@local_options
@pass_invocation
def stop(invocation: Invocation, /, *, data_dir: Path | None) -> None:
    """Stop every process of the cluster. The data is kept.

    If several clusters are running, it stops the one that other commands connect to, or the one in
    --data-dir.
    """
    from streamctl.commands.dev import shell
    from streamctl.contexts.dev_cluster import chosen_stores
    from streamctl.ui.interrupts import run

    run(shell.stop(invocation, chosen_stores(data_dir)))


@dev.command("start-process")
@_process_arguments
@pass_invocation
def start_process(invocation: Invocation, /, *, role: str, number: int, data_dir: Path | None) -> None:
    """Restart a process that died or was stopped.

    ROLE is coordinator or broker. The process keeps the data, address and options of its last start.
    """
    from streamctl.commands.dev import one_process
    from streamctl.contexts.dev_cluster import chosen_stores
    from streamctl.ui.interrupts import run

    run(one_process.start_process(invocation, chosen_stores(data_dir), role, number))


@dev.command("stop-process")
@_process_arguments
@pass_invocation
def stop_process(invocation: Invocation, /, *, role: str, number: int, data_dir: Path | None) -> None:
    """Stop one process and leave the others running.

    ROLE is coordinator or broker. `dev start-process` starts it again.
    """
    from streamctl.commands.dev import one_process
    from streamctl.contexts.dev_cluster import chosen_stores
    from streamctl.ui.interrupts import run

    run(one_process.stop_process(invocation, chosen_stores(data_dir), role, number))
