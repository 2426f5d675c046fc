"""Tracks the open and aborted transactions in one log, and the log's last stable offset.

A transaction is open from its first batch to its marker, and unstable until the high watermark has passed
that marker. Leaders, followers and recovery all derive this from batch headers.

This module performs no I/O.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from streamkeep_broker.log.producers.aborted_index import AbortedIndex, AbortedTransaction


class OpenTransaction(NamedTuple):
    """A transaction that has records in the log and no marker."""

    producer_epoch: int
    first_offset: int
    start_time_ms: int


class _Ended(NamedTuple):
    first_offset: int
    marker_offset: int


class TransactionStates:
    """Tracks open and aborted transactions, and computes the last stable offset."""

    __slots__ = ("_unreplicated", "aborted", "markers_end", "open")

    def __init__(self) -> None:
        self.open: dict[int, OpenTransaction] = {}
        """The open transactions by producer id, oldest first."""
        self.aborted = AbortedIndex()
        self.markers_end = 0
        """The offset after the log's last commit or abort marker, or 0 if it has had no marker."""
        # A transaction that starts after and ends before another is omitted, as it makes no difference. That
        # keeps the entries sorted both by first offset and by marker offset.
        self._unreplicated: deque[_Ended] = deque()
        """The transactions that hold back the last stable offset because their marker is not replicated yet.
        """

    def is_open(self, producer_id: int, producer_epoch: int) -> bool:
        """Whether the producer has an open transaction of exactly this epoch."""
        transaction = self.open.get(producer_id)
        return transaction is not None and transaction.producer_epoch == producer_epoch

    def end(self, producer_id: int, marker_offset: int, *, aborted: bool) -> None:
        """End the producer's open transaction, if any, with the commit or abort marker at `marker_offset`."""
        self.markers_end = marker_offset + 1
        transaction = self.open.pop(producer_id, None)
        if transaction is None:
            return
        first_offset = transaction.first_offset
        while self._unreplicated and self._unreplicated[-1].first_offset > first_offset:
            self._unreplicated.pop()
        self._unreplicated.append(_Ended(first_offset, marker_offset))
        if aborted:
            stable_offset = self._first_open_below(self.markers_end)
            self.aborted.add(AbortedTransaction(producer_id, first_offset, marker_offset, stable_offset))

    def replicated(self, high_watermark: int) -> None:
        """Mark the transactions whose markers are below the new high watermark as stable."""
        while self._unreplicated and self._unreplicated[0].marker_offset < high_watermark:
            self._unreplicated.popleft()

    def stable_end(self, high_watermark: int) -> int:
        """Return the last stable offset, given the high watermark.

        It is the first offset of the earliest transaction that is open or whose marker is not yet replicated,
        and never exceeds the high watermark.
        """
        end = self._first_open_below(high_watermark) if self.open else high_watermark
        return min(end, self._unreplicated[0].first_offset) if self._unreplicated else end

    def _first_open_below(self, limit: int) -> int:
        oldest = next(iter(self.open.values()), None)
        return limit if oldest is None else min(limit, oldest.first_offset)
