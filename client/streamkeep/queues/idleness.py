"""Decides whether a queue has no job that a worker could run now. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep_proto.v1.queues_pb2 import QueueInfo

QUIET_S = 5.0
"""How long the counts of a host that does not report its active jobs must stay the same."""


class Idleness:
    """Judges the successive descriptions of one queue."""

    def __init__(self) -> None:
        self.is_presumed = False
        """Whether the last verdict rests on a quiet period, because the host is of 0.5.0 or earlier."""
        self._counts: object = None
        self._since_s = 0.0

    def observe(self, info: QueueInfo, ends: Sequence[int], now_s: float) -> bool:
        """Return whether every job before `ends` has been read, and none is running or due.

        `ends` has each partition's end according to its leader, from after the description. The host learns
        of new records with a delay, so its own backlog proves nothing.
        """
        is_calm = not (info.is_paused or info.is_incomplete or info.backlog or info.leased)
        read = {each.partition: each.read_offset for each in info.partitions if each.HasField("read_offset")}
        self.is_presumed = not read
        if read:
            has_read_all = all(read.get(number, -1) >= end for number, end in enumerate(ends))
            return is_calm and has_read_all and info.HasField("active") and not info.active
        counts = list(ends), info.waiting, info.blocked, info.next_due_ms, dict(info.outcomes)
        if not is_calm or counts != self._counts:
            self._counts, self._since_s = counts if is_calm else None, now_s
        # Without a time ahead, all that waits is due.
        return bool(info.next_due_ms) and now_s - self._since_s >= QUIET_S
