"""`streamctl transaction`: list transactions, find those that block consumers, and abort them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl import completion
from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import (
    Invocation,
    Seconds,
    cluster_options,
    dry_run_option,
    list_options,
    pass_invocation,
    yes_option,
)
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.admin.transactions import OpenTransaction
    from streamkeep_proto.v1.transactions_pb2 import TransactionInfo

_STATES = ("empty", "ongoing", "prepare-commit", "prepare-abort", "complete-commit", "complete-abort")

_Aborted = tuple[str | None, int, int]
"""Identifies an aborted transaction by its transactional id, producer id and producer epoch."""

_NEEDED = "Detecting hanging transactions needs describe access to the cluster and to __transaction_state."
_HIDDEN = f"Some transactions are open whose IDs may be hidden by ACLs. {_NEEDED}"


class _LongNamedCommand(click.Command):
    """A command whose usage line can wrap inside its long name on a narrow terminal, unlike click's."""

    def format_usage(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        program, _, path = ctx.command_path.partition(" ")
        formatter.write_usage(program, " ".join([path, *self.collect_usage_pieces(ctx)]))


@click.group(cls=NounGroup)
def transaction() -> None:
    """Show transactions, find those that block consumers, and abort them."""


@transaction.command("list", cls=WatchedCommand)
@click.option(
    "--state",
    "states",
    type=click.Choice(_STATES),
    metavar="STATE",
    multiple=True,
    help=f"Only in this state: {', '.join(_STATES)}.",
)
@watch_option
@list_options
@pass_invocation
def list_(invocation: Invocation, /, *, states: tuple[str, ...], watch_s: float | None) -> None:
    """List transactional ids with the state of their latest transaction."""
    from streamctl.reports.listings import warn_if_none_visible
    from streamctl.reports.transactions import state_text, transaction_fields, transactions_table

    async def find(cluster: Cluster) -> list[TransactionInfo]:
        listed = await cluster.admin.list_transactions()
        await warn_if_none_visible(cluster, listed, "Transactions")
        return listed

    def show(listed: list[TransactionInfo]) -> None:
        found = [each for each in listed if not states or state_text(each.record) in states]
        data, names = [transaction_fields(each) for each in found], [each.transactional_id for each in found]
        emit(invocation, data, transactions_table(found, _now_ms()), names=names)

    query_and_show(invocation, watch_s, find, show)


@transaction.command(cls=WatchedCommand)
@click.argument("name", metavar="ID", shell_complete=completion.transactional_ids)
@watch_option
@cluster_options
@pass_invocation
def describe(invocation: Invocation, /, *, name: str, watch_s: float | None) -> None:
    """Show the producer that owns a transactional id, and the partitions and groups that await its marker."""
    from streamctl.reports.transactions import details_table, transaction_fields, transactions_table

    def show(info: TransactionInfo) -> None:
        emit(
            invocation,
            transaction_fields(info),
            transactions_table([info], _now_ms()),
            details_table(info.record),
        )

    query_and_show(invocation, watch_s, lambda cluster: cluster.admin.describe_transaction(name), show)


@transaction.command("find-hanging", cls=_LongNamedCommand)
@click.argument("names", metavar="[TOPIC[:N]]...", nargs=-1, shell_complete=completion.partitions)
@click.option(
    "--older-than",
    "older_than_s",
    type=Seconds(min=0),
    metavar="SECONDS",
    default=10,
    show_default=True,
    help="Also show transactions that a broker is coordinating, if they have been open for this long.",
)
@cluster_options
@pass_invocation
def find_hanging(invocation: Invocation, /, *, names: tuple[str, ...], older_than_s: float) -> None:
    """Find open transactions that block read-committed consumers, in the named topics or in all.

    A transaction that is listed with a transactional ID ends when it times out, at the latest. If no ID is
    listed, no broker is coordinating the transaction, as can happen after an unclean election. It then stays
    open until you abort it.
    """
    from streamctl.connection import ask
    from streamctl.reports.transactions import open_fields, open_table

    all_open, now_ms = ask(invocation, lambda cluster: _find_open(cluster, names)), _now_ms()
    found = [
        each
        for each in all_open
        if each.transactional_id is None or now_ms - each.start_time_ms >= older_than_s * 1_000
    ]
    if found or invocation.is_data:
        emit(invocation, [open_fields(each) for each in found], open_table(found, now_ms))
    if any(each.transactional_id == "" for each in all_open):
        note(_HIDDEN)
    elif found:
        note("Abort one with `streamctl transaction abort ID`, or `abort --hanging TOPIC` if it has no ID.")
    elif all_open:
        note(
            "No hanging transactions. Newer ones are open: see `streamctl transaction list --state ongoing`."
        )
    else:
        note("No hanging transactions.")


@transaction.command()
@click.argument("name", metavar="[ID]", required=False, shell_complete=completion.transactional_ids)
@click.option(
    "--hanging",
    metavar="TOPIC[:PARTITION]",
    shell_complete=completion.partitions,
    help="Instead of an ID: abort the transactions there that no broker is coordinating.",
)
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def abort(
    invocation: Invocation, /, *, name: str | None, hanging: str | None, yes: bool, dry_run: bool
) -> None:
    """Abort an open transaction to unblock consumers. Asks for confirmation on a terminal.

    \b
    streamctl transaction abort billing-1
    streamctl transaction abort --hanging payments:3

    Its records and offsets are dropped. Its producer gets an error and can begin another.
    """
    if name is not None and hanging is None:
        aborted = _abort_by_id(invocation, name, yes=yes, dry_run=dry_run)
    elif hanging is not None and name is None:
        aborted = _abort_hanging(invocation, hanging, yes=yes, dry_run=dry_run)
    else:
        raise click.UsageError("give either a transactional id or --hanging")
    data = [
        dict(zip(("transactional_id", "producer_id", "producer_epoch"), each, strict=True))
        for each in aborted
    ]
    emit(invocation, data, Table(("ID", "PRODUCER", "EPOCH"), aborted))
    note(f"{'Would abort' if dry_run else 'Aborted'} {counted(len(aborted), 'transaction')}.")


def _abort_by_id(invocation: Invocation, name: str, *, yes: bool, dry_run: bool) -> list[_Aborted]:
    from streamctl.connection import ask
    from streamctl.reports.transactions import state_text

    info = ask(invocation, lambda cluster: cluster.admin.describe_transaction(name))
    state, ticket = state_text(info.record), info.record.ticket
    if state != "ongoing":
        raise CommandError(
            f"'{name}' has no transaction that can be aborted: its state is {state}", ExitCode.NOT_FOUND
        )
    if not dry_run:
        confirm_change(invocation, f"Abort transaction {ticket.number} of {name}?", yes=yes)
        if not ask(invocation, lambda cluster: cluster.admin.abort_transaction(info)):
            raise CommandError(
                f"transaction {ticket.number} of '{name}' has already ended", ExitCode.NOT_FOUND
            )
    return [(name, ticket.producer_id, ticket.producer_epoch)]


def _abort_hanging(invocation: Invocation, where: str, *, yes: bool, dry_run: bool) -> list[_Aborted]:
    from streamctl.connection import ask
    from streamkeep.errors import AuthorizationFailedError

    all_open = ask(invocation, lambda cluster: _find_open(cluster, (where,)))
    found = [each for each in all_open if each.transactional_id is None]
    if any(each.transactional_id == "" for each in all_open):
        raise AuthorizationFailedError(
            "cannot tell which transaction is hanging, because ACLs may hide the IDs of the open "
            f"transactions in {where}",
            advice=_NEEDED,
        )
    if not found:
        raise CommandError(
            f"{where} has no hanging transaction to abort: a transaction is hanging only if it has no "
            "known transactional ID",
            ExitCode.NOT_FOUND,
        )
    aborted: list[_Aborted] = list(
        dict.fromkeys((None, each.producer_id, each.producer_epoch) for each in found)
    )

    async def work(cluster: Cluster) -> None:
        for each in found:
            await cluster.admin.abort_hanging_transaction(each)

    if not dry_run:
        confirm_change(invocation, f"Abort {counted(len(aborted), 'transaction')} in {where}?", yes=yes)
        ask(invocation, work)
    return aborted


async def _find_open(cluster: Cluster, names: tuple[str, ...]) -> list[OpenTransaction]:
    """Return the open transactions in the named partitions.

    If none are named, all partitions that have a leader are searched. Offline partitions are skipped with a
    warning, so that they do not make the whole search fail.
    """
    from streamctl.selection.partition_offsets import named_partitions

    if names:
        return await cluster.admin.list_open_transactions(await named_partitions(cluster, names))
    topics = await cluster.admin.describe_topics()
    leaders = {(topic.name, each.partition): each.leader for topic in topics for each in topic.partitions}
    led = [each for each, leader in leaders.items() if leader]
    if len(led) < len(leaders):
        note(f"Skipped {counted(len(leaders) - len(led), 'partition')} without a leader.")
    return await cluster.admin.list_open_transactions(led)


def _now_ms() -> int:
    from streamkeep_common.seams.real.clock import RealClock

    return RealClock().now_ms()
