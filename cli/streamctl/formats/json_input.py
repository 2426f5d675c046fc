"""Parses the JSON lines of `produce --json` into records, in the format that `consume -o json` writes.

    {"topic": .., "partition": .., "offset": .., "timestamp_ms": .., "key": .., "value": .., "headers": [..]}

Only the value is required; a missing value is an error rather than a tombstone. `key_base64` and
`value_base64` hold binary data, in headers too. The offset is ignored, because the topic assigns a new one.
`stored_key` and `stored_value` replace a key or value that is still as `consume` has shown it.
This module performs no I/O.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from difflib import get_close_matches
from typing import Any, NamedTuple

from streamctl.formats.json_text import checksum_of
from streamctl.formats.lines import DOCUMENT_BEGINS, LineReader, Lines
from streamctl.formats.rows import Headers, Rows
from streamkeep.producer.arguments import record_size
from streamkeep_common.limits import MAX_HEADERS_PER_RECORD, MAX_TIMESTAMP_MS, MIB

MAX_LINE_BYTES = 64 * MIB
"""The longest line of JSON input. It fits the largest record, 8 MiB, even if every byte is escaped.
"""

_FIELDS = (
    "topic",
    "partition",
    "offset",
    "timestamp_ms",
    "key",
    "key_base64",
    "value",
    "value_base64",
    "headers",
    "record_type",
    "stored_key",
    "stored_value",
)
_KNOWN = frozenset(_FIELDS)
_HEADER = '{"name": .., "value": ..}'
_HEADER_FIELDS = ("name", "value", "value_base64")
_ENCODED = {"key": "key_base64", "value": "value_base64"}
_MAX_PARTITION = 2**31 - 1


class LineError(ValueError):
    """A line is not a valid record."""


class JsonRecord(NamedTuple):
    """A parsed line. None means that the field was omitted, or for the key and value, that it is null."""

    topic: str | None
    partition: int | None
    timestamp_ms: int | None
    key: bytes | None
    value: bytes | None
    headers: Headers


class JsonRows:
    """A RowsReader that parses each non-empty line as a JSON record.

    If `repartition` is set, the records' "partition" fields are ignored.
    `reencoded` has "key" or "value" if a schema will encode its text, whose stored bytes are then ignored.
    """

    noun = "line"

    def __init__(
        self,
        now_ms: Callable[[], int],
        *,
        max_record_bytes: int,
        max_headers: int = MAX_HEADERS_PER_RECORD,
        max_line_bytes: int = MAX_LINE_BYTES,
        skip_bad: bool = False,
        repartition: bool = False,
        reencoded: Container[str] = (),
    ) -> None:
        self._now_ms = now_ms
        self._max_record_bytes = max_record_bytes
        self._max_headers = max_headers
        self._skip_bad = skip_bad
        self._repartition = repartition
        self._reencoded = reencoded
        self._reader = LineReader(max_line_bytes, reason="the limit for a line of JSON")

    def feed(self, chunk: bytes) -> Rows:
        return self._rows(self._reader.feed(chunk))

    def end(self) -> Rows:
        return self._rows(self._reader.end())

    def _rows(self, found: Lines) -> Rows:
        if found.refusal is not None and not self._skip_bad:
            return Rows((), (), bad=[found.refusal], notes=self._notes())
        bad = [] if found.refusal is None else [found.refusal]
        numbers, records = [], []
        for number, line in enumerate(found.lines, found.first):
            try:
                record = self._record(line) if line.strip() else None
            except LineError as error:
                bad.append(f"line {number}{error}")
                if not self._skip_bad:
                    break
            else:
                if record is not None:
                    numbers.append(number)
                    records.append(record)
        return self._columns(numbers, records, bad)

    def _record(self, line: bytes) -> JsonRecord:
        return parse_record(
            line, max_bytes=self._max_record_bytes, max_headers=self._max_headers, reencoded=self._reencoded
        )

    def _columns(self, numbers: Sequence[int], records: Iterable[JsonRecord], bad: Sequence[str]) -> Rows:
        if not numbers:
            return Rows((), (), bad=bad, notes=self._notes())
        topics, partitions, times_ms, keys, values, headers = zip(*records, strict=True)
        if None in times_ms:
            now_ms = self._now_ms()
            times_ms = tuple(now_ms if time_ms is None else time_ms for time_ms in times_ms)
        target_partitions = None if self._repartition else partitions
        return Rows(numbers, values, keys, headers, times_ms, target_partitions, topics, bad, self._notes())

    def _notes(self) -> list[str]:
        return [self._reader.text.note] if self._reader.text.note else []


def parse_record(
    line: bytes, *, max_bytes: int, max_headers: int = MAX_HEADERS_PER_RECORD, reencoded: Container[str] = ()
) -> JsonRecord:
    """Parse one line of JSON into a record.

    Raises LineError if the record is invalid, is larger than `max_bytes`, or has more than `max_headers`
    headers. The error's message is written to follow a line number, as in "line 7" + " is not JSON".
    """
    try:
        fields = json.loads(line.decode())
    except UnicodeDecodeError as error:
        raise LineError(f" is not UTF-8 at byte {error.start}; use base64 for binary data") from None
    except json.JSONDecodeError as error:
        hint = "; a record is one line, as `jq -c` writes it" if line.strip() in DOCUMENT_BEGINS else ""
        raise LineError(f" is not JSON: {error.msg} at column {error.colno}{hint}") from None
    except (ValueError, RecursionError) as error:
        raise LineError(f" is not JSON: {error}") from None
    if not isinstance(fields, dict):
        raise LineError(f" is {_kind(fields)}, not an object with the fields of a record")
    try:
        record = _record(fields, reencoded)
    except LineError as error:
        raise LineError(f": {error}") from None
    size = record_size(record.value, record.key, record.headers)
    if size > max_bytes:
        raise LineError(f": the record has {size} bytes; the limit is {max_bytes}")
    if len(record.headers) > max_headers:
        raise LineError(f": the record has {len(record.headers)} headers; the limit is {max_headers}")
    return record


def _record(fields: Mapping[str, Any], reencoded: Container[str]) -> JsonRecord:
    if not fields.keys() <= _KNOWN:
        _check_names(fields, _FIELDS)
    if "value" not in fields and "value_base64" not in fields:
        raise LineError("the field 'value' is missing; use null for a tombstone")
    topic = fields.get("topic")
    if topic is not None and not isinstance(topic, str):
        raise _wrong("topic", "text", topic)
    _encoded("topic", topic or "")
    key, value = _bytes(fields, "key"), _bytes(fields, "value")
    if "stored_key" in fields and "key" not in reencoded:
        key = _stored_unless_edited(fields, "stored_key", key)
    if "stored_value" in fields and "value" not in reencoded:
        value = _stored_unless_edited(fields, "stored_value", value)
    return JsonRecord(
        topic,
        _whole(fields, "partition", _MAX_PARTITION),
        _whole(fields, "timestamp_ms", MAX_TIMESTAMP_MS),
        key,
        value,
        _headers(fields.get("headers")),
    )


def _stored_unless_edited(fields: Mapping[str, Any], name: str, shown: bytes | None) -> bytes | None:
    stored = fields[name]
    if not isinstance(stored, dict) or stored.keys() != {"base64", "shown_crc32"}:
        raise LineError(f"{name} must be as `consume` has written it, or be left out")
    return _decoded(name, stored["base64"]) if stored["shown_crc32"] == checksum_of(shown) else shown


def _check_names(fields: Mapping[str, Any], known: Sequence[str]) -> None:
    for name in fields:
        if name not in known:
            near = get_close_matches(name, known, n=1)
            offer = f"did you mean '{near[0]}'?" if near else f"the valid fields are {', '.join(known)}"
            raise LineError(f"there is no field '{name}'; {offer}")


def _whole(fields: Mapping[str, Any], name: str, largest: int) -> int | None:
    number = fields.get(name)
    if number is None:
        return None
    if type(number) is not int or not 0 <= number <= largest:
        is_number = isinstance(number, int | float) and not isinstance(number, bool)
        shown = number if is_number else _kind(number)
        raise LineError(f"{name} must be a whole number from 0 to {largest}, this line has {shown}")
    return number


def _bytes(fields: Mapping[str, Any], name: str) -> bytes | None:
    """Return the bytes of the field `name` or `name_base64`, or None if neither is present."""
    encoded_name = _ENCODED[name]
    if encoded_name in fields:
        if name in fields:
            raise LineError(f"the record has both '{name}' and '{encoded_name}'")
        return _decoded(encoded_name, fields[encoded_name])
    text = fields.get(name)
    if text is None:
        return None
    if not isinstance(text, str):
        raise LineError(f"{_wrong(name, 'text or null', text)}: write it as text, within quotes")
    return _encoded(name, text)


def _decoded(name: str, text: object) -> bytes:
    if not isinstance(text, str):
        raise _wrong(name, "text", text)
    try:
        return base64.b64decode(text, validate=True)
    except ValueError as error:
        raise LineError(f"{name} is not base64: {error}") from None


def _encoded(name: str, text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise LineError(
            f"the {name} contains an unpaired surrogate, which cannot be encoded as UTF-8"
        ) from None


def _headers(items: object) -> Headers:
    if items is None or items == []:
        return ()
    if not isinstance(items, list):
        raise _wrong("headers", f"a list of {_HEADER}", items)
    return [_header(item) for item in items]


def _header(item: object) -> tuple[str, bytes | None]:
    if not isinstance(item, dict):
        raise _wrong("each header", _HEADER, item)
    _check_names(item, _HEADER_FIELDS)
    name, value = item.get("name"), _bytes(item, "value")
    if not isinstance(name, str):
        raise LineError("a header has no name")
    if value is None and "value" not in item:
        raise LineError(f"the header '{name}' has no value; an empty one is \"\"")
    _encoded("name of a header", name)
    return name, value


def _wrong(name: str, expected: str, found: object) -> LineError:
    """Return the error for a field of the wrong type, stating the expected type first."""
    return LineError(f"{name} must be {expected}, this line has {_kind(found)}")


def _kind(value: object) -> str:
    """Return the name of the value's JSON type."""
    if value is None or isinstance(value, bool):
        return json.dumps(value)
    names = {str: "text", int: "a number", float: "a number", list: "a list", dict: "an object"}
    return names[type(value)]
