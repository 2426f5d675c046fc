"""Turns events into records: plain rows, or Debezium's envelope. No I/O."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from typing import TypeAlias
from weakref import WeakKeyDictionary

import msgspec

from streamkeep.connect import Record
from streamkeep.connect.connectors.postgres.decoding.events import Event, Layout
from streamkeep.connect.connectors.postgres.decoding.pgoutput import format_lsn
from streamkeep.connect.connectors.postgres.offset import Table
from streamkeep.datatypes.declarations import ColumnType, struct_type, types_header
from streamkeep_common.seams import Clock

Values: TypeAlias = Mapping[str, object]
SNAPSHOT_XID = 0
"""The transaction id given to rows from a snapshot. No real transaction has this id."""
ENVELOPE_FIELDS = ("before", "after", "source", "op", "ts_ms", "transaction")

_json = msgspec.json.Encoder().encode


class Format(ABC):
    """Turns row change events into records. Subclasses define the keys and values."""

    def __init__(self, connector: str, database: str, clock: Clock) -> None:
        self._connector = connector
        self._database = database
        self._clock = clock
        self._types_headers = WeakKeyDictionary[Layout, tuple[str, bytes]]()

    @abstractmethod
    def key(self, layout: Layout, values: Values) -> bytes: ...

    @abstractmethod
    def _values(self, event: Event, before: object, after: Values | None) -> Iterable[bytes | None]: ...

    def _field_types(self, layout: Layout) -> Mapping[str, ColumnType]:
        """Return the types to publish for the fields of the records' values."""
        return layout.types

    def signature(self, table: Table) -> tuple[str, bytes]:
        """Return the record header that identifies this connector and table, among others that may write to
        the same topic.
        """
        return "source", f"{self._connector}/{table.schema}.{table.name}".encode()

    def records(self, events: Iterable[Event], *, copy: str = "") -> Iterator[Record]:
        """`copy` names the copy of a table that the events belong to."""
        previous, of_copy = None, (("copy", copy.encode()),) if copy else ()
        for event in events:
            layout, transaction = event.layout, event.transaction
            if (kind := (layout, transaction, event.op)) != previous:
                previous, headers = kind, self._headers(event) + of_copy
            before = layout.values(event.old) if event.old else {}
            after = layout.values(event.new) if event.new else {}
            if event.fetched:
                after.update(event.fetched)
            key = self.key(layout, after or before)
            for value in self._values(event, before or None, after or None):
                yield Record(layout.table.topic, value, key, transaction.committed_ms, headers)

    def deletions(self, event: Event, keys: Iterable[bytes]) -> Iterator[Record]:
        """Yield the records that delete the given record keys from the topic, for rows that no longer
        exist."""
        topic, headers = event.layout.table.topic, self._headers(event)
        for key in keys:
            for value in self._values(event, _key_object(key), None):
                yield Record(topic, value, key, event.transaction.committed_ms, headers)

    def _headers(self, event: Event) -> tuple[tuple[str, bytes], ...]:
        transaction, layout = event.transaction, event.layout
        if layout not in self._types_headers:
            self._types_headers[layout] = types_header(self._field_types(layout))
        return (
            ("op", event.op.encode()),
            ("lsn", format_lsn(transaction.commit_lsn).encode()),
            ("xid", b"%d" % transaction.xid),
            ("committed_ms", b"%d" % transaction.committed_ms),
            ("snapshot", b"true" if transaction.xid == SNAPSHOT_XID else b"false"),
            self.signature(layout.table),
            self._types_headers[layout],
        )


class TableFormat(Format):
    """Writes each row as a plain JSON object, and each delete as a tombstone."""

    def key(self, layout: Layout, values: Values) -> bytes:
        if len(layout.key_names) > 1:
            # Sorted, as `streamkeep.streams` writes keys, so that joined topics are partitioned alike.
            return _json({name: values[name] for name in sorted(layout.key_names)})
        value = values[layout.key_names[0]]
        return value.encode() if isinstance(value, str) else _json(value)

    def _values(self, _event: Event, _before: object, after: Values | None) -> Iterable[bytes | None]:
        return (None if after is None else _json(after),)


class DebeziumFormat(Format):
    """Writes Debezium's envelope without its schema, as Kafka Connect does with `schemas.enable=false`."""

    def key(self, layout: Layout, values: Values) -> bytes:
        return _json({name: values[name] for name in layout.key_names})

    def _values(self, event: Event, before: object, after: Values | None) -> Iterable[bytes | None]:
        envelope = {
            "before": before,
            "after": after,
            "source": self._source(event),
            "op": event.op,
            "ts_ms": self._clock.now_ms(),
            "transaction": None,
        }
        if before or after:
            yield _json(envelope)
        if after is None:
            yield None

    def _field_types(self, layout: Layout) -> Mapping[str, ColumnType]:
        return dict.fromkeys(("before", "after"), struct_type(layout.types))

    def _source(self, event: Event) -> Values:
        is_snapshot = event.transaction.xid == SNAPSHOT_XID
        return {
            "connector": "postgresql",
            "name": self._connector,
            "ts_ms": event.transaction.committed_ms,
            "snapshot": "true" if is_snapshot else "false",
            "db": self._database,
            "schema": event.layout.table.schema,
            "table": event.layout.table.name,
            "txId": None if is_snapshot else event.transaction.xid,
            "lsn": event.lsn,
        }


def _key_object(key: bytes) -> Values | None:
    """Decode a record key that is a JSON object. Return None for the plain key of a single column."""
    try:
        return msgspec.json.decode(key, type=dict[str, msgspec.Raw])
    except msgspec.DecodeError:
        return None


FORMATS: Mapping[str, type[Format]] = {"table": TableFormat, "debezium": DebeziumFormat}
