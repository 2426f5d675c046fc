"""The snapshot of a worker's counters that `QueueConsumer.metrics` returns."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueMetrics:
    """A snapshot of one worker's metrics. Counters start when the consumer is created.

    received        deliveries that have arrived. This is the sum of `held` and the six outcomes.
    held            jobs that have no outcome yet, including those that have not started.
    unstarted       held jobs that wait for a handler or for `take`.
    unstarted_bytes the decoded size of the batches that those are in.
    acknowledged, retried, postponed, released, dead
                    deliveries with each outcome, counted when it is reported rather than when it is stored.
    lost            deliveries that were taken from this worker.
    """

    received: int
    held: int
    unstarted: int
    unstarted_bytes: int
    acknowledged: int
    retried: int
    postponed: int
    released: int
    dead: int
    lost: int
