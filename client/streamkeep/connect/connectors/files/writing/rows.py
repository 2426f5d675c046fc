"""Decodes the records of one flush into rows, under the names of their folder. No I/O.

Decoded rows take many times the memory of their records. They are therefore not kept, and are decoded again
in chunks for each step.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

from streamkeep.connect import Record
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.renaming import Renaming
from streamkeep.connect.connectors.files.writing.table_renames import follow_table, table_of
from streamkeep.connect.records import DecodedRecord, JsonKey
from streamkeep.connect.schemas import registry_hint
from streamkeep.datatypes.declarations import TEXT, TYPES_HEADER, ColumnType, published_types
from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges
from streamkeep.datatypes.times import iso_text, time_of_ms
from streamkeep.datatypes.values import decode, decode_object

T = TypeVar("T")

CHUNK_ROWS = 1_000
RECORD_TYPE = "_record_type"
METADATA = {
    "_key": TEXT,
    "_partition": ColumnType("integer"),
    "_offset": ColumnType("integer"),
    "_timestamp": ColumnType("timestamp"),
    "_deleted": ColumnType("boolean"),
}


class Rows:
    """Without a `folder`, fields keep their names. `metadata` says whether rows get the metadata columns."""

    def __init__(self, folder: FolderColumns | None, declared: Collection[str], *, metadata: bool) -> None:
        self.metadata: dict[str, ColumnType] = dict(METADATA) if metadata else {}
        """The columns that are added to the records' fields."""
        self._folder = folder
        self._declared = declared
        self._takes_tombstones = metadata
        self._renamings: dict[object, Renaming] = {}

    def fields(self, record: Record) -> dict[str, Any]:
        """Return the record's own fields. Raises ValueError."""
        if record.value is None:
            if self._takes_tombstones:
                return {}
            raise ValueError(
                "a tombstone has no value to write; set metadata = true to write it as a row with its key"
            )
        try:
            fields = decode_object(record.value)
        except ValueError:
            raise ValueError(f"the value is not a JSON object{registry_hint(record.value)}") from None
        if self._takes_tombstones and not METADATA.keys().isdisjoint(fields):
            taken = min(METADATA.keys() & fields.keys())
            raise ValueError(f"the field {taken!r} is a metadata column; rename it or set metadata = false")
        return fields if self._folder is None else self.renaming(record)(fields)

    def renaming(self, record: Record) -> Renaming:
        """Return the same object for all records that have the same published types and earlier names."""
        assert self._folder is not None
        changes, header = changes_of(record), record.headers and dict(record.headers).get(TYPES_HEADER)
        key = (header or None, changes.record_type, changes.wrapper, changes.is_final, *changes.aliases)
        if key not in self._renamings:
            published = published_types(record.headers)
            if published and (table := table_of(record)):
                follow_table(self._folder, table, published.members, self._declared)
            self._renamings[key] = Renaming(self._folder, published, changes)
        return self._renamings[key]

    def row(self, record: Record) -> dict[str, Any]:
        """Return a record's fields and metadata as JSON values."""
        return self.with_metadata(record, self.fields(record))

    def with_metadata(self, record: Record, fields: dict[str, Any]) -> dict[str, Any]:
        added = {name: _METADATA_OF[name](record) for name in self.metadata}
        if "_timestamp" in added:
            added["_timestamp"] = iso_text(time_of_ms(record.timestamp_ms), "milliseconds")
        return fields | added

    def columns(self, records: Sequence[Record], names: Iterable[str]) -> dict[str, list[Any]]:
        """Return the values of each of these fields, as JSON values."""
        rows = list(map(self.fields, records))
        return {name: [row.get(name) for row in rows] for name in names}

    def metadata_columns(self, records: Sequence[Record]) -> dict[str, list[Any]]:
        """Return the values of each metadata column, with times in microseconds."""
        return {name: list(map(_METADATA_OF[name], records)) for name in self.metadata}


def chunks_of(items: Sequence[T]) -> Iterator[tuple[int, Sequence[T]]]:
    """Yield each chunk with the index of its first item."""
    return ((start, items[start : start + CHUNK_ROWS]) for start in range(0, len(items), CHUNK_ROWS))


def changes_of(record: Record) -> FieldChanges:
    return record.value_changes if isinstance(record, DecodedRecord) else NO_CHANGES


def _key_text(record: Record) -> str | None:
    if isinstance(record.key, JsonKey) and record.key.startswith(b'"'):
        return str(decode(record.key))
    return None if record.key is None else record.key.decode(errors="backslashreplace")


_METADATA_OF: Mapping[str, Callable[[Record], Any]] = {
    "_key": _key_text,
    "_partition": lambda record: record.partition,
    "_offset": lambda record: record.offset,
    "_timestamp": lambda record: (record.timestamp_ms or 0) * 1_000,
    "_deleted": lambda record: record.value is None,
    RECORD_TYPE: lambda record: changes_of(record).record_type or None,
}
