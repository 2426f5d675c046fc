"""`streamctl partition`: list partitions, elect leaders and compare replicas."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from streamctl.commands.partition import reassign as partition_moves
from streamctl.completion import partitions as complete_partition
from streamctl.completion import topics as complete_topic
from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError, exit_code_for
from streamctl.invocation import (
    Invocation,
    cluster_options,
    dry_run_option,
    list_options,
    pass_invocation,
    yes_option,
)
from streamctl.previews import Facts
from streamctl.reports.table import Cell, Table
from streamctl.selection.partitions import parse_partition
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.admin.replicas import VerifiedPartition
    from streamkeep_proto.v1.coordinator_pb2 import ElectionOutcome, TopicInfo

_COLUMNS = ("topic", "partition", "leader", "leader_epoch", "replicas", "isr", "elr", "state")


@click.group(cls=NounGroup)
def partition() -> None:
    """Show partitions, move replicas, elect leaders, and compare replicas."""


for _command in partition_moves.COMMANDS:
    partition.add_command(_command)


@partition.command("list", cls=WatchedCommand)
@click.argument("names", metavar="[TOPIC|PATTERN]...", nargs=-1, shell_complete=complete_topic)
@click.option("--ill", is_flag=True, help="Show only partitions whose state is not ok.")
@watch_option
@list_options
@pass_invocation
def list_(invocation: Invocation, /, *, names: tuple[str, ...], ill: bool, watch_s: float | None) -> None:
    """List the partitions of the named topics, or of all topics, with their leaders and replicas.

    \b
    streamctl partition list flights
    streamctl partition list --ill --watch
    """
    from streamctl.selection.topic_names import listed

    async def find(cluster: Cluster) -> list[dict[str, Cell]]:
        wanted = [topic.name for topic in await listed(cluster, names)]
        return _rows(await cluster.admin.describe_topics(wanted)) if wanted else []

    def show(found: list[dict[str, Cell]]) -> None:
        data = [each for each in found if not ill or each["state"] != "ok"]
        titles = [column.replace("_", " ").upper() for column in _COLUMNS]
        table = Table(titles, [[each[column] for column in _COLUMNS] for each in data])
        emit(invocation, data, table, names=[f"{each['topic']}:{each['partition']}" for each in data])

    query_and_show(invocation, watch_s, find, show)


def _rows(topics: Sequence[TopicInfo]) -> list[dict[str, Cell]]:
    from streamctl.reports.topics import partition_state, required_isr_of

    return [
        {
            "topic": topic.name,
            "partition": each.partition,
            "leader": each.leader or None,
            "leader_epoch": each.leader_epoch,
            "replicas": list(each.replicas),
            "isr": list(each.isr),
            "elr": list(each.elr),
            "state": partition_state(each, required_isr_of(topic)),
        }
        for topic in topics
        if not topic.HasField("error")  # deleted since it was listed
        for each in topic.partitions
    ]


# --- leaders ---


@partition.command()
@click.argument("names", metavar="[TOPIC | TOPIC:PARTITION]...", nargs=-1, shell_complete=complete_partition)
@click.option(
    "--unclean", is_flag=True, help="Let any live replica lead a leaderless partition. MAY LOSE RECORDS."
)
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def elect(
    invocation: Invocation, /, *, names: tuple[str, ...], unclean: bool, yes: bool, dry_run: bool
) -> None:
    """Elect the preferred replica of the named partitions, or of all, as leader if it is in sync.

    \b
    streamctl partition elect                         all partitions
    streamctl partition elect flights:0 --unclean     accept data loss

    With --unclean, the new leader may lack acknowledged records, which are then lost permanently. Use it only
    if a partition's in-sync replicas will never come back.
    """
    from streamctl.connection import ask
    from streamctl.reports.facts import replica_facts

    if unclean and not names:
        raise click.UsageError("--unclean may lose records, so you must name the partitions")
    if unclean and not yes and not dry_run and not sys.stdin.isatty():
        raise click.UsageError("--unclean may lose records; pass --yes to confirm")

    async def chosen(cluster: Cluster) -> list[tuple[str, int]]:
        return [each for name in names for each in await _partitions_named(cluster, name)]

    async def facts(cluster: Cluster) -> Facts:
        return await replica_facts(cluster, await chosen(cluster))

    if unclean and not dry_run:
        question = f"Elect leaders for {', '.join(names)} that may lack acknowledged records?"
        confirm_change(invocation, question, yes=yes, shows=lambda: ask(invocation, facts))

    async def work(cluster: Cluster) -> list[ElectionOutcome]:
        wanted = await chosen(cluster)
        return await cluster.admin.elect_leaders(wanted, unclean=unclean, validate_only=dry_run)

    _show_elections(invocation, ask(invocation, work), is_dry=dry_run)


def _show_elections(invocation: Invocation, outcomes: Sequence[ElectionOutcome], *, is_dry: bool) -> None:
    """Print one row per partition. Raises CommandError if a necessary election failed."""
    from streamkeep_common.errors import ElectionNotNeededError, from_proto

    errors = [from_proto(each.error) if each.HasField("error") else None for each in outcomes]
    data = [
        {
            "topic": each.topic,
            "partition": each.partition,
            "from_leader": each.from_leader or None,
            "to_leader": each.to_leader or None,
            "error": None if error is None else error.message,
        }
        for each, error in zip(outcomes, errors, strict=True)
    ]
    columns = ("TOPIC", "PARTITION", "FROM", "TO", "RESULT")
    done = "would be elected" if is_dry else "elected"
    rows = [(*list(item.values())[:4], item["error"] or done) for item in data]
    if data or invocation.is_data:
        emit(invocation, data, Table(columns, rows))
    note(f"{'Would elect' if is_dry else 'Elected'} {counted(errors.count(None), 'leader')}.")
    failed = [each for each in errors if each is not None and not isinstance(each, ElectionNotNeededError)]
    if failed:
        message = f"the election failed for {len(failed)} of {counted(len(errors), 'partition')}: {failed[0]}"
        raise CommandError(message, exit_code_for(failed))


async def _partitions_named(cluster: Cluster, name: str) -> list[tuple[str, int]]:
    """Return the named partition, or all partitions of the named topic."""
    if ":" in name:
        return [parse_partition(name)]
    return [(name, each.partition) for each in (await cluster.topic(name)).partitions]


# --- replica verification ---


@partition.command()
@click.argument("topics", metavar="[TOPIC]...", nargs=-1, shell_complete=complete_topic)
@cluster_options
@pass_invocation
def verify(invocation: Invocation, /, *, topics: tuple[str, ...]) -> None:
    """Compare the replicas of each partition of the named topics, or of all topics, byte by byte.

    It compares the SHA-256 of each replica from the highest log start offset to the lowest high watermark.
    The exit code is 1 if any replicas differ, and 4 if a broker is unreachable. Writes are not blocked.

    A broker that finds its replica damaged repairs it from the others. The damage is still reported.
    """
    from streamctl.commands.partition.verified import show_verified
    from streamctl.connection import ask
    from streamctl.ui.progress import show_progress

    async def work(cluster: Cluster) -> list[VerifiedPartition]:
        for name in topics:
            await cluster.topic(name)
        with show_progress("verifying") as report:
            return await cluster.admin.verify_replicas(topics, on_progress=report)

    show_verified(invocation, ask(invocation, work))
