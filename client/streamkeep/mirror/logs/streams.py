"""Multiplexes the partitions that are being mirrored over a few streams to each broker.

A stream is never reopened. If it fails, each of its partitions must subscribe again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Generic, Protocol, TypeVar

from streamkeep._cluster.client import Client
from streamkeep._cluster.cluster_view import PartitionView
from streamkeep._cluster.connections import Purpose
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.broker_streams import LeadershipChecks, StreamHandler, run_stream
from streamkeep_common.errors import (
    ClosedError,
    LeaderNotAvailableError,
    NotLeaderError,
    StreamkeepError,
    UnknownTopicError,
)
from streamkeep_common.seams.network import ClientStream, StreamMethod
from streamkeep_common.tasks import cancel_and_wait, start_task

T = TypeVar("T", bound="_Handler")

DEAD_S = 10.0
"""A stream is closed as failed if no byte arrives on it for this long. Brokers send two heartbeats a second.
"""


class _Handler(StreamHandler[Any, Any], Protocol):
    subscriptions: dict[int, Any]

    def add(self, subscriber: Any) -> int: ...

    def remove(self, number: int) -> None: ...


class Subscription(Generic[T]):
    """One partition's use of a shared stream. `wake` is called when the subscription has new data or results,
    and when it fails.
    """

    def __init__(self, topic_partition: TopicPartition, wake: Callable[[], None]) -> None:
        self.topic_partition = topic_partition
        self.wake = wake
        self.leader_epoch = 0
        self.number = 0
        self.stream: T | None = None
        """The stream that carries this subscription, or None once the subscription has ended."""
        self.failure: StreamkeepError | None = None

    def check(self) -> None:
        """Raise the error that ended the subscription, if any."""
        if self.failure is not None:
            raise self.failure.with_traceback(None)

    def fail(self, error: StreamkeepError) -> None:
        """End the subscription with an error."""
        self.failure = self.failure or error
        self._stop()
        self.wake()

    def close(self) -> None:
        """End the subscription, and tell the broker to stop serving it."""
        self._stop()

    def _stop(self) -> None:
        if self.stream is not None:
            self.stream.remove(self.number)
            self.stream = None


class StreamPool(Generic[T]):
    """Spreads subscriptions over at most `streams_per_broker` streams to each partition leader, and ends a
    subscription when the client's metadata shows that its leader was replaced.

    `new_stream` returns the handler of a stream to an address.
    """

    def __init__(
        self,
        client: Client,
        method: StreamMethod[Any, Any],
        new_stream: Callable[[str], T],
        *,
        streams_per_broker: int,
    ) -> None:
        self.client = client
        self._method = method
        self._new_stream = new_stream
        self._streams_per_broker = streams_per_broker
        self._streams: dict[str, dict[T, asyncio.Task[None]]] = {}
        self._leadership_checks = LeadershipChecks(client.clock)
        client.metadata.watch(self._end_deposed)

    async def subscribe(self, subscription: Subscription[T], topic_id: bytes) -> T:
        """Find the partition's leader, and add the subscription to one of that broker's streams. The caller
        must then send the start request.
        """
        try:
            leader = await self._leader(subscription.topic_partition, topic_id)
        except StreamkeepError:
            self.client.metadata.refresh_soon()
            raise
        streams = self._streams.setdefault(leader.address, {})
        if len(streams) < self._streams_per_broker and all(each.subscriptions for each in streams):
            new = self._new_stream(leader.address)
            streams[new] = start_task(
                self._run(leader.address, new), name=f"streamkeep-mirror-{leader.address}"
            )
        stream = min(streams, key=lambda each: len(each.subscriptions))
        subscription.leader_epoch = leader.leader_epoch
        subscription.stream, subscription.number = stream, stream.add(subscription)
        return stream

    def check_leaders(self) -> None:
        """Refresh the metadata to find new partition leaders, at most once a second."""
        if self._leadership_checks.is_due():
            self.client.metadata.refresh_soon()

    async def close(self) -> None:
        """End all streams. The client stays open."""
        self.client.metadata.unwatch(self._end_deposed)
        await cancel_and_wait(*(each for streams in self._streams.values() for each in streams.values()))

    async def _run(self, address: str, stream: T) -> None:
        async def open_stream() -> ClientStream[Any, Any]:
            return self.client.connections.channel(address, Purpose.FETCH).open(self._method)

        error: StreamkeepError = ClosedError("the mirror link is closing")
        try:
            error = await run_stream(f"the stream to broker {address}", open_stream, stream)
        finally:
            del self._streams[address][stream]
            self.client.metadata.refresh_soon()
            for subscription in list(stream.subscriptions.values()):
                subscription.fail(error)

    async def _leader(self, topic_partition: TopicPartition, topic_id: bytes) -> PartitionView:
        name, number = topic_partition
        await self.client.metadata.learn([topic_partition])
        topic = await self.client.metadata.topic(name, timeout_s=self.client.request_timeout_s)
        if topic.topic_id != topic_id:
            raise UnknownTopicError(f"topic '{name}' was deleted and created again")
        leader = topic.partition(number)
        if not leader.address:
            raise LeaderNotAvailableError(f"{topic_partition} has no leader")
        return leader

    def _end_deposed(self) -> None:
        view = self.client.metadata.view
        streams = [each for streams in self._streams.values() for each in streams]
        for each in [each for stream in streams for each in stream.subscriptions.values()]:
            name, number = each.topic_partition
            is_known = view.knows(each.topic_partition)
            if is_known and view.topics[name].partitions[number].leader_epoch > each.leader_epoch:
                each.fail(NotLeaderError(f"the leader of {each.topic_partition} has changed"))
