"""The subcommands of `streamctl queue`."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

import click

from streamctl.completion import queues as complete_queue
from streamctl.completion import topics as complete_topic
from streamctl.contexts.danger import confirm_change, is_asked
from streamctl.escaping import escape_text
from streamctl.invocation import (
    Invocation,
    cluster_options,
    list_options,
    pass_invocation,
    usage_errors,
    yes_option,
)
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.durations import Milliseconds
from streamctl.ui.findings import note_findings
from streamctl.ui.output import emit, note
from streamctl.ui.positions import parse_position
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.reports.queues import QueueView
    from streamkeep.offsets import OffsetQuestion
    from streamkeep_proto.v1.queues_pb2 import QueueInfo

F = TypeVar("F", bound=Callable[..., Any])

_DELAY = Milliseconds(365 * 86_400_000)
name_argument = click.argument("name", metavar="QUEUE", shell_complete=complete_queue)
until_option = click.option(
    "--until",
    type=click.IntRange(0, 2**63 - 1),
    metavar="OFFSET",
    help="Only the dead letters before this offset.",
)


def _checked_rate(_context: click.Context, _parameter: click.Parameter, text: str | None) -> str | None:
    if text is not None and text != "none":
        from streamkeep_common.queue_pace import parse_rate

        try:
            parse_rate(text)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None
    return text


rate_option = click.option(
    "--rate",
    metavar="JOBS/PERIOD",
    callback=_checked_rate,
    help="How many jobs may start across all workers, such as 10/s, 500/m or 1/5s, or `none` for any number.",
)


def definition_options(function: F) -> F:
    """Add the options that define a queue, under the names of the SDK's arguments."""
    for option in (
        click.option("--dead-letters", metavar="TOPIC", help="The dead-letter topic.  [default: QUEUE.dead]"),
        click.option(
            "--delay",
            "delay_ms",
            metavar="DURATION",
            callback=_DELAY,
            help="Make each record due this long after its timestamp, such as 30s. "
            "With 0, producers schedule by timestamp.",
        ),
        click.option(
            "--order", type=click.Choice(["key"]), help="Run the jobs of each key one at a time, in order."
        ),
        click.option(
            "--topic",
            required=True,
            shell_complete=complete_topic,
            help="The topic whose records are the jobs.",
        ),
    ):
        function = option(function)
    return function


@click.group(cls=NounGroup)
def queue() -> None:
    """Manage work queues and their dead letters; run a command for each job."""


@queue.command()
@click.argument("name", metavar="QUEUE")
@definition_options
@click.option(
    "--start", default="start", metavar="POSITION", help="Where to begin: start (default), end or @TIME."
)
@rate_option
@cluster_options
@pass_invocation
def create(invocation: Invocation, /, *, name: str, start: str, rate: str | None, **definition: Any) -> None:
    """Create a queue on a topic. Without this command, the first worker creates it with `--start start`.

    Name the queue in its topic's retain_for, so that retention never deletes an unfinished job.

    \b
    streamctl queue create senders --topic webhooks --rate 10/s
    streamctl queue create ledger --topic payments --order key --start end
    """
    from streamctl.connection import ask
    from streamkeep.mirror.logs.exposure import exposure

    question = _start_question(start)
    _check_definition(name, definition)

    async def run(cluster: Cluster) -> QueueInfo:
        await cluster.admin.create_queue(
            name, start=question, rate=None if rate == "none" else rate, **definition
        )
        info = await cluster.admin.describe_queue(name)
        if rate == "none" and info.pace.rate.jobs:
            await cluster.admin.set_queue_rate(name, None)
        note_findings(await exposure(cluster.client, {info.definition.dead_letters: info.definition.topic}))
        return info

    for problem in ask(invocation, run).problems:
        note(f"warning: {problem}")
    _report(invocation, name, f"queue {name} is ready")


def _delay_or_none(context: click.Context, parameter: click.Parameter, text: str | None) -> int | str | None:
    return text if text == "none" else _DELAY(context, parameter, text)


@queue.command()
@name_argument
@click.option("--order", type=click.Choice(["key", "none"]), help="Whether each key's jobs run in order.")
@click.option(
    "--delay",
    "delay_ms",
    metavar="DURATION",
    callback=_delay_or_none,
    help="Make each record due this long after its timestamp, or with `none` ignore timestamps.",
)
@click.option(
    "--dead-letters", metavar="TOPIC", help="The dead-letter topic. The old one must be dealt with."
)
@rate_option
@cluster_options
@pass_invocation
def alter(invocation: Invocation, /, *, name: str, rate: str | None, **given: Any) -> None:
    """Change a queue's rate, or the definition of one that has no workers. No job is repeated or skipped.

    A new delay also applies to the jobs that wait for the old one. A new order does not apply to jobs that
    are already waiting. What is not given stays.

    \b
    streamctl queue alter senders --rate 10/s
    streamctl queue alter ledger --order key
    """
    from streamctl.connection import ask

    changes = {
        option: None if value == "none" and option != "dead_letters" else value
        for option, value in given.items()
        if value is not None
    }
    if not (changes or rate):
        raise click.UsageError("give --rate, --order, --delay or --dead-letters")

    async def run(cluster: Cluster) -> QueueInfo:
        if changes:
            await _redefine(cluster, name, changes)
        if rate:
            await cluster.admin.set_queue_rate(name, None if rate == "none" else rate)
        return await cluster.admin.describe_queue(name)

    for problem in ask(invocation, run).problems:
        note(f"warning: {problem}")
    effect = "start its workers with the new definition" if changes else f"its rate limit is now {rate}"
    _report(invocation, name, f"changed queue {name}; {effect}")


async def _redefine(cluster: Cluster, name: str, changes: dict[str, Any]) -> None:
    old = (await cluster.admin.describe_queue(name)).definition
    definition: dict[str, Any] = {
        "order": "key" if old.orders_by_key else None,
        "delay_ms": old.delay_ms if old.HasField("delay_ms") else None,
        "dead_letters": old.dead_letters or None,
    } | changes
    _check_definition(name, {"topic": old.topic, **definition})
    await cluster.admin.redefine_queue(name, **definition)
    info = await cluster.admin.describe_queue(name)
    if info.waiting and definition["order"] and not old.orders_by_key:
        note(f"warning: the order does not apply to the {counted(info.waiting, 'job')} already waiting")


def _check_definition(name: str, definition: dict[str, Any]) -> None:
    from streamkeep_common.queues import queue_definition

    with usage_errors():
        queue_definition(name, **definition)


def _start_question(text: str) -> OffsetQuestion:
    from streamctl.selection.offset_grammar import Kind
    from streamkeep import AtTime

    position = parse_position(text, "--start", discards=True)
    if position.kind is Kind.TIME:
        return AtTime(position.value)
    if position.kind not in (Kind.START, Kind.END):
        raise click.BadParameter(
            "expected start, end or @TIME; `group reset` sets offsets", param_hint="--start"
        )
    return "earliest" if position.kind is Kind.START else "latest"


def _report(invocation: Invocation, name: str, message: str, **fields: int) -> None:
    if invocation.is_data:
        emit(invocation, {"queue": name, **fields})
    else:
        note(message)


@queue.command("list", cls=WatchedCommand)
@watch_option
@list_options
@pass_invocation
def list_(invocation: Invocation, /, *, watch_s: float | None) -> None:
    """List the queues, with the number of jobs in each state."""
    from streamctl.reports.queues import list_queues, summary_fields, summary_table

    def show(found: list[QueueInfo]) -> None:
        data = [summary_fields(each) for each in found]
        emit(invocation, data, summary_table(found), names=[each.queue for each in found])

    query_and_show(invocation, watch_s, list_queues, show)


@queue.command(cls=WatchedCommand)
@name_argument
@watch_option
@cluster_options
@pass_invocation
def describe(invocation: Invocation, /, *, name: str, watch_s: float | None) -> None:
    """Show a queue's jobs and workers, and why jobs are not moving.

    BACKLOG counts the jobs that have not been read yet, and LEASED those that workers hold. WAITING jobs wait
    for a retry, a delay or a free worker, and BLOCKED jobs for an earlier job with the same key. DEAD counts
    the dead letters that have been neither delivered again (`redrive`) nor discarded.
    """
    from streamctl.reports.queues import describe_queue, queue_fields, queue_tables

    def show(view: QueueView) -> None:
        emit(invocation, queue_fields(view), *queue_tables(view))

    query_and_show(invocation, watch_s, lambda cluster: describe_queue(cluster, name), show)


@queue.command()
@name_argument
@cluster_options
@pass_invocation
def pause(invocation: Invocation, /, *, name: str) -> None:
    """Stop delivering jobs to workers. Jobs that workers already hold run to completion."""
    from streamctl.connection import ask

    ask(invocation, lambda cluster: cluster.admin.pause_queue(name))
    _report(invocation, name, f"paused queue {name}")


@queue.command()
@name_argument
@cluster_options
@pass_invocation
def resume(invocation: Invocation, /, *, name: str) -> None:
    """Resume delivering the jobs of a queue that an operator or a handler has paused."""
    from streamctl.connection import ask

    ask(invocation, lambda cluster: cluster.admin.resume_queue(name))
    _report(invocation, name, f"resumed queue {name}")


@queue.command()
@name_argument
@yes_option
@cluster_options
@pass_invocation
def delete(invocation: Invocation, /, *, name: str, yes: bool) -> None:
    """Delete a queue that has no workers. Its topics stay. Asks for confirmation on a terminal."""
    from streamctl.connection import ask, asking
    from streamctl.reports.affected_jobs import group_deletion_warnings
    from streamctl.reports.facts import group_facts

    for warning in ask(invocation, lambda cluster: group_deletion_warnings(cluster, [name])):
        note(warning)
    shows = asking(invocation, group_facts, [name])
    confirm_change(
        invocation, f"Delete queue {name}, and forget which of its jobs are done?", yes=yes, shows=shows
    )
    ask(invocation, lambda cluster: cluster.admin.delete_queue(name))
    _report(invocation, name, f"deleted queue {name}")


@queue.command()
@name_argument
@click.option(
    "--limit", type=click.IntRange(min=1), default=100, show_default=True, help="List at most this many."
)
@click.option("--tracebacks", is_flag=True, help="Also show where each job failed.")
@cluster_options
@pass_invocation
def dead(invocation: Invocation, /, *, name: str, limit: int, tracebacks: bool) -> None:
    """List the dead letters that are neither redriven nor discarded, with their causes.

    `streamctl consume QUEUE.dead -O OFFSET -c 1` shows the value of one.
    """
    from streamctl.connection import ask
    from streamctl.reports.queues import dead_letters, letters_table

    letters = ask(invocation, lambda cluster: dead_letters(cluster, name, limit + 1))
    shown = letters[:limit]
    emit(invocation, [each._asdict() for each in shown], letters_table(shown))
    for each in shown if tracebacks and not invocation.is_data else ():
        click.echo(escape_text(f"\nOffset {each.offset}:\n{(each.traceback or 'no traceback').rstrip()}"))
    if len(letters) > limit:
        note("there are more; use --limit to list them")


@queue.command()
@name_argument
@until_option
@cluster_options
@pass_invocation
def redrive(invocation: Invocation, /, *, name: str, until: int | None) -> None:
    """Deliver a queue's dead letters (jobs that failed for good) again as new jobs.

    Nothing is written to the queue's topic, so its other consumers do not see these records twice. A job
    waits for its due time if the topic now keeps jobs for that long, and otherwise runs at once.
    """
    from streamctl.connection import ask

    count = ask(invocation, lambda cluster: cluster.admin.redrive_queue(name, until=until))
    _report(invocation, name, f"redriving {counted(count, 'dead letter')}", dead_letters=count)


@queue.command()
@name_argument
@until_option
@yes_option
@cluster_options
@pass_invocation
def discard(invocation: Invocation, /, *, name: str, until: int | None, yes: bool) -> None:
    """Skip the dead letters, so that no redrive delivers them. They stay in the dead-letter topic."""
    from streamctl.connection import ask, asking
    from streamctl.reports.affected_jobs import letters_to_discard
    from streamctl.reports.facts import letters_end, queue_facts

    if until is None and is_asked(yes=yes):  # Letters that arrive while the prompt waits must stay.
        until = ask(invocation, lambda cluster: letters_end(cluster, name))
    letters = ask(invocation, lambda cluster: letters_to_discard(cluster, name, until))
    shows = asking(invocation, queue_facts, name)
    confirm_change(invocation, f"Discard {letters} of queue {name}?", yes=yes, shows=shows)
    count = ask(invocation, lambda cluster: cluster.admin.discard_dead_letters(name, until=until))
    _report(invocation, name, f"discarded {counted(count, 'dead letter')}", dead_letters=count)


@queue.command()
@name_argument
@click.argument("command", metavar="-- COMMAND...", nargs=-1, required=True)
@definition_options
@click.option("-j", "--jobs", type=click.IntRange(1, 1_000), default=1, help="How many commands run at once.")
@click.option(
    "--max-failures",
    type=click.IntRange(1, 2**31 - 1),
    default=10,
    show_default=True,
    help="A job that has failed this often is a dead letter.",
)
@click.option(
    "--reject-code",
    type=click.IntRange(1, 255),
    metavar="CODE",
    help="The exit code with which the command makes its job a dead letter at once.",
)
@click.option("--until-empty", is_flag=True, help="Exit once no job is unread, running or waiting.")
@click.option("--until-idle", is_flag=True, help="Exit once only jobs and retries for later are left.")
@click.option(
    "--close-timeout",
    "close_timeout_ms",
    metavar="DURATION",
    callback=_DELAY,
    help="How long running commands may take after Ctrl-C or SIGTERM (default: no limit).",
)
@cluster_options
@pass_invocation
def work(
    invocation: Invocation,
    /,
    *,
    name: str,
    command: tuple[str, ...],
    jobs: int,
    max_failures: int,
    reject_code: int | None,
    until_empty: bool,
    until_idle: bool,
    close_timeout_ms: int | None,
    **definition: Any,
) -> None:
    """Run a command for each job, with the record's value on standard input.

    \b
    streamctl queue work thumbnails --topic photos -j 8 -- ./make-thumbnail

    Exit code 0 acknowledges the job, and any other retries it with backoff. The command gets JOB_ID,
    JOB_TOPIC, JOB_PARTITION, JOB_OFFSET, JOB_DELIVERY_COUNT, JOB_KEY, JOB_KEY_BASE64 and JOB_HEADERS (pairs
    in JSON) in its environment, except any that is null, contains a zero byte or exceeds 64 KiB. After
    Ctrl-C or SIGTERM, the running commands finish. A second signal, --close-timeout or the worker's death
    kills them, and their jobs run again. With --until-empty or --until-idle, the exit code is 130 after a
    signal.
    """
    from streamctl.commands.queue import working
    from streamctl.connection import ask
    from streamkeep import QueueConsumer

    _check_definition(name, definition)
    if until_empty and until_idle:
        raise click.UsageError("give either --until-empty or --until-idle")
    until: Any = "empty" if until_empty else "idle" if until_idle else None
    if shutil.which(command[0]) is None:
        raise click.UsageError(f"'{command[0]}' is not an executable file or a command on the PATH")

    async def run(cluster: Cluster) -> None:
        options: Any = {
            "max_failures": max_failures,
            "close_timeout_ms": close_timeout_ms,
            "tracebacks": False,  # They would show only this program.
        }
        worker: Any = QueueConsumer(cluster.client, queue=name, **options, **definition)
        await working.work(worker, command, jobs, reject_code=reject_code, until=until)

    ask(invocation, run)
