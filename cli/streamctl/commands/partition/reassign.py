"""`streamctl partition reassign|reassignments|cancel`: start, show and cancel replica moves."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import click

from streamctl.commands.partition.pace import rate_option
from streamctl.commands.partition.targets import Target, by_partition, parse_target, read_plan
from streamctl.completion import partitions as complete_partition
from streamctl.completion import topics as complete_topic
from streamctl.invocation import Invocation, cluster_options, dry_run_option, list_options, pass_invocation
from streamctl.selection.partitions import parse_partition
from streamctl.text import counted, size_text
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.partition.planned import PlannedMove
    from streamctl.reports.moves import MoveProgress
    from streamkeep_proto.v1.coordinator_pb2 import ReassignmentOutcome


def _targets(
    _context: click.Context, _parameter: click.Parameter, values: tuple[str, ...]
) -> dict[tuple[str, int], Target]:
    return by_partition(parse_target(value) for value in values)


@click.command()
@click.option(
    "-p",
    "--partition",
    "named",
    multiple=True,
    callback=_targets,
    shell_complete=complete_partition,
    metavar="TOPIC:PARTITION=BROKER,...",
    help="A partition's new replicas, preferred leader first; may be repeated. BROKER@DIRECTORY also "
    "selects a log directory, by path or id.",
)
@click.option(
    "--plan",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="JSON file in the format of kafka-reassign-partitions.sh.",
)
@click.option(
    "--throttle",
    metavar="RATE",
    help="First set catch_up_rate_bytes of these topics to this per-partition limit, such as 10MiB. "
    "The limit remains until you unset it.",
)
@rate_option(
    "Bytes per second for each new replica of these moves, or none. It also applies to a partition that is "
    "already moving to these replicas."
)
@click.option(
    "--wait",
    is_flag=True,
    help="Wait until all replicas are copied; fail after --timeout (30 s) without progress.",
)
@dry_run_option
@cluster_options
@pass_invocation
def reassign(
    invocation: Invocation,
    /,
    *,
    named: Mapping[tuple[str, int], Target],
    plan: Path | None,
    throttle: str | None,
    rate_bytes: int | None,
    wait: bool,
    dry_run: bool,
) -> None:
    """Move partitions to other brokers. Old replicas are removed once the new ones are in sync.

    \b
    streamctl partition reassign -p flights:0=1,2,3 --dry-run    preview
    streamctl partition reassign -p flights:0=1,2,3 -p flights:1=2,3,4 --wait
    streamctl partition reassign --plan moves.json --throttle 10MiB

    Reordering the same replicas changes the preferred leader without copying anything.
    """
    from streamctl.commands.partition.moves import throttle as bound
    from streamctl.commands.partition.moves import until_all_moved
    from streamctl.commands.partition.planned import check_plan, show_plan
    from streamctl.connection import ask

    targets = by_partition([*named.items(), *(read_plan(plan) if plan is not None else ())])
    if not targets:
        raise click.UsageError("nothing to move: give --partition or --plan")

    async def work(cluster: Cluster) -> list[PlannedMove]:
        moves = await _reassign(cluster, targets, rate_bytes, validate_only=dry_run or throttle is not None)
        if throttle is not None and not dry_run:
            check_plan(moves)
            await bound(cluster, sorted({topic for topic, _ in targets}), throttle)
            moves = await _reassign(cluster, targets, rate_bytes, validate_only=False)
        show_plan(invocation, moves, is_dry=dry_run)
        if rate_bytes is not None and not dry_run:
            await _show_rates(cluster, targets, rate_bytes)
        if wait and not dry_run:
            await until_all_moved(invocation, cluster, moves, wanted=targets)
        return moves

    check_plan(ask(invocation, work))


async def _reassign(
    cluster: Cluster,
    targets: Mapping[tuple[str, int], Target],
    rate_bytes: int | None,
    *,
    validate_only: bool,
) -> list[PlannedMove]:
    from streamctl.commands.partition.planned import planned
    from streamctl.commands.partition.targets import directory_ids

    outcomes = await cluster.admin.reassign_partitions(
        {name: target.replicas for name, target in targets.items()},
        directory_ids=await directory_ids(cluster, targets),
        rate_bytes=rate_bytes,
        validate_only=validate_only,
    )
    return await planned(cluster, outcomes)


async def _show_rates(cluster: Cluster, targets: Mapping[tuple[str, int], Target], rate_bytes: int) -> None:
    """Say how many moves have the rate now, since those that were already running have no outcome."""
    running = await cluster.admin.list_reassignments(sorted({topic for topic, _ in targets}))
    count = sum(it.topic_partition in targets and it.rate_bytes == rate_bytes for it in running)
    limit = f"a rate of {size_text(rate_bytes)}/s" if rate_bytes else "no rate limit"
    note(f"In progress with {limit}: {counted(count, 'move')}.")


@click.command(cls=WatchedCommand)
@click.argument("topics", metavar="[TOPIC]...", nargs=-1, shell_complete=complete_topic)
@watch_option
@list_options
@pass_invocation
def reassignments(invocation: Invocation, /, *, topics: tuple[str, ...], watch_s: float | None) -> None:
    """Show the reassignments in progress, and how much of each has been copied."""
    from streamctl.reports.moves import move_fields, moves_in_progress, moves_table

    async def find(cluster: Cluster) -> list[MoveProgress]:
        for name in topics:
            await cluster.topic(name)
        return await moves_in_progress(cluster, topics)

    def show(moves: list[MoveProgress]) -> None:
        data = [move_fields(each) for each in moves]
        names = ["{}:{}".format(*each.move.topic_partition) for each in moves]
        emit(invocation, data, moves_table(moves), names=names)

    query_and_show(invocation, watch_s, find, show)


@click.command()
@click.argument("names", metavar="[TOPIC:PARTITION]...", nargs=-1, shell_complete=complete_partition)
@click.option("--all", "everything", is_flag=True, help="Cancel every reassignment in progress.")
@dry_run_option
@cluster_options
@pass_invocation
def cancel(invocation: Invocation, /, *, names: tuple[str, ...], everything: bool, dry_run: bool) -> None:
    """Cancel reassignments and restore the original replicas.

    \b
    streamctl partition cancel flights:0
    streamctl partition cancel --all --dry-run
    """
    from streamctl.commands.partition.planned import (
        all_outcomes,
        check_plan,
        plan_table,
        planned,
        warn_if_truncated,
    )
    from streamctl.connection import ask

    if bool(names) == everything:
        raise click.UsageError("name partitions, or give --all")
    wanted = [parse_partition(name) for name in names]

    async def work(cluster: Cluster) -> list[PlannedMove]:
        async def stop() -> list[ReassignmentOutcome]:
            return await cluster.admin.cancel_reassignments(wanted, validate_only=dry_run)

        outcomes = await (all_outcomes(stop, validate_only=dry_run) if everything else stop())
        return await planned(cluster, outcomes)

    moves = ask(invocation, work)
    if moves or invocation.is_data:
        emit(invocation, [move.fields() for move in moves], plan_table(moves))
    stopped = sum(move.error is None for move in moves)
    note(f"{'Would stop' if dry_run else 'Stopped'} {counted(stopped, 'move')}.")
    if everything and dry_run:
        warn_if_truncated(moves)
    check_plan(moves)


COMMANDS = (reassign, reassignments, cancel)
