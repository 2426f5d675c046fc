"""`streamctl streams`: run stream processing applications, and check, show or reset them."""

from __future__ import annotations

from contextlib import nullcontext
from functools import partial
from typing import TYPE_CHECKING, Literal

import click

from streamctl.commands.group import lag as group_lag
from streamctl.commands.streams.loading import app_name, is_program, load_app, stored_about
from streamctl.completion import groups as complete_group
from streamctl.contexts.danger import confirm_change
from streamctl.escaping import escape_text
from streamctl.invocation import (
    Invocation,
    cluster_options,
    dry_run_option,
    list_options,
    pass_invocation,
    yes_option,
)
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.durations import Milliseconds
from streamctl.ui.output import emit, note
from streamctl.ui.positions import parse_position
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.reports.applications import ApplicationRow
    from streamkeep.streams import Metrics
    from streamkeep.streams.topology.about import About

app_argument = click.argument("target", metavar="APP", shell_complete=complete_group)
accept_option = click.option(
    "--accept",
    multiple=True,
    metavar="TOKEN",
    help="Accept the changes for which a refusal has named this token.",
)


def _listen_address(_context: click.Context, _option: click.Parameter, text: str) -> str:
    from streamkeep_common.settings.types import Address

    try:
        return Address(lowest_port=0, optional=True).parse(f"127.0.0.1:{text}" if text.isdigit() else text)
    except ValueError as error:
        raise click.BadParameter(f"expected a port or HOST:PORT, such as 7609, not {text!r}") from error


@click.group(cls=NounGroup)
def streams() -> None:
    """Run, check, show and reset stream processing applications."""


@streams.command()
@click.argument("target", metavar="MODULE:APP")
@click.option(
    "--processes",
    type=click.IntRange(1, 256),
    default=1,
    show_default=True,
    metavar="N",
    help="Number of processes to start.",
)
@click.option(
    "--until", type=click.Choice(["end"]), help="Process the existing records, publish the results, and exit."
)
@click.option(
    "--finish/--no-finish",
    default=None,
    help="With --until end, publish open windows for good, or leave them to the next run. Windows that take "
    "corrections need neither.",
)
@click.option(
    "--metrics-listen",
    default="",
    metavar="[HOST:]PORT",
    callback=_listen_address,
    help="Serve /metrics, /healthz and /readyz here. The default host is 127.0.0.1.",
)
@click.option(
    "--stall-timeout",
    "stall_timeout_ms",
    default="10m",
    show_default=True,
    metavar="DURATION",
    callback=Milliseconds(365 * 86_400_000, minimum_ms=1),
    help="Fail /healthz when a task has not committed its work for this long.",
)
@accept_option
@cluster_options
@pass_invocation
def run(
    invocation: Invocation,
    /,
    *,
    target: str,
    processes: int,
    until: Literal["end"] | None,
    finish: bool | None,
    metrics_listen: str,
    stall_timeout_ms: int,
    accept: tuple[str, ...],
) -> None:
    """Run an application until Ctrl-C or SIGTERM, which commit first.

    \b
    streamctl streams run word_count:app --processes 4
    streamctl streams run jobs/delays.py --until end

    The module is looked for in the current directory first. All processes of an application share its tasks,
    on whichever machines they run. With --processes, one that is killed is replaced, and an error in one
    stops all. The exit code is 130 after a signal.
    """
    if finish is not None and until is None:
        raise click.UsageError(f"{'--finish' if finish else '--no-finish'} needs --until end")
    app = load_app(target)
    from streamctl.commands.streams.pool import Pool
    from streamctl.commands.streams.running import (
        Job,
        announcing_start,
        is_ready,
        monitored,
        progress_line,
        stopping_on_signals,
    )
    from streamctl.connection import ask
    from streamctl.contexts.security import security_of
    from streamctl.contexts.target import find_target

    ask(invocation, lambda cluster: cluster.admin.describe_cluster())  # Fail fast if there is no cluster.
    bootstrap, security = find_target(invocation).bootstrap, security_of(invocation)
    job = Job(target, bootstrap, security, until, invocation.debug, finish, accept=accept)
    runner = app if processes == 1 else Pool(job, processes)
    ready = runner.is_ready if isinstance(runner, Pool) else partial(is_ready, app)
    port = monitored(app.name, runner.metrics, ready, metrics_listen, stall_timeout_ms)
    announcement = nullcontext() if until else announcing_start(app.name, runner.metrics, ready)
    with stopping_on_signals(runner.stop) as signals, port, announcement, progress_line(runner.metrics):
        if isinstance(runner, Pool):
            runner.run()
        else:
            job.run(app)
    _show_totals(invocation, app.name, runner.metrics())
    if signals:
        raise KeyboardInterrupt


def _show_totals(invocation: Invocation, app: str, metrics: Metrics) -> None:
    totals = {name: getattr(metrics, name) for name in ("read", "written", "late", "failed", "future")}
    if invocation.is_data:
        emit(invocation, totals)
    else:
        note(f"{app}: {', '.join(f'{count:,} {name}' for name, count in totals.items())}.")


@streams.command()
@click.argument("target", metavar="MODULE:APP")
@click.option("--after-stop", is_flag=True, help="Assume that the running processes are stopped first.")
@accept_option
@cluster_options
@pass_invocation
def check(invocation: Invocation, /, *, target: str, after_stop: bool, accept: tuple[str, ...]) -> None:
    """Show what deploying a program would do, without changing anything.

    \b
    streamctl streams check shop:app                 before a rolling deployment
    streamctl streams check shop:app --after-stop    before one that stops the old version

    The exit code is 1 if the program would be refused. A change is not exact if its results can differ from
    those of a fresh run, and then usually needs --accept. The program's functions are not called, and stored
    values are not decoded.
    """
    app = load_app(target)
    from streamctl.commands.streams.checking import check_program
    from streamctl.connection import ask

    plan = ask(invocation, lambda cluster: check_program(cluster, app, after_stop=after_stop, accept=accept))
    changes = [{"change": each.text, "exact": each.is_exact, "code": each.code} for each in plan.changes]
    if changes or invocation.is_data:
        table = Table(("EXACT", "CHANGE"), [("yes" if it.is_exact else "no", str(it)) for it in plan.changes])
        emit(invocation, {"app": app.name, "needs_stop": plan.needs_stop, "changes": changes}, table)
    how = "once its old processes have stopped" if plan.needs_stop else "one process at a time"
    note(
        f"{app.name} can be deployed {how}." + ("" if changes else " Its topics and state stay as they are.")
    )


@streams.command("list", cls=WatchedCommand)
@watch_option
@list_options
@pass_invocation
def list_(invocation: Invocation, /, *, watch_s: float | None) -> None:
    """List the applications that have run on the cluster, with their processes and input topics.

    The state is unknown if the application's consumer group cannot be described.
    """
    from streamctl.reports.applications import applications_table, list_applications

    def show(found: list[ApplicationRow]) -> None:
        data = [each._asdict() for each in found]
        emit(invocation, data, applications_table(found), names=[each.app for each in found])

    query_and_show(invocation, watch_s, list_applications, show)


@streams.command()
@app_argument
@click.option("--mermaid", is_flag=True, help="Print a Mermaid flowchart in place of the tree.")
@cluster_options
@pass_invocation
def show(invocation: Invocation, /, *, target: str, mermaid: bool) -> None:
    """Show the topics, steps and stores of an application.

    \b
    streamctl streams show word-count        as it last ran on the cluster
    streamctl streams show word_count:app    as the program is now, without a cluster
    """
    from streamctl.connection import ask

    name = app_name(target)
    if is_program(target):
        topology = load_app(target).describe("mermaid" if mermaid else "text")
    else:
        about = ask(invocation, lambda cluster: stored_about(cluster, name))
        topology = about.mermaid if mermaid else about.text
    if invocation.is_data:
        emit(invocation, {"app": name, "topology": topology})
    else:
        click.echo(escape_text(topology))


@streams.command(cls=WatchedCommand)
@app_argument
@watch_option
@cluster_options
@pass_invocation
def lag(_invocation: Invocation, /, *, target: str, watch_s: float | None) -> None:
    """Show a Streams application's lag, as `group lag` does for its consumer group.

    Give the application's name, or MODULE:APP. Internal topics that end with .keyed pack many of the
    application's records into one, so their lag understates the work that is left.
    """
    click.get_current_context().invoke(group_lag, name=app_name(target), watch_s=watch_s)


@streams.command()
@app_argument
@click.option(
    "--step", "steps", multiple=True, metavar="STEP", help="Drop only this step's state; may repeat."
)
@click.option(
    "--to-datetime",
    metavar="TIME",
    help="Reprocess from this time: 2013-01-31, 2013-01-31T08:00:00Z, -3d, or ms since 1970.",
)
@click.option(
    "--accept-empty", is_flag=True, help="With --to-datetime, let steps such as running totals start empty."
)
@click.option(
    "--drop-open-windows", is_flag=True, help="With --to-datetime, read no earlier records for open windows."
)
@click.option(
    "--accept-repeats", is_flag=True, help="Reset even if another application may add up its results."
)
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def reset(
    invocation: Invocation,
    /,
    *,
    target: str,
    steps: tuple[str, ...],
    to_datetime: str | None,
    accept_empty: bool,
    drop_open_windows: bool,
    accept_repeats: bool,
    yes: bool,
    dry_run: bool,
) -> None:
    """Drop the state and offsets of a stopped application, so that it starts from the beginning.

    Give the application's name, or MODULE:APP. Input and output topics are kept, so results are written a
    second time. With --step, only the named steps lose their state, and the application resumes from its
    committed offsets. Asks for confirmation on a terminal.

    With --to-datetime, it reads its streams from that time and its tables whole, and emits the windows that
    begin at or after that time or are still open. If it has other stateful steps, this needs --accept-empty.
    """
    since_ms = _reset_time(to_datetime, steps, accepts_empty=accept_empty)
    if drop_open_windows and since_ms is None:
        raise click.UsageError("--drop-open-windows needs --to-datetime")
    name = app_name(target)
    from streamctl.commands.streams.resetting import (
        check_inputs,
        check_outputs,
        check_readers,
        check_steps,
        check_time,
    )
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import group_facts
    from streamkeep.streams.runtime.registry import Registry
    from streamkeep.streams.topology.changes import time_text

    async def work(cluster: Cluster, *, validate_only: bool) -> list[str]:
        about, registry = await stored_about(cluster, name), Registry(cluster.client, name)
        topics = await registry.reset(
            about, steps, since_ms=since_ms, drops_open_windows=drop_open_windows, validate_only=validate_only
        )
        if validate_only:
            if not (steps or accept_repeats):
                await check_readers(cluster, name, about)
            for warning in await check(cluster, about) + await check_outputs(cluster, name, about, steps):
                note(warning)
        return topics

    async def check(cluster: Cluster, about: About) -> list[str]:
        if since_ms is None:
            return await (
                check_steps(cluster, name, about, steps) if steps else check_inputs(cluster, name, about)
            )
        return await check_time(
            cluster, name, about, since_ms, accepts_empty=accept_empty, drops_open_windows=drop_open_windows
        )

    topics = ask(invocation, lambda cluster: work(cluster, validate_only=True))
    what = counted(len(topics), "internal topic") + ("" if steps else " and the offsets")
    if not dry_run:
        shows = asking(invocation, group_facts, [name], topics)
        confirm_change(invocation, f"Delete {what} of {name}?", yes=yes, shows=shows)
        topics = ask(invocation, lambda cluster: work(cluster, validate_only=False))
    emit(invocation, topics, Table(("TOPIC",), [(topic,) for topic in topics]))
    note(f"{'Would delete' if dry_run else 'Deleted'} {what} of {name}.")
    if since_ms is not None:
        note(f"Its next start {'would reprocess' if dry_run else 'reprocesses'} from {time_text(since_ms)}.")


def _reset_time(text: str | None, steps: tuple[str, ...], *, accepts_empty: bool) -> int | None:
    if text is None:
        if accepts_empty:
            raise click.UsageError("--accept-empty needs --to-datetime")
        return None
    if steps:
        raise click.UsageError("--to-datetime resets all steps, so it cannot be combined with --step")
    return parse_position(f"@{text.removeprefix('@')}", "--to-datetime", discards=True).value
