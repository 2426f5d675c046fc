"""Merges the leases of one partition into ascending Kafka batches that do not overlap.

Leases can interleave, and repeat a batch. Given those as they are, Java's client would skip records, and
librdkafka would deliver some twice. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from itertools import groupby

from streamkeep_broker.kafka.records.fetched import OpenFrame, open_frame, wrap_rows
from streamkeep_broker.kafka.relay.arrivals import Delivery
from streamkeep_broker.kafka.wire.share_records import AcquiredRecords
from streamkeep_common.records import FRAME_HEADER_BYTES, unpack_header
from streamkeep_common.records.frame import ROWS
from streamkeep_common.records.row_payload import native_frame


def merge_batches(deliveries: Iterable[Delivery]) -> Generator[None, None, bytes]:
    """Return batches with exactly these records, yielding between steps. Raises as `convert_frame` does."""
    opened: dict[int, OpenFrame] = {}
    batches: list[bytes] = []
    for identity, neighbors in groupby(in_order(deliveries), key=lambda each: id(each.frame)):
        run = list(neighbors)
        if batches:
            yield
        frame, ranges = run[0].frame, [(each.start, each.end) for each in run]
        header = unpack_header(frame)
        if header.attributes & ROWS and ranges == [(header.base_offset, header.next_offset)]:
            batches.append(wrap_rows(header, frame[FRAME_HEADER_BYTES:]).data)
            continue
        if identity not in opened:
            if header.attributes & ROWS:
                frame = yield from native_frame(header, frame[FRAME_HEADER_BYTES:])
            opened[identity] = yield from open_frame(unpack_header(frame), frame[FRAME_HEADER_BYTES:])
        batches.append((yield from opened[identity].only(ranges).write()))
    return b"".join(batches)


def in_order(deliveries: Iterable[Delivery]) -> list[Delivery]:
    return sorted(deliveries, key=lambda each: each.start)


def acquired_records(deliveries: Iterable[Delivery]) -> list[AcquiredRecords]:
    acquired: list[AcquiredRecords] = []
    for _, start, end, count, _ in in_order(deliveries):
        if acquired and (acquired[-1].last_offset + 1, acquired[-1].delivery_count) == (start, count):
            acquired[-1].last_offset = end - 1
        else:
            acquired.append(AcquiredRecords(first_offset=start, last_offset=end - 1, delivery_count=count))
    return acquired
