"""`streamctl broker set-aside`, `broker take-back` and `cluster set-aside`: the operator's say."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.completion import brokers as complete_broker
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation
from streamctl.reports.set_aside import mark_fields, mark_text
from streamctl.selection.partitions import MAX_ID
from streamctl.text import brokers_text, counted
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterResponse


_brokers_argument = click.argument(
    "numbers",
    type=click.IntRange(1, MAX_ID),
    metavar="ID...",
    nargs=-1,
    required=True,
    shell_complete=complete_broker,
)


@click.command("set-aside")
@_brokers_argument
@dry_run_option
@cluster_options
@pass_invocation
def set_brokers_aside(invocation: Invocation, /, *, numbers: tuple[int, ...], dry_run: bool) -> None:
    """Set brokers aside until `broker take-back`: they keep replicating, but others serve the clients.

    Use this for a fault that the servers do not notice, as when only clients cannot reach a broker. The other
    shards of its machine go too. Most machines must stay in service, and no partition falls below its minimum
    of in-sync replicas.
    """
    from streamctl.connection import ask

    answer = ask(invocation, lambda it: it.admin.alter_set_aside(set_aside=numbers, validate_only=dry_run))
    if invocation.is_data:
        emit(invocation, {"set_aside": list(answer.set_aside), "still_led": answer.still_led})
    brokers, undo = brokers_text(list(answer.set_aside)), " ".join(map(str, numbers))
    note(f"{'Would set' if dry_run else 'Set'} aside {brokers}, until `streamctl broker take-back {undo}`.")
    if answer.still_led:
        note(
            f"The leadership of {counted(answer.still_led, 'partition')} stays there, because too few other "
            "replicas exist or are in sync. `streamctl broker drain` moves the replicas themselves."
        )


@click.command("take-back")
@_brokers_argument
@dry_run_option
@cluster_options
@pass_invocation
def take_back(invocation: Invocation, /, *, numbers: tuple[int, ...], dry_run: bool) -> None:
    """Take back brokers that were set aside by hand, or that have not returned by themselves yet.

    The other shards of their machines return too. A machine that is still sick is set aside again, and until
    then writes may pause.
    """
    from streamctl.connection import ask

    answer = ask(invocation, lambda it: it.admin.alter_set_aside(take_back=numbers, validate_only=dry_run))
    if invocation.is_data:
        emit(invocation, {"taken_back": list(answer.taken_back)})
    _note_taken_back(list(answer.taken_back), is_dry=dry_run)
    if others := sorted(set(numbers) - set(answer.taken_back)):
        note(f"Not set aside: {brokers_text(others)}.")


@click.command("set-aside")
@click.argument("switch", type=click.Choice(["on", "off"]), required=False)
@dry_run_option
@cluster_options
@pass_invocation
def set_aside(invocation: Invocation, /, *, switch: str | None, dry_run: bool) -> None:
    """Show whether brokers with a broken link or a degraded disk get set aside, or switch that on or off.

    It is on by default. Switching it off takes all brokers back and stops the probes, so one sick
    machine can stop writes. Neither needs a restart.
    """
    from streamctl.connection import ask

    async def work(cluster: Cluster) -> tuple[list[int], DescribeClusterResponse]:
        if switch is None:
            return [], await cluster.admin.describe_cluster()
        answer = await cluster.admin.alter_set_aside(enabled=switch == "on", validate_only=dry_run)
        return list(answer.taken_back), await cluster.admin.describe_cluster()

    taken_back, found = ask(invocation, work)
    is_on = switch == "on" if switch else not found.set_aside_disabled
    marked = [
        each for each in found.brokers if each.HasField("set_aside") and each.broker_id not in taken_back
    ]
    if invocation.is_data:
        emit(invocation, {"enabled": is_on, "brokers": [*map(mark_fields, marked)], "taken_back": taken_back})
    elif switch is None:
        click.echo("on" if is_on else "off")
    if switch is not None:
        note(f"Setting brokers aside {'would be' if dry_run else 'is'} switched {switch}.")
    for each in marked:
        note(f"Broker {each.broker_id} is {mark_text(each)}.")
    _note_taken_back(taken_back, is_dry=dry_run)


def _note_taken_back(numbers: list[int], *, is_dry: bool) -> None:
    if numbers:
        note(f"{'Would take' if is_dry else 'Took'} back {brokers_text(numbers)}.")
