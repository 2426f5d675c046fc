"""The console's page for viewing and aborting open transactions, which block read-committed consumers."""

from __future__ import annotations

from streamctl.console.listing import Shown, url
from streamctl.console.previews import shown_field
from streamctl.console.routing import Done, Section, Values
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, ExitCode
from streamctl.previews import Facts
from streamctl.reports.listings import warn_if_none_visible
from streamctl.reports.transactions import open_table, state_text, transactions_table
from streamkeep.admin.transactions import OpenTransaction
from streamkeep.errors import AuthorizationFailedError
from streamkeep_proto.v1.transactions_pb2 import TransactionInfo

section = Section("Transactions", "/transactions", "M4 8h15l-4-4M20 16H5l4 4")


@section.page("/transactions", "transactions.html")
async def transactions(visit: Visit) -> Values:
    listed, now_ms = await visit.cluster.admin.list_transactions(), round(visit.now_s * 1_000)
    ongoing = sorted((each for each in listed if _is_open(each)), key=lambda each: each.record.started_ms)
    holding = sorted(await _holding(visit), key=lambda each: each.start_time_ms)
    await warn_if_none_visible(visit.cluster, ongoing, "Transactions")
    table, held = transactions_table(ongoing, now_ms), open_table(holding, now_ms)
    buttons = [_abort_button(each) for each in ongoing]
    held_buttons = [
        _abort_hanging_button(each) if each.transactional_id is None else None for each in holding
    ]
    return {
        "oldest_s": max(0, now_ms - ongoing[0].record.started_ms) / 1_000 if ongoing else 0,
        "hanging": sum(each.transactional_id is None for each in holding),
        "open": visit.listing(visit.with_buttons(table, buttons), "open"),
        "held": visit.listing(visit.with_buttons(held, held_buttons), "held"),
        "others": visit.listing(
            transactions_table([each for each in listed if not _is_open(each)], now_ms), "others"
        ),
    }


@section.action("/transactions/abort", shows=None)
async def abort(visit: Visit) -> Done:
    """Abort the transaction that the user saw on the page. A later one of the same producer is left alone."""
    name, admin = visit.required("id"), visit.cluster.admin
    info = await admin.describe_transaction(name)
    is_same = _is_open(info) and _identity(info) == visit.required("transaction")
    if not is_same or not await admin.abort_transaction(info):
        raise CommandError(f"that transaction of '{name}' has already ended", ExitCode.NOT_FOUND)
    return Done(f"Aborted the transaction of {name}.", section.path)


async def _hanging_facts(visit: Visit) -> Facts:
    return _facts_of(await _hanging(visit))


@section.action("/transactions/abort-hanging", shows=_hanging_facts)
async def abort_hanging(visit: Visit) -> Done:
    found = await _hanging(visit)
    await visit.cluster.admin.abort_hanging_transaction(found)
    return Done(f"Aborted the hanging transaction of producer {found.producer_id}.", section.path)


async def _hanging(visit: Visit) -> OpenTransaction:
    partition, offset = visit.required_number("partition"), visit.required_number("offset")
    for each in await visit.cluster.admin.list_open_transactions([(visit.topic, partition)]):
        if each.first_offset == offset:
            return each
    raise CommandError("that transaction has already ended", ExitCode.NOT_FOUND)


def _facts_of(found: OpenTransaction) -> Facts:
    return {"the transaction at that offset": (found.producer_id, found.producer_epoch)}


async def _holding(visit: Visit) -> list[OpenTransaction]:
    try:
        return await visit.cluster.admin.list_open_transactions((await visit.snapshot()).held_back)
    except AuthorizationFailedError as error:
        visit.notes.append(f"the partitions that are held back cannot be shown: {error.message}")
        return []


def _is_open(info: TransactionInfo) -> bool:
    return state_text(info.record) == "ongoing"


def _identity(info: TransactionInfo) -> str:
    ticket = info.record.ticket
    return f"{ticket.producer_id}-{ticket.producer_epoch}-{ticket.number}"


def _abort_button(info: TransactionInfo) -> Shown:
    action = url("/transactions/abort", id=info.transactional_id, transaction=_identity(info))
    question = f"Abort the transaction of {info.transactional_id}? Its records and offsets are dropped."
    return Shown("Abort", action=action, question=question)


def _abort_hanging_button(found: OpenTransaction) -> Shown:
    topic, partition = found.topic_partition
    action = url(
        "/transactions/abort-hanging",
        topic=topic,
        partition=partition,
        offset=found.first_offset,
        shown=shown_field(_facts_of(found)),
    )
    return Shown("Abort", action=action, question=f"Abort the hanging transaction in {topic}:{partition}?")
