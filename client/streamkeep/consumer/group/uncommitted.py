"""Tracks, for transactions, the records that a program has received but not committed.

After an abort these records are read again. If their partition is reassigned, the new owner also processes
them, so a transaction that may contain their results must not commit. The broker cannot detect this case, so
the consumer must.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from streamkeep.groups.offsets import CommittedOffset
from streamkeep.groups.unfinished import next_serial
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import InvalidTransactionStateError, StreamkeepError


class Span(NamedTuple):
    """A range of offsets, from `start` up to `end`, that was returned to the application. `source` identifies
    the partition reader that returned it.
    """

    source: object
    start: int
    end: int
    serial: int
    """The serial number of the read that returned the first of these records."""


class _Drop(NamedTuple):
    error: StreamkeepError
    at_s: float


class Uncommitted:
    """The uncommitted records of one consumer, and the conditions that prevent committing them."""

    def __init__(self) -> None:
        self.conflict: StreamkeepError | None = None
        """The error that a transaction must fail with because some uncommitted records belong to a reassigned
        partition or were not processed. None if the records can be committed.
        """
        self.is_rewound = False
        """Whether an abort has moved the consumer back to its first uncommitted records, and the program has
        not read since.
        """
        self.is_in_doubt = False
        """Whether a transaction that included these records sent its commit but did not learn the outcome."""
        self.is_stranded = False
        """Whether the application received records but then failed to begin a transaction for them. If so,
        the next read rewinds to those records.
        """
        self.missed: StreamkeepError | None = None
        """The error that the next transaction must abort with, because an earlier abort failed to rewind the
        consumer. Otherwise None.
        """
        self.transactional_id: str | None = None
        """The id of the producer whose transaction has named the consumer most recently."""
        self.named_at: Mapping[TopicPartition, CommittedOffset] = {}
        """The consumer's uncommitted positions at that moment."""
        self._spans: dict[TopicPartition, Span] = {}
        self._drops: dict[TopicPartition, _Drop] = {}

    def deliver(self, partition: TopicPartition, source: object, start: int, end: int) -> None:
        known = self._spans.get(partition)
        serial = next_serial()
        if known is not None and known.source is source and known.start < start:
            start = known.start
            serial = known.serial if known.start < known.end else serial
        self._spans[partition] = Span(source, start, end, serial)

    def were_read_before(self, serial: int) -> bool:
        """Return whether any uncommitted record was read before the event with this serial number."""
        return any(span.start < span.end and span.serial < serial for span in self._spans.values())

    def missed_abort(self, serial: int | None = None) -> None:
        """Record that a transaction aborted without rewinding this consumer, by default just now. If the
        consumer had read past its committed offsets by then, the next transaction that commits its offsets
        fails.
        """
        # That commit would skip the records that the aborted transaction had processed.
        if self.were_read_before(next_serial() if serial is None else serial):
            self.missed = InvalidTransactionStateError(
                "the offsets include records that were read before the last abort; they will be read "
                "again, so discard the records that you hold and continue reading"
            )

    def committed(self, partition: TopicPartition, offset: int) -> None:
        known = self._spans.get(partition)
        if known is not None:
            self._spans[partition] = known._replace(start=offset)

    def drop(
        self, partition: TopicPartition, error: StreamkeepError, *, position: int | None, now_s: float
    ) -> None:
        """Record that the partition was reassigned to another member. If the application had received
        uncommitted records from it, the transaction that processes them must fail with `error`.

        `position` is the application's position in the partition, if known.
        """
        self._drops[partition] = _Drop(error, now_s)
        span = self._spans.pop(partition, None)
        if span is not None and span.start < span.end and (position is None or span.start < position):
            self.conflict = error

    def conflict_in(self, partitions: Iterable[TopicPartition], *, since_s: float) -> StreamkeepError | None:
        """Return an error if a rebalance may have made the application's offsets for `partitions` stale, or
        else None. `since_s` is when the transaction began.
        """
        # An offset may be stale if its partition was revoked during the transaction, or was revoked earlier
        # and has not been read again.
        for each in partitions:
            drop = self._drops.get(each)
            if drop is not None and (drop.at_s > since_s or each not in self._spans):
                return drop.error
        return None

    def rewind(self) -> dict[TopicPartition, Span]:
        """Forget all uncommitted records after an abort, and return the offset range that must be read again
        in each partition.
        """
        spans = {each: span for each, span in self._spans.items() if span.start < span.end}
        self.is_rewound = self.is_rewound or bool(spans) or self.conflict is not None
        self.conflict, self.missed, self.is_stranded = None, None, False
        self._spans, self._drops = {}, {}
        return spans
