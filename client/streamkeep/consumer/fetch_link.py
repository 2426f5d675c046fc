"""The fetch stream to one broker, which is reopened after a failure as long as the consumer has partitions to
read from that broker.

The consumer uses the stream to say which partitions the broker should start and stop sending, and how many
more bytes it may send for each (flow-control credit).
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple, Protocol

from streamkeep.broker_streams import RECONNECT, STILL_SILENT_S, LeadershipChecks, run_stream
from streamkeep.client import Client
from streamkeep.connections import Purpose
from streamkeep.consumer.partition_reader import NOT_SUBSCRIBED, PartitionReader
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.methods import FETCH
from streamkeep_common.reconnecting import Reconnecting
from streamkeep_common.seams.network import ClientStream
from streamkeep_common.tasks import start_task
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.broker_pb2 import FetchCredit, FetchedPartition, FetchRequest, FetchResponse

_logger = get_logger(__name__)


class FetchContext(NamedTuple):
    """The fields of a fetch request that tell the broker whether to serve it or redirect it."""

    leader_epoch: int
    """The partition's last known leader epoch, or 0 if unknown."""
    rack: str
    """The consumer's rack if it wants to be redirected to a replica there, otherwise empty."""
    from_follower: bool
    """Whether the leader redirected the consumer to this broker."""


class FetchEvents(Protocol):
    """The callbacks through which the fetch stream to one broker notifies the fetcher that owns it."""

    def next_subscription(self) -> int:
        """Return a new number to identify the fetch of one partition on a stream."""
        ...

    def context(self, reader: PartitionReader) -> FetchContext:
        """Return the leader epoch and the follower-fetching fields for a new fetch of the reader's
        partition."""
        ...

    def on_data(self, reader: PartitionReader) -> None:
        """Called when data has arrived for the reader's partition."""
        ...

    def on_ended(self, reader: PartitionReader, fetched: FetchedPartition) -> None:
        """Called when the broker has stopped sending the reader's partition, with an error or a redirect to a
        replica.
        """
        ...

    def on_refused(self, reader: PartitionReader, error: StreamkeepError) -> None:
        """Called for each partition's reader when the fetch stream has failed with an error that cannot be
        retried.
        """
        ...

    def on_throttled(self, throttled_ms: int) -> None:
        """Called when a quota has throttled the fetch stream for `throttled_ms`."""
        ...

    def on_stream_error(self, address: str) -> None:
        """Called when the fetch stream to `address` has failed, is closing or has gone silent, or when the
        broker cannot confirm that it is still a leader. The broker may no longer lead its partitions, so the
        metadata should be refreshed.
        """
        ...


class FetchLink:
    """A consumer's fetch stream to one broker, shared by all partitions that it reads from that broker. The
    stream runs until `end` is called.
    """

    def __init__(self, address: str, *, client: Client, events: FetchEvents) -> None:
        self.address = address
        self._client = client
        self._events = events
        self._subscriptions: dict[int, PartitionReader] = {}
        self._to_start: dict[PartitionReader, None] = {}
        self._to_credit: dict[PartitionReader, None] = {}
        self._to_stop: list[int] = []
        self._leaving = False
        self._next_heartbeat_s = 0.0
        self._leadership_checks = LeadershipChecks(client.clock)
        self._woken = asyncio.Event()
        self._reconnecting = Reconnecting(
            f"the fetch stream from broker {address}",
            RECONNECT,
            clock=client.clock,
            rng=client.rng,
            logger=_logger,
        )
        self._running = start_task(self._run(), name=f"streamkeep-fetch-{address}")

    def start(self, reader: PartitionReader) -> None:
        """Start or restart fetching from the reader's fetch offset."""
        self.stop(reader)
        self._to_start[reader] = None

    def stop(self, reader: PartitionReader) -> None:
        """Stop fetching the reader's partition from this broker."""
        self._to_start.pop(reader, None)
        self._to_credit.pop(reader, None)
        if self._subscriptions.get(reader.subscription) is reader:
            self._end(reader.subscription)
        reader.subscription = NOT_SUBSCRIBED
        self._woken.set()

    def credit(self, reader: PartitionReader) -> None:
        """Grant the broker any flow-control credit that is due, so that it can send more bytes. Call this
        after the application has taken records from the reader.
        """
        self._to_credit[reader] = None
        self._woken.set()

    def end(self) -> asyncio.Task[None]:
        """Cancel the stream and return its task for the caller to await."""
        self._running.cancel()
        return self._running

    # --- StreamHandler ---

    async def send_loop(self, stream: ClientStream[FetchRequest, FetchResponse]) -> None:
        while True:
            self._woken.clear()
            request = FetchRequest()
            if not self._leaving:
                self._fill(request)
            if request.ByteSize():
                await stream.send(request)
            else:
                await self._woken.wait()

    def on_message(self, message: FetchResponse) -> None:
        self._reconnecting.proven()
        self._next_heartbeat_s = self._client.clock.monotonic() + message.next_heartbeat_ms / 1_000
        if message.throttled_ms:
            self._events.on_throttled(message.throttled_ms)
        for fetched in message.partitions:
            self._on_partition(fetched)
        if message.HasField("closing"):
            _logger.info(
                "broker %s is closing the fetch stream: %s", self.address, message.closing.error.message
            )
            self._leaving = True
            self._events.on_stream_error(self.address)
        if message.leadership_unconfirmed and self._leadership_checks.is_due():
            self._events.on_stream_error(self.address)

    def on_silence(self) -> None:
        if self._subscriptions and self._client.clock.monotonic() >= self._next_heartbeat_s + STILL_SILENT_S:
            self._events.on_stream_error(self.address)

    def _on_partition(self, fetched: FetchedPartition) -> None:
        reader = self._subscriptions.get(fetched.subscription)
        if reader is None:
            return  # The subscription was stopped while this response was in flight.
        if fetched.error.code != errors_pb2.NONE or fetched.HasField("preferred_replica"):
            del self._subscriptions[fetched.subscription]
            if reader.subscription == fetched.subscription:
                reader.subscription = NOT_SUBSCRIBED
                self._events.on_ended(reader, fetched)
            return
        if reader.subscription == fetched.subscription:
            reader.receive(fetched)
            self._events.on_data(reader)
        # The reader found corrupt data, now or while decoding a batch.
        if reader.subscription != fetched.subscription:
            self._end(fetched.subscription)

    def _end(self, subscription: int) -> None:
        del self._subscriptions[subscription]
        self._to_stop.append(subscription)
        self._woken.set()

    def _fill(self, request: FetchRequest) -> None:
        """Add to `request` the fetch starts, stops and flow-control credits that are pending since the last
        request.
        """
        request.stop.extend(self._to_stop)
        self._to_stop.clear()
        for reader in self._to_start:
            context = self._events.context(reader)
            start = reader.subscribe(self._events.next_subscription(), **context._asdict())
            self._subscriptions[start.subscription] = reader
            request.start.append(start)
            request.allows_slow_heartbeats = True
        self._to_start.clear()
        for reader in self._to_credit:
            credit_bytes = reader.take_credit()
            if credit_bytes:
                request.credit.append(FetchCredit(subscription=reader.subscription, bytes=credit_bytes))
        self._to_credit.clear()

    # --- stream lifecycle ---

    async def _run(self) -> None:
        while True:
            while not (self._to_start or self._subscriptions):
                self._woken.clear()
                await self._woken.wait()
            self._leaving = False
            error = await run_stream(self._reconnecting.name, self._open, self)
            self._reconnecting.ended(error.message)
            self._requeue_readers(error)
            self._events.on_stream_error(self.address)
            await self._reconnecting.wait()

    async def _open(self) -> ClientStream[FetchRequest, FetchResponse]:
        return self._client.connections.channel(self.address, Purpose.FETCH).open(FETCH)

    def _requeue_readers(self, error: StreamkeepError) -> None:
        """After the fetch stream has failed, arrange for its partitions to be fetched again on the next
        stream.

        If the error is not retriable, report it to each partition's reader instead, so that the consumer does
        not retry silently forever.
        """
        subscribed = [
            reader for number, reader in self._subscriptions.items() if reader.subscription == number
        ]
        readers = [*subscribed, *self._to_start]
        self._subscriptions.clear()
        self._to_start.clear()
        self._to_stop.clear()
        self._to_credit.clear()
        for reader in readers:
            reader.subscription = NOT_SUBSCRIBED
            if error.retriable:
                self._to_start[reader] = None
            else:
                self._events.on_refused(reader, error)
