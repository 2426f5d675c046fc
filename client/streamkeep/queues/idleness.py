"""Decides whether a queue has no job that a worker could run now. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep_proto.v1.queues_pb2 import QueueInfo


def is_idle(info: QueueInfo, ends: Sequence[int]) -> bool:
    """Return whether every job before `ends` has been read, and none is running or due.

    `ends` has each partition's end according to its leader, from after the description. The host learns
    of new records with a delay, so its own backlog proves nothing.
    """
    is_calm = not (info.is_paused or info.is_incomplete or info.backlog or info.leased)
    read = {each.partition: each.read_offset for each in info.partitions if each.HasField("read_offset")}
    has_read_all = all(read.get(number, -1) >= end for number, end in enumerate(ends))
    return is_calm and has_read_all and info.HasField("active") and not info.active
