"""Decodes the records of one flush into rows, under the names of their folder. No I/O.

Decoded rows take many times the memory of their records. They are therefore not kept, and are decoded again
in chunks for each step.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import compress, count, groupby, repeat
from typing import Any

from streamkeep.connect import Record
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.json_decimals import JsonDecimals
from streamkeep.connect.connectors.files.writing.renaming import Renaming
from streamkeep.connect.connectors.files.writing.table_renames import follow_table, table_of
from streamkeep.connect.records import (
    ColumnarRecords,
    DecodedRecord,
    JsonKey,
    headers_of,
    keys_of,
    offsets_of,
    partitions_of,
    runs_of,
    timestamps_of,
    total_length,
    values_of,
)
from streamkeep.connect.schemas import registry_hint
from streamkeep.datatypes.declarations import TEXT, TYPES_HEADER, ColumnType, published_types
from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges
from streamkeep.datatypes.times import iso_text, time_of_ms
from streamkeep.datatypes.values import decode, decode_objects
from streamkeep_common.limits import MIB

CHUNK_ROWS = 1_000
_CHUNK_BYTES = 2 * MIB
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

    def __init__(
        self,
        folder: FolderColumns | None,
        declared: Collection[str],
        *,
        sink: str,
        metadata: bool,
        decimals: JsonDecimals | None = None,
    ) -> None:
        self.metadata: dict[str, ColumnType] = dict(METADATA) if metadata else {}
        """The columns that are added to the records' fields."""
        self._folder = folder
        self._declared = declared
        self._sink = sink
        self._decimals = decimals
        self._takes_tombstones = metadata
        self._renamings: dict[object, Renaming] = {}

    def fields(self, records: Sequence[Record]) -> list[dict[str, Any]]:
        """Return the own fields of each record.

        Raises ValueError if one is invalid. The message is about the record only if there is no other.
        """
        values = values_of(records)
        if None in values and not self._takes_tombstones:
            raise ValueError(
                "a tombstone has no value to write; set metadata = true to write it as a row with its key"
            )
        try:
            rows = decode_objects([b"{}" if each is None else each for each in values])
        except ValueError:
            raise ValueError(f"the value is not a JSON object{registry_hint(values[0])}") from None
        if self._takes_tombstones and (taken := METADATA.keys() & set().union(*rows)):
            raise ValueError(
                f"the field {min(taken)!r} is a metadata column; rename it or set metadata = false"
            )
        for run in () if self._folder is None else self.runs(records):
            # A tombstone says nothing about the fields, so it must not change the folder's names.
            if (first := next(compress(count(run.start), values[run]), None)) is not None:
                rows[run] = self.renaming(records[first])(rows[run])
        return rows

    def runs(self, records: Sequence[Record]) -> Iterator[slice]:
        """Yield the place of each run of records whose fields are renamed alike."""
        if self._folder is None:
            return iter([slice(0, len(records))])
        if not isinstance(records, ColumnarRecords):
            return runs_of(map(_origin_of, records))
        # These records are not decoded, so only their headers count, and those mostly repeat.
        types: list[bytes | None] = []
        for headers, alike in groupby(records.headers):
            types += [dict(headers).get(TYPES_HEADER)] * len(list(alike))
        return runs_of(types)

    def renaming(self, record: Record) -> Renaming:
        """Return the same object for all records that have the same published types and earlier names."""
        assert self._folder is not None
        key = _origin_of(record)
        if key not in self._renamings:
            published = published_types(record.headers)
            if published and (table := table_of(record)):
                follow_table(self._folder, table, published.members, self._declared)
            self._renamings[key] = Renaming(self._folder, published, changes_of(record), self._sink)
        return self._renamings[key]

    @property
    def renamings(self) -> Iterable[Renaming]:
        """Those of the records that have been decoded so far."""
        return self._renamings.values()

    def rows(self, records: Sequence[Record]) -> Iterator[dict[str, Any]]:
        """Yield each record's fields and metadata as JSON values."""
        for _, chunk in chunks_of(records):
            yield from self.with_metadata(chunk, self.with_numbers(chunk, self.fields(chunk)))

    def with_numbers(self, records: Sequence[Record], rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return the records' rows with decimals as their files have them. Raises ValueError."""
        if self._decimals is None:
            return rows
        rows, headers = list(rows), headers_of(records)
        runs = self.runs(records) if self._folder else runs_of(map(published_types, headers))
        for run in (each for each in runs if any(rows[each])):
            first = records[run.start]
            published = self.renaming(first).published if self._folder else published_types(first.headers)
            if published:
                rows[run] = self._decimals.as_numbers(rows[run], published)
        return rows

    def with_metadata(self, records: Sequence[Record], rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Return copies of the records' rows that also have the metadata columns."""
        rows = list(map(dict.copy, rows))
        added = self.metadata_columns(records)
        if "_timestamp" in added:
            added["_timestamp"] = [iso_text(time_of_ms(it), "milliseconds") for it in timestamps_of(records)]
        for name, values in added.items():
            for row, value in zip(rows, values, strict=True):
                row[name] = value
        return rows

    def columns(self, records: Sequence[Record], names: Iterable[str]) -> dict[str, list[Any]]:
        """Return the values of each of these fields, as JSON values."""
        rows = self.fields(records)
        return {name: list(map(dict.get, rows, repeat(name))) for name in names}

    def metadata_columns(self, records: Sequence[Record]) -> dict[str, list[Any]]:
        """Return the values of each metadata column, with times in microseconds."""
        return {name: list(_METADATA_OF[name](records)) for name in self.metadata}


def chunks_of(records: Sequence[Record]) -> Iterator[tuple[int, Sequence[Record]]]:
    """Yield each chunk with the index of its first record. Chunks of large records are shorter."""
    start = 0
    while chunk := records[start : start + CHUNK_ROWS]:
        while len(chunk) > 1 and total_length(values_of(chunk)) > _CHUNK_BYTES:
            chunk = chunk[: len(chunk) // 2]
        yield start, chunk
        start += len(chunk)


def changes_of(record: Record) -> FieldChanges:
    return record.value_changes if isinstance(record, DecodedRecord) else NO_CHANGES


def _origin_of(record: Record) -> object:
    """Return all that decides how a record's fields are renamed."""
    changes, header = changes_of(record), record.headers and dict(record.headers).get(TYPES_HEADER)
    return header or None, changes.record_type, changes.wrapper, changes.is_final, *changes.aliases


def _key_text(key: bytes | None) -> str | None:
    if isinstance(key, JsonKey) and key.startswith(b'"'):
        return str(decode(key))
    return None if key is None else key.decode("utf-8", "backslashreplace")


_METADATA_OF: Mapping[str, Callable[[Sequence[Record]], Sequence[Any]]] = {
    "_key": lambda records: list(map(_key_text, keys_of(records))),
    "_partition": partitions_of,
    "_offset": offsets_of,
    "_timestamp": lambda records: [each * 1_000 for each in timestamps_of(records)],
    "_deleted": lambda records: [each is None for each in values_of(records)],
    RECORD_TYPE: lambda records: [changes_of(each).record_type or None for each in records],
}
