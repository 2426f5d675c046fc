"""Decides whether a read that has received nothing for `idle_timeout_ms` is idle, or stuck.

A program takes the end of an iteration to mean that it has read everything. So a read is idle only if each
of its partitions has been read to the last end that a broker reported. Otherwise it goes on waiting, which
outlasts a failover, and then fails.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep.consumer.partition_reader import PartitionReader
from streamkeep_common.errors import TimedOutError

_RECHECK_S = 0.05
"""How often a stuck read looks again. An answer without records does not wake it."""


class Idleness:
    """The deadline of one read. `patience_s` is how much longer than `idle_s` it waits if it is stuck."""

    def __init__(self, now_s: float, *, idle_s: float, patience_s: float) -> None:
        self.deadline_s = now_s + idle_s
        self._patience_s = patience_s
        self._stuck_since_s = now_s
        self._progress: object = None

    def extend(self, now_s: float, readers: Iterable[PartitionReader], *, progress: object) -> bool:
        """Move the deadline, which has passed, or return False if the read is idle. Raises TimedOutError if
        it has been stuck for too long.

        `progress` changes whenever the read gets on without records, as past an aborted transaction or while
        a quota throttles it. The patience then starts again.
        """
        stuck = next((reader for reader in readers if reader.expects_records), None)
        if stuck is None:
            return False
        if progress != self._progress:
            self._progress, self._stuck_since_s = progress, now_s
        if now_s - self._stuck_since_s >= self._patience_s:
            raise TimedOutError(
                f"{stuck.topic_partition} has not been read to its end, and no record has arrived from "
                f"offset {stuck.position} for {self._patience_s:g} s",
                advice="Check with `streamctl cluster health` that it has a leader. Reading again resumes.",
            )
        self.deadline_s = now_s + _RECHECK_S
        return True
