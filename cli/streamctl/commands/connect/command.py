"""`streamctl connect`: run and manage connectors."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from streamctl.errors import CommandError
from streamctl.invocation import (
    Invocation,
    Seconds,
    cluster_options,
    list_options,
    local_options,
    pass_invocation,
    yes_option,
)
from streamctl.ui.command_groups import NounGroup
from streamctl.watch import WatchedCommand, watch_option

name_argument = click.argument("target", metavar="NAME")
file_argument = click.argument("target", metavar="FILE")
pairs_argument = click.argument("pairs", metavar="[SETTING=VALUE]...", nargs=-1)
force_option = click.option(
    "--force",
    is_flag=True,
    help="Leave the connector's state in the other system, such as a replication slot.",
)


def _listen_address(_context: click.Context, _option: click.Parameter, text: str) -> str:
    from streamkeep_common.settings.types import Address

    try:
        return Address(lowest_port=0, optional=True).parse(text)
    except ValueError as error:
        raise click.BadParameter(f"expected HOST:PORT, such as 127.0.0.1:7309, not {text!r}") from error


metrics_option = click.option(
    "--metrics-listen",
    default="",
    metavar="HOST:PORT",
    callback=_listen_address,
    help="Serve the states of all connectors to Prometheus at this address.",
)


@contextmanager
def _connectors() -> Iterator[None]:
    """Prepare to run connectors in this process, and convert their `Refused` errors to CommandError.

    This checks that the `connect` extra is installed, and makes the current directory importable.
    """
    from streamkeep.connect import Refused

    try:
        importlib.import_module("streamkeep.connect.settings")
    except ModuleNotFoundError as error:
        raise CommandError(str(error)) from error
    sys.path.append(str(Path.cwd()))
    try:
        yield
    except Refused as error:
        raise CommandError(str(error)) from error


@click.group(cls=NounGroup)
def connect() -> None:
    """Import data into topics and export it, using connectors."""


@connect.command()
@click.argument("connector", required=False)
@local_options
@pass_invocation
@_connectors()
def plugins(invocation: Invocation, /, *, connector: str | None) -> None:
    """List the installed connectors, or show the settings of one."""
    from streamctl.commands.connect import views

    if connector is None:
        views.plugins(invocation)
    else:
        views.plugin(invocation, connector)


@connect.command()
@file_argument
@pairs_argument
@cluster_options
@pass_invocation
@_connectors()
def check(invocation: Invocation, /, *, target: str, pairs: tuple[str, ...]) -> None:
    """Check a connector's settings, credentials and privileges.

    It takes the same arguments as `run`, and changes nothing.
    """
    from streamctl.commands.connect import definitions, running

    running.check(invocation, definitions.load(target, pairs))


@connect.command()
@file_argument
@pairs_argument
@click.option(
    "--once",
    is_flag=True,
    help="Copy the existing data in one task, and exit. Gives up after 5 consecutive failures.",
)
@metrics_option
@cluster_options
@pass_invocation
@_connectors()
def run(
    invocation: Invocation, /, *, target: str, pairs: tuple[str, ...], once: bool, metrics_listen: str
) -> None:
    """Run one connector here, without workers, until Ctrl-C.

    \b
    streamctl connect run shop.toml
    streamctl connect run --once files path=in/ topic=orders

    Give either a TOML file that defines the connector, or a connector type and its settings. After a file,
    SETTING=VALUE replaces a setting in its [config] table. The connector resumes from the offsets stored
    under its name. If you give neither a file nor name=NAME, the name is derived from the settings and the
    current directory. The exit code is 1 if a task stops on a permanent error.
    """
    from streamctl.commands.connect import definitions, running

    running.run(invocation, definitions.load(target, pairs), once=once, metrics_address=metrics_listen)


@connect.command()
@click.option(
    "--allow-code", multiple=True, metavar="PATTERN", help="Connectors, transforms and programs to allow."
)
@click.option("--allow-env", multiple=True, metavar="PATTERN", help="Variables that ${env:...} may read.")
@click.option(
    "--allow-files",
    multiple=True,
    metavar="FOLDER",
    help="Folders for ${file:...} and for connectors' files.",
)
@click.option(
    "--session-timeout",
    type=Seconds(min=1, max=1_800),
    default=3,
    show_default=True,
    help="Move the worker's tasks to other workers after this many seconds without a heartbeat.",
)
@metrics_option
@cluster_options
@pass_invocation
@_connectors()
def worker(
    invocation: Invocation,
    /,
    *,
    allow_code: tuple[str, ...],
    allow_env: tuple[str, ...],
    allow_files: tuple[str, ...],
    session_timeout: float,
    metrics_listen: str,
) -> None:
    """Run a share of all applied connectors, until Ctrl-C.

    \b
    streamctl connect worker --allow-code postgres --allow-env 'SHOP_*'

    Anyone who can write to the topic __connect can make a worker import code and read its variables and
    files. With any --allow option, the worker refuses everything that is not explicitly allowed. Each option
    may be repeated.
    """
    from streamctl.commands.connect import running
    from streamkeep.connect.policy import UNRESTRICTED, Policy

    if (allow_env or allow_files) and not allow_code:
        raise click.UsageError("--allow-env and --allow-files require --allow-code")
    policy = Policy(allow_code, allow_env, allow_files) if allow_code else UNRESTRICTED
    running.worker(invocation, policy, session_timeout, metrics_listen)


@connect.command()
@file_argument
@pairs_argument
@click.option(
    "--no-check", is_flag=True, help="Skip validation, for example if only the workers have its code."
)
@cluster_options
@pass_invocation
@_connectors()
def apply(invocation: Invocation, /, *, target: str, pairs: tuple[str, ...], no_check: bool) -> None:
    """Create or update a connector from a definition file. An updated connector keeps its offsets.

    SETTING=VALUE replaces a setting in the file's [config] table. The definition is stored in a topic, so
    write secrets as ${env:NAME} or ${file:PATH}.
    """
    from streamctl.commands.connect import control, definitions
    from streamkeep.connect.settings.factory import Factory

    definition = definitions.load(target, pairs, is_checked=not no_check)
    if not no_check:
        Factory(definition).check_storable()
    control.apply(invocation, definition)


@connect.command("list", cls=WatchedCommand)
@watch_option
@list_options
@pass_invocation
@_connectors()
def list_connectors(invocation: Invocation, /, *, watch_s: float | None) -> None:
    """List the connectors, each with the worst state of its tasks."""
    from streamctl.commands.connect import views

    views.connectors(invocation, watch_s)


@connect.command(cls=WatchedCommand)
@name_argument
@click.option("--trace", is_flag=True, help="Show the traceback of each error.")
@watch_option
@cluster_options
@pass_invocation
@_connectors()
def status(invocation: Invocation, /, *, target: str, trace: bool, watch_s: float | None) -> None:
    """Show a connector's tasks, with their progress and errors, and its notices.

    The exit code is 10 if any task is retrying, stalled, unassigned or refused (stopped by a permanent
    error). Notices do not change it.
    """
    from streamctl.commands.connect import control, views

    views.status(invocation, control.name_of(target), watch_s, trace=trace)


@connect.command()
@name_argument
@pairs_argument
@click.option(
    "--limit", type=click.IntRange(0), default=100, show_default=True, help="Keys to list for each table."
)
@click.option(
    "--trust-settings",
    is_flag=True,
    help="Use the stored settings even if they load code or put this machine's secrets into a URL.",
)
@cluster_options
@pass_invocation
@_connectors()
def verify(
    invocation: Invocation, /, *, target: str, pairs: tuple[str, ...], limit: int, trust_settings: bool
) -> None:
    """Compare a connector's tables with their topics, and list the keys that differ.

    \b
    streamctl connect verify shop
    streamctl connect verify mirror.toml

    It supports the postgres source and the sql sink, changes nothing, and works while writes continue. If the
    connector was started by `streamctl connect run`, pass its TOML file instead of its name. The exit code is
    10 if any key differs.
    """
    from streamctl.commands.connect import verifying

    verifying.verify(invocation, target, pairs, limit=limit, trust=trust_settings)


@connect.command()
@name_argument
@cluster_options
@pass_invocation
@_connectors()
def pause(invocation: Invocation, /, *, target: str) -> None:
    """Pause a connector's tasks. The processes that run them stay up, ready to resume."""
    from streamctl.commands.connect import control

    control.set_wanted(invocation, control.name_of(target), "paused")


@connect.command()
@name_argument
@cluster_options
@pass_invocation
@_connectors()
def resume(invocation: Invocation, /, *, target: str) -> None:
    """Start a paused or stopped connector from its offsets."""
    from streamctl.commands.connect import control

    control.set_wanted(invocation, control.name_of(target), "running")


@connect.command()
@name_argument
@cluster_options
@pass_invocation
@_connectors()
def stop(invocation: Invocation, /, *, target: str) -> None:
    """Stop a connector's tasks and unassign them, or end its `connect run` process. Its offsets are kept."""
    from streamctl.commands.connect import control

    control.set_wanted(invocation, control.name_of(target), "stopped")


@connect.command()
@name_argument
@cluster_options
@pass_invocation
@_connectors()
def restart(invocation: Invocation, /, *, target: str) -> None:
    """Restart a connector's tasks now, including those that stopped on a permanent error."""
    from streamctl.commands.connect import control

    control.restart(invocation, control.name_of(target))


@connect.command()
@name_argument
@click.argument("table")
@click.option(
    "--delete-uncertain",
    is_flag=True,
    help="Also delete the kept rows that may or may not have been in a removed partition. Asks first.",
)
@yes_option
@cluster_options
@pass_invocation
@_connectors()
def recopy(invocation: Invocation, /, *, target: str, table: str, delete_uncertain: bool, yes: bool) -> None:
    """Copy one table of a postgres source to its topic again.

    \b
    streamctl connect recopy shop public.orders

    The command stores the request and returns. A running connector starts the copy now, and any other when it
    next runs. Changes to its other tables wait until the copy ends, and none is lost.
    """
    from streamctl.commands.connect import control

    control.recopy(invocation, control.name_of(target), table, deletes_uncertain=delete_uncertain, yes=yes)


@connect.command()
@name_argument
@click.argument("subjects", metavar="[NOTICE]...", nargs=-1)
@click.option("--all", "is_all", is_flag=True, help="Dismiss all of the connector's notices.")
@cluster_options
@pass_invocation
@_connectors()
def dismiss(invocation: Invocation, /, *, target: str, subjects: tuple[str, ...], is_all: bool) -> None:
    """Hide a connector's notices without making the repairs that they suggest.

    \b
    streamctl connect dismiss shop public.orders

    `streamctl connect status` shows each notice with its name. A notice returns if its cause occurs again.
    """
    from streamctl.commands.connect import control

    if bool(subjects) == is_all:
        raise click.UsageError("give either the names of notices or --all")
    control.dismiss_notices(invocation, control.name_of(target), subjects)


@connect.command()
@name_argument
@pairs_argument
@force_option
@yes_option
@cluster_options
@pass_invocation
@_connectors()
def delete(invocation: Invocation, /, *, target: str, pairs: tuple[str, ...], force: bool, yes: bool) -> None:
    """Delete a connector, its offsets, and its external resources, such as a replication slot.

    Data that the connector has written is kept. For a connector started by `streamctl connect run`, repeat
    that command's arguments. Asks for confirmation on a terminal.
    """
    from streamctl.commands.connect import control

    control.remove(invocation, target, pairs, "deleting", force=force, yes=yes)


@connect.command()
@name_argument
@pairs_argument
@click.option("--reset", is_flag=True, help="Reset a stopped connector so that it starts from the beginning.")
@force_option
@yes_option
@cluster_options
@pass_invocation
@_connectors()
def offsets(
    invocation: Invocation, /, *, target: str, pairs: tuple[str, ...], reset: bool, force: bool, yes: bool
) -> None:
    """Show or reset a connector's offsets.

    A reset also removes the connector's external resources, such as a replication slot. The connector keeps
    its settings, and copies everything again.
    """
    from streamctl.commands.connect import control, views

    if reset:
        control.remove(invocation, target, pairs, "resetting", force=force, yes=yes)
    elif force:
        raise click.UsageError("--force requires --reset")
    else:
        views.offsets(invocation, control.name_of(target, pairs))
