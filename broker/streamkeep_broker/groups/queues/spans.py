"""The rule that says which records of a work queue are *asleep*: unfinished, although no range lists them.

The rule is part of the stored format, so it must never change. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from streamkeep_common.queues import DUE_HEADER
from streamkeep_proto.v1.queues_pb2 import QueueSpan

DUE_DIGITS = 13
WIDTH_BITS = 20
MAX_WIDTH = 1 << WIDTH_BITS
"""The most offsets that a span covers. A due time and a place in a span then fit into 64 bits."""
MAX_SPANS = 8_192
"""The most spans that a queue has. Further jobs for later are stored as ranges."""

SpanId = tuple[int, int]
"""A span's partition and base offset."""


class Waits(NamedTuple):
    """How long after its timestamp a job may be due, if it is to sleep."""

    min_ms: int
    max_ms: int


class Span(NamedTuple):
    """Offsets of one partition, among which jobs are asleep. The QueueSpan message documents the fields."""

    partition: int
    base: int
    start: int
    end: int
    jobs: int
    mark_ms: int
    mark_offset: int
    next_ms: int
    last_ms: int
    min_wait_ms: int
    max_wait_ms: int

    @property
    def id(self) -> SpanId:
        return self.partition, self.base

    def holds(self, offset: int, due_ms: int, timestamp_ms: int) -> bool:
        """Return whether a record within the span is asleep."""
        is_ahead = (due_ms, offset) >= (self.mark_ms, self.mark_offset)
        return is_ahead and self.min_wait_ms <= due_ms - timestamp_ms <= self.max_wait_ms


def decode_span(message: QueueSpan) -> Span:
    return Span(*(getattr(message, name) for name in Span._fields))


def plain_due_ms(headers: Iterable[tuple[str, bytes | None]]) -> int | None:
    """Return a record's due time, if its header has the form that the SDK writes. Workers read the others."""
    text = dict(headers).get(DUE_HEADER)
    return int(text) if text is not None and len(text) == DUE_DIGITS and text.isdigit() else None
