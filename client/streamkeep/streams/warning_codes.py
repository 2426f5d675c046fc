"""The codes of Streams' warnings.

A warning's words may change between releases, but its code does not, so filters and alerts can rely on it.
`make docs` copies each docstring into docs/reference/streams-warnings.md, to which its links are relative.
"""

from __future__ import annotations

from enum import StrEnum
from logging import Logger


class WarningCode(StrEnum):
    # --- Records ---

    RECORD_FAILED = "record-failed"
    """A record was [skipped, or became a dead letter](streams-semantics.md#errors). Or a row has failed
    [between two versions](streams-semantics.md#two-versions-in-a-rolling-deployment), and is tried again.
    """

    LATE_RECORDS = "late-records"
    """Records came [too late](streams-semantics.md#late-records) for a window or a join."""

    TIME_HELD_BACK = "time-held-back"
    """A step waits for a partition that gets no records, or whose records are ahead of the clock."""

    # --- Inputs ---

    INPUT_DELETED = "input-deleted"
    """Retention or `delete_records` has removed records that a reset, a new table or a new `fold` needs. Keep
    a topic of events with `retention_ms=-1`.
    """

    INPUT_COMPACTED = "input-compacted"
    """Compaction has removed records of a topic that is read as a stream."""

    INPUT_RECREATED = "input-recreated"
    """A topic was deleted and created again."""

    INPUT_UNCHECKED = "input-unchecked"
    """The cluster did not say whether a topic still has its records."""

    MISSED_DELETIONS = "missed-deletions"
    """A table may keep deleted rows, because the application was behind for longer than
    `delete_retention_ms`. [As for a sink](connect-semantics.md#missed-deletions), this is a suspicion. Reset
    the application, and name it in the topic's [`retain_for`](retention.md).
    """

    # --- Outputs ---

    RESULTS_TOO_OLD = "results-too-old"
    """Results are already older than a `retention_ms` that is set on their topic."""

    STALE_RESULTS_KEPT = "stale-results-kept"
    """A table's topic may keep rows that the application no longer produces."""

    STALE_RESULTS_DELETED = "stale-results-deleted"
    """Such rows were [deleted after a reset](streams-semantics.md#what-a-reset-loses-and-deletes)."""

    # --- Processes ---

    SLOW_CALL = "slow-call"
    """A call of `map_async` has not returned for a long time."""

    EARLIER_RELEASE = "earlier-release"
    """An earlier release, or another version of Python, has computed a step's rows. So
    [nothing tells](streams-semantics.md#how-changes-are-detected) whether its functions have changed since.
    """

    RESUMING = "resuming"
    """A process has lost its tasks or its transaction, and resumes from its last commit."""

    UNCOMMITTED_WORK = "uncommitted-work"
    """A process has stopped before its last commit. The next run repeats that work."""


def warn(logger: Logger, code: WarningCode, message: str, *args: object) -> None:
    """Log a warning whose text ends with its code, and whose log record has the attribute `code`."""
    logger.warning(f"{message} [{code}]", *args, extra={"code": code.value}, stacklevel=2)
