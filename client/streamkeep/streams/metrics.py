"""The metrics that one process of a streams application reports."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(slots=True)
class Metrics:
    """The counters of this process since `run` began. Work that is repeated after a failure is counted again.

    read, written   records from source topics, and records to output and dead-letter topics.
    late            records that arrived after their windows had closed, or for which a stream-table join
                    may no longer have had the row that was valid at their time.
    failed          records that were skipped or sent to the dead-letter topic.
    future          records whose time was more than `max_clock_skew` ahead of the clock.
    restored        changelog records that were read to rebuild state.
    commits         commits that succeeded.
    tasks           tasks that are running. `restoring` counts those that are still restoring their state.
    lag             the total consumer lag of the running tasks on their source partitions.
    retried         calls of `map_async` that failed and were repeated.
    committed_ms    when the process last committed, or had nothing to commit, in milliseconds since 1970.
                    It also stands still while one of its tasks waits for a call.
    """

    read: int = 0
    written: int = 0
    late: int = 0
    failed: int = 0
    future: int = 0
    restored: int = 0
    commits: int = 0
    tasks: int = 0
    restoring: int = 0
    lag: int = 0
    retried: int = 0
    committed_ms: int = field(default=0, compare=False, repr=False)
