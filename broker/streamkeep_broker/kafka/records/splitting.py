"""Cuts the records of a Kafka batch that has more headers than one frame may have. No I/O.

The cuts depend only on the records, so a retry yields the same frames on every leader, and each frame is
recognized as a duplicate, or appended, by its own sequence numbers.
"""

from __future__ import annotations

from collections.abc import Generator
from itertools import pairwise
from typing import NamedTuple

from streamkeep_common.errors import BatchTooLargeError
from streamkeep_common.kafka_rows import compiled
from streamkeep_common.limits import (
    MAX_FRAMES_PER_KAFKA_BATCH,
    MAX_HEADERS_PER_BATCH,
    MAX_HEADERS_PER_KAFKA_BATCH,
    SPLIT_RECORDS,
)
from streamkeep_common.records.row_payload import STEP_ITEMS
from streamkeep_proto.v1.records_pb2 import Records


class Cut(NamedTuple):
    """A place between two records: how many records, headers and pieces of each column precede it."""

    records: int = 0
    headers: int = 0
    key_pieces: int = 0
    value_pieces: int = 0
    header_pieces: int = 0


def find_cuts(reader: compiled.rows.RowReader, record_count: int) -> Generator[None, None, list[Cut]]:
    """Read all records with a new reader, and return the start, the cuts and the end.

    Raises BatchTooLargeError, to which producers respond by splitting the batch, or ValueError.
    """
    cuts, previous, yielded_at = [Cut()], Cut(), 0
    while previous.records < record_count:
        stop = min(previous.records + SPLIT_RECORDS, record_count)
        while missing := stop - len(reader.timestamp_deltas):
            reader.read(missing)
            if (items := len(reader.timestamp_deltas) + reader.header_count) >= yielded_at + STEP_ITEMS:
                yielded_at = items
                yield
        if reader.header_count > MAX_HEADERS_PER_KAFKA_BATCH:
            raise BatchTooLargeError(
                f"the batch has more than {MAX_HEADERS_PER_KAFKA_BATCH} headers; lower batch.size"
            )
        if reader.header_count - cuts[-1].headers > MAX_HEADERS_PER_BATCH:
            cuts.append(previous)
        previous = Cut(stop, reader.header_count, len(reader.keys), len(reader.values), len(reader.headers))
    cuts.append(previous)
    assert len(cuts) - 1 <= MAX_FRAMES_PER_KAFKA_BATCH, "a partition remembers all frames of five batches"
    assert all(start.records < end.records for start, end in pairwise(cuts)), "no frame is empty"
    return cuts


def columns_between(
    reader: compiled.rows.RowReader, start: Cut, end: Cut, timestamp_deltas: list[int]
) -> bytes:
    """Return the records between two cuts as a serialized Records message, which numbers them from 0."""

    def within(indexes: list[int]) -> list[int]:
        return [each - start.records for each in indexes if start.records <= each < end.records]

    records = Records.FromString(b"".join(reader.headers[start.header_pieces : end.header_pieces]))
    for entry in records.headers:
        entry.index -= start.records
    records.timestamp_deltas.extend(timestamp_deltas)
    records.null_values.extend(within(reader.null_values))
    pieces = reader.values[start.value_pieces : end.value_pieces]
    if len(null_keys := within(reader.null_keys)) < end.records - start.records:
        records.null_keys.extend(null_keys)
        pieces = reader.keys[start.key_pieces : end.key_pieces] + pieces
    return b"".join([*pieces, records.SerializeToString()])
