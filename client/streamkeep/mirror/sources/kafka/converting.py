"""Converts Kafka's records to frames (Streamkeep's stored batches) with the same offsets, and Kafka's topic
configs to Streamkeep's topic settings. This module performs no I/O.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from streamkeep.mirror.logs.frames import Chunk
from streamkeep_common.errors import InvalidBatchError, InvalidSettingError, StreamkeepError
from streamkeep_common.limits import (
    KIB,
    MAX_HEADERS_PER_BATCH,
    MAX_HEADERS_PER_RECORD,
    MAX_RECORDS_PER_BATCH,
    MAX_TIMESTAMP_MS,
)
from streamkeep_common.records import LOG_APPEND_TIME, Codec
from streamkeep_common.records.compacted import NO_TIMESTAMP, Stamp, compacted_frame
from streamkeep_common.settings import TOPIC_SETTINGS
from streamkeep_common.settings.kafka_names import TOPIC_CONFIGS
from streamkeep_common.waiting import AGE_LIMITS

EPOCH = 1
"""The source leader epoch that is recorded for every batch from Kafka. Kafka's own leader epochs are not
tracked.
"""

FRAME_BYTES = 512 * KIB
"""The size limit of a batch that is built from Kafka's records. A larger record gets a batch of its own."""

_RECORD_OVERHEAD_BYTES = 24
_HEADER_OVERHEAD_BYTES = 12
_BATCH_PREFIX_BYTES = 12
_BATCH_START = struct.Struct(">8xI4xbB3xH")
"""A Kafka batch's length and magic byte, and its attributes in the older formats and in the current one."""
_CODEC_BITS = 7
_KAFKA_CODECS = {1: Codec.GZIP, 2: Codec.SNAPPY, 3: Codec.LZ4, 4: Codec.ZSTD}
_DEFAULTS = TOPIC_SETTINGS.defaults()

assert FRAME_BYTES // _HEADER_OVERHEAD_BYTES < MAX_HEADERS_PER_BATCH, "a frame's size limits its headers"


class KafkaRecord(NamedTuple):
    """One committed record of a Kafka partition. Header values may be None, like keys and values."""

    offset: int
    key: bytes | None
    value: bytes | None
    timestamp_ms: int
    headers: Sequence[tuple[str, bytes]] = ()
    has_append_time: bool = False
    """Whether Kafka set the timestamp (LogAppendTime), rather than the producer."""

    @property
    def append_time_ms(self) -> int | None:
        """When Kafka appended the record, if that is its timestamp. A batch has only one such time."""
        return self.timestamp_ms if self.has_append_time and self.timestamp_ms != NO_TIMESTAMP else None

    @property
    def size_bytes(self) -> int:
        """An upper bound of the bytes that the record adds to a frame before compression."""
        size_bytes = _RECORD_OVERHEAD_BYTES + len(self.key or b"") + len(self.value or b"")
        for name, value in self.headers:
            size_bytes += _HEADER_OVERHEAD_BYTES + len(name.encode()) + len(value or b"")
        return size_bytes


class KafkaConfig(NamedTuple):
    """One config of a Kafka topic. `is_own` is true if it was set on the topic rather than inherited."""

    name: str
    value: str
    is_own: bool


_KEEP_FOREVER = (
    KafkaConfig("cleanup.policy", "delete", is_own=True),
    KafkaConfig("retention.ms", "-1", is_own=True),
    KafkaConfig("retention.bytes", "-1", is_own=True),
)
"""The equivalent of an empty `cleanup.policy`, with which Kafka never deletes a topic's records."""


def chunks_of(
    records: Iterable[KafkaRecord], offset: int, end_offset: int, *, codec: Codec, now_ms: int
) -> Iterator[Chunk]:
    """Encode Kafka records as Streamkeep batches, and yield one `Chunk` per batch. Together they cover the
    offsets from `offset` to `end_offset` - 1.

    Offsets without a record become gaps. A record without a timestamp gets `now_ms`. If a record cannot be
    stored in any batch, this yields the records before it and then raises InvalidBatchError with its offset.
    """
    stamp = Stamp(EPOCH, now_ms)
    held: list[KafkaRecord] = []
    held_bytes = 0
    for record in records:
        size_bytes, problem = record.size_bytes, _problem_of(record)
        if (
            problem
            or held_bytes + size_bytes > FRAME_BYTES
            or record.offset - offset >= MAX_RECORDS_PER_BATCH
            or (held and record.append_time_ms != held[-1].append_time_ms)
        ):
            yield from _cover(held, offset, record.offset, stamp, codec)
            held, held_bytes, offset = [], 0, record.offset
        if problem:
            raise _unfit(record, problem)
        held.append(record._replace(timestamp_ms=now_ms) if record.timestamp_ms == NO_TIMESTAMP else record)
        held_bytes += size_bytes
    yield from _cover(held, offset, end_offset, stamp, codec)


def can_be_copied(record: KafkaRecord) -> bool:
    """Return whether a record fits into a batch. The link gets past any other only if told to skip it."""
    try:
        list(chunks_of([record], record.offset, record.offset + 1, codec=Codec.NONE, now_ms=0))
    except InvalidBatchError:
        return False
    return True


def _problem_of(record: KafkaRecord) -> str:
    if not NO_TIMESTAMP <= record.timestamp_ms <= MAX_TIMESTAMP_MS:
        return f"its timestamp, {record.timestamp_ms}, is not between 0 and {MAX_TIMESTAMP_MS}"
    if len(record.headers) > MAX_HEADERS_PER_RECORD:
        return f"it has {len(record.headers)} headers, and the limit is {MAX_HEADERS_PER_RECORD}"
    return ""


def _unfit(record: KafkaRecord, problem: str) -> InvalidBatchError:
    return InvalidBatchError(f"the record at offset {record.offset} cannot be copied: {problem}")


def _cover(
    records: Sequence[KafkaRecord], offset: int, end_offset: int, stamp: Stamp, codec: Codec
) -> Iterator[Chunk]:
    """Yield batches that cover the offsets from `offset` to `end_offset` - 1. The first holds all of
    `records`. Empty ones follow if the range has more offsets than one batch can span.
    """
    if records and (append_time_ms := records[0].append_time_ms) is not None:
        stamp = Stamp(EPOCH, append_time_ms, LOG_APPEND_TIME)
    while offset < end_offset:
        next_offset = min(end_offset, offset + MAX_RECORDS_PER_BATCH)
        try:
            frame = compacted_frame(
                offset,
                next_offset,
                stamp,
                offsets=[each.offset for each in records],
                keys=[each.key for each in records],
                values=[each.value for each in records],
                timestamps_ms=[each.timestamp_ms for each in records],
                headers={index: each.headers for index, each in enumerate(records) if each.headers},
                codec=codec,
            )
        except StreamkeepError as error:  # Only a frame with a single record can be too large.
            raise _unfit(records[0], error.message) from None
        yield Chunk(offset, next_offset, frame, EPOCH)
        records, offset = (), next_offset


def codec_of(batches: bytes) -> Codec:
    """Return the codec that compresses most bytes of these Kafka batches, or NONE if none is compressed.

    Producers leave small batches uncompressed, and markers always are, so those do not count.
    """
    sizes: Counter[Codec] = Counter()
    position = 0
    while position + _BATCH_START.size <= len(batches):
        length, magic, old_attributes, attributes = _BATCH_START.unpack_from(batches, position)
        if codec := _KAFKA_CODECS.get((attributes if magic >= 2 else old_attributes) & _CODEC_BITS):
            sizes[codec] += length
        position += _BATCH_PREFIX_BYTES + length
    return max(sizes, key=sizes.__getitem__, default=Codec.NONE)


def settings_of(configs: Iterable[KafkaConfig]) -> tuple[dict[str, str], list[str]]:
    """Convert a Kafka topic's configs to Streamkeep settings. Returns the settings that differ from
    Streamkeep's defaults or are the topic's own age limits, and, as NAME=VALUE, the configs set on the topic
    that cannot be converted.
    """
    by_name = {config.name: config for config in configs}
    if "cleanup.policy" in by_name and not by_name["cleanup.policy"].value.strip():
        by_name |= {config.name: config for config in _KEEP_FOREVER}
    settings, unmapped = {}, []
    for config in by_name.values():
        if (row := TOPIC_CONFIGS.get(config.name)) is not None:
            with suppress(InvalidSettingError):
                value = row.to_setting(config.value)
                # A limit that somebody has set may be a deadline for erasure, and must not wait for readers.
                if value != _DEFAULTS[row.setting] or (config.is_own and row.setting in AGE_LIMITS):
                    settings[row.setting] = value
                continue
        if config.is_own or row is not None:
            unmapped.append(f"{config.name}={config.value}")
    return settings, sorted(unmapped)
