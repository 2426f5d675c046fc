"""Manages this broker's follower replicas and their replication streams.

There are two streams to each leader broker. The *live* stream carries replicas that are nearly in sync, and
the *catch-up* stream carries those that are far behind.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterator

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.replication.following.link import Hello, LeaderLink
from streamkeep_broker.replication.following.replica import FollowingReplica, Observer
from streamkeep_broker.replication.following.state import Lane
from streamkeep_broker.replication.partition import Partition
from streamkeep_common.seams import Clock, Network
from streamkeep_proto.v1.errors_pb2 import LeaderHint


class FollowingReplicas:
    """Manages this broker's follower replicas and their streams to leaders.

    `hello` builds the first message of a stream to a given broker, or returns None while this broker is
    unregistered. `on_damaged` is called once for a replica whose log is corrupt; call `follow` again after
    the repair. `on_failure` is called with unexpected errors, and `on_appended` with each append's size.
    """

    def __init__(
        self,
        *,
        logs: LogManager,
        network: Network,
        clock: Clock,
        rng: random.Random,
        hello: Hello,
        observer: Observer,
        on_damaged: Callable[[Partition], None],
        on_failure: Callable[[Exception], None],
        on_appended: Callable[[int], None] = lambda _size_bytes: None,
    ) -> None:
        self._logs = logs
        self._network = network
        self._clock = clock
        self._rng = rng
        self._hello = hello
        self._observer = observer
        self._on_appended = on_appended
        self._on_damaged = on_damaged
        self._on_failure = on_failure
        self._replicas: dict[Partition, FollowingReplica] = {}
        self._links: dict[int, LeaderLink] = {}

    def __len__(self) -> int:
        """Return the number of replicas that follow a leader or are trying to."""
        return len(self._replicas)

    def max_lag(self, lane: Lane) -> int:
        """Return the largest known lag, in records, on the live or the catch-up streams, as `lane` says."""
        return max((each.lag for each in self._replicas.values() if each.lane is lane), default=0)

    def caught_up(self) -> Iterator[Partition]:
        """Yield the partitions whose replicas have caught up with their leaders."""
        return (partition for partition, each in self._replicas.items() if each.has_caught_up)

    def unreached(self) -> set[int]:
        """Return the leaders whose latest replication stream failed before anything arrived."""
        return {key for key, link in self._links.items() if link.stream(Lane.LIVE).is_failing}

    def follow(self, partition: Partition, leader_id: int, address: str) -> None:
        """Replicate the partition from its current leader at `address`, unless already doing so.

        Any subscription to a previous leader ends, and that broker is told who the new leader is.
        """
        link = self._link(leader_id, address)
        replica = self._replicas.get(partition)
        if replica is None:
            replica = self._replicas[partition] = self._new_replica(partition)
        hint = LeaderHint(broker_id=leader_id, address=address, leader_epoch=partition.leader_epoch)
        replica.follow(link, hint)

    def leave(self, partition: Partition, newer: LeaderHint | None) -> None:
        """Stop replicating the partition. `newer`, if given, tells the old leader who has replaced it."""
        replica = self._replicas.get(partition)
        if replica is not None:
            replica.leave(newer)

    async def stop(self) -> None:
        """Close all streams, and wait for truncations in progress."""
        await asyncio.gather(*(link.stop() for link in self._links.values()))
        for partition, replica in list(self._replicas.items()):
            self.leave(partition, None)
            await replica.settled()

    def _link(self, leader_id: int, address: str) -> LeaderLink:
        link = self._links.get(leader_id)
        if link is None:
            link = self._links[leader_id] = LeaderLink(
                leader_id,
                address,
                network=self._network,
                clock=self._clock,
                rng=self._rng,
                hello=self._hello,
                on_failure=self._on_failure,
            )
        link.move(address)
        return link

    def _new_replica(self, partition: Partition) -> FollowingReplica:
        return FollowingReplica(
            partition,
            logs=self._logs,
            rng=self._rng,
            on_damaged=self._on_damaged,
            observer=self._observer,
            on_appended=self._on_appended,
            on_idle=self._forget,
            on_failure=self._on_failure,
        )

    def _forget(self, partition: Partition) -> None:
        self._replicas.pop(partition, None)
