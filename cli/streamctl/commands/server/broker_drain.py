"""`streamctl broker drain|undrain|decommission`: empty a broker and remove it from the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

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


@click.command()
@broker_argument
@_wait
@dry_run_option
@cluster_options
@pass_invocation
def drain(invocation: Invocation, /, *, number: int, wait: bool, dry_run: bool) -> None:
    """Move all replicas off a broker, and assign it no new ones until `undrain`.

    \b
    streamctl broker drain 3 --dry-run     what would be copied, and how much
    streamctl broker drain 3
    """
    from streamctl.connection import ask

    async def work(cluster: Cluster) -> None:
        if dry_run:
            await _plan(invocation, cluster, number)
        else:
            await _drain(invocation, cluster, number, wait=wait)

    ask(invocation, work)


async def _plan(invocation: Invocation, cluster: Cluster, number: int) -> None:
    from streamctl.commands.partition.planned import check_plan, show_plan, warn_if_truncated
    from streamctl.commands.server.draining import draining_plan, find_broker
    from streamkeep_common.limits import MAX_MOVES_PER_REQUEST

    broker = await find_broker(cluster, number)
    moves = await draining_plan(cluster, number)
    show_plan(invocation, moves, is_dry=True)
    warn_if_truncated(moves)
    if len(moves) < min(broker.replicas, MAX_MOVES_PER_REQUEST):
        note(f"Broker {number} has {counted(broker.replicas, 'replica')}; the rest are already being moved.")
    check_plan(moves, only_final=True)


async def _drain(invocation: Invocation, cluster: Cluster, number: int, *, wait: bool) -> None:
    from streamctl.commands.partition.planned import check_plan, plan_summary, warn_if_truncated
    from streamctl.commands.server.draining import begin_draining, draining_plan, find_broker, until_drained

    await find_broker(cluster, number)
    moves = await draining_plan(cluster, number)
    check_plan(moves, only_final=True)
    await cluster.admin.drain_broker(number)
    note(f"Broker {number} gets no new replicas.")
    if not wait:
        moves = await begin_draining(cluster, number)
    if invocation.is_data:
        emit(invocation, [move.fields() for move in moves])
    note(plan_summary(moves, is_dry=False))
    if not wait:
        check_plan(moves)  # without --wait, failed moves are not retried
        return
    warn_if_truncated(moves)
    await until_drained(cluster, number, stall_timeout_s=invocation.stall_timeout_s)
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
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def decommission(invocation: Invocation, /, *, number: int, yes: bool, dry_run: bool) -> None:
    """Remove a broker permanently: drain it, wait for it to stop, and unregister it.

    Stop the broker's process when the command reports that it is empty. If the command is interrupted, run it
    again to resume.
    """
    from streamctl.connection import ask

    async def work(cluster: Cluster) -> None:
        if dry_run:
            await _plan(invocation, cluster, number)
            return
        await _drain(invocation, cluster, number, wait=True)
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
