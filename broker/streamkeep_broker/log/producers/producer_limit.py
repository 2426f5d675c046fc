"""Keeps the number of producers that a broker remembers within `max_producer_ids`.

The producers that wrote least recently are evicted. They may still be waiting for a response, so their
batches stay in memory, packed, and their retries are still recognized. After many more evictions they are
forgotten, exactly as if they had expired. That cannot drop a record: a batch counts as a duplicate only
because of what is remembered, so a forgotten producer's next batch is either stored or refused.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from operator import itemgetter
from typing import Protocol

from streamkeep_broker.log.producers.producer_states import ProducerStates

PARTITION_SHARE = 10
"""One partition may have this fraction of the limit, because each segment roll writes out its producers."""

GENERATION_LIMITS = 2
"""An evicted producer is kept until at least this many times `limit` later batches have been evicted."""


class HasProducers(Protocol):
    producers: ProducerStates


class ProducerLimit:
    """Evicts producers from `logs`, a live view of the broker's logs. `evicted` counts them."""

    def __init__(self, logs: Iterable[HasProducers], *, limit: int, now_ms: Callable[[], int]) -> None:
        self.evicted = 0
        self._logs = logs
        self._limit = limit
        self._partition_limit = limit // PARTITION_SHARE
        self._now_ms = now_ms
        self._room = limit
        """How many producers may appear before they must be counted again."""
        self._packed = 0
        """How many batches have been evicted in the current generation."""

    def count(self) -> int:
        """Return the number of remembered producers, counting each once for every partition."""
        return sum(len(log.producers) for log in self._logs)

    def appended(self, log: HasProducers, known_before: int) -> None:
        """Evict producers if an append to a log that had `known_before` of them has exceeded a limit."""
        known = len(log.producers)
        if known <= known_before:
            return
        # A partition may be left above its limit by transactions. It is then searched once for each step.
        step = _step(self._partition_limit)
        above, above_before = known - self._partition_limit - 1, known_before - self._partition_limit - 1
        if above >= 0 and above // step != above_before // step:
            self._evict([log], self._partition_limit)
        self._room -= known - known_before
        if self._room < 0:
            self.enforce()

    def enforce(self) -> None:
        """Count the producers of all logs, and evict as many as the limits require."""
        for log in self._logs:
            if len(log.producers) > self._partition_limit:
                self._evict([log], self._partition_limit)
        step = _step(self._limit)
        if self.count() > self._limit - step:
            self._evict(list(self._logs), self._limit)
        self._room = max(self._limit - self.count(), step)

    def _evict(self, logs: list[HasProducers], limit: int) -> None:
        """Bring these logs a step below `limit`, so that one search makes room for many new producers."""
        excess = sum(len(log.producers) for log in logs) - (limit - _step(limit))
        now_ms = self._now_ms()
        candidates = [
            (last.append_time_ms, last.next_offset, log.producers, producer_id)
            for log in logs
            for producer_id, last in log.producers.forgettable(now_ms)
        ]
        candidates.sort(key=itemgetter(0, 1))
        if self._packed >= GENERATION_LIMITS * self._limit:
            self._age()
        for _, _, producers, producer_id in candidates[:excess]:
            self._packed += producers.evict(producer_id)
            self.evicted += 1

    def _age(self) -> None:
        self._packed = 0
        for log in self._logs:
            if log.producers.evicted is not None:
                log.producers.evicted.age()


def _step(limit: int) -> int:
    return max(limit // 10, 1)
