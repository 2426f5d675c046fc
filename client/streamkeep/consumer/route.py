"""Chooses the broker from which a partition is read: its leader, or a replica in the same rack (KIP-392).

The leader knows which replicas are in sync, so it makes the choice. After any failure at a replica, the
consumer falls back to the leader and waits before it asks for another redirect.
"""

from __future__ import annotations

import asyncio

from streamkeep._cluster.cluster_view import NO_ADDRESS
from streamkeep.consumer.fetch_link import FetchContext, FetchLink
from streamkeep_common.retry import Backoff, RetryPolicy

# The wait grows because the leader may keep suggesting a follower that only this consumer cannot reach.
REPLICA_RETRY = RetryPolicy(first_wait_ms=2_000, max_wait_ms=300_000)
"""How long to read from the leader before trying a follower again, after a fetch from a follower has
failed."""


class Route:
    """The broker from which one partition is currently read, and its retry state."""

    __slots__ = (
        "_rack",
        "backoff",
        "fallback_timer",
        "leader_address",
        "leader_epoch",
        "link",
        "replica_address",
        "replica_backoff",
        "resetting",
        "timer",
    )

    def __init__(self, rack: str, *, backoff: Backoff, replica_backoff: Backoff) -> None:
        self.backoff = backoff
        self.replica_backoff = replica_backoff
        self.leader_address = NO_ADDRESS
        self.leader_epoch = 0
        self.replica_address = NO_ADDRESS
        self.link: FetchLink | None = None
        self.timer: asyncio.TimerHandle | None = None
        self.resetting: asyncio.Task[None] | None = None
        self.fallback_timer: asyncio.TimerHandle | None = None
        """The timer that is started when fetching from a follower has failed. Until it fires, the consumer
        reads from the leader and does not ask to be redirected.
        """
        self._rack = rack

    @property
    def address(self) -> str:
        """The broker to read from; empty while none is known."""
        return self.replica_address or self.leader_address

    def context(self) -> FetchContext:
        """Return the leader epoch and the follower-fetching fields for a new fetch of the partition."""
        from_follower = self.replica_address != NO_ADDRESS
        rack = "" if from_follower or self.fallback_timer is not None else self._rack
        return FetchContext(self.leader_epoch, rack, from_follower)

    def follow_leader(self, address: str, leader_epoch: int) -> bool:
        """Update the leader from the metadata. Returns False if it has not changed."""
        if (self.leader_address, self.leader_epoch) == (address, leader_epoch):
            return False
        self.leader_address, self.leader_epoch = address, leader_epoch
        self.replica_address = NO_ADDRESS
        return True

    def succeeded(self) -> None:
        """Reset the backoff after a successful fetch."""
        self.backoff.reset()
        if self.replica_address != NO_ADDRESS:
            self.replica_backoff.reset()

    def read_from(self, replica_address: str) -> None:
        """Read from the follower at `replica_address`, to which the leader has redirected the consumer."""
        self.replica_address = replica_address

    def fall_back(self, fallback_timer: asyncio.TimerHandle) -> None:
        """Read from the leader until the timer fires, after a replica has failed."""
        self.replica_address = NO_ADDRESS
        self.allow_replicas()
        self.fallback_timer = fallback_timer

    def allow_replicas(self) -> None:
        """Allow the leader to redirect to a replica again."""
        if self.fallback_timer is not None:
            self.fallback_timer.cancel()
            self.fallback_timer = None

    def stop_waiting(self) -> None:
        """Cancel the partition's pending fetch retry or offset reset, if there is one."""
        if self.timer is not None:
            self.timer.cancel()
        if self.resetting is not None:
            self.resetting.cancel()
        self.timer = self.resetting = None
