"""`streamctl group`: describe consumer groups, explain their lag, reset their offsets and delete them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

import click

from streamctl.completion import groups as complete_group
from streamctl.completion import partitions as complete_partition
from streamctl.contexts.danger import confirm_change
from streamctl.invocation import (
    Invocation,
    cluster_options,
    dry_run_option,
    list_options,
    pass_invocation,
    yes_option,
)
from streamctl.reports.table import Cell, Table
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.ui.positions import parse_position
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.reports.group_resets import Target
    from streamctl.reports.groups import GroupView
    from streamkeep.admin.outcomes import Outcomes
    from streamkeep_proto.v1.groups_pb2 import GroupListing, GroupOutcome

name_argument = click.argument("name", metavar="GROUP", shell_complete=complete_group)

_RESET_OPTIONS = "--to-earliest, --to-latest, --to-offset, --to-datetime, --shift-by or --by-duration"


@click.group(cls=NounGroup)
def group() -> None:
    """Show consumer groups and their lag; reset and delete them."""


@group.command("list", cls=WatchedCommand)
@watch_option
@list_options
@pass_invocation
def list_(invocation: Invocation, /, *, watch_s: float | None) -> None:
    """List groups with their states. Those of Kafka's clients may have a `classic` or `share` type."""

    async def find(cluster: Cluster) -> list[GroupListing]:
        from streamctl.reports.groups import list_groups

        return await list_groups(cluster)

    def show(found: list[GroupListing]) -> None:
        from streamctl.reports.groups import state_text, type_text

        data: list[dict[str, Cell]] = [
            {
                "group": each.group,
                "state": state_text(each.state),
                "members": each.members,
                "type": type_text(each.protocol_type, is_classic=each.is_classic),
            }
            for each in found
        ]
        table = Table(("GROUP", "STATE", "MEMBERS", "TYPE"), [tuple(each.values()) for each in data])
        emit(invocation, data, table, names=[each.group for each in found])

    query_and_show(invocation, watch_s, find, show)


@group.command(cls=WatchedCommand)
@name_argument
@watch_option
@cluster_options
@pass_invocation
def describe(invocation: Invocation, /, *, name: str, watch_s: float | None) -> None:
    """Show a group's assignor, its members, and its lag in each partition.

    For a share group, also show its queues and configs.
    """
    from streamctl.reports.groups import detail_tables, group_fields, group_table
    from streamkeep_common.seams.real.clock import RealClock

    def show(view: GroupView) -> None:
        emit(invocation, group_fields(view), group_table(view), *detail_tables(view, RealClock().now_ms()))

    query_and_show(invocation, watch_s, _describer(invocation, name), show)


def _logs_in(invocation: Invocation) -> bool:
    """Return whether the user has an identity. Others are spared the requests that look for hidden topics."""
    from streamctl.contexts.security import security_of

    security = security_of(invocation)
    return security.tls is not None or security.credentials is not None


def _describer(invocation: Invocation, name: str) -> Callable[[Cluster], Awaitable[GroupView]]:
    """Return a query for the group. With --watch, only its first call asks whether topics may be hidden."""
    from streamctl.reports.groups import describe_group, warn_of_partial_lag

    must_ask = _logs_in(invocation)

    async def query(cluster: Cluster) -> GroupView:
        nonlocal must_ask
        view = await describe_group(cluster, name)
        if must_ask:
            await warn_of_partial_lag(cluster, view)
            must_ask = False
        return view

    return query


@group.command(cls=WatchedCommand)
@name_argument
@watch_option
@cluster_options
@pass_invocation
def members(invocation: Invocation, /, *, name: str, watch_s: float | None) -> None:
    """List the members of a group, with their partitions and current processing time."""
    from streamctl.reports.groups import describe_group, member_fields, members_table

    def show(view: GroupView) -> None:
        found = view.info.members
        emit(invocation, [member_fields(each) for each in found], members_table(found))

    query_and_show(invocation, watch_s, lambda cluster: describe_group(cluster, name), show)


@group.command(cls=WatchedCommand)
@name_argument
@watch_option
@cluster_options
@pass_invocation
def lag(invocation: Invocation, /, *, name: str, watch_s: float | None) -> None:
    """Show a group's lag: how many records it has yet to read in each partition.

    \b
    streamctl group lag delays
    streamctl group lag delays --watch      also show rates and the time to catch up

    COMMITTED is the offset at which the group resumes after a restart, and END is the offset of the next
    record to be written. In a partition without a committed offset, every record counts as lag. For a share
    group, COMMITTED is the lowest unfinished offset, and LAG counts only the unfinished records.
    """
    from streamctl.reports.group_rates import rates_between, rates_fields, total_rates, with_rates
    from streamctl.reports.groups import lag_table
    from streamkeep_common.seams.real.clock import RealClock

    clock = RealClock()
    last: list[tuple[float, GroupView]] = []

    def show(view: GroupView) -> None:
        now_s = clock.monotonic()
        if watch_s is None:
            emit(invocation, view.fields(), lag_table(view))
            return
        rates = rates_between(last[0][1], view, now_s - last[0][0]) if last else {}
        last[:] = [(now_s, view)]
        data = {**view.fields(), **rates_fields(total_rates(rates) if rates else None)}
        emit(invocation, data, with_rates(lag_table(view), view, rates))

    query_and_show(invocation, watch_s, _describer(invocation, name), show)


@group.command()
@name_argument
@cluster_options
@pass_invocation
def explain(invocation: Invocation, /, *, name: str) -> None:
    """Explain why a group is stuck or slow.

    It checks for missing or unresponsive members, members that have stopped processing, revoked partitions
    that have not been released, members that hold up a classic group's rebalance, partitions without a
    leader, members without partitions, records that were deleted before the group read them, topics that do
    not exist, and open transactions that hold back the last stable offset.
    """
    from streamctl.connection import ask
    from streamctl.reports.group_diagnosis import Diagnosis, diagnose_group
    from streamctl.reports.groups import warn_of_partial_lag
    from streamctl.reports.problems import problems_table

    async def diagnose(cluster: Cluster) -> Diagnosis:
        found = await diagnose_group(cluster, name)
        if _logs_in(invocation):
            await warn_of_partial_lag(cluster, found.group)
        return found

    diagnosis = ask(invocation, diagnose)
    if diagnosis.causes or invocation.is_data:
        emit(invocation, diagnosis.fields(), problems_table(diagnosis.causes))
    note(diagnosis.summary())


@group.command()
@name_argument
@click.argument(
    "names", metavar="[TOPIC|PATTERN|TOPIC:PARTITION]...", nargs=-1, shell_complete=complete_partition
)
@click.option("--to-earliest", is_flag=True, help="Reset to the earliest available offset.")
@click.option("--to-latest", is_flag=True, help="Reset to the end, so that only new records are read.")
@click.option("--to-offset", type=click.IntRange(min=0), metavar="N", help="Reset to this offset.")
@click.option(
    "--to-datetime",
    metavar="TIME",
    help="Reset to this time: 2013-01-31, 2013-01-31T08:00:00Z, or ms since 1970.",
)
@click.option(
    "--shift-by", type=int, metavar="N", help="Move forward by N offsets, or back if N is negative."
)
@click.option("--by-duration", metavar="DURATION", help="Reset to this long ago: 90s, 1h30m, 2d.")
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def reset(
    invocation: Invocation,
    /,
    *,
    name: str,
    names: tuple[str, ...],
    yes: bool,
    dry_run: bool,
    **target_options: Any,
) -> None:
    """Reset a group's offsets in the named partitions, or in all for which it has committed offsets.

    \b
    streamctl group reset delays --to-earliest --dry-run     preview
    streamctl group reset delays flights --by-duration 2h
    streamctl group reset delays flights:0 --to-offset 1000

    The group must be empty, so stop its members first. An offset that is out of range is replaced by the
    nearest valid offset. If the group does not exist, it is created with these offsets.

    A queue repeats its finished jobs from the new offsets on. It drops the unfinished ones before them only
    if it moves forward, as with --to-latest. The command counts both first. `--shift-by 0` leaves a queue's
    valid offsets and jobs alone.
    """
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import group_facts
    from streamctl.reports.group_resets import (
        apply_resets,
        plan_resets,
        reset_warning,
        resets_table,
    )

    target = _reset_target(**target_options)
    planned = ask(invocation, lambda cluster: plan_resets(cluster, name, names, target))
    if warning := ask(invocation, lambda cluster: reset_warning(cluster, name, planned)):
        note(warning)
    what = f"{counted(len(planned), 'partition')} of group '{name}'"
    if not dry_run:
        shows = asking(invocation, group_facts, [name], {each.topic_partition.topic for each in planned})
        confirm_change(invocation, f"Reset {what}?", yes=yes, shows=shows)
        ask(invocation, lambda cluster: apply_resets(cluster, name, planned))
    emit(invocation, [each.fields() for each in planned], resets_table(planned))
    note(f"{'Would reset' if dry_run else 'Reset'} {what}.")


def _reset_target(
    *,
    to_earliest: bool,
    to_latest: bool,
    to_offset: int | None,
    to_datetime: str | None,
    shift_by: int | None,
    by_duration: str | None,
) -> Target:
    """Return the reset target. Raises UsageError unless exactly one target option was given."""
    from streamctl.reports.group_resets import Target

    positions = {
        "--to-earliest": "start" if to_earliest else None,
        "--to-latest": "end" if to_latest else None,
        "--to-offset": None if to_offset is None else str(to_offset),
        "--to-datetime": None if to_datetime is None else f"@{to_datetime.removeprefix('@')}",
        "--by-duration": None if by_duration is None else f"@-{by_duration}",
    }
    given = {option: text for option, text in positions.items() if text is not None}
    if len(given) + (shift_by is not None) != 1:
        raise click.UsageError(f"specify exactly one of {_RESET_OPTIONS}")
    if shift_by is not None:
        return Target(None, shift_by)
    ((option, text),) = given.items()
    return Target(parse_position(text, option, discards=True))


@group.command()
@click.argument("names", metavar="GROUP...", nargs=-1, required=True, shell_complete=complete_group)
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def delete(invocation: Invocation, /, *, names: tuple[str, ...], yes: bool, dry_run: bool) -> None:
    """Delete empty groups and their committed offsets. Asks for confirmation on a terminal."""
    from streamctl.connection import ask, asking
    from streamctl.errors import check_outcomes
    from streamctl.reports.affected_jobs import group_deletion_warnings
    from streamctl.reports.facts import group_facts

    def work(*, validate_only: bool) -> Outcomes[str, GroupOutcome]:
        return ask(
            invocation, lambda cluster: cluster.admin.delete_groups(names, validate_only=validate_only)
        )

    check_outcomes(work(validate_only=True), "groups cannot be deleted")
    for warning in ask(invocation, lambda cluster: group_deletion_warnings(cluster, names)):
        note(warning)
    if not dry_run:
        shows = asking(invocation, group_facts, names)
        confirm_change(
            invocation, f"Delete {', '.join(names)} and all committed offsets?", yes=yes, shows=shows
        )
        check_outcomes(work(validate_only=False), "groups were not deleted")
    emit(invocation, list(names), Table(("GROUP",), [(name,) for name in names]))
    note(f"{'Would delete' if dry_run else 'Deleted'} {counted(len(names), 'group')}.")


@group.command("delete-offsets")
@name_argument
@click.argument(
    "names",
    metavar="TOPIC|PATTERN|TOPIC:PARTITION...",
    nargs=-1,
    required=True,
    shell_complete=complete_partition,
)
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def delete_offsets(
    invocation: Invocation, /, *, name: str, names: tuple[str, ...], yes: bool, dry_run: bool
) -> None:
    """Delete a group's committed offsets in the named partitions, so that they no longer count as its lag.

    \b
    streamctl group delete-offsets delays old-flights
    streamctl group delete-offsets delays flights:0 --dry-run

    The group may have members, but none of them may subscribe to these topics.
    """
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import group_facts
    from streamctl.reports.group_resets import plan_deletion

    planned = ask(invocation, lambda cluster: plan_deletion(cluster, name, names))
    what = f"{counted(len(planned), 'committed offset')} of group '{name}'"
    if planned and not dry_run:
        shows = asking(invocation, group_facts, [name], {each.topic for each in planned})
        confirm_change(invocation, f"Delete {what}?", yes=yes, shows=shows)
        ask(invocation, lambda cluster: cluster.admin.delete_group_offsets(name, planned))
    rows = [(*each, offset) for each, offset in planned.items()]
    data = [dict(zip(("topic", "partition", "committed"), row, strict=True)) for row in rows]
    if rows or invocation.is_data:
        emit(invocation, data, Table(("TOPIC", "PARTITION", "COMMITTED"), rows))
    note(f"{'Would delete' if dry_run else 'Deleted'} {what}.")
