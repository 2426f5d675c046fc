"""The fetch stream to one broker, which is reopened after a failure as long as the consumer has partitions to
read from that broker.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple, Protocol

from streamkeep._cluster.client import Client
from streamkeep._cluster.connections import Purpose
from streamkeep.consumer.partition_reader import NOT_SUBSCRIBED, PartitionReader
from streamkeep_common.broker_streams import RECONNECT, run_stream
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.fetch_stream import FetchStream
from streamkeep_common.methods import FETCH
from streamkeep_common.reconnecting import Reconnecting
from streamkeep_common.seams.network import ClientStream
from streamkeep_common.tasks import AutoResetEvent, start_task
from streamkeep_proto.v1.broker_pb2 import FetchedPartition, FetchRequest, FetchResponse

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

    subscription_numbers: Iterator[int]
    """The source of subscription numbers, which are unique among all of a consumer's streams."""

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
        self._to_start: dict[PartitionReader, None] = {}
        self._has_readers = AutoResetEvent()
        self._reconnecting = Reconnecting(
            f"the fetch stream from broker {address}",
            RECONNECT,
            clock=client.clock,
            rng=client.rng,
            logger=_logger,
        )
        self._stream = self._new_stream()
        self._running = start_task(self._run(), name=f"streamkeep-fetch-{address}")

    def start(self, reader: PartitionReader) -> None:
        """Start or restart fetching from the reader's fetch offset."""
        self.stop(reader)
        self._to_start[reader] = None
        self._has_readers.set()
        self._stream.has_requests.set()

    def stop(self, reader: PartitionReader) -> None:
        """Stop fetching the reader's partition from this broker."""
        self._to_start.pop(reader, None)
        self._stream.remove(reader.subscription)
        reader.subscription = NOT_SUBSCRIBED

    def credit(self, reader: PartitionReader) -> None:
        """Grant the broker any credit that is due, after the application has taken the reader's records."""
        if credit_bytes := reader.take_credit():
            self._stream.grant(reader.subscription, credit_bytes)

    def raise_credit(self, reader: PartitionReader, credit_bytes: int) -> None:
        """Let the broker send `credit_bytes` from now on to a subscribed reader without a window."""
        self._stream.grant(reader.subscription, credit_bytes - reader.credit_bytes)
        reader.credit_bytes = credit_bytes

    def end(self) -> asyncio.Task[None]:
        """Cancel the stream and return its task for the caller to await."""
        self._running.cancel()
        return self._running

    def _new_stream(self) -> _Stream:
        return _Stream(self.address, self._client, self._events, self._to_start, self._reconnecting)

    async def _run(self) -> None:
        while True:
            while not self._to_start:
                await self._has_readers.wait()
            error = await run_stream(self._reconnecting.name, self._open, self._stream)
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
        ended, self._stream = self._stream, self._new_stream()
        readers = [reader for number, reader in ended.subscriptions.items() if reader.subscription == number]
        readers += self._to_start
        self._to_start.clear()
        for reader in readers:
            reader.subscription = NOT_SUBSCRIBED
            if error.retriable:
                self._to_start[reader] = None
            else:
                self._events.on_refused(reader, error)


class _Stream(FetchStream[PartitionReader]):
    """One connection of a `FetchLink`. It subscribes to the readers that the link adds to `to_start`."""

    def __init__(
        self,
        address: str,
        client: Client,
        events: FetchEvents,
        to_start: dict[PartitionReader, None],
        reconnecting: Reconnecting,
    ) -> None:
        super().__init__(address, client.clock, partial(events.on_stream_error, address))
        self.numbers = events.subscription_numbers
        self._events, self._to_start, self._reconnecting = events, to_start, reconnecting

    def before_sending(self) -> None:
        for reader in self._to_start:
            request = self.request()
            request.start.append(reader.subscribe(self.add(reader), **self._events.context(reader)._asdict()))
            request.allows_slow_heartbeats = True
        self._to_start.clear()

    def on_silence(self) -> None:
        super().on_silence()
        if self.silence.calls == 1:
            self.request()  # gRPC notices a dead connection much sooner if it has something to send.

    def on_answered(self, response: FetchResponse, /) -> None:
        self._reconnecting.proven()
        if response.throttled_ms:
            self._events.on_throttled(response.throttled_ms)

    def on_fetched(self, reader: PartitionReader, fetched: FetchedPartition) -> None:
        number = fetched.subscription
        if reader.subscription == number and number not in self.subscriptions:
            reader.subscription = NOT_SUBSCRIBED
            self._events.on_ended(reader, fetched)
        elif reader.subscription == number:
            reader.receive(fetched)
            if reader.may_miss_deletions and reader.dropped_end:
                _warn_of_missed_deletions(reader)
            self._events.on_data(reader)
        if reader.subscription != number:  # The reader found corrupt data, now or while decoding a batch.
            self.remove(number)


def _warn_of_missed_deletions(reader: PartitionReader) -> None:
    reader.may_miss_deletions = False
    _logger.warning(
        "the group may have missed deletions in %s: it has stood still for longer than delete_retention_ms, "
        "and compaction has removed tombstones or transaction markers below offset %d. If it keeps a copy of "
        "the topic, empty that copy and reset the group to the beginning",
        reader.topic_partition,
        reader.dropped_end,
    )
