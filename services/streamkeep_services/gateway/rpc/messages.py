"""Converts between the proto's records and columns."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat
from operator import attrgetter
from typing import Any, Literal

from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep_services.gateway.callers import Caller
from streamkeep_services.gateway.formats import Formats, Shown
from streamkeep_services.gateway.options import MAX_GRPC_RECORDS
from streamkeep_services.gateway.relay import Handout, NewRecords


def formats_of(
    caller: Caller, request: pb.PublishRequest | pb.ReadRequest | pb.Join, **messages: str
) -> Formats:
    for each in (request.key_format, request.value_format):
        if each not in (pb.FORMAT_UNSPECIFIED, pb.FORMAT_REGISTRY):
            raise ValueError(f"this gateway does not know the format {each}")
    return caller.formats(key=bool(request.key_format), value=bool(request.value_format), **messages)


def optional(message: Any, name: str) -> Any:
    return getattr(message, name) if message.HasField(name) else None


def new_records(request: pb.PublishRequest) -> NewRecords:
    if not 1 <= len(request.records) <= MAX_GRPC_RECORDS:
        raise ValueError(
            f"a request must have from 1 to {MAX_GRPC_RECORDS} records, not {len(request.records)}"
        )
    given = request.records[:]
    has_headers = any(map(attrgetter("headers"), given))
    has_due = _is_used(given, "due")
    return NewRecords(
        [each.value or optional(each, "value") for each in given],
        [each.key or optional(each, "key") for each in given],
        [[(it.name, optional(it, "value")) for it in each.headers] for each in given] if has_headers else (),
        _rare_column(given, "partition"),
        _rare_column(given, "timestamp_ms"),
        _rare_column(given, "due_ms") if has_due else (),
        _rare_column(given, "due_after_ms") if has_due else (),
    )


def _rare_column(
    records: Sequence[pb.NewRecord], name: Literal["partition", "timestamp_ms", "due_ms", "due_after_ms"]
) -> Sequence[int | None]:
    return [optional(each, name) for each in records] if _is_used(records, name) else ()


def _is_used(records: Sequence[pb.NewRecord], name: Any) -> bool:
    return any(map(pb.NewRecord.HasField, records, repeat(name)))


def positions_bytes(positions: Sequence[tuple[int, int]]) -> bytes:
    """Return a serialized PublishResponse."""
    response = pb.PublishResponse()
    add = response.positions.add
    for partition, offset in positions:
        add(partition=partition, offset=offset)
    return response.SerializeToString()


def records_bytes(shown: Shown, handout: Handout | None = None) -> bytes:
    """Return the serialized field `records`, which ConsumeResponse and ReadResponse have in common."""
    batch, response = shown.batch, pb.ConsumeResponse()
    topic, partition = batch.topic_partition
    columns = (
        shown.keys,
        shown.values,
        batch.offsets,
        batch.timestamps_ms,
        handout.ack_ids if handout else repeat(0),
    )
    add = response.records.add
    records = [
        add(
            key=key,
            value=value,
            topic=topic,
            partition=partition,
            offset=offset,
            timestamp_ms=time_ms,
            ack_id=ack_id,
        )
        for key, value, offset, time_ms, ack_id in zip(*columns, strict=False)
    ]
    for index, pairs in batch.headers.items():
        for name, value in pairs:
            records[index].headers.add(name=name, value=value)
    for index, error in shown.key_errors.items():
        records[index].key_error = error
    for index, error in shown.value_errors.items():
        records[index].value_error = error
    if handout:
        for record, job_id in zip(records, handout.job_ids, strict=False):
            record.job_id, record.delivery_count = job_id, handout.delivery_count
    return response.SerializeToString()
