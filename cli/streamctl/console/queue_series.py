"""Turns polled descriptions of work queues into the series of their charts. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from streamctl.console.history import Key
from streamkeep_proto.v1.queues_pb2 import QueueInfo

STATES = {"backlog": ("backlog",), "waiting": ("waiting", "blocked"), "leased": ("leased",)}
"""The lines of the chart of unfinished jobs, and the counts that each sums."""
OUTCOMES = {"acknowledged": ("acknowledged",), "retried": ("retried", "lost"), "dead": ("dead", "discarded")}
"""The lines of the chart of outcomes per second, likewise."""


def series_key(line: str, queue: str) -> Key:
    return f"queue {line}", queue


class QueueSeries:
    """Remembers the previous poll, from which the rates of outcomes are computed."""

    def __init__(self) -> None:
        self._outcomes: dict[str, Mapping[str, int]] = {}

    def interrupt(self) -> None:
        """Record that a poll has failed, so that no rate is computed across the outage."""
        self._outcomes = {name: {} for name in self._outcomes}

    def unknown(self) -> dict[Key, float | None]:
        """Return a gap in the series of each queue, for a poll that could not describe them."""
        self.interrupt()
        return {series_key(line, name): None for name in self._outcomes for line in (*STATES, *OUTCOMES)}

    def add(self, queues: Iterable[QueueInfo], seconds: float) -> dict[Key, float | None]:
        """Return the value of each series, `seconds` after the previous poll."""
        values: dict[Key, float | None] = {}
        earlier, self._outcomes = self._outcomes, {}
        for info in queues:
            self._outcomes[info.queue] = dict(info.outcomes)
            for line, states in STATES.items():
                count = sum(getattr(info, each) for each in states)
                values[series_key(line, info.queue)] = None if info.is_incomplete else count
            growth = _growth(earlier.get(info.queue, {}), info.outcomes)
            for line, outcomes in OUTCOMES.items():
                count = sum(growth.get(each, 0) for each in outcomes)
                values[series_key(line, info.queue)] = count / seconds if growth and seconds else None
        return values


def _growth(before: Mapping[str, int], after: Mapping[str, int]) -> dict[str, int]:
    """Return how much each count has risen, or nothing if that is unknown: a new host counts from zero."""
    growth = {name: after[name] - count for name, count in before.items() if name in after}
    return growth if all(each >= 0 for each in growth.values()) else {}
