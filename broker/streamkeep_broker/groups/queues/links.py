"""A queue member's connection to the queue's host: the requests that it has made, and what it may be sent."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Protocol

from streamkeep_broker.groups.presence import WorkerStream
from streamkeep_broker.groups.queues.frames import FrameCache
from streamkeep_broker.groups.queues.workers import Offer
from streamkeep_common.errors import InvalidRequestError
from streamkeep_common.limits import MAX_PARTITIONS_PER_TOPIC, MIB
from streamkeep_common.queue_pace import MAX_PAUSE_MS, MAX_REASON_CHARACTERS
from streamkeep_common.queues import (
    DEFAULT_MAX_FAILURES,
    DEFAULT_MAX_LOSSES,
    MAX_DELAY_MS,
    MAX_HELD,
    OffsetRange,
    check_ranges,
)
from streamkeep_proto.v1.groups_pb2 import MemberResponse
from streamkeep_proto.v1.queues_pb2 import QueueRequest, Settlement

MEMBER_UNSENT_BYTES = 8 * MIB
"""A member gets no more leases while it has not read this much."""
HOST_UNSENT_BYTES = 64 * MIB
"""While a broker's members together have not read this much, each gets one record at a time."""
MAX_UNAPPLIED = 4 * MAX_HELD
"""The most records per member whose acknowledgement, retry or release the queue has yet to process.

A member that follows the protocol stays well below this limit.
"""


def share_outcomes(settlement: Settlement) -> list[str]:
    """Return the names of the settlement's outcomes that only a share group's queue has."""
    return [each for each in ("discarded", "rejected", "exhausted") if settlement.HasField(each)]


def _count_marks(settlement: Settlement) -> int:
    return sum(check_ranges(each) for each in (settlement.marked, settlement.unmarked) if each.ByteSize())


def _check_pause(settlement: Settlement) -> None:
    pause = settlement.pause
    if check_ranges(pause.jobs) > sum(settlement.released.lengths):
        raise InvalidRequestError("the records that pause a queue must be released")
    if not 0 < pause.duration_ms <= MAX_PAUSE_MS or len(pause.reason) > MAX_REASON_CHARACTERS:
        raise InvalidRequestError(
            f"a pause lasts from 1 to {MAX_PAUSE_MS} ms, and its reason has at most "
            f"{MAX_REASON_CHARACTERS} characters"
        )


class QueueStream(WorkerStream, Protocol):
    """The connection over which a queue's host sends leases to one member."""

    def send(self, response: MemberResponse, on_gone: Callable[[], None] | None = None) -> None:
        """Queue a response. `on_gone` is called once it has been written or dropped."""
        ...


class Quota(Protocol):
    """Limits the rate, in bytes, at which a queue delivers records to one member."""

    def delay_s(self) -> float: ...

    def charge_bytes(self, size_bytes: int) -> None: ...


class NoQuota:
    """The quota of a broker that works for a share consumer, and charges that consumer itself."""

    def delay_s(self) -> float:
        return 0.0

    def charge_bytes(self, size_bytes: int) -> None:
        pass


class Link:
    """A queue member's current connection, and the requests on it that have not been applied yet."""

    # `held` lists the records that the member claimed when it connected. The broker takes back any other
    # records that were leased to the member, and then sets `held` to None.

    def __init__(
        self,
        stream: QueueStream,
        quota: Quota,
        held: list[OffsetRange],
        cache: FrameCache,
        wake: Callable[[], None],
    ) -> None:
        self.stream = stream
        self.quota = quota
        self.held: list[OffsetRange] | None = held
        self.request = QueueRequest()
        """The limits in the member's latest request."""
        self.leased_bytes = 0
        """The decoded size of all leases on this connection."""
        self.settlements: deque[tuple[Settlement, int]] = deque()
        """The member's reported outcomes that have not been applied yet, each with its number of offsets."""
        self.unapplied = 0
        self._partitions: frozenset[int] = frozenset()
        self._cache = cache
        self._wake = wake
        self._unsent_bytes = 0
        self._is_held_up = False

    def offer(self, *, is_ready: bool) -> Offer:
        """Return what the member will take. Unless it `is_ready`, it has no room for now."""
        is_ready = is_ready and not self.stream.is_quiet  # It could keep the jobs for its whole session.
        request, room_bytes = self.request, MEMBER_UNSENT_BYTES - self._unsent_bytes
        if self._cache.unsent_bytes >= HOST_UNSENT_BYTES:
            room_bytes = 0 if self._unsent_bytes else 1
        self._is_held_up = room_bytes < MEMBER_UNSENT_BYTES // 2
        if request.HasField("byte_limit"):
            room_bytes = min(room_bytes, request.byte_limit - self.leased_bytes)
        limits = request.max_failures or DEFAULT_MAX_FAILURES, request.max_losses or DEFAULT_MAX_LOSSES
        return Offer(
            request.capacity, room_bytes if is_ready else 0, *limits, self._partitions, request.spared_losses
        )

    def send(self, response: MemberResponse, size_bytes: int) -> None:
        """Send a response, whose leases take `size_bytes` of the broker's memory until they are written."""

        def on_gone() -> None:
            self._count_unsent(-size_bytes)
            if self._is_held_up or self._unsent_bytes + size_bytes >= MEMBER_UNSENT_BYTES // 2:
                self._wake()

        self._count_unsent(size_bytes)
        self.stream.send(response, on_gone if size_bytes else None)

    def _count_unsent(self, size_bytes: int) -> None:
        self._unsent_bytes += size_bytes
        self._cache.unsent_bytes += size_bytes

    def receive(self, request: QueueRequest) -> None:
        """Queue a member's request for processing.

        Raises InvalidRequestError if it is malformed or exceeds a limit.
        """
        if request.capacity > MAX_HELD:
            raise InvalidRequestError(f"a member of a queue can hold at most {MAX_HELD} records")
        if len(request.partitions) > MAX_PARTITIONS_PER_TOPIC:
            raise InvalidRequestError(f"a topic has at most {MAX_PARTITIONS_PER_TOPIC} partitions")
        self._partitions = frozenset(request.partitions)
        self.request = QueueRequest(
            capacity=request.capacity,
            byte_limit=request.byte_limit if request.HasField("byte_limit") else None,
            max_failures=request.max_failures,
            max_losses=request.max_losses,
            spared_losses=request.spared_losses,
        )
        for each in request.settlements:
            count = 1 + sum(map(check_ranges, (each.acknowledged, each.dead, each.released, each.retried)))
            count += sum(check_ranges(getattr(each, name)) for name in share_outcomes(each))
            count += _count_marks(each)
            delays_ms = each.delays_ms
            if len(delays_ms) != len(each.retried.starts) or max(delays_ms, default=0) > MAX_DELAY_MS:
                raise InvalidRequestError(f"each retried range needs a delay of at most {MAX_DELAY_MS} ms")
            delays_ms = each.release_delays_ms
            if delays_ms and (len(delays_ms) != len(each.released.starts) or max(delays_ms) > MAX_DELAY_MS):
                raise InvalidRequestError(f"each released range needs a delay of at most {MAX_DELAY_MS} ms")
            if len(each.release_due_times_ms) not in (0, len(delays_ms)):
                raise InvalidRequestError("give a due time for each released range, or for none")
            if each.HasField("pause"):
                _check_pause(each)
            if self.unapplied + count > MAX_UNAPPLIED:
                raise InvalidRequestError(
                    "the member has acknowledged, retried or released more records than one member can have "
                    "in progress"
                )
            self.settlements.append((each, count))
            self.unapplied += count
