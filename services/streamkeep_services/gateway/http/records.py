"""Converts between JSON records and columns."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import UNSET, Raw, UnsetType

from streamkeep_services.gateway.formats import Formats, Shown, json_key
from streamkeep_services.gateway.http import shapes
from streamkeep_services.gateway.relay import NewRecords


def new_records(batch: shapes.Batch) -> NewRecords:
    rows = []
    for index, each in enumerate(batch.records):
        try:
            value = _given("value", each.value, each.value_base64, each.value_json)
            key = _given("key", each.key, each.key_base64, each.key_json)
            headers = each.headers and [
                (it.name, _given("header value", it.value, it.value_base64)) for it in each.headers
            ]
        except ValueError as error:
            raise ValueError(f"record {index} {error}") from None
        rows.append((value, key, headers, each.partition, each.timestamp_ms, each.due_ms, each.due_after_ms))
    values, keys, all_headers, partitions, *times_ms = zip(*rows, strict=True)
    used_times_ms = [each if each.count(None) < len(rows) else () for each in times_ms]
    return NewRecords(values, keys, all_headers if any(all_headers) else (), partitions, *used_times_ms)


def _given(name: str, text: shapes.Text, data: bytes | UnsetType, json: shapes.Json = UNSET) -> bytes | None:
    if text is not UNSET and data is UNSET and json is UNSET:
        return None if text is None else text.encode()
    if text is not UNSET or (data is not UNSET and json is not UNSET):
        raise ValueError(f"has its {name} in more than one form")
    if data is not UNSET:
        return data
    if json is UNSET and name != "key":
        raise ValueError(f'lacks a {name}; for a null one, such as a tombstone, give "value": null')
    return None if json is UNSET else _compact(name, json)


def confluent_records(batch: shapes.ConfluentBatch, partition: int | None, *, is_json: bool) -> NewRecords:
    """`partition` is the one in the path, if any."""

    def stored(name: str, given: shapes.Json) -> bytes | None:
        if given is UNSET or bytes(given) == b"null":
            return None
        return _compact(name, given) if is_json else msgspec.json.decode(given, type=bytes)

    if partition is not None and any(each.partition not in (None, partition) for each in batch.records):
        raise ValueError(f"a record names another partition than the path, which has {partition}")
    return NewRecords(
        [stored("value", each.value) for each in batch.records],
        [stored("key", each.key) for each in batch.records],
        partitions=[each.partition if partition is None else partition for each in batch.records],
    )


def _compact(name: str, json: Raw) -> bytes:
    """Remove the spaces. Numbers keep their digits."""
    if name == "key":
        return json_key(bytes(json))
    return msgspec.json.format(bytes(json).decode(), indent=-1).encode()


def json_records(shown: Shown, formats: Formats) -> list[shapes.Record]:
    batch, partition = shown.batch, shown.batch.partition
    records = [
        shapes.Record(partition, *each, []) for each in zip(batch.offsets, batch.timestamps_ms, strict=True)
    ]
    for part, column, errors, is_json in (
        ("key", shown.keys, shown.key_errors, formats.key is not None),
        ("value", shown.values, shown.value_errors, formats.value is not None),
    ):
        for index, data in enumerate(column):
            if is_json and data is not None and index not in errors:
                setattr(records[index], f"{part}_json", Raw(data))
            else:
                _put(records[index], part, data)
        for index, error in errors.items():
            setattr(records[index], f"{part}_error", error)
    for index, pairs in batch.headers.items():
        records[index].headers = [_put(shapes.Header(name), "value", value) for name, value in pairs]
    return records


def _put(target: Any, name: str, data: bytes | None) -> Any:
    try:
        setattr(target, name, None if data is None else data.decode())
    except UnicodeDecodeError:
        setattr(target, f"{name}_base64", data)
    return target
