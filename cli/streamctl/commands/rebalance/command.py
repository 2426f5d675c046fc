"""`streamctl cluster rebalance`: its options, its confirmation and its messages."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.contexts.danger import require_confirmation
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation, yes_option
from streamctl.text import counted
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.rebalance.proposal import Proposal

HOW_TO_GO_ON = (
    "Moves that have started continue, and no others start. Run `streamctl cluster rebalance` to resume, or "
    "add --cancel to revert the moves in progress."
)


def _rate_bytes(_context: click.Context, _option: click.Parameter, text: str) -> int:
    from streamkeep_common.settings.types import size

    try:
        return 0 if text == "none" else size(1024, 2**53).parse(text)
    except ValueError:
        raise click.BadParameter(f"'{text}' is not a size of at least 1KiB, such as 20MiB, or none") from None


@click.command()
@click.option(
    "--at-once",
    type=click.IntRange(1, 100),
    default=4,
    show_default=True,
    help="How many partitions are copied at a time.",
)
@click.option(
    "--rate",
    "rate_bytes",
    metavar="SIZE",
    default="64MiB",
    show_default=True,
    callback=_rate_bytes,
    help="Bytes per second for all copies together, or none. New writes are replicated in addition.",
)
@click.option("--cancel", is_flag=True, help="Revert all moves in progress, whoever started them.")
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def rebalance(
    invocation: Invocation, /, *, at_once: int, rate_bytes: int, cancel: bool, yes: bool, dry_run: bool
) -> None:
    """Repair rack violations, and even out replicas, leaders and bytes over all brokers.

    It shows the plan and asks for confirmation; without a terminal, pass --yes. Internal topics are included,
    and drained brokers are emptied. It fails after --timeout (30 s) without progress. After that or Ctrl-C,
    run it again to resume.

    \b
    streamctl cluster rebalance --dry-run      what would be copied, and how much
    streamctl cluster rebalance --rate 20MiB   after adding brokers
    streamctl cluster rebalance --cancel
    """
    from streamctl.commands.rebalance.proposal import propose
    from streamctl.connection import ask

    if cancel:
        _cancel(invocation, yes=yes, dry_run=dry_run)
        return
    proposal = ask(invocation, propose)
    _show(invocation, proposal, is_dry=dry_run or not yes)
    proposal.check_room()
    if dry_run or not (proposal.moves or proposal.begun):
        return
    if proposal.moves:
        require_confirmation(invocation, "Carry out this plan?", yes=yes)
    ask(invocation, lambda cluster: _run(invocation, cluster, proposal, at_once, rate_bytes))
    note("The rebalance is complete.")


def _show(invocation: Invocation, proposal: Proposal, *, is_dry: bool) -> None:
    from streamctl.commands.partition.planned import plan_summary, plan_table

    moves = proposal.planned_moves()
    tables = [plan_table(moves)] if moves else []
    emit(invocation, [each.fields() for each in moves], *tables, proposal.brokers_table())
    if proposal.begun:
        note(f"Already being moved, and counted at the target: {counted(len(proposal.begun), 'partition')}.")
    if moves:
        note(plan_summary(moves, is_dry=is_dry))
    elif not proposal.begun:
        note("The cluster is as even as its racks allow; there is nothing to move.")


async def _run(
    invocation: Invocation, cluster: Cluster, proposal: Proposal, at_once: int, rate_bytes: int
) -> None:
    from streamctl.commands.rebalance.running import Run
    from streamctl.commands.rebalance.schedule import Schedule
    from streamctl.ui.progress import progress_bar
    from streamkeep_common.image.features import MOVE_RATE_FEATURE_LEVEL

    limits_copies = proposal.cluster.feature_level >= MOVE_RATE_FEATURE_LEVEL
    if rate_bytes and not limits_copies:
        note("Until `streamctl cluster upgrade` has run, --rate limits only how soon the next move starts.")
    schedule = Schedule(proposal.moves, proposal.begun, at_once=at_once, rate_bytes=rate_bytes)
    try:
        with progress_bar("partitions moved", schedule.left) as advance:
            run = Run(cluster, schedule, limits_copies=limits_copies)
            await run.until_done(advance, stall_timeout_s=invocation.stall_timeout_s)
    finally:
        if schedule.left:
            note(HOW_TO_GO_ON)


def _cancel(invocation: Invocation, *, yes: bool, dry_run: bool) -> None:
    from streamctl.commands.partition.planned import PlannedMove, check_plan, plan_table
    from streamctl.connection import ask
    from streamkeep_proto.v1.errors_pb2 import NO_REASSIGNMENT_IN_PROGRESS

    moving = ask(invocation, lambda cluster: cluster.admin.list_reassignments())
    if moving and not dry_run:
        require_confirmation(invocation, f"Revert the moves of {counted(len(moving), 'partition')}?", yes=yes)

    async def cancel(cluster: Cluster) -> list[PlannedMove]:
        named = [each.topic_partition for each in await cluster.admin.list_reassignments()]
        outcomes = await cluster.admin.cancel_reassignments(named, validate_only=dry_run) if named else ()
        return [PlannedMove(each, 0) for each in outcomes if each.error.code != NO_REASSIGNMENT_IN_PROGRESS]

    moves = ask(invocation, cancel) if moving else []
    if moves or invocation.is_data:
        emit(invocation, [each.fields() for each in moves], plan_table(moves))
    check_plan(moves)
    if moves:
        verb = "Would revert" if dry_run else "Reverted"
        note(f"{verb} {counted(len(moves), 'move')}. Moves that had completed stay as they are.")
    else:
        note("No partition is being moved. A rebalance that is still running must be stopped with Ctrl-C.")
