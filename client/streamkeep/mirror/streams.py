"""Multiplexes the partitions that are being mirrored over a few streams to each broker.

A stream is never reopened. If it fails, each of its partitions must subscribe again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

from streamkeep.broker_streams import SILENCE_S, LeadershipChecks
from streamkeep.client import Client
from streamkeep.cluster_view import PartitionView
from streamkeep.connections import Purpose
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    ClosedError,
    LeaderNotAvailableError,
    NotLeaderError,
    StreamkeepError,
    UnavailableError,
    UnknownServerError,
    UnknownTopicError,
    from_proto,
    from_rpc,
)
from streamkeep_common.limits import MIB
from streamkeep_common.seams.network import ClientStream, RpcError, StreamMethod
from streamkeep_common.seams.running_time import RunningTimeout
from streamkeep_common.tasks import AutoResetEvent, cancel_and_wait, run_halves, start_task
from streamkeep_proto.v1.broker_pb2 import FetchRequest, FetchResponse
from streamkeep_proto.v1.mirroring_pb2 import MirrorAppendRequest, MirrorAppendResponse

Q = TypeVar("Q", FetchRequest, MirrorAppendRequest)
R = TypeVar("R", FetchResponse, MirrorAppendResponse)

DEAD_S = 10.0
"""A stream is closed as failed if no byte arrives on it for this long. Brokers send two heartbeats a second.
"""

_REQUEST_BYTES = MIB

_logger = get_logger(__name__)


class Subscription(Generic[Q, R]):
    """One partition's use of a shared stream. `wake` is called when the subscription has new data or results,
    and when it fails.
    """

    def __init__(self, topic_partition: TopicPartition, wake: Callable[[], None]) -> None:
        self.topic_partition = topic_partition
        self.wake = wake
        self.leader_epoch = 0
        self.number = 0
        self.stream: SharedStream[Q, R] | None = None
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


class SharedStream(Generic[Q, R]):
    """One Fetch or MirrorAppend stream to a broker, with its subscriptions by number."""

    def __init__(self, pool: StreamPool[Q, R], address: str) -> None:
        self.subscriptions: dict[int, Subscription[Q, R]] = {}
        self._pool: StreamPool[Q, R] = pool
        self._address = address
        self._last_number = 0
        self._outbox: deque[Q] = deque()
        self._last_request_bytes = 0
        self._has_requests = AutoResetEvent()
        self.task = start_task(self._run(), name=f"streamkeep-mirror-{address}")

    def add(self, subscription: Subscription[Q, R]) -> None:
        """Add a subscription to this stream, and assign the number that identifies it in requests and
        responses.
        """
        self._last_number += 1
        subscription.stream, subscription.number = self, self._last_number
        self.subscriptions[subscription.number] = subscription

    def remove(self, number: int) -> None:
        """Forget a subscription, and tell the broker to end it."""
        del self.subscriptions[number]
        # A broker may handle a request's `stop` entries before its `start` entries, so begin a new request.
        if self._outbox and self._outbox[-1].start:
            self._last_request_bytes = _REQUEST_BYTES
        self.request().stop.append(number)

    def request(self, size_bytes: int = 100) -> Q:
        """Return the last queued request, to which the caller adds about `size_bytes`. A new request is
        queued if there is none or the last one is full.
        """
        if not self._outbox or self._last_request_bytes >= _REQUEST_BYTES:
            self._outbox.append(self._pool.method.request_type())
            self._last_request_bytes = 0
        self._last_request_bytes += size_bytes
        self._has_requests.set()
        return self._outbox[-1]

    async def _run(self) -> None:
        error: StreamkeepError = ClosedError("the mirror link is closing")
        try:
            await self._exchange()
        except RpcError as failure:
            error = from_rpc(failure)
        except StreamkeepError as failure:
            error = failure
        except Exception:
            _logger.exception("the stream to broker %s failed unexpectedly", self._address)
            error = UnknownServerError("unexpected error; see the link's log")
        finally:
            self._pool.forget(self._address, self)
            for subscription in list(self.subscriptions.values()):
                subscription.fail(error)

    async def _exchange(self) -> None:
        channel = self._pool.client.connections.channel(self._address, Purpose.FETCH)
        stream = channel.open(self._pool.method)
        try:
            await run_halves(self._receive_loop(stream), self._send_loop(stream))
        finally:
            stream.cancel()

    async def _send_loop(self, stream: ClientStream[Q, R]) -> None:
        while True:
            await self._has_requests.wait()
            while self._outbox:
                await stream.send(self._outbox.popleft())

    async def _receive_loop(self, stream: ClientStream[Q, R]) -> None:
        while True:
            await self._pool.wait_for_room()
            response = await self._receive(stream)
            self._pool.on_response(self, response)
            if response.HasField("closing"):
                raise from_proto(response.closing.error)

    async def _receive(self, stream: ClientStream[Q, R]) -> R:
        """Return the next response. While the broker is silent, refresh the metadata in case its partitions
        have new leaders. Raises UnavailableError after DEAD_S of silence.
        """
        silent_s, received_bytes = 0.0, stream.received_bytes
        while silent_s < DEAD_S:
            try:
                async with RunningTimeout(SILENCE_S):
                    response = await stream.receive()
            except TimeoutError:
                silent_s = silent_s + SILENCE_S if stream.received_bytes == received_bytes else 0.0
                received_bytes = stream.received_bytes
                self._pool.check_leaders()
                continue
            if response is None:
                raise UnavailableError(f"broker {self._address} ended the stream")
            return response
        raise UnavailableError(f"broker {self._address} sent nothing for {DEAD_S:g} s")


async def _always_has_room() -> None:
    return


class StreamPool(Generic[Q, R]):
    """Spreads subscriptions over at most `streams_per_broker` streams to each partition leader, and ends a
    subscription when the client's metadata shows that its leader was replaced.

    `on_response` handles every response. A stream awaits `wait_for_room` before it receives the next one.
    """

    def __init__(
        self,
        client: Client,
        method: StreamMethod[Q, R],
        on_response: Callable[[SharedStream[Q, R], R], None],
        *,
        streams_per_broker: int,
        wait_for_room: Callable[[], Awaitable[None]] = _always_has_room,
    ) -> None:
        self.client = client
        self.method: StreamMethod[Q, R] = method
        self.on_response: Callable[[SharedStream[Q, R], R], None] = on_response
        self.wait_for_room = wait_for_room
        self._streams_per_broker = streams_per_broker
        self._streams: dict[str, list[SharedStream[Q, R]]] = {}
        self._leadership_checks = LeadershipChecks(client.clock)
        client.metadata.watch(self._end_deposed)

    async def subscribe(self, subscription: Subscription[Q, R], topic_id: bytes) -> SharedStream[Q, R]:
        """Find the partition's leader, and add the subscription to one of that broker's streams. The caller
        must then send the start request.
        """
        try:
            leader = await self._leader(subscription.topic_partition, topic_id)
        except StreamkeepError:
            self.client.metadata.refresh_soon()
            raise
        streams = self._streams.setdefault(leader.address, [])
        if len(streams) < self._streams_per_broker and all(each.subscriptions for each in streams):
            streams.append(SharedStream(self, leader.address))
        stream = min(streams, key=lambda each: len(each.subscriptions))
        subscription.leader_epoch = leader.leader_epoch
        stream.add(subscription)
        return stream

    def check_leaders(self) -> None:
        """Refresh the metadata to find new partition leaders, at most once a second."""
        if self._leadership_checks.is_due():
            self.client.metadata.refresh_soon()

    def forget(self, address: str, stream: SharedStream[Q, R]) -> None:
        """Remove a stream that has ended."""
        self._streams[address].remove(stream)
        self.client.metadata.refresh_soon()

    async def close(self) -> None:
        """End all streams. The client stays open."""
        self.client.metadata.unwatch(self._end_deposed)
        await cancel_and_wait(*(each.task for streams in self._streams.values() for each in streams))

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
