"""Decodes and encodes directly the structures that Produce and Fetch repeat for each partition.

Only the usual shapes of recent versions are handled here. Anything else, including malformed input, is left
to the codec that `codec` derives from the declaration, against which these functions are tested.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from struct import Struct
from typing import Any, Final

from streamkeep_broker.kafka.wire.primitives import INT32, Reader, write_varint
from streamkeep_broker.kafka.wire.records import (
    FETCH,
    PRODUCE,
    FetchPartition,
    PartitionData,
    PartitionProduceData,
    PartitionProduceResponse,
)

Read = Callable[[Reader], Any]
Write = Callable[[bytearray, Any], None]

_OFFSETS: Final = Struct(">ihqqq")  # partition, error code, and three offsets or times
_FETCHED: Final = Struct(">ihqqqBi")  # the same, compact length of the aborted transactions, read replica
_WANTED: Final = Struct(">iiqiqiB")  # FetchPartition, and the number of its tagged fields
_NO_ERRORS_OR_TAGS: Final = b"\x01\x00\x00"  # an empty array, a null string, and no tagged fields


def direct_reader(cls: type, version: int, derived: Read) -> Read:
    """Return a faster equivalent of `derived`, which decodes this version of `cls`, or else `derived`."""
    if cls is PartitionProduceData and version >= PRODUCE.flexible_since:
        return partial(_read_produced, derived)
    if cls is FetchPartition and version >= FETCH.flexible_since:
        return partial(_read_wanted, derived)
    return derived


def direct_writer(cls: type, version: int, derived: Write) -> Write:
    """Return a faster equivalent of `derived`, which encodes this version of `cls`, or else `derived`."""
    if cls is PartitionProduceResponse and version >= PRODUCE.flexible_since:
        return partial(_write_produced, derived)
    if cls is PartitionData and version >= FETCH.flexible_since:
        return partial(_write_fetched, derived)
    return derived


def _read_produced(derived: Read, reader: Reader) -> Any:
    start = reader.position
    (index,), size = reader.unpack(INT32), reader.varint() - 1
    records = reader.take(size) if size >= 0 else None
    if reader.skip_zero():
        return PartitionProduceData(index=index, records=records)
    reader.position = start
    return derived(reader)


def _read_wanted(derived: Read, reader: Reader) -> Any:
    partition, epoch, offset, last_epoch, log_start, max_bytes, tags = reader.unpack(_WANTED)
    if tags:
        reader.position -= _WANTED.size
        return derived(reader)
    return FetchPartition(
        partition=partition,
        current_leader_epoch=epoch,
        fetch_offset=offset,
        last_fetched_epoch=last_epoch,
        log_start_offset=log_start,
        partition_max_bytes=max_bytes,
    )


def _write_produced(derived: Write, out: bytearray, it: PartitionProduceResponse) -> None:
    if it.record_errors or it.error_message is not None:
        derived(out, it)
        return
    out += _OFFSETS.pack(it.index, it.error_code, it.base_offset, it.log_append_time_ms, it.log_start_offset)
    out += _NO_ERRORS_OR_TAGS


def _write_fetched(derived: Write, out: bytearray, it: PartitionData) -> None:
    if it.aborted_transactions or it.records is None:
        derived(out, it)
        return
    out += _FETCHED.pack(
        it.partition_index,
        it.error_code,
        it.high_watermark,
        it.last_stable_offset,
        it.log_start_offset,
        it.aborted_transactions is not None,
        it.preferred_read_replica,
    )
    write_varint(out, len(it.records) + 1)
    out += it.records
    out.append(0)
