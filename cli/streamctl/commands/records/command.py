"""`streamctl records`: count records, and delete the oldest."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.commands.offset import partitions_argument
from streamctl.completion import partitions as complete_partition
from streamctl.contexts.danger import confirm_change
from streamctl.invocation import (
    Invocation,
    cluster_options,
    dry_run_option,
    pass_invocation,
    yes_option,
)
from streamctl.reports.table import Cell, Table
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.ui.positions import parse_position

if TYPE_CHECKING:
    from streamctl.reports.record_deletions import Deletion


@click.group(cls=NounGroup)
def records() -> None:
    """Count records, and delete the oldest."""


@records.command()
@partitions_argument
@click.option(
    "--from", "start", default="start", metavar="POSITION", help="Start position: start, N, -N or @TIME."
)
@click.option(
    "--to", "stop", default="end", metavar="POSITION", help="End position (exclusive): end, N or @TIME."
)
@cluster_options
@pass_invocation
def count(invocation: Invocation, /, *, names: tuple[str, ...], start: str, stop: str) -> None:
    """Count the records in the named topics or partitions. By default, count all topics.

    The count normally comes from the offsets alone. A partition that is compacted or has transactions has
    fewer records than offsets, so it has to be read. Records of aborted transactions do not count, and
    counting stops at the first open transaction.

    \b
    streamctl records count flights
    streamctl records count 'test-*' --from @-1h
    """
    from streamctl.commands.records.counts import count_records
    from streamctl.connection import ask

    first, last = parse_position(start, "--from"), parse_position(stop, "--to")

    spans = ask(invocation, lambda cluster: count_records(cluster, names, first, last))
    data: list[dict[str, Cell]] = [
        {
            "topic": topic,
            "partition": partition,
            "from_offset": begin,
            "to_offset": end,
            "records": count,
        }
        for (topic, partition), (begin, end, count) in spans.items()
    ]
    table = Table(("TOPIC", "PARTITION", "FROM", "TO", "RECORDS"), [tuple(item.values()) for item in data])
    emit(invocation, data, table)
    total = sum(count for _, _, count in spans.values())
    note(f"{counted(total, 'record')} in {counted(len(spans), 'partition')}")


@records.command()
@click.argument(
    "names",
    metavar="TOPIC|PATTERN|TOPIC:PARTITION...",
    nargs=-1,
    required=True,
    shell_complete=complete_partition,
)
@click.option(
    "--before",
    required=True,
    metavar="POSITION",
    help="First record to keep: an offset N, @TIME, -N to keep the last N of each partition, or end "
    "to keep none.",
)
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def delete(
    invocation: Invocation, /, *, names: tuple[str, ...], before: str, yes: bool, dry_run: bool
) -> None:
    """Permanently delete the oldest records of partitions. Asks for confirmation on a terminal.

    \b
    streamctl records delete flights --before @-7d --dry-run    preview
    streamctl records delete flights:0 --before 1000
    streamctl records delete test --before end                  all of them

    Deleted records become unreadable immediately, but their bytes stay on disk until their whole segment has
    been deleted. The reported counts are numbers of offsets, so a partition that is compacted or has
    transactions may lose fewer records. The unfinished jobs that queues would lose are counted first.
    """
    from streamctl.connection import ask, asking
    from streamctl.reports.affected_jobs import record_deletion_warnings
    from streamctl.reports.facts import topic_facts
    from streamctl.reports.record_deletions import (
        apply_deletions,
        deletions_summary,
        deletions_table,
        plan_deletions,
    )

    position = parse_position(before, "--before", discards=True)
    planned = ask(invocation, lambda cluster: plan_deletions(cluster, names, position))
    ends = {each.topic_partition: each.before_offset for each in planned if each.records}
    for warning in ask(invocation, lambda cluster: record_deletion_warnings(cluster, ends)):
        note(warning)
    done: list[Deletion] = planned
    if not dry_run and any(each.records for each in planned):
        shows = asking(invocation, topic_facts, {each.topic for each in ends})
        confirm_change(invocation, f"Delete {deletions_summary(planned)}?", yes=yes, shows=shows)
        done = ask(invocation, lambda cluster: apply_deletions(cluster, planned))
    emit(invocation, [each.fields() for each in done], deletions_table(done))
    note(f"{'Would delete' if dry_run else 'Deleted'} {deletions_summary(done)}.")
