"""The sticky partitioner for records without a key (KIP-480, KIP-794).

One partition receives a certain number of bytes, in whole batches, before the next is chosen at random.
Partitions with fewer queued batches are chosen more often, and those without a leader are skipped as long as
any has one. Records with a key are partitioned by its hash (`streamkeep_common.partitioning`), regardless of
leaders.

This module performs no I/O.
"""

from __future__ import annotations

import random
from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from streamkeep_common.limits import KIB

NO_LEADER = -1


TURN_BYTES = 16 * KIB
"""How many bytes of records without a key go to one partition before another is chosen. This is Kafka's
default `batch.size`, which is small enough that a slow producer still reaches all partitions soon.
"""


class StickyPartitioner:
    """Chooses the partition for records without a key. It keeps the same partition until `turn_bytes` have
    been batched for it.
    """

    # The caller switches partitions only between batches, so that no batch is closed early.

    def __init__(self, turn_bytes: int, rng: random.Random) -> None:
        self._turn_bytes = turn_bytes
        self._rng = rng
        self._used_bytes = 0
        self.partition: int | None = None

    def note_batch(self, size: int) -> None:
        """Count a closed batch of `size` bytes for the current partition."""
        self._used_bytes += size

    def is_due(self) -> bool:
        """Return whether the current partition has received its share of bytes, or none is chosen yet, so
        that a partition must be chosen for the next batch.
        """
        return self.partition is None or self._used_bytes >= self._turn_bytes

    def draw(self, queue_lengths: Sequence[int]) -> int:
        """Choose the next sticky partition at random, favoring short queues. `queue_lengths` holds each
        partition's number of queued batches, or NO_LEADER if it has no leader or is failing.
        """
        self.partition = draw_partition(queue_lengths, self._rng.random())
        self._used_bytes = 0
        return self.partition


def draw_partition(queue_lengths: Sequence[int], draw: float) -> int:
    """Map the random number `draw`, in [0, 1), to a partition, favoring those with fewer queued batches.

    A partition's weight is `max(queue_lengths) - its queue length + 1`. Partitions without a leader are
    chosen only if none has a leader.
    """
    longest = max(queue_lengths)
    if longest == NO_LEADER:
        return int(draw * len(queue_lengths))
    weights = (0 if length == NO_LEADER else longest + 1 - length for length in queue_lengths)
    bounds = list(accumulate(weights))
    return bisect_right(bounds, draw * bounds[-1])
