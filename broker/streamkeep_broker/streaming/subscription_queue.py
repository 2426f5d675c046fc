"""Decides which of a fetch or replication stream's partition subscriptions is served next.

Subscriptions with data to send are served round-robin, so one with a large backlog never starves the others.
A subscription with nothing to read still gets high watermark updates, and consecutive updates are merged.

This module performs no I/O.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator
from typing import Generic, TypeVar

from streamkeep_common.errors import InvalidRequestError


class StreamSubscription(ABC):
    """One partition subscription on a fetch or replication stream."""

    __slots__ = ("active", "id", "queued")

    def __init__(self, subscription_id: int) -> None:
        self.id = subscription_id
        self.active = True
        self.queued = False

    @property
    @abstractmethod
    def ready(self) -> bool:
        """Whether the subscription has data that may be sent."""


T = TypeVar("T", bound=StreamSubscription)


class SubscriptionQueue(Generic[T]):
    """Holds up to `limit` partition subscriptions of one stream, and serves those with data round-robin."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._subscriptions: dict[int, T] = {}
        self.get: Callable[[int], T | None] = self._subscriptions.get
        """Returns the subscription with an id, or None if it has ended."""
        self._queue: deque[T] = deque()
        self._watermark_updates: dict[int, T] = {}

    def __len__(self) -> int:
        return len(self._subscriptions)

    def __iter__(self) -> Iterator[T]:
        return iter(self._subscriptions.values())

    def check_new(self, subscription_id: int) -> None:
        """Raise InvalidRequestError if the id is in use or the stream has too many subscriptions."""
        if subscription_id in self._subscriptions:
            raise InvalidRequestError(f"subscription {subscription_id} is in use on this stream")
        if len(self._subscriptions) >= self._limit:
            raise InvalidRequestError(f"a stream may carry at most {self._limit} subscriptions")

    def add(self, subscription: T) -> None:
        """Add a subscription, and schedule sending it the partition's current high watermark."""
        self.check_new(subscription.id)
        self._subscriptions[subscription.id] = subscription
        self.moved(subscription)

    def stop(self, subscription_id: int) -> T | None:
        """End a subscription. Return it, or None if it did not exist."""
        subscription = self._subscriptions.pop(subscription_id, None)
        if subscription is not None:
            subscription.active = False
            self._watermark_updates.pop(subscription_id, None)
        return subscription

    def clear(self) -> list[T]:
        """End all subscriptions and return them."""
        ended = [self.stop(subscription_id) for subscription_id in list(self._subscriptions)]
        return [subscription for subscription in ended if subscription is not None]

    def moved(self, subscription: T) -> None:
        """Schedule a response for the subscription, because its high watermark or log start offset moved."""
        if subscription.active:
            self._watermark_updates[subscription.id] = subscription
            self.offer(subscription)

    def offer(self, subscription: T) -> None:
        """Add the subscription to the end of the queue, if it has data to send and is not queued already."""
        if not subscription.queued and subscription.ready:
            subscription.queued = True
            self._enqueue(subscription)

    @property
    def has_ready(self) -> bool:
        """Whether any subscription is queued to be read. `take` skips those that are no longer ready."""
        return bool(self._queue)

    def take(self) -> T | None:
        """Return the next subscription that has data to send, or None if there is none.

        The subscription leaves the queue. After reading, the caller must queue it again with `offer`, or end
        it with `stop`.
        """
        while (subscription := self._dequeue()) is not None:
            subscription.queued = False
            if subscription.ready:
                return subscription
        return None

    def _enqueue(self, subscription: T) -> None:
        self._queue.append(subscription)

    def _dequeue(self) -> T | None:
        """Pop the next subscription, whether or not it is still ready."""
        return self._queue.popleft() if self._queue else None

    def watermark_sent(self, subscription: T) -> None:
        """Cancel the subscription's pending high watermark update, because it was sent along with records."""
        self._watermark_updates.pop(subscription.id, None)

    @property
    def has_watermark_updates(self) -> bool:
        """Whether any subscription has a pending watermark update."""
        return bool(self._watermark_updates)

    def take_watermark_updates(self) -> list[T]:
        """Return the subscriptions that must be sent a new high watermark but have no records to send.

        Their pending updates are cleared. The other subscriptions get the high watermark with their records.
        """
        updated = [
            subscription
            for subscription in self._watermark_updates.values()
            if not self._may_be_read(subscription)
        ]
        for subscription in updated:
            del self._watermark_updates[subscription.id]
        return updated

    def _may_be_read(self, subscription: T) -> bool:
        return subscription.ready
