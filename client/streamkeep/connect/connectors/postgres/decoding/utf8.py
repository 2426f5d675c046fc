"""Rejects rows that are not UTF-8, which only a database with the encoding SQL_ASCII can send. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from streamkeep.connect import Record
from streamkeep.connect.connectors.postgres.decoding.events import Event
from streamkeep.connect.connectors.postgres.decoding.pgoutput import UNCHANGED, Row


def is_utf8(row: Row) -> bool:
    try:
        for text in row:
            if isinstance(text, bytes):
                text.decode()
    except UnicodeDecodeError:
        return False
    return True


def split_invalid(events: Iterable[Event]) -> tuple[list[Event], list[tuple[Record, str]]]:
    """Split change events into those with valid UTF-8 and those to reject, each with a reason."""
    # Invalid text in the old row is just omitted, so that a change that repairs the row is replicated.
    valid, rejected = [], []
    for event in events:
        if is_utf8(event.new or event.layout.key_of(event.old)):
            event.old = [text if is_utf8([text]) else UNCHANGED for text in event.old]
            valid.append(event)
        else:
            rejected.append(_rejection(event))
    return valid, rejected


def _rejection(event: Event) -> tuple[Record, str]:
    layout, row = event.layout, event.new or event.old
    texts = {name: text for name, text in zip(layout.names, row, strict=True) if text is not UNCHANGED}
    escaped = {
        name: None if text is None else text.decode(errors="backslashreplace") for name, text in texts.items()
    }
    column = next(name for name, text in texts.items() if not is_utf8([text]))
    key = {name: escaped.get(name) for name in layout.key_names}
    value, headers = msgspec.json.encode(escaped), [("op", event.op.encode())]
    record = Record(
        layout.table.topic, value, msgspec.json.encode(key), event.transaction.committed_ms, headers
    )
    return record, f"column {column!r} of {layout.table.schema}.{layout.table.name} is not valid UTF-8"
