"""The records that a queue has leased to a share session, until a ShareFetch request acquires them.

This module performs no I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from streamkeep_common.queues import OffsetRange, unpack_ranges
from streamkeep_proto.v1.queues_pb2 import Lease


class Delivery(NamedTuple):
    """Consecutive records that a response acquires. `frame` is a stored batch that may also have others."""

    partition: int
    start: int
    end: int
    delivery_count: int
    frame: bytes


@dataclass(slots=True)
class Room:
    """What one response can still take, from all its topics. An empty one takes a batch of any size."""

    records: int
    decoded_bytes: int
    is_empty: bool = True


class Arrival:
    """What is left of one lease."""

    __slots__ = ("arrived_s", "attempt", "decoded_bytes", "frame", "partition", "ranges", "record_count")

    def __init__(self, lease: Lease, now_s: float) -> None:
        self.ranges = unpack_ranges(lease.ranges)
        self.partition = self.ranges[0][0]
        self.record_count = sum(lease.ranges.lengths)
        self.attempt = lease.failures + lease.losses + 1
        self.frame = lease.frame
        self.decoded_bytes = lease.decoded_bytes
        self.arrived_s = now_s

    def take(self, count: int) -> list[OffsetRange]:
        """Remove the first `count` records, and return their offsets."""
        taken = []
        for partition, start, end in self.ranges:
            taken.append((partition, start, stop := min(end, start + count)))
            self.record_count -= stop - start
            if not (count := count - (stop - start)):
                self.ranges[: len(taken)] = [(partition, stop, end)] if stop < end else []
                break
        return taken


class Arrivals:
    """One topic's leases, oldest first. `memory_bytes` is the size of their batches as they arrived."""

    def __init__(self) -> None:
        self.record_count = self.decoded_bytes = self.memory_bytes = 0
        self._arrivals: deque[Arrival] = deque()

    @property
    def oldest_s(self) -> float:
        return self._arrivals[0].arrived_s if self._arrivals else float("inf")

    def add(self, arrival: Arrival) -> None:
        self._arrivals.append(arrival)
        self._count(arrival, 1)

    def remove_if(self, is_chosen: Callable[[Arrival], bool]) -> list[OffsetRange]:
        removed = [each for each in self._arrivals if is_chosen(each)]
        self._arrivals = deque(each for each in self._arrivals if not is_chosen(each))
        for each in removed:
            self._count(each, -1)
        return [offsets for each in removed for offsets in each.ranges]

    def take(self, room: Room, delivery_limit: int) -> Iterator[Delivery]:
        """Remove and yield the oldest records that fit.

        A record's last delivery has a response to itself, so that another record cannot make it fail.
        """
        while self._arrivals and room.records > 0:
            first = self._arrivals[0]
            is_last = first.attempt >= delivery_limit
            count = 1 if is_last else min(room.records, first.record_count)
            size_bytes = first.decoded_bytes * count // first.record_count
            if not room.is_empty and (is_last or size_bytes > room.decoded_bytes):
                return
            room.records, room.is_empty = 0 if is_last else room.records - count, False
            room.decoded_bytes -= size_bytes
            first.decoded_bytes -= size_bytes
            self.decoded_bytes -= size_bytes
            self.record_count -= count
            for offsets in first.take(count):
                yield Delivery(*offsets, min(first.attempt, delivery_limit), first.frame)
            if not first.record_count:
                self._count(self._arrivals.popleft(), -1)

    def _count(self, arrival: Arrival, sign: int) -> None:
        self.record_count += sign * arrival.record_count
        self.decoded_bytes += sign * arrival.decoded_bytes
        self.memory_bytes += sign * len(arrival.frame)
