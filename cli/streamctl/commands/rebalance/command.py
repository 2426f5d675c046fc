"""`streamctl cluster rebalance`: its options, its confirmation and its messages."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

import click

from streamctl.commands.partition.pace import FEW_AT_ONCE, Pace, at_once_option, total_rate_option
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


DEFAULT_RATE_BYTES = 64 * 2**20


@click.command()
@at_once_option(str(FEW_AT_ONCE))
@total_rate_option("64MiB")
@click.option("--cancel", is_flag=True, help="Revert all moves in progress, whoever started them.")
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def rebalance(
    invocation: Invocation,
    /,
    *,
    at_once: int | None,
    rate_bytes: int | None,
    cancel: bool,
    yes: bool,
    dry_run: bool,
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
    from streamctl.commands.rebalance.proposal import propose_rebalance
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import replica_facts

    if cancel:
        _cancel(invocation, yes=yes, dry_run=dry_run)
        return
    is_given = rate_bytes is not None
    pace = Pace(at_once or FEW_AT_ONCE, DEFAULT_RATE_BYTES if rate_bytes is None else rate_bytes, is_given)
    proposal = ask(invocation, propose_rebalance)
    _show(invocation, proposal, is_dry=dry_run or not yes)
    proposal.check(pace.at_once)
    if dry_run or not (proposal.moves or proposal.begun):
        return
    if proposal.moves:
        shows = asking(invocation, replica_facts, [each.key for each in proposal.moves])
        require_confirmation(invocation, "Carry out this plan?", yes=yes, shows=shows)
    ask(invocation, lambda cluster: _run(invocation, cluster, proposal, pace))
    note("The rebalance is complete.")


def _show(invocation: Invocation, proposal: Proposal, *, is_dry: bool) -> None:
    from streamctl.commands.partition.planned import plan_summary, plan_table
    from streamctl.reports.set_aside import set_aside_ids

    moves = proposal.planned_moves()
    tables = [plan_table(moves)] if moves else []
    emit(invocation, [each.fields() for each in moves], *tables, proposal.brokers_table())
    for warning in proposal.warnings():
        note(warning)
    if proposal.begun:
        note(f"Already being moved, and counted at the target: {counted(len(proposal.begun), 'partition')}.")
    if moves:
        note(plan_summary(moves, is_dry=is_dry))
    elif set_aside_ids(proposal.cluster.brokers):
        note("There is nothing to move among the other brokers.")
    elif not proposal.begun:
        note("The cluster is as even as its racks allow; there is nothing to move.")


async def _run(invocation: Invocation, cluster: Cluster, proposal: Proposal, pace: Pace) -> None:
    from streamctl.commands.rebalance.running import carry_out

    try:
        await carry_out(cluster, proposal, pace, stall_timeout_s=invocation.stall_timeout_s)
    except BaseException:
        note(HOW_TO_GO_ON)
        raise


def _confirm_revert(invocation: Invocation, moving: Collection[tuple[str, int]], *, yes: bool) -> None:
    from streamctl.connection import asking
    from streamctl.reports.facts import topic_facts

    question = f"Revert the moves of {counted(len(moving), 'partition')}?"
    shows = asking(invocation, topic_facts, {topic for topic, _ in moving})
    require_confirmation(invocation, question, yes=yes, shows=shows)


def _cancel(invocation: Invocation, *, yes: bool, dry_run: bool) -> None:
    from streamctl.commands.partition.planned import PlannedMove, check_plan, plan_table
    from streamctl.connection import ask
    from streamkeep_proto.v1.errors_pb2 import NO_REASSIGNMENT_IN_PROGRESS

    moving = ask(invocation, lambda cluster: cluster.admin.list_reassignments())
    shown = {each.topic_partition for each in moving}
    if moving and not dry_run:
        _confirm_revert(invocation, shown, yes=yes)

    async def cancel(cluster: Cluster) -> list[PlannedMove]:
        still_moving = await cluster.admin.list_reassignments()
        named = [each.topic_partition for each in still_moving if each.topic_partition in shown]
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
