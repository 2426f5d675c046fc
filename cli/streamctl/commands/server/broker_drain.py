"""`streamctl broker drain|undrain|decommission`: empty a broker and remove it from the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.commands.partition.pace import (
    FEW_AT_ONCE,
    MOST_AT_ONCE,
    Pace,
    at_once_option,
    total_rate_option,
)
from streamctl.commands.server.broker_show import broker_argument
from streamctl.contexts.danger import confirm_change
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation, yes_option
from streamctl.text import counted
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster

_wait = click.option(
    "--wait/--no-wait",
    default=True,
    show_default=True,
    help="Wait until the broker is empty; fail after --timeout (30 s) without progress.",
)


_at_once = at_once_option(f"{MOST_AT_ONCE}, or {FEW_AT_ONCE} with a rate")


@click.command()
@broker_argument
@_wait
@_at_once
@total_rate_option("none")
@dry_run_option
@cluster_options
@pass_invocation
def drain(
    invocation: Invocation,
    /,
    *,
    number: int,
    wait: bool,
    at_once: int | None,
    rate_bytes: int | None,
    dry_run: bool,
) -> None:
    """Move all replicas off a broker, and assign it no new ones until `undrain`.

    It changes nothing if the other brokers have no room. After Ctrl-C, run it again to resume, with another
    --rate if you like.

    \b
    streamctl broker drain 3 --dry-run     what would be copied, and how much
    streamctl broker drain 3 --rate 20MiB
    """
    from streamctl.connection import ask

    if at_once and not wait:
        raise click.UsageError("--no-wait starts all moves at once, so it cannot be used with --at-once")
    pace = _pace(at_once, rate_bytes)
    ask(invocation, lambda cluster: _drain(invocation, cluster, number, pace, wait=wait, dry_run=dry_run))


def _pace(at_once: int | None, rate_bytes: int | None) -> Pace:
    """Moves share a rate equally, so with many of them at once, the last large ones would crawl."""
    return Pace(
        at_once or (FEW_AT_ONCE if rate_bytes else MOST_AT_ONCE), rate_bytes or 0, rate_bytes is not None
    )


async def _drain(
    invocation: Invocation, cluster: Cluster, number: int, pace: Pace, *, wait: bool, dry_run: bool
) -> None:
    from streamctl.commands.partition.planned import check_plan, plan_summary, show_plan
    from streamctl.commands.rebalance.proposal import propose
    from streamctl.commands.rebalance.running import start_all
    from streamctl.commands.server.draining import find_broker, start_hidden_moves, until_drained

    await find_broker(cluster, number)
    proposal = await propose(cluster, draining=number)
    moves = proposal.planned_moves()
    if dry_run:
        show_plan(invocation, moves, is_dry=True)
    for warning in proposal.warnings():
        note(warning)
    if proposal.begun:
        note(f"Already being moved: {counted(len(proposal.begun), 'partition')}.")
    proposal.check(pace.at_once if wait else len(proposal.partitions))
    if dry_run:
        return
    await cluster.admin.drain_broker(number)
    note(f"Broker {number} gets no new replicas.")
    if not wait:
        moves = await start_all(cluster, proposal, pace)
        await start_hidden_moves(cluster, number, proposal)
    if invocation.is_data:
        emit(invocation, [move.fields() for move in moves])
    note(plan_summary(moves, is_dry=False))
    if not wait:
        check_plan(moves)  # without --wait, failed moves are not retried
        return
    await until_drained(cluster, number, proposal, pace, stall_timeout_s=invocation.stall_timeout_s)
    note(f"Broker {number} is empty.")


@click.command()
@broker_argument
@dry_run_option
@cluster_options
@pass_invocation
def undrain(invocation: Invocation, /, *, number: int, dry_run: bool) -> None:
    """Allow new replicas on a broker again. Moves in progress continue; `partition cancel` stops them."""
    from streamctl.commands.server.draining import find_broker
    from streamctl.connection import ask

    async def work(cluster: Cluster) -> None:
        await find_broker(cluster, number)
        await cluster.admin.drain_broker(number, draining=False, validate_only=dry_run)

    ask(invocation, work)
    note(f"Broker {number} {'would get' if dry_run else 'gets'} new replicas again.")


@click.command()
@broker_argument
@_at_once
@total_rate_option("none")
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def decommission(
    invocation: Invocation,
    /,
    *,
    number: int,
    at_once: int | None,
    rate_bytes: int | None,
    yes: bool,
    dry_run: bool,
) -> None:
    """Remove a broker permanently: drain it, wait for it to stop, and unregister it.

    Stop the broker's process when the command reports that it is empty. If the command is interrupted, run it
    again to resume.
    """
    from streamctl.connection import ask

    async def work(cluster: Cluster) -> None:
        await _drain(invocation, cluster, number, _pace(at_once, rate_bytes), wait=True, dry_run=dry_run)
        if not dry_run:
            await _unregister(invocation, cluster, number)

    if not dry_run:
        confirm_change(invocation, f"Drain broker {number} and remove it from the cluster?", yes=yes)
    ask(invocation, work)


async def _unregister(invocation: Invocation, cluster: Cluster, number: int) -> None:
    from streamctl.commands.server.draining import find_broker, until_fenced

    if not (await find_broker(cluster, number)).fenced:
        note(f"Stop broker {number} now; it will be removed as soon as it has stopped.")
        await until_fenced(cluster, number, timeout_s=invocation.stall_timeout_s)
    await cluster.admin.remove_broker(number)
    note(f"Broker {number} has been removed from the cluster.")


COMMANDS = (drain, undrain, decommission)
