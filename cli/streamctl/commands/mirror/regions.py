"""The `streamctl mirror` subcommands that switch which of two mirrored clusters accepts writes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from streamctl.commands.mirror.links import connected_to, link_options, load_link
from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import (
    Invocation,
    cluster_options,
    dry_run_option,
    pass_invocation,
    usage_errors,
    yes_option,
)
from streamctl.reports.table import Cell, Table
from streamctl.text import counted, seconds_text
from streamctl.ui.output import confirm, emit, note

if TYPE_CHECKING:
    from streamkeep import Admin
    from streamkeep.mirror import LinkConfig
    from streamkeep.mirror.operations.drill import DrillReport
    from streamkeep.mirror.operations.plans import Report

T = TypeVar("T")

topic_option = click.option(
    "--topic", "topics", multiple=True, metavar="TOPIC", help="Only this topic of the link. May be repeated."
)


@click.command()
@link_options
@topic_option
@click.option(
    "--cancel", is_flag=True, help="Make the source writable again after an interrupted switchover."
)
@click.option("--force", is_flag=True, help="With --cancel: do not ask the destination, because it is lost.")
@dry_run_option
@yes_option
@pass_invocation
def switchover(
    invocation: Invocation,
    /,
    *,
    file: Path,
    reverse: bool,
    cancel: bool,
    force: bool,
    yes: bool,
    **options: Any,
) -> None:
    """Move a mirror link's writers to its destination cluster, without losing a record.

    The link must be running, and the source's consumers must be stopped. The source's topics are frozen
    (closed to writes), so producers get READ_ONLY_TOPIC; restart them with the destination's address. Then
    run the link with --reverse to copy new records back. If interrupted, run this again or use --cancel.

    A Kafka source cannot be frozen, so its producers must be stopped too.
    """
    config = load_link(invocation, file, reverse=reverse)
    if force and not cancel:
        raise click.UsageError("--force only applies to --cancel")
    if cancel:
        _check_not_kafka(config, "--cancel")
        _confirm(invocation, config, f"Make the frozen topics of {config.source} writable?", options, yes=yes)
        report = _run(
            invocation, config, lambda admin: admin.cancel_switchover(config, force=force, **options)
        )
        _show(invocation, config.name, report, f"writable in {config.source}", options)
        return
    question = f"Move the writers from {config.source} to {config.destination}?"
    _confirm(invocation, config, question, options, yes=yes)
    report = _run(invocation, config, lambda admin: admin.switchover(config, progress=note, **options))
    _show(invocation, config.name, report, f"writable in {config.destination}", options)
    if report.topics and not options["dry_run"] and not config.source.is_kafka:
        note(f"next: restart the clients there, and run the link {_direction(is_reversed=not reverse)}")


@click.command()
@click.argument("name")
@topic_option
@click.option(
    "--skip",
    type=click.IntRange(0, 2**32),
    default=10_000_000,
    show_default=True,
    metavar="OFFSETS",
    help="Leave this many offsets unused, so that new records do not reuse the offsets of lost ones.",
)
@click.option("--keep-all", is_flag=True, help="Truncate nothing, even if transactions are incomplete.")
@dry_run_option
@yes_option
@cluster_options
@pass_invocation
def failover(invocation: Invocation, /, *, name: str, yes: bool, **options: Any) -> None:
    """Make a link's mirrors writable after the loss of its source. Connect to the link's destination.

    Records that the link had not copied are lost until a failback. Transactions and group offsets are rolled
    back to the latest restore point, a consistent snapshot of the source's offsets. Committed records that
    the rollback truncates are saved in TOPIC.diverged. The old source is not stopped: keep clients away from
    it. If the command is interrupted, run it again.
    """
    from streamctl.connection import ask

    check_name(name)
    if not options["dry_run"]:
        confirm_change(invocation, f"Stop mirroring link {name}, and make its topics writable here?", yes=yes)
    report = ask(invocation, lambda cluster: cluster.admin.failover(name, progress=note, **options))
    _show(invocation, name, report, "writable", options)


@click.command()
@link_options
@topic_option
@dry_run_option
@yes_option
@pass_invocation
def failback(invocation: Invocation, /, *, file: Path, reverse: bool, yes: bool, **options: Any) -> None:
    """After a failover, turn the recovered source's topics into mirrors of the destination's.

    Committed records that only the source has are saved there in TOPIC.diverged, and then truncated.
    Afterwards, run the link with --reverse; `switchover --reverse` then moves the writers back to the source.
    If the command is interrupted, run it again.
    """
    config = load_link(invocation, file, reverse=reverse)
    _check_not_kafka(config, "a failback")
    question = f"Truncate the topics of {config.source}, and make them mirrors of {config.destination}?"
    _confirm(invocation, config, question, options, yes=yes)
    report = _run(invocation, config, lambda admin: admin.failback(config, progress=note, **options))
    _show(invocation, config.name, report, f"read-only in {config.source}", options)
    if report.topics and not options["dry_run"]:
        note(f"next: run the link {_direction(is_reversed=not reverse)}")


@click.command()
@link_options
@topic_option
@click.option("--dry-run", is_flag=True, help="Only compare the clusters, and create no scratch topic.")
@pass_invocation
def drill(invocation: Invocation, /, *, file: Path, reverse: bool, **options: Any) -> None:
    """Check that a failover would work, without touching production data. Exits with 10 on any problem.

    FILE defines a mirror link, which copies topics between two clusters. The drill compares those topics'
    records, settings and group offsets in both clusters. It then takes a scratch topic through a failover, a
    failback and a switchover.
    """
    config = load_link(invocation, file, reverse=reverse)
    _check_not_kafka(config, "a drill")
    report = _run(invocation, config, lambda admin: admin.drill(config, progress=note, **options))
    emit(invocation, {"name": config.name, **asdict(report)}, _drill_table(report))
    for warning in report.warnings:
        note(f"warning: {warning}")
    for finding in report.findings:
        note(f"finding: {finding}")
    if report.findings:
        raise CommandError(
            f"the drill has {counted(len(report.findings), 'finding')}: fix the problems listed above "
            "before you rely on a failover",
            ExitCode.UNHEALTHY,
        )
    note("the drill has passed")


def _run(invocation: Invocation, config: LinkConfig, work: Callable[[Admin], Awaitable[T]]) -> T:
    """Call `work` with an admin client for the mirror link's destination cluster, and return its result."""
    from streamctl.ui.interrupts import run
    from streamctl.ui.sdk_log import showing_sdk_warnings
    from streamkeep import Admin

    async def connect() -> T:
        with showing_sdk_warnings(is_debug=invocation.debug):
            async with connected_to(invocation, config.destination) as client:
                return await work(Admin(client, request_timeout_ms=round(client.request_timeout_s * 1_000)))

    return run(connect())


def check_name(name: str) -> None:
    """Raise UsageError unless `name` is a valid name for a mirror link."""
    from streamkeep.mirror.config import check_link_name

    if name.endswith(".toml"):
        raise click.UsageError("expected a mirror link's name, not a file; use the file's 'name' setting")
    with usage_errors():
        check_link_name(name)


def _check_not_kafka(config: LinkConfig, what: str) -> None:
    if config.source.is_kafka:
        raise click.UsageError(f"{what} needs a Streamkeep source, and {config.source} is a Kafka cluster")


def _confirm(
    invocation: Invocation, config: LinkConfig, question: str, options: dict[str, Any], *, yes: bool
) -> None:
    """Ask the user to confirm a change to the mirror link's source cluster.

    If that cluster's context is marked as dangerous, the user must type its name.
    """
    if options["dry_run"]:
        return
    if config.source.context:
        confirm_change(
            replace(invocation, context=config.source.context, given={"context"}), question, yes=yes
        )
    else:
        confirm(question, yes=yes)


def _direction(*, is_reversed: bool) -> str:
    return "with --reverse" if is_reversed else "without --reverse"


def _show(invocation: Invocation, name: str, report: Report, outcome: str, options: dict[str, Any]) -> None:
    """Print the report of a switchover, failover or failback.

    `outcome` describes the new state of the changed topics, such as "writable".
    """
    from streamctl.formats.batch_text import moment

    dry_run = options["dry_run"]
    if invocation.is_data or report.partitions:
        emit(invocation, _report_fields(name, report, dry_run=dry_run), _topics_table(report))
    if report.point_time_ms is not None:
        note(f"restore point: {moment(report.point_time_ms)}")
    if report.groups:
        note(f"{'would set' if dry_run else 'set'} the offsets of {counted(len(report.groups), 'group')}")
    if report.active_groups:
        note(f"warning: groups with members keep their offsets: {', '.join(report.active_groups)}")
    for warning in report.warnings:
        note(f"warning: {warning}")
    if report.pause_ms is not None:
        note(f"writers were paused for {seconds_text(report.pause_ms / 1_000)}")
    if report.topics:
        note(f"{counted(len(report.topics), 'topic')} {'would be' if dry_run else 'now'} {outcome}")
    else:
        note("nothing to do" + (f": already {outcome}" if report.unchanged_topics else ""))


def _report_fields(name: str, report: Report, *, dry_run: bool) -> dict[str, object]:
    partitions = [
        {
            "topic": each.topic_partition.topic,
            "partition": each.topic_partition.partition,
            "end_offset": each.end_offset,
            "kept_offset": each.kept_offset,
            "saved_records": each.saved_records,
        }
        for each in report.partitions
    ]
    return {
        "name": name,
        "dry_run": dry_run,
        **asdict(replace(report, partitions=[])),
        "partitions": partitions,
    }


def _topics_table(report: Report) -> Table:
    totals: dict[str, list[int]] = {}
    for each in report.partitions:
        row = totals.setdefault(each.topic_partition.topic, [0, 0, 0])
        row[:] = row[0] + 1, row[1] + each.end_offset - each.kept_offset, row[2] + each.saved_records
    rows: list[list[Cell]] = [[topic, *row] for topic, row in sorted(totals.items())]
    return Table(("TOPIC", "PARTITIONS", "CUT-OFFSETS", "SAVED-RECORDS"), rows)


def _drill_table(report: DrillReport) -> Table:
    durations_ms = (report.lag_ms, report.failover_ms, report.failback_ms, report.switchover_pause_ms)
    durations = (None if each is None else seconds_text(each / 1_000) for each in durations_ms)
    columns = ("COMPARED-PARTITIONS", "LAG", "FAILOVER", "FAILBACK", "SWITCHOVER-PAUSE")
    return Table(columns, [(report.compared_partitions, *durations)])
