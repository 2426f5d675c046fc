"""Keeps what a page has fetched for the pages that follow it. This module performs no I/O.

A broker sends whole batches, and one of them can fill a hundred pages.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass

KEEP_S = 300.0
_MAX_PER_LOG = 100
"""A search looks at all of them."""


@dataclass(frozen=True, slots=True, eq=False)
class CachedFetch:
    """A serialized FetchedPartition. All its offsets are committed, so they never change in its `log`."""

    log: Hashable
    offsets: range
    message: bytes
    fetched_s: float


class FetchCache:
    """Fetch responses by their log and offsets. The least recently used are dropped first."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._by_use: dict[CachedFetch, None] = {}
        self._by_log: dict[Hashable, dict[CachedFetch, None]] = {}

    def add(self, fetch: CachedFetch) -> None:
        """Keep a response, in place of those whose offsets it has too."""
        start, stop = fetch.offsets.start, fetch.offsets.stop
        for each in list(self._by_log.get(fetch.log, ())):
            if start <= each.offsets.start and each.offsets.stop <= stop:
                self._drop(each)
        same_log = self._by_log.setdefault(fetch.log, {})
        same_log[fetch] = self._by_use[fetch] = None
        self.size_bytes += len(fetch.message)
        if len(same_log) > _MAX_PER_LOG:
            self._drop(next(iter(same_log)))

    def find(self, log: Hashable, offset: int) -> CachedFetch | None:
        """Return the newest response with this offset, which then counts as used."""
        having = [each for each in self._by_log.get(log, ()) if offset in each.offsets]
        if (found := max(having, key=lambda each: each.fetched_s, default=None)) is not None:
            for order in (self._by_use, self._by_log[log]):
                order[found] = order.pop(found)
        return found

    def shrink_to(self, size_bytes: int) -> None:
        """Drop responses, but not the last one, which may be larger by itself."""
        while self.size_bytes > size_bytes and len(self._by_use) > 1:
            self._drop(next(iter(self._by_use)))

    def expire(self, now_s: float) -> None:
        for each in [each for each in self._by_use if now_s - each.fetched_s > KEEP_S]:
            self._drop(each)

    def _drop(self, fetch: CachedFetch) -> None:
        self.size_bytes -= len(fetch.message)
        del self._by_use[fetch], self._by_log[fetch.log][fetch]
        if not self._by_log[fetch.log]:
            del self._by_log[fetch.log]
