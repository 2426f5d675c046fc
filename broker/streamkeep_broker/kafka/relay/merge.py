"""Merges the leases of one partition into ascending Kafka batches that do not overlap.

Leases can interleave, and repeat a batch. Given those as they are, Java's client would skip records, and
librdkafka would deliver some twice. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from itertools import groupby

from streamkeep_broker.kafka.records.fetched import OpenFrame, open_frame
from streamkeep_broker.kafka.relay.arrivals import Delivery
from streamkeep_broker.kafka.wire.share_records import AcquiredRecords
from streamkeep_common.records import FRAME_HEADER_BYTES, unpack_header


def merge_batches(deliveries: Iterable[Delivery]) -> Generator[None, None, bytes]:
    """Return batches with exactly these records, yielding between steps. Raises as `convert_frame` does."""
    opened: dict[int, OpenFrame] = {}
    batches: list[bytes] = []
    for identity, neighbors in groupby(in_order(deliveries), key=lambda each: id(each.frame)):
        run = list(neighbors)
        if batches:
            yield
        if identity not in opened:
            frame = run[0].frame
            opened[identity] = yield from open_frame(unpack_header(frame), frame[FRAME_HEADER_BYTES:])
        batches.append((yield from opened[identity].only([(each.start, each.end) for each in run]).write()))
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
