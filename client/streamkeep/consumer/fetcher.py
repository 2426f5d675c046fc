"""Fetches all assigned partitions, each from its leader or a replica in the same rack.

This module does the I/O for the partition readers. It follows leader changes, backs off after errors, and
resets out-of-range positions according to the `reset` option.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import Collection, Iterator
from typing import Literal

from streamkeep._cluster.client import Client
from streamkeep._cluster.cluster_view import NO_ADDRESS
from streamkeep._cluster.connections import OwnLoop
from streamkeep.consumer.fetch_link import FetchContext, FetchLink
from streamkeep.consumer.metrics import ConsumerCounts
from streamkeep.consumer.options import ConsumerOptions
from streamkeep.consumer.partition_reader import BEGINNING, NOT_SUBSCRIBED, PartitionReader
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.consumer.route import REPLICA_RETRY, Route
from streamkeep.offsets import list_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    ClosedError,
    CorruptDataError,
    CorruptLogError,
    LeaderNotAvailableError,
    OffsetOutOfRangeError,
    StreamkeepError,
    UnknownPartitionError,
    UnknownTopicError,
    from_proto,
)
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.tasks import start_task
from streamkeep_proto.v1.broker_pb2 import FetchedPartition

_logger = get_logger(__name__)

_RETRY = RetryPolicy(first_wait_ms=20, max_wait_ms=500)
"""The backoff for one partition after a broker has rejected its fetch."""

_LEADERLESS_S = 2.0
"""A warning is logged once a partition has had no leader for this long. An election normally takes less."""

_MAX_CORRUPT_FETCHES = 10
"""How many consecutive fetches may return corrupt data before the error is raised (about three seconds)."""

_DELETED_ADVICE = (
    "A topic also appears deleted when ACLs no longer allow describing it. To read a new topic with this "
    "name, assign its partitions again or restart the consumer."
)


class Fetcher:
    """Fetches the records of all partitions that are assigned to one consumer."""

    def __init__(self, client: Client, options: ConsumerOptions, counts: ConsumerCounts) -> None:
        self.readers: dict[TopicPartition, PartitionReader] = {}
        self.named_topics: Collection[str] | None = None
        """The topics that the subscription lists by name, as opposed to those that only match its pattern.
        None if the consumer is not subscribed.
        """
        self._client = client
        self._reset = options.reset
        self._rack = options.rack
        self._isolation = options.isolation
        self._counts = counts
        self._routes: dict[PartitionReader, Route] = {}
        self._links: dict[str, FetchLink] = {}
        self._turns: deque[PartitionReader] = deque()
        self._in_turns: set[PartitionReader] = set()
        self._arrived = asyncio.Event()
        self._is_woken = False
        self.subscription_numbers: Iterator[int] = itertools.count(1)
        self._leaderless_since_s: float | None = None
        self._has_warned = False
        self.moves = 0
        """A counter that rises whenever a position changes without records being returned, as after an
        assignment, a seek, an offset reset or skipped transaction markers. A read with `until` then checks
        its progress again.
        """
        self._closed = False
        self.loop = OwnLoop("consumer")
        self.loop.check()
        client.metadata.watch(self._follow_leaders)

    # --- called by the consumer ---

    def reader_at(
        self, topic_partition: TopicPartition, topic_id: bytes, offset: int
    ) -> PartitionReader | None:
        """Return the partition's current reader if it is healthy and already positioned at `offset`."""
        reader = self.readers.get(topic_partition)
        if reader is None or reader.topic_id != topic_id or reader.failure is not None:
            return None
        return reader if offset == (BEGINNING if reader.begins_anywhere else reader.position) else None

    def assign(self, readers: list[PartitionReader], *, window_bytes: int) -> None:
        """Replace the set of partition readers, and set each reader's prefetch limit to `window_bytes`.
        Readers that were already assigned keep their prefetched records.
        """
        self.moves += 1
        kept = set(readers)
        for reader in list(self.readers.values()):
            if reader not in kept:
                self._remove(reader)
        self._turns.clear()
        self._in_turns.clear()
        self.readers = {reader.topic_partition: reader for reader in readers}
        for reader in readers:
            has_credit = reader.resize(window_bytes)
            route = self._routes.get(reader)
            if route is None:
                self._routes[reader] = self._new_route()
            elif has_credit and route.link is not None:
                route.link.credit(reader)
            self.offer(reader)
        self._follow_leaders()

    def seek(self, reader: PartitionReader, offset: int) -> None:
        """Move the reader to `offset` and discard its prefetched records."""
        self.moves += 1
        route = self._routes[reader]
        route.stop_waiting()
        if route.link is not None:
            route.link.stop(reader)
        reader.seek(offset)
        # No leader is known, or the topic is gone and that error must be raised again.
        if route.link is None:
            self._client.metadata.refresh_soon()
        self._restart(reader)

    def take(self) -> ConsumedBatch | None:
        """Return a fetched batch, or None if there is none. Partitions are served round-robin, and if the
        next one has failed, its error is raised.
        """
        while self._turns:
            reader = self._turns.popleft()
            self._in_turns.discard(reader)
            position = reader.position
            try:
                batch = reader.take()
            finally:
                self.offer(reader)
            # The reader may have passed only transaction markers, aborted records or compacted batches.
            has_skipped = batch is None and reader.position != position
            self.moves += has_skipped
            link = self._routes[reader].link
            if link is not None and (has_skipped or batch is not None):
                link.credit(reader)
            if batch is not None:
                self._counts.taken(batch)
                return batch
        return None

    def put_back(self, batch: ConsumedBatch) -> None:
        """Return an undelivered batch to the front of its reader's buffer, unless that reader has been
        removed or replaced."""
        self._counts.put_back(batch)
        reader = self.readers.get(batch.topic_partition)
        if reader is not None and reader.mark is batch.source:
            reader.put_back(batch)
            self.offer(reader)

    async def wait(self) -> None:
        """Wait until `take` may return something or `wake` is called. Raises ClosedError if the consumer is
        closed."""
        self._arrived.clear()
        if not (self._turns or self._closed or self._is_woken):
            await self._arrived.wait()
        self._is_woken = False
        if self._closed:
            raise ClosedError("the consumer was closed")

    def wake(self) -> None:
        """Make the current or next call of `wait` return."""
        self._is_woken = True
        self._arrived.set()

    def offer(self, reader: PartitionReader) -> None:
        """Add the reader to the round-robin queue that `take` serves, if it has records or an error to
        report.
        """
        if reader.has_outcome() and reader not in self._in_turns:
            self._in_turns.add(reader)
            self._turns.append(reader)
            self._arrived.set()

    def may_vanish(self, topic: str) -> bool:
        """Return whether the consumer reads the topic only because it matches a subscription pattern. The
        deletion of such a topic is not an error.
        """
        return self.named_topics is not None and topic not in self.named_topics

    async def close(self) -> None:
        self._closed = True
        self._arrived.set()
        self._client.metadata.unwatch(self._follow_leaders)
        for reader in list(self.readers.values()):
            self._remove(reader)
        self._turns.clear()
        await asyncio.gather(*(link.end() for link in self._links.values()), return_exceptions=True)

    # --- FetchEvents ---

    def context(self, reader: PartitionReader) -> FetchContext:
        return self._routes[reader].context()

    def on_data(self, reader: PartitionReader) -> None:
        if isinstance(reader.failure, CorruptDataError) and self._retry_after_corruption(reader):
            reader.clear_failure()
        else:
            self._routes[reader].succeeded()
        self.offer(reader)

    def on_ended(self, reader: PartitionReader, fetched: FetchedPartition) -> None:
        route = self._routes[reader]
        if fetched.HasField("preferred_replica"):
            route.read_from(fetched.preferred_replica.address)
            self._move(reader)
        elif route.replica_address != NO_ADDRESS:  # The leader may have what a follower lacks.
            self._fall_back_to_leader(reader)
        else:
            self._refused(reader, from_proto(fetched.error))

    def _refused(self, reader: PartitionReader, error: StreamkeepError) -> None:
        """Handle a fetch error from the partition's leader."""
        topic_partition = reader.topic_partition
        reset = "earliest" if reader.begins_anywhere else self._reset
        if isinstance(error, OffsetOutOfRangeError) and reset != "error":
            route = self._routes[reader]
            route.resetting = start_task(self._reset_position(reader, error, reset))
        elif error.retriable or isinstance(error, UnknownTopicError | UnknownPartitionError):
            # An unknown topic may only mean stale metadata: the broker's after a creation, or ours after a
            # deletion.
            self._schedule_retry(reader)
            if not self._client.metadata.hint(
                topic_partition.topic, reader.topic_id, topic_partition.partition, error.leader
            ):
                self._client.metadata.refresh_soon()
        elif not (isinstance(error, CorruptLogError) and self._retry_after_corruption(reader)):
            self._fail(reader, error)

    def _retry_after_corruption(self, reader: PartitionReader) -> bool:
        """Schedule another fetch after receiving corrupt data. Returns False instead if too many fetches in a
        row were corrupt.
        """
        # A retry can succeed: the broker verifies the first batch of each fetch, and gives up leadership if
        # its replica is corrupt.
        reader.damages += 1
        if reader.damages > _MAX_CORRUPT_FETCHES:
            return False
        self._schedule_retry(reader)
        self._client.metadata.refresh_soon()
        return True

    def on_refused(self, reader: PartitionReader, error: StreamkeepError) -> None:
        self._fail(reader, error)

    def on_throttled(self, throttled_ms: int) -> None:
        self._counts.throttled_ms += throttled_ms

    def on_stream_error(self, address: str) -> None:
        self._client.metadata.refresh_soon()
        for reader, route in list(self._routes.items()):
            if route.replica_address == address:
                self._fall_back_to_leader(reader)

    # --- when and where to read ---

    def _restart(self, reader: PartitionReader) -> None:
        """Restart the fetch at the reader's offset, if a broker is known and the reader has not failed."""
        route = self._routes[reader]
        if reader.failure is None and route.link is not None:
            route.link.start(reader)

    def _schedule_retry(self, reader: PartitionReader) -> None:
        route = self._routes[reader]
        route.timer = asyncio.get_running_loop().call_later(
            route.backoff.next_wait_s(), self._restart, reader
        )

    async def _reset_position(
        self, reader: PartitionReader, error: StreamkeepError, target: Literal["earliest", "latest"]
    ) -> None:
        """Reset an out-of-range position to the start or the end of the log."""
        asked = await list_offsets(
            self._client,
            {reader.topic_partition: target},
            timeout_s=self._client.request_timeout_s,
            isolation=self._isolation,
        )
        answer = asked[reader.topic_partition]
        if isinstance(answer, StreamkeepError):
            if answer.retriable:
                self._schedule_retry(reader)
            else:
                self._fail(reader, answer)
            return
        if not reader.begins_anywhere:  # Otherwise this is merely the first lookup of the log start.
            message = "%s: %s reset from %d to %d"
            _logger.warning(
                message, error.message, reader.topic_partition, reader.fetch_offset, answer.offset
            )
        self.moves += 1
        reader.reset(answer.offset)
        self._restart(reader)
        self._arrived.set()  # The reset may have completed a read with `until`.

    def _fail(self, reader: PartitionReader, error: StreamkeepError) -> None:
        if isinstance(error, UnknownTopicError) and self.may_vanish(reader.topic_partition.topic):
            return  # The group revokes the partition.
        reader.fail(error)
        self.offer(reader)

    def _follow_leaders(self) -> None:
        """Route every partition to its leader in the latest metadata."""
        leaderless: TopicPartition | None = None
        if self._client.metadata.closed:
            for reader in self.readers.values():
                if reader.failure is None and self._routes[reader].link is None:
                    self._fail(reader, ClosedError("the client was closed"))
            return
        for topic_partition, reader in list(self.readers.items()):
            topic = self._client.metadata.view.topics.get(topic_partition.topic)
            if topic is None or topic.topic_id != reader.topic_id:
                again = "" if topic is None else " and has been recreated"
                deleted = f"topic '{topic_partition.topic}' was deleted{again}"
                self._gone(reader, UnknownTopicError(deleted, advice=_DELETED_ADVICE))
                continue
            # A forced recovery of the coordinator quorum can lose recently added partitions.
            if topic_partition.partition >= len(topic.partitions):
                self._gone(reader, UnknownPartitionError(f"{topic_partition} no longer exists"))
                continue
            partition = topic.partitions[topic_partition.partition]
            self._route(reader, partition.address, partition.leader_epoch)
            if partition.address == NO_ADDRESS:
                leaderless = topic_partition
        self._warn_if_leaderless(leaderless)
        if leaderless is not None:
            self._client.metadata.refresh_soon()

    def _gone(self, reader: PartitionReader, error: StreamkeepError) -> None:
        """Fail a reader whose partition no longer exists."""
        self._route(reader, NO_ADDRESS, 0)
        # An earlier UnknownTopicError is replaced, because this one may be more specific.
        if reader.failure is None or isinstance(reader.failure, UnknownTopicError):
            self._fail(reader, error)

    def _warn_if_leaderless(self, topic_partition: TopicPartition | None) -> None:
        """Log a warning if the partition has had no leader for a while. The warning is not repeated until all
        partitions have had a leader again.
        """
        now_s = self._client.clock.monotonic()
        if topic_partition is None:
            self._leaderless_since_s, self._has_warned = None, False
        elif self._leaderless_since_s is None:
            self._leaderless_since_s = now_s
        elif now_s - self._leaderless_since_s > _LEADERLESS_S and not self._has_warned:
            self._has_warned = True
            error = LeaderNotAvailableError(f"{topic_partition} has no leader")
            _logger.warning("cannot fetch, still retrying: %s", error)

    def _new_route(self) -> Route:
        rng = self._client.rng
        return Route(self._rack, backoff=Backoff(_RETRY, rng), replica_backoff=Backoff(REPLICA_RETRY, rng))

    def _route(self, reader: PartitionReader, address: str, leader_epoch: int) -> None:
        if self._routes[reader].follow_leader(address, leader_epoch):
            self._move(reader)

    def _move(self, reader: PartitionReader) -> None:
        """Move the partition's fetch to the broker that its route now selects: the leader, or a replica in
        the consumer's rack.
        """
        route = self._routes[reader]
        route.stop_waiting()
        if route.link is not None:
            route.link.stop(reader)
        route.link = self._link(route.address) if route.address != NO_ADDRESS else None
        self._restart(reader)

    def _fall_back_to_leader(self, reader: PartitionReader) -> None:
        """Fetch a partition from its leader again after fetching from a follower has failed. A follower is
        requested again after a backoff.
        """
        route = self._routes[reader]
        wait_s = route.replica_backoff.next_wait_s()
        route.fall_back(asyncio.get_running_loop().call_later(wait_s, self._ask_for_replica, reader))
        self._move(reader)

    def _ask_for_replica(self, reader: PartitionReader) -> None:
        """Restart the partition's fetch with the consumer's rack, so that the leader can redirect the
        consumer to an in-sync replica in that rack.
        """
        self._routes[reader].allow_replicas()
        if reader.subscription != NOT_SUBSCRIBED:
            self._restart(reader)

    def _link(self, address: str) -> FetchLink:
        link = self._links.get(address)
        if link is None:
            link = self._links[address] = FetchLink(address, client=self._client, events=self)
        return link

    def _remove(self, reader: PartitionReader) -> None:
        route = self._routes.pop(reader)
        route.stop_waiting()
        route.allow_replicas()
        if route.link is not None:
            route.link.stop(reader)
        del self.readers[reader.topic_partition]
