"""Tracks how long a log has been waiting for compaction.

This module performs no I/O.
"""

from __future__ import annotations

BEHIND_CHECKS = 60
"""A log is behind only if it has waited this many times `compaction_check_ms`: 15 minutes by default."""
BEHIND_RATIO = 2 / 3
"""And only if at least this share of it is uncompacted, since a pass over a large log always takes long."""


class Backlog:
    """The offsets up to which a log was found due, and when, until it has been compacted that far."""

    def __init__(self) -> None:
        self._due_since_s: dict[int, float] = {}

    def note(self, due: range, now_s: float) -> None:
        """Record that these offsets are due now. An empty range means that nothing waits."""
        self._due_since_s = {end: at_s for end, at_s in self._due_since_s.items() if end - 1 in due}
        if due:
            self._due_since_s.setdefault(due.stop, now_s)

    def delay_s(self, cleaned_end: int, now_s: float) -> float:
        """Return how long the oldest records from `cleaned_end` on have been due."""
        return now_s - min(
            (at_s for end, at_s in self._due_since_s.items() if end > cleaned_end), default=now_s
        )
