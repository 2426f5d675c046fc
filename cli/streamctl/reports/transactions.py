"""Formats transactions as tables and JSON fields. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Sequence

from streamctl.reports.table import Table
from streamctl.text import seconds_text
from streamkeep.admin.transactions import OpenTransaction
from streamkeep_proto.v1.transactions_pb2 import (
    AbortReason,
    TransactionInfo,
    TransactionRecord,
    TransactionState,
    TransactionTicket,
)


def state_text(record: TransactionRecord) -> str:
    """Return the state's display name, such as `ongoing` or `prepare-commit`."""
    return TransactionState.Name(record.state).removeprefix("TRANSACTION_").lower().replace("_", "-")


def transaction_fields(info: TransactionInfo) -> dict[str, object]:
    record, ticket = info.record, _latest_ticket(info.record)
    return {
        "transactional_id": info.transactional_id,
        "state": state_text(record),
        "number": ticket.number,
        "producer_id": ticket.producer_id,
        "producer_epoch": ticket.producer_epoch,
        "client": record.owner.client_id,
        "address": record.owner.client_address,
        "timeout_ms": record.owner.timeout_ms,
        "started_ms": record.started_ms or None,
        "aborted_by": _aborted_by(record),
        "partitions": _partitions(record),
        "groups": list(record.participants.groups),
    }


def transactions_table(found: Sequence[TransactionInfo], now_ms: int) -> Table:
    rows = [
        (
            each.transactional_id,
            state_text(each.record),
            _latest_ticket(each.record).number,
            _age(each.record.started_ms, now_ms) if each.record.HasField("participants") else None,
            len(_partitions(each.record)),
            each.record.owner.client_id,
        )
        for each in found
    ]
    return Table(("ID", "STATE", "NUMBER", "OPEN", "PARTITIONS", "CLIENT"), rows, ["NUMBER", "CLIENT"])


def details_table(record: TransactionRecord) -> Table:
    ticket = _latest_ticket(record)
    waiting = [*_partitions(record), *(f"group:{each}" for each in record.participants.groups)]
    row = (
        ticket.producer_id,
        ticket.producer_epoch,
        record.owner.client_address,
        seconds_text(record.owner.timeout_ms / 1_000),
        _aborted_by(record),
        " ".join(waiting) or None,
    )
    return Table(("PRODUCER", "EPOCH", "ADDRESS", "TIMEOUT", "ABORTED-BY", "AWAITING-MARKER"), [row])


def open_fields(found: OpenTransaction) -> dict[str, object]:
    return {
        "topic": found.topic_partition.topic,
        "partition": found.topic_partition.partition,
        "first_offset": found.first_offset,
        "producer_id": found.producer_id,
        "producer_epoch": found.producer_epoch,
        "started_ms": found.start_time_ms,
        "transactional_id": found.transactional_id,
    }


def open_table(found: Sequence[OpenTransaction], now_ms: int) -> Table:
    rows = [
        (
            *each.topic_partition,
            each.first_offset,
            each.producer_id,
            _age(each.start_time_ms, now_ms),
            each.transactional_id,
        )
        for each in found
    ]
    return Table(("TOPIC", "PARTITION", "FIRST-OFFSET", "PRODUCER", "OPEN", "ID"), rows)


def _latest_ticket(record: TransactionRecord) -> TransactionTicket:
    return record.ended if record.HasField("ended") else record.ticket


def _aborted_by(record: TransactionRecord) -> str | None:
    name = AbortReason.Name(record.abort_reason).removeprefix("ABORTED_BY_")
    return name.lower().replace("_", "-") if record.abort_reason else None


def _partitions(record: TransactionRecord) -> list[str]:
    topics = record.participants.topics
    return [f"{each.topic or each.topic_id.hex()}:{number}" for each in topics for number in each.partitions]


def _age(since_ms: int, now_ms: int) -> str:
    return seconds_text(max(0, now_ms - since_ms) / 1_000)
