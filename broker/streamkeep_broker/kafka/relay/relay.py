"""Decides what a share session asks of one topic's queue, and what becomes of the records that it gets.

A leased record first *arrives*. A ShareFetch response *locks* it, and an acknowledgement or the lock's expiry
*settles* it with the queue's host. Times are monotonic, in seconds. This module performs no I/O.
"""

from __future__ import annotations

import math
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from enum import Enum
from typing import Final, NamedTuple

from streamkeep_broker.groups.shares.configs import RENEWAL, ShareConfig
from streamkeep_broker.kafka.relay.acknowledgements import Acknowledgement, ShareError
from streamkeep_broker.kafka.relay.arrivals import Arrival, Arrivals, Delivery, Room
from streamkeep_broker.kafka.relay.locks import Lock, Locks
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.share_records import AcknowledgeType
from streamkeep_common.queues import MAX_HELD, OffsetRange, pack_ranges
from streamkeep_proto.v1.queues_pb2 import QueueRequest, QueueResponse, Settlement

UNCLAIMED_S: Final = 1.0
"""Records that no request has acquired for this long go back to the queue, without spending a delivery."""


class Notice(Enum):
    """What operators are told about records."""

    REJECTED = "dropped records that were rejected"
    EXHAUSTED = "set aside records that reached the delivery limit"
    EXPIRED = "took back records whose locks expired"
    ABANDONED = "took back records whose consumer closed its session or its connection"


class Demand(NamedTuple):
    """What a consumer wants, in addition to the records that it has locked."""

    partitions: frozenset[int] = frozenset()
    records: int = 0
    decoded_bytes: int = 0


class Relay:
    """One member of a share group's queue. After any change, send what `next_request` returns."""

    def __init__(self, config: ShareConfig) -> None:
        self.config = config
        self.arrivals = Arrivals()
        self.locks = Locks()
        self.demand = Demand()
        self.stored = 0
        """The number of the last settlement that the host has stored."""
        self.was_passed_over = False
        """Whether records went back unclaimed since the last response."""
        self.is_probing = self._owes_probe = False
        self.notices: defaultdict[Notice, list[OffsetRange]] = defaultdict(list)
        """To be logged and cleared before the next request is sent."""
        self._wants_until_s = -math.inf
        self._outcomes: defaultdict[str, list[OffsetRange]] = defaultdict(list)
        """The next settlement, by the names of its fields."""
        self._unanswered: deque[Settlement] = deque()
        self._offer: QueueRequest | None = None
        """The limits that were last sent on this stream."""
        self._received_bytes = 0

    @property
    def decided(self) -> int:
        """The value of `stored` at which every outcome so far is durable."""
        return self.stored + len(self._unanswered) + bool(self._outcomes)

    # --- the consumer ---

    def want(self, demand: Demand) -> None:
        """Ask for records until `want_until` sets an end."""
        if demand.partitions != self.demand.partitions:
            self._release(lambda each: each.partition not in demand.partitions)
        self.demand, self._wants_until_s = demand, math.inf

    def want_until(self, time_s: float) -> None:
        self._wants_until_s = time_s

    @property
    def is_asking(self) -> bool:
        """Whether the host knows that this relay wants records."""
        return self._offer is not None and bool(self._offer.partitions)

    def probe(self) -> None:
        """Have the host answer even if it has no records. Its next answer clears `is_probing`."""
        self.is_probing = self._owes_probe = True

    def acquire(self, room: Room, now_s: float) -> list[Delivery]:
        """Lock the records that have arrived and fit into a response, and return them."""
        self.was_passed_over = False
        deliveries = list(self.arrivals.take(room, self.config.delivery_limit))
        for each in deliveries:
            self.locks.add(Lock(*each[:4], now_s + self.config.lock_ms / 1_000))
        return deliveries

    def acknowledge(self, partition: int, acknowledgements: Sequence[Acknowledgement], now_s: float) -> None:
        """Apply all of a partition's acknowledgements, or raise ShareError and apply none."""
        self._expire_locks(now_s)
        for start, end, kind in acknowledgements:
            if kind == AcknowledgeType.RENEW and not self.config.allows_renewal:
                raise ShareError(ErrorCode.INVALID_RECORD_STATE, f"the group's {RENEWAL} is false")
            if not self.locks.covers(partition, start, end):
                raise not_locked(start, end)
        for start, end, kind in acknowledgements:
            locks = self.locks.remove(partition, start, end)
            if kind == AcknowledgeType.ACCEPT:
                self._outcomes["acknowledged"].append((partition, start, end))
            elif kind == AcknowledgeType.REJECT:
                self._drop([(partition, start, end)], Notice.REJECTED)
            elif kind == AcknowledgeType.RENEW:
                for each in locks:
                    self.locks.add(each._replace(expires_s=now_s + self.config.lock_ms / 1_000))
            else:  # Only real records are acquired, so a gap is a record that the consumer has overlooked.
                self._fail(locks)

    def unlock(self, partition: int) -> None:
        """Return a partition's locked records, whose consumer can no longer acknowledge them here."""
        for each in self.locks.remove_if(lambda each: each.partition == partition):
            is_last = each.delivery_count >= self.config.delivery_limit
            self._outcomes["released" if is_last else "retried"].append(each[:3])

    def close(self, *, fails_locked: bool) -> None:
        """Prepare to leave the queue. Unless it `fails_locked`, the host counts those records as lost."""
        self.want(Demand())
        if fails_locked and (locks := self.locks.remove_if(lambda _: True)):
            self.notices[Notice.ABANDONED] += [each[:3] for each in locks]
            self._fail(locks)

    def _fail(self, locks: Iterable[Lock]) -> None:
        for each in locks:
            if each.delivery_count >= self.config.delivery_limit:
                self._drop([each[:3]], Notice.EXHAUSTED)
            else:
                self._outcomes["retried"].append(each[:3])

    def _drop(self, ranges: list[OffsetRange], notice: Notice) -> None:
        """Give records up. Only a rejection, which is the program's own decision, may discard them."""
        rejected = "rejected" if self.config.has_dead_letters else "discarded"
        self._outcomes[rejected if notice is Notice.REJECTED else "exhausted"] += ranges
        if not self.config.has_dead_letters:
            self.notices[notice] += ranges

    def _release(self, is_chosen: Callable[[Arrival], bool]) -> None:
        if ranges := self.arrivals.remove_if(is_chosen):
            self._outcomes["released"] += ranges

    # --- time ---

    def tick(self, now_s: float) -> float:
        """Take back the records that are overdue, and return when `tick` and `next_request` are next due."""
        self._expire_locks(now_s)
        if now_s < self._wants_until_s:
            return min(self.locks.next_expiry_s, self._wants_until_s)
        if self.arrivals.oldest_s + UNCLAIMED_S <= now_s:
            self._release(lambda each: each.arrived_s + UNCLAIMED_S <= now_s)
            self.was_passed_over = True
        return min(self.locks.next_expiry_s, self.arrivals.oldest_s + UNCLAIMED_S)

    def _expire_locks(self, now_s: float) -> None:
        if now_s >= self.locks.next_expiry_s and (
            expired := self.locks.remove_if(lambda each: each.expires_s <= now_s)
        ):
            self.notices[Notice.EXPIRED] += [each[:3] for each in expired]
            self._fail(expired)

    # --- the host ---

    def receive(self, response: QueueResponse, now_s: float, *, has_memory: bool) -> None:
        self.is_probing = self._owes_probe
        while self._unanswered and self._unanswered[0].number <= response.settled:
            self.stored = self._unanswered.popleft().number
        for lease in response.leases:
            arrival = Arrival(lease, now_s)
            self._received_bytes += arrival.decoded_bytes
            if has_memory and arrival.partition in self.demand.partitions:
                self.arrivals.add(arrival)
            else:
                self._outcomes["released"] += arrival.ranges

    def disconnected(self) -> None:
        """Forget the stream. Locks stay, and the next host takes back the other leases."""
        self.arrivals, self._offer, self._received_bytes = Arrivals(), None, 0

    def next_request(self, now_s: float, *, has_memory: bool) -> QueueRequest | None:
        """Return what the host must be told, or None if it knows enough."""
        offer, known = self._make_offer(is_open=has_memory and now_s < self._wants_until_s), self._offer
        has_news = self._outcomes or self._owes_probe
        if known is not None and not has_news and self._room_of(offer) == self._room_of(known):
            return None
        self._offer, request = offer, QueueRequest()
        request.CopyFrom(offer)
        if known is None:
            request.held.CopyFrom(pack_ranges(each[:3] for each in self.locks))
            request.settlements.extend(self._unanswered)
        if self._owes_probe:
            self._owes_probe = False
            request.settlements.add()  # The host answers it like a repeated one, and writes nothing.
        if self._outcomes:
            settlement = Settlement(
                number=self.decided, delays_ms=[0] * len(self._outcomes.get("retried", ()))
            )
            for name, ranges in self._outcomes.items():
                getattr(settlement, name).CopyFrom(pack_ranges(ranges))
            self._outcomes.clear()
            self._unanswered.append(settlement)
            request.settlements.append(settlement)
        return request

    def _make_offer(self, *, is_open: bool) -> QueueRequest:
        partitions, records, decoded_bytes = self.demand
        if not (is_open and partitions):
            return QueueRequest(capacity=1, byte_limit=0)  # With a capacity, it keeps its place in the line.
        return QueueRequest(
            capacity=min(self.locks.record_count + records, MAX_HELD),
            byte_limit=self._received_bytes - self.arrivals.decoded_bytes + decoded_bytes,
            partitions=sorted(partitions),
        )

    def _room_of(self, offer: QueueRequest) -> QueueRequest | None:
        """Return the offer, or None if it lets the host send nothing more."""
        held = self.locks.record_count + self.arrivals.record_count
        return offer if offer.capacity > held and offer.byte_limit > self._received_bytes else None


def not_locked(start: int, end: int) -> ShareError:
    return ShareError(
        ErrorCode.INVALID_RECORD_STATE,
        f"this consumer does not hold all of the offsets {start} to {end - 1}; their locks may have expired",
    )
