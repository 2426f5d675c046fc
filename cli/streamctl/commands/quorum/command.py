"""`streamctl quorum`: show and change the coordinators that replicate the metadata."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation, yes_option
from streamctl.selection.partitions import MAX_ID
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse

_id = click.argument("number", type=click.IntRange(1, MAX_ID), metavar="ID")


def parse_members(texts: tuple[str, ...]) -> list[tuple[int, str]]:
    """Parse arguments of the form ID@HOST:PORT. Raises UsageError."""
    from streamkeep_common.settings.types import MemberList

    try:
        members = MemberList().parse(",".join(texts))
    except ValueError:
        members = ()
    if len(members) != len(texts) or not all(address for _, address in members):
        raise click.UsageError("specify 1 to 7 coordinators as ID@HOST:PORT, each with a distinct id")
    return list(members)


@click.group(cls=NounGroup)
def quorum() -> None:
    """Show and change the quorum of coordinators."""


@quorum.command(cls=WatchedCommand)
@watch_option
@cluster_options
@pass_invocation
def status(invocation: Invocation, /, *, watch_s: float | None) -> None:
    """Show the active coordinator and the replication progress of each member.

    Any live coordinator can answer. Without a quorum, it shows its own view and warns that it may be stale.
    """
    query_and_show(
        invocation, watch_s, lambda cluster: cluster.quorum(), lambda found: _show(invocation, found)
    )


def _show(invocation: Invocation, found: DescribeQuorumResponse) -> None:
    from streamctl.reports.quorum import members_table, quorum_fields, quorum_table, stale_warning

    emit(invocation, quorum_fields(found), quorum_table(found), members_table(found.members))
    if found.stale:
        note(stale_warning(found))


@quorum.command()
@_id
@click.argument("address", metavar="HOST:PORT")
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until it is a voter.")
@cluster_options
@pass_invocation
def add(invocation: Invocation, /, *, number: int, address: str, wait: bool) -> None:
    """Add a coordinator that is running with an empty data directory to the quorum.

    It joins as a learner and becomes a voter once it has caught up. The command gives up after --timeout (30
    s) without progress, but the learner remains in the quorum.
    """
    from streamctl.cluster import Cluster
    from streamctl.commands.quorum.membership import add_member, wait_until_voter
    from streamctl.connection import ask
    from streamkeep_common.settings.types import Address

    try:
        Address().parse(address)
    except ValueError:
        raise click.UsageError(f"{address!r} is not HOST:PORT") from None

    async def work(cluster: Cluster) -> DescribeQuorumResponse:
        await add_member(cluster, number, address)
        note(f"Coordinator {number} at {address} has joined as a learner.")
        if wait:
            return await wait_until_voter(cluster, number, stall_timeout_s=invocation.stall_timeout_s)
        return await cluster.quorum()

    found = ask(invocation, work)
    if wait:
        note(f"Coordinator {number} has caught up and is now a voter.")
    if invocation.is_data:
        _show(invocation, found)


@quorum.command()
@_id
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def remove(invocation: Invocation, /, *, number: int, yes: bool, dry_run: bool) -> None:
    """Remove a coordinator from the quorum permanently. Asks for confirmation on a terminal.

    The coordinator does not have to be running. If it is, it reports its removal and stops serving requests.
    JSON and YAML output show the quorum afterwards, which --dry-run leaves unchanged.
    """
    from streamctl.commands.quorum.membership import describe_removal, remove_member
    from streamctl.connection import ask

    def describe() -> str:
        return describe_removal(ask(invocation, lambda cluster: cluster.quorum()), number)

    consequence = describe()
    if dry_run:
        note(f"Would remove {consequence}.")
    else:
        confirm_change(
            invocation, f"Remove {consequence}?", yes=yes, shows=lambda: {"the quorum": describe()}
        )
        ask(invocation, lambda cluster: remove_member(cluster, number))
        note(f"Removed {consequence}.")
    if invocation.is_data:
        _show(invocation, ask(invocation, lambda cluster: cluster.quorum()))


@quorum.command()
@click.argument("number", type=click.IntRange(1, MAX_ID), metavar="[ID]", required=False)
@cluster_options
@pass_invocation
def transfer(invocation: Invocation, /, *, number: int | None) -> None:
    """Transfer leadership to the voter ID, or to the most up-to-date voter."""
    from streamctl.connection import ask

    changed = ask(invocation, lambda cluster: cluster.admin.transfer_leadership(number or 0))
    active = f"Coordinator {changed.active_id}" if changed.active_id else "No coordinator"
    if number not in (None, changed.active_id):
        raise CommandError(
            f"{active} is active as the quorum's leader; the transfer to {number} did not succeed, so "
            "try again",
            ExitCode.UNAVAILABLE,
        )
    note(f"{active} is active.")
    if invocation.is_data:
        _show(invocation, ask(invocation, lambda cluster: cluster.quorum()))
