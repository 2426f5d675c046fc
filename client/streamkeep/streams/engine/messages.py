"""The record format of repartition topics. Each record's value is a MessagePack array that begins with a type
tag.

Many of the user's records are packed into one record of the topic, called a chunk. This leaves room for the
watermark of each packed record, and saves per-record work in the broker and the clients.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeAlias

import msgspec
from msgspec import Struct

from streamkeep_common.limits import KIB

MAX_CHUNK_BYTES = 256 * KIB

Row: TypeAlias = tuple[bytes, bytes | None, int, int, tuple[tuple[str, bytes | None], ...]]
"""One of the user's records in serialized form: its key, value, event time, watermark and headers.

It has no list, so the garbage collector soon stops tracking it. Queued rows would otherwise cause many full
collections, each of which visits all state in memory.
"""

Partial: TypeAlias = tuple[int, bytes, int, int, Any]
"""A partial aggregate: the window start (0 without windows), the key, the number of records, their newest
time, and their aggregated state."""


class RecordChunk(Struct, array_like=True, tag=0):
    rows: list[Row]


class PartialChunk(Struct, array_like=True, tag=1):
    """A repartition message that holds pre-aggregated results, stored as one column for each field of
    `Partial`. The aggregate states are encoded together as one JSON array.
    """

    starts: Sequence[int]
    keys: Sequence[bytes]
    records: Sequence[int]
    times: Sequence[int]
    states: bytes


class SenderWatermark(Struct, array_like=True, tag=2):
    """A message in a repartition topic that reports the event time of the task that wrote it.

    `sender` is that task's partition number.
    """

    sender: int
    time: int
    idle: bool
    clock_ms: int = 0
    """As in `Watermark`. 0.8.0 neither sends nor reads it."""


Message: TypeAlias = RecordChunk | PartialChunk | SenderWatermark

encode_message = msgspec.msgpack.Encoder().encode
decode_message: Callable[[bytes], Message] = msgspec.msgpack.Decoder(Message).decode


def encode_chunks(rows: list[Any], make: Callable[[list[Any]], Message]) -> Iterator[tuple[list[Any], bytes]]:
    """Split the rows into consecutive chunks for a repartition topic, and yield each chunk with its encoded
    message. A message exceeds MAX_CHUNK_BYTES only if it holds a single row.
    """
    data = encode_message(make(rows))
    if len(data) <= MAX_CHUNK_BYTES or len(rows) == 1:
        yield rows, data
        return
    size = max(1, len(rows) * MAX_CHUNK_BYTES // (2 * len(data)))
    for start in range(0, len(rows), size):
        yield from encode_chunks(rows[start : start + size], make)
