"""`streamctl dev`: a cluster of real processes on this machine. Without a verb it starts one."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from streamctl.invocation import Folder, Invocation, local_options, pass_invocation, yes_option
from streamctl.ui.command_groups import NounGroup
from streamkeep_local.plan import DEFAULT_BROKERS, MAX_BROKERS, MAX_COORDINATORS, ROLES, SERVICES, ClusterPlan

if TYPE_CHECKING:
    from streamkeep_local.store import ClusterStore

F = TypeVar("F", bound=Callable[..., Any])

_data_dir_of_known = click.option(
    "--data-dir",
    type=Folder(),
    help="Data directory of the cluster.  [default: that of the cluster that `dev` started on this machine]",
)

_PORT = click.IntRange(0, 65_000)


def _option(name: str, **attributes: Any) -> Callable[[F], F]:
    """Declare an option that a variable can set too, because CI services often take no arguments."""
    variable = "STREAMKEEP_DEV_" + name[2:].partition("/")[0].replace("-", "_").upper()
    return click.option(name, envvar=variable, **attributes)


_START_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    _option(
        "--data-dir",
        type=Folder(),
        help="Directory for data, logs and dev.json.  [default: ~/.local/share/streamkeep/dev]",
    ),
    _option(
        "--coordinators",
        type=click.IntRange(1, MAX_COORDINATORS),
        help="Number of coordinators.  [default: as many as have data, initially 3]",
    ),
    _option(
        "--brokers",
        type=click.IntRange(1, MAX_BROKERS),
        default=DEFAULT_BROKERS,
        show_default=True,
        help="Number of brokers.",
    ),
    _option(
        "--topics",
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        help="Create and update the topics in this file, as `topic apply` does. A change that would delete "
        "or strand records needs --yes.",
    ),
    _option(
        "--dry-run",
        is_flag=True,
        help="Start the cluster, but only show what the file of --topics would change in it.",
    ),
    _option(
        "--port-base",
        type=_PORT,
        help="Port of the first coordinator; the others use the next ports, and brokers start 100 "
        "higher. 0 picks free ports. It cannot be changed once several coordinators have "
        "data.  [default: the ports of the last start, initially 7101]",
    ),
    _option(
        "--kafka-port",
        type=_PORT,
        help="Port on which the first broker serves Kafka clients; the others use the next ports. 0 picks "
        "free ports. If it is in use, the cluster starts without the Kafka protocol.  [default: none with "
        "--port-base; otherwise the ports of the last start, initially 9092]",
    ),
    _option(
        "--registry-port",
        type=_PORT,
        help="Port of the schema registry, which needs the extra registry-server. 0 picks a free port. If it "
        "is in use, the cluster starts without a registry.  [default: none with --port-base or --secure; "
        "otherwise the port of the last start, initially 8081]",
    ),
    _option(
        "--tier",
        is_flag=True,
        help="Enable tiered storage, with the folder `bucket` in the data directory. It stays enabled.",
    ),
    _option("--no-registry", is_flag=True, help="Start no schema registry."),
    _option("--gateway", is_flag=True, help="Also serve gRPC and HTTP clients. It needs the extra gateway."),
    _option(
        "--gateway-port",
        type=_PORT,
        help="Start the gateway with HTTP on this port, and gRPC on the next. 0 picks free ports.  [default: "
        "the ports of the last start; initially 8082, or 0 with --port-base 0]",
    ),
    _option(
        "--gateway-origin",
        metavar="URL",
        multiple=True,
        help="Start the gateway, and let web pages of this origin use it. Repeatable.",
    ),
    _option(
        "--listen",
        metavar="HOST",
        help="Also serve clients on this address, or on all with 0.0.0.0. Without --secure, anyone who can "
        "reach it has full access.  [default: 127.0.0.1]",
    ),
    _option(
        "--advertise",
        metavar="HOST",
        help="The name or address at which those clients reach this machine.  [default: that of --listen, "
        "or 127.0.0.1 for 0.0.0.0, which suits a container's published ports]",
    ),
    _option("--console/--no-console", default=False, help="Also serve the web console, and open it."),
    click.option(
        "--secure",
        is_flag=True,
        help="Use TLS, authentication and ACLs; makes a CA and the super user `admin`. The data"
        " directory stays secured.",
    ),
    click.option(
        "--fresh",
        is_flag=True,
        help="Stop the cluster if it is running, delete its data, and start an empty one. Ports, "
        "certificates, log files and the folder `bucket` are kept.",
    ),
    yes_option,
    click.option(
        "--detach", is_flag=True, help="Run in the background once the cluster is ready; `dev stop` stops it."
    ),
)


def _start_options(function: F) -> F:
    function = local_options(function)
    for option in reversed(_START_OPTIONS):
        function = option(function)
    return function


def _process_arguments(function: F) -> F:
    function = local_options(_data_dir_of_known(function))
    function = click.argument("number", type=click.IntRange(1), metavar="ID")(function)
    return click.argument("role", type=click.Choice((*ROLES, *SERVICES)), metavar="ROLE")(function)


@click.group(cls=NounGroup, invoke_without_command=True)
@_start_options
@click.pass_context
def dev(context: click.Context, /, **options: Any) -> None:
    """Run a whole cluster on this machine, for development.

    Starts three coordinators and three brokers, each in its own process. Runs until Ctrl-C, or in the
    background with --detach. Kafka clients connect to localhost:9092, and the schema registry is at
    http://localhost:8081. The data is kept for the next start. An earlier version's data is raised to the
    highest feature level, after which that version cannot read it.

    On a busy machine it waits for as long as the servers are working on their start. It gives up after 30 s
    without progress.

    The servers inherit settings from the environment, such as STREAMKEEP_BROKER_*; a warning names those that
    `dev` overrides. Every option but --secure, --fresh, --yes and --detach has a variable, such as
    STREAMKEEP_DEV_BROKERS.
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
    context.default_map = dict.fromkeys(dev.commands, given)


@dev.command()
@_start_options
@pass_invocation
def start(invocation: Invocation, /, *, data_dir: Path | None, detach: bool, **options: Any) -> None:
    """Start the cluster; the same as plain `streamctl dev`."""
    import random

    from streamctl.commands.dev import shell
    from streamctl.commands.dev.gateway import chosen_gateway
    from streamctl.commands.dev.registry import RegistryChoice
    from streamctl.ui.interrupts import run
    from streamkeep_local.failures import LocalClusterError
    from streamkeep_local.requirements import missing_server_extra
    from streamkeep_local.store import ClusterStore, default_data_dir
    from streamkeep_local.supervisor import Supervisor

    if (problem := missing_server_extra()) is not None:
        raise LocalClusterError(problem)
    if options["console"]:
        shell.check_console(detach=detach)
    gateway = chosen_gateway(options["gateway_port"], options["gateway_origin"], is_on=options["gateway"])
    topics = {}
    if options["topics"] is not None:
        from streamctl.commands.topic.topics_file import read_topics

        topics = read_topics(options["topics"])
    elif options["dry_run"]:
        raise click.UsageError("--dry-run shows what a topics file would change, so it needs --topics")
    store = ClusterStore((data_dir or default_data_dir()).absolute())
    plan = _plan(store, options)
    registry = RegistryChoice(
        options["registry_port"], options["no_registry"], has_port_base=options["port_base"] is not None
    )
    if fresh := options["fresh"]:
        shell.confirm_fresh(store, dry_run=options["dry_run"], yes=options["yes"])
    hosts = plan.brokers[0].hosts
    extras = shell.Extras(
        hosts,
        registry,
        topics,
        options["console"],
        options["dry_run"],
        options["tier"],
        gateway,
        fresh,
        options["yes"],
    )
    running = shell.run_detached if detach else shell.run_attached
    supervisor = Supervisor(plan, store, random.SystemRandom())
    run(running(invocation, supervisor, store, extras))


def _plan(store: ClusterStore, options: Mapping[str, Any]) -> ClusterPlan:
    from streamctl.commands.dev import shell
    from streamkeep_local.security import is_secured, secured

    port_base, kafka_port = options["port_base"], options["kafka_port"]
    plan = shell.planned(
        store,
        coordinators=options["coordinators"],
        brokers=options["brokers"],
        port_base=port_base,
        fresh=options["fresh"],
    )
    if kafka_port is not None or port_base is None:
        plan = shell.with_kafka(plan, store, kafka_port)
    if options["secure"] or is_secured(store.data_dir):
        plan = secured(plan)
    return shell.with_hosts(plan, options["listen"], options["advertise"])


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

    ROLE is coordinator, broker, registry or gateway. It keeps the data, address and options of its last
    start.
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

    ROLE is coordinator, broker, registry or gateway. `dev start-process` starts it again.
    """
    from streamctl.commands.dev import one_process
    from streamctl.contexts.dev_cluster import chosen_stores
    from streamctl.ui.interrupts import run

    run(one_process.stop_process(invocation, chosen_stores(data_dir), role, number))


@dev.command("kill-process")
@_process_arguments
@pass_invocation
def kill_process(invocation: Invocation, /, *, role: str, number: int, data_dir: Path | None) -> None:
    """Crash one process with SIGKILL, to try out a failure.

    ROLE is coordinator, broker, registry or gateway. Unlike with `dev stop-process`, it hands nothing over
    and flushes nothing. `dev start-process` starts it again.
    """
    from streamctl.commands.dev import one_process
    from streamctl.contexts.dev_cluster import chosen_stores
    from streamctl.ui.interrupts import run

    run(one_process.kill_process(invocation, chosen_stores(data_dir), role, number))
