"""Times how long a work queue's jobs have waited for its workers. This module performs no I/O.

Nothing is stored, so a new host starts from 0. Workers then get time to find it before anybody is warned.
"""

from __future__ import annotations

import math
from dataclasses import dataclass


@dataclass(slots=True)
class LaterJobs:
    """A partition's first unread jobs, which a search has found not to be ready before `ready_ms`."""

    premise: tuple[object, ...]
    """The first offset, and whatever else must stay the same for that to hold."""
    end_offset: int
    ready_ms: float = math.inf
    cost: int = 0
    """How much of a search's limit they use."""


class StallClock:
    """Takes monotonic times. It is shown the queue's state only now and then, and errs towards less time."""

    def __init__(self, now_s: float) -> None:
        self.active_s = now_s
        """When a worker last took a job or reported an outcome, or was not expected to."""
        self.later_jobs: dict[int, LaterJobs] = {}
        """By partition. Otherwise each description would decode them again, and evict workers' batches."""
        self._was_excused = False
        self._untimed_since_s: float | None = None

    def observe(self, now_s: float, *, is_excused: bool, has_untimed_jobs: bool) -> None:
        """Note whether jobs wait on purpose, and whether any are unread or blocked.

        The queue's state does not say since when those have waited, and producers choose their timestamps.
        """
        if is_excused or self._was_excused:  # The excuse may have ended only just now.
            self.active_s = now_s
        self._was_excused = is_excused
        if not has_untimed_jobs:
            self._untimed_since_s = None
        elif self._untimed_since_s is None:
            self._untimed_since_s = now_s

    def idle_ms(self, now_s: float) -> int:
        return round((now_s - self.active_s) * 1_000)

    def untimed_ms(self, now_s: float) -> int:
        """Return for how long there have been unread or blocked jobs."""
        return 0 if self._untimed_since_s is None else round((now_s - self._untimed_since_s) * 1_000)
