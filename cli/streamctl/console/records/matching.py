"""Decodes the batches that a search reads, and picks the records that match its filters."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence

from streamctl.cluster import Cluster
from streamctl.console.records.decoding import Decoder
from streamctl.console.records.field_filter import FieldCondition
from streamctl.console.records.fields import NOT_JSON, FieldNames, cells, document_of
from streamctl.console.records.query import Query, Row
from streamctl.console.records.text import key_text, pattern_of, preview
from streamctl.errors import CommandError, ExitCode
from streamctl.formats.format_string import Columns
from streamctl.formats.matching import Matcher, Picked
from streamctl.formats.text_search import TextPattern
from streamctl.text import counted
from streamkeep import ConsumedBatch

_SAMPLED_PER_BATCH = 20
_Keys = Sequence[bytes | None] | None


class RecordFilter:
    """Decodes batches in a query's formats, and finds the records that match it."""

    def __init__(self, cluster: Cluster, query: Query) -> None:
        self._query = query
        self._decoder = Decoder(query.registry, cluster.client.clock)
        self._matcher = Matcher(*(_pattern(query, name) for name in ("key", "value", "header")))
        self._condition = FieldCondition(query.field) if query.field else None
        self._has_records = False
        self.names = FieldNames()

    async def matches(self, batch: ConsumedBatch) -> tuple[Columns, Sequence[int]]:
        """Return the decoded batch, and the indexes of its matching records."""
        query, decoded = self._query, self._decoder.decoded
        keys = None if batch.keys is None else await decoded(batch.keys, "key", query.key_format)
        values = await decoded(batch.values, "value", query.value_format)
        shown = Picked(
            batch.topic, batch.partition, batch.offsets, batch.timestamps_ms, keys, values, batch.headers
        )
        indexes = self._matcher.indexes(shown)
        if query.exact_key:
            indexes = _with_key(query.exact_key, batch.keys, keys, indexes)
        if (condition := self._condition) is not None:
            condition.observe(values)
            indexes = [each for each in indexes if condition.search(values[each], batch.timestamps_ms[each])]
        self._has_records = True
        self.names.add(values[each] for each in (indexes or range(len(values)))[-_SAMPLED_PER_BATCH:])
        return shown, indexes

    def doubts(self, *, is_done: bool) -> list[str]:
        """Say what looks mistyped. Raises ValueError in the end if the filter could not be understood."""
        if (condition := self._condition) is None:
            return []
        if condition.error and is_done:
            raise ValueError(condition.error)
        return condition.doubts(self.names) if self._has_records or condition.error else []

    def notes(self) -> list[str]:
        notes = self._decoder.notes()
        if self._condition is not None and (count := self._condition.unreadable):
            notes.append(f"the field filter has skipped {counted(count, 'value')} without valid JSON")
        return notes


def _with_key(text: str, stored: _Keys, shown: _Keys, indexes: Sequence[int]) -> Sequence[int]:
    """Keep the records whose whole key is shown as `text`. With a schema, a string needs no quotes, and the
    spaces in JSON and the order of its fields do not matter.
    """
    if stored is None or shown is None:
        return []
    plain, quoted = text.encode(), json.dumps(text, ensure_ascii=False).encode()
    fields = document_of(plain) if text.startswith("{") else NOT_JSON
    may_be_escaped = "\\" in text or text.startswith(("{", "[", '"'))
    return [
        each
        for each in indexes
        if (key := shown[each]) == plain
        or (key == quoted and key != stored[each])
        or (fields is not NOT_JSON and key != stored[each] and document_of(key) == fields)
        or (may_be_escaped and text in (key_text(key), preview(key)))
    ]


def _pattern(query: Query, name: str) -> TextPattern | None:
    try:
        return pattern_of(text, is_plain=query.is_plain) if (text := getattr(query, name)) else None
    except (re.error, OverflowError, RecursionError) as error:
        raise CommandError(
            f"the {name} filter is not a regular expression: {error}", ExitCode.USAGE
        ) from None


def rows_of(batch: Columns, indexes: Iterable[int], columns: Sequence[str]) -> list[Row]:
    return [
        Row(
            batch.partition,
            batch.offsets[index],
            batch.timestamps_ms[index],
            None if batch.keys is None else preview(batch.keys[index]),
            preview(batch.values[index]),
            cells(batch.values[index], columns),
        )
        for index in indexes
    ]
