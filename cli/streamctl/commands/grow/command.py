"""`streamctl cluster grow`: its options, its preview and its report."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import groupby
from typing import TYPE_CHECKING

import click

from streamctl.commands.partition.pace import FEW_AT_ONCE, Pace, total_rate_option
from streamctl.commands.quorum.command import parse_members
from streamctl.commands.rebalance.command import DEFAULT_RATE_BYTES
from streamctl.contexts.danger import require_confirmation
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation, yes_option
from streamctl.reports.table import Table
from streamctl.text import counted, size_text
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.grow.running import Growth, Verdict
    from streamctl.commands.grow.survival import Remark
    from streamctl.commands.rebalance.planner import Move

HOW_TO_GO_ON = (
    "The cluster has not finished growing, and may not survive the loss of a machine. Moves that have "
    "started continue. Run the same command again to resume."
)


@click.command()
@click.argument("members", metavar="[ID@HOST:PORT]...", nargs=-1)
@click.option(
    "--except",
    "left_out",
    metavar="TOPIC",
    multiple=True,
    help="Leave this topic, or those that match this pattern, as they are. Can be repeated.",
)
@total_rate_option("64MiB")
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def grow(
    invocation: Invocation,
    /,
    *,
    members: tuple[str, ...],
    left_out: tuple[str, ...],
    rate_bytes: int | None,
    yes: bool,
    dry_run: bool,
) -> None:
    """Grow a cluster to three or more machines, so that any one of them can be lost.

    First start the new machines' brokers, and their coordinators with empty data directories. The command
    adds the coordinators that you name to the quorum, gives every topic three replicas, and rebalances.
    Clients keep running. It ends with the settings and addresses to update, and exits with 10 if the cluster
    still depends on one machine.

    It shows the plan and asks for confirmation; without a terminal, pass --yes. It fails after --timeout (30
    s) without progress. After that or Ctrl-C, run it again to resume.

    \b
    streamctl cluster grow 2@b:7101 3@c:7101 --dry-run
    streamctl cluster grow 2@b:7101 3@c:7101 --rate 20MiB --except 'scratch-*'
    streamctl cluster grow       if the coordinators have joined, as with Helm
    """
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import replica_facts

    named = dict(parse_members(members)) if members else {}
    pace = Pace(FEW_AT_ONCE, DEFAULT_RATE_BYTES if rate_bytes is None else rate_bytes, rate_bytes is not None)
    growth = ask(invocation, lambda cluster: _propose(invocation, cluster, named, left_out))
    _preview(invocation, growth, is_dry=dry_run or not yes)
    growth.proposal.check(pace.at_once)
    if dry_run:
        if invocation.is_data:
            emit(invocation, _fields(growth, growth.proposal.moves, None))
        return
    if growth.joining or growth.proposal.moves:
        shows = asking(invocation, replica_facts, [each.key for each in growth.proposal.moves])
        require_confirmation(invocation, "Carry out this plan?", yes=yes, shows=shows)
    moves, verdict = ask(invocation, lambda cluster: _run(invocation, cluster, growth, pace))
    if invocation.is_data:
        emit(invocation, _fields(growth, moves, verdict))
    _report(verdict)


async def _propose(
    invocation: Invocation, cluster: Cluster, named: dict[int, str], left_out: Sequence[str]
) -> Growth:
    from streamctl.commands.grow.running import check_newcomer, propose_growth
    from streamctl.contexts.security import security_of
    from streamkeep import Client

    growth, security = await propose_growth(cluster, named, left_out), security_of(invocation)
    cluster_id = growth.servers.cluster.cluster_id
    for number, address in growth.joining.items():
        async with Client(address, tls=security.tls, credentials=security.credentials) as client:
            await check_newcomer(client, number, address, cluster_id, timeout_s=invocation.request_timeout_s)
    return growth


def _preview(invocation: Invocation, growth: Growth, *, is_dry: bool) -> None:
    from streamctl.commands.partition.planned import plan_summary

    proposal = growth.proposal
    if proposal.moves and not invocation.is_data:
        emit(invocation, None, _topics_table(proposal.moves), proposal.brokers_table())
    for warning in proposal.warnings():
        note(warning)
    for number, address in growth.joining.items():
        note(f"{'Would add' if is_dry else 'Adding'} coordinator {number} at {address} to the quorum.")
    if proposal.begun:
        note(f"Already being moved, and counted at the target: {counted(len(proposal.begun), 'partition')}.")
    if proposal.moves:
        note(plan_summary(proposal.planned_moves(), is_dry=is_dry))
    elif not proposal.begun:
        note("There is no partition to move.")


def _topics_table(moves: Sequence[Move]) -> Table:
    rows = []
    for topic, group in groupby(moves, key=lambda each: each.partition.topic):
        own = list(group)
        replicas = f"{min(len(it.partition.replicas) for it in own)} -> {min(len(it.target) for it in own)}"
        rows.append((topic, len(own), replicas, size_text(sum(each.copied_bytes for each in own))))
    return Table(("TOPIC", "MOVES", "REPLICAS", "TO COPY"), rows)


async def _run(
    invocation: Invocation, cluster: Cluster, growth: Growth, pace: Pace
) -> tuple[list[Move], Verdict]:
    from streamctl.commands.grow.running import grow_cluster, judge
    from streamctl.commands.grow.updates import of_contexts
    from streamctl.context_file import config_path, read_contexts

    contexts = read_contexts(config_path()).by_name.values()
    try:
        moves = await grow_cluster(cluster, growth, pace, stall_timeout_s=invocation.stall_timeout_s)
        verdict = await judge(cluster, growth.left_out, timeout_s=invocation.stall_timeout_s)
    except BaseException:
        note(HOW_TO_GO_ON)
        raise
    outdated = of_contexts(verdict.servers, contexts, config_path(), cluster.client.coordinators.bootstrap)
    return moves, replace(verdict, updates=[*verdict.updates, *outdated])


def _fields(growth: Growth, moves: Sequence[Move], verdict: Verdict | None) -> dict[str, object]:
    from streamctl.commands.grow.updates import bootstrap_of

    def remarks(found: Sequence[Remark]) -> list[dict[str, object]]:
        return [{"code": each.code, "text": each.text, "topics": list(each.topics)} for each in found]

    return {
        "added_coordinators": [{"id": number, "address": each} for number, each in growth.joining.items()],
        "moves": [each.fields() for each in replace(growth.proposal, moves=moves).planned_moves()],
        "can_lose_a_machine": not verdict.problems if verdict else None,
        "bootstrap": bootstrap_of(verdict.servers) if verdict else None,
        "problems": remarks(verdict.problems if verdict else ()),
        "updates": remarks(verdict.updates if verdict else ()),
    }


def _report(verdict: Verdict) -> None:
    if not verdict.problems:
        shares_host = any(each.code == "shared-host" for each in verdict.updates)
        note(
            f"Any one machine can now be lost{', but not a host that several share' if shares_host else ''}: "
            "the quorum keeps its majority, and the grown topics their min ISR."
        )
    note("Still to do:")
    for each in (*verdict.problems, *verdict.updates):
        note(f"- {each.text}")
    if verdict.problems:
        raise CommandError(
            f"the cluster cannot lose a machine yet. {verdict.problems[0].text}", ExitCode.UNHEALTHY
        )
