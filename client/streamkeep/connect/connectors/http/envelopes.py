"""Wraps a record's topic, key and value in one JSON object, so that a receiver can apply it. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import msgspec

from streamkeep.connect import Record, Rejected
from streamkeep.connect.connectors.http.requests import is_json
from streamkeep.connect.connectors.http.settings import KeyFormat
from streamkeep.connect.records import JsonKey
from streamkeep.connect.schemas import registry_hint
from streamkeep.datatypes.row_keys import is_null_key


class _Envelope(msgspec.Struct):
    """The key and the value stay JSON text, so that their numbers keep every digit."""

    topic: str
    key: msgspec.Raw | str | None
    value: msgspec.Raw | None
    deleted: bool
    """Tells a tombstone from a value that is JSON's null."""


def in_envelopes(records: Sequence[Record], key_format: KeyFormat) -> list[Record]:
    """Return copies of the records, whose values are their envelopes.

    Raises Rejected for the first record that cannot be wrapped, and for the others with the same problem.
    """
    wrapped: list[Record] = []
    problems: dict[str, list[int]] = {}
    for index, record in enumerate(records):
        try:
            key, value = _key(record, key_format), _value(record.value)
        except ValueError as error:
            problems.setdefault(str(error), []).append(index)
            continue
        envelope = _Envelope(record.topic, key, value, deleted=value is None)
        wrapped.append(replace(record, value=msgspec.json.encode(envelope)))
    if problems:
        problem, indexes = next(iter(problems.items()))
        raise Rejected(problem, *indexes)
    return wrapped


def _key(record: Record, key_format: KeyFormat) -> msgspec.Raw | str | None:
    if (key := record.key) is None or is_null_key(key, record.headers):
        return None
    try:
        text = key.decode()
    except UnicodeDecodeError:
        raise ValueError(
            f"the key is not UTF-8, so convert it to text with a custom transform{registry_hint(key)}"
        ) from None
    if key_format == "json" and not is_json(key):
        raise ValueError("the key is not JSON, although 'key_format' is json")
    # A bare 7 or true could be text as well, so only the user or a schema can say that it is JSON.
    is_known_json = key_format == "json" or isinstance(key, JsonKey)
    if is_known_json or (text.startswith(("{", "[")) and is_json(key)):
        return msgspec.Raw(key)
    return text


def _value(value: bytes | None) -> msgspec.Raw | None:
    if value is None:
        return None
    if not is_json(value):
        raise ValueError(f"the value is not JSON, which 'envelope' needs{registry_hint(value)}")
    return msgspec.Raw(value)
