"""`streamctl broker take-back` and `cluster set-aside`: an operator's say on setting brokers aside."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.completion import brokers as complete_broker
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation
from streamctl.reports.set_aside import mark_fields, mark_text
from streamctl.selection.partitions import MAX_ID
from streamctl.text import brokers_text
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterResponse


@click.command("take-back")
@click.argument(
    "numbers",
    type=click.IntRange(1, MAX_ID),
    metavar="ID...",
    nargs=-1,
    required=True,
    shell_complete=complete_broker,
)
@dry_run_option
@cluster_options
@pass_invocation
def take_back(invocation: Invocation, /, *, numbers: tuple[int, ...], dry_run: bool) -> None:
    """Take back brokers that are set aside, without waiting for them to return by themselves.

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

    It is on from feature level 19. Switching it off takes all brokers back and stops the probes, so one sick
    machine can stop writes. Neither needs a restart.
    """
    from streamctl.connection import ask
    from streamkeep_common.image.features import SET_ASIDE_FEATURE_LEVEL

    async def work(cluster: Cluster) -> tuple[list[int], DescribeClusterResponse]:
        if switch is None:
            return [], await cluster.admin.describe_cluster()
        answer = await cluster.admin.alter_set_aside(enabled=switch == "on", validate_only=dry_run)
        return list(answer.taken_back), await cluster.admin.describe_cluster()

    taken_back, found = ask(invocation, work)
    is_supported = found.feature_level >= SET_ASIDE_FEATURE_LEVEL
    is_on = switch == "on" if switch else is_supported and not found.set_aside_disabled
    marked = [
        each for each in found.brokers if each.HasField("set_aside") and each.broker_id not in taken_back
    ]
    if invocation.is_data:
        emit(invocation, {"enabled": is_on, "brokers": [*map(mark_fields, marked)], "taken_back": taken_back})
    elif switch is None:
        click.echo("on" if is_on else "off")
    if switch is not None:
        note(f"Setting brokers aside {'would be' if dry_run else 'is'} switched {switch}.")
    if not is_supported:
        note(f"This needs feature level {SET_ASIDE_FEATURE_LEVEL}; run `streamctl cluster upgrade`.")
    for each in marked:
        note(f"Broker {each.broker_id} is {mark_text(each)}.")
    _note_taken_back(taken_back, is_dry=dry_run)


def _note_taken_back(numbers: list[int], *, is_dry: bool) -> None:
    if numbers:
        note(f"{'Would take' if is_dry else 'Took'} back {brokers_text(numbers)}.")
