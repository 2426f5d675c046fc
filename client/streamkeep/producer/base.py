"""What a producer is apart from its types: its life, its sender and its buffer.

`buffering_producer.py` adds the ways into the buffer, and `producer.py` what users call to send.
"""

from __future__ import annotations

import asyncio
import random
import warnings
from collections.abc import Sequence
from types import TracebackType
from typing import Self

from streamkeep.client import Client, client_for
from streamkeep.connections import OwnLoop
from streamkeep.producer.accumulator import TopicBuffer
from streamkeep.producer.arguments import (
    max_record_bytes,
)
from streamkeep.producer.batch import Batch
from streamkeep.producer.buffer_pool import BufferPool
from streamkeep.producer.metrics import ProducerCounts, ProducerMetrics
from streamkeep.producer.options import ProducerOptions
from streamkeep.producer.sender import Sender
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import ClosedError, InvalidTransactionStateError
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network

_logger = get_logger(__name__)

_CANCELLED_CLOSE_MS = 1_000
"""How long a block that is left by cancellation (Ctrl-C) still delivers."""


class ProducerBase:
    """See `Producer`. With `as_they_are` records are what `send` was given, and the short ways are open."""

    _sender: Sender | None = None
    _closed = False
    # Of the class, for whoever was refused for an option and is thrown away.

    def __init__(
        self,
        bootstrap: str | Sequence[str] | Client,
        options: ProducerOptions,
        *,
        as_they_are: bool,
        network: Network | None,
        clock: Clock | None,
        rng: random.Random | None,
    ) -> None:
        self._options = options
        self._owns_client = not isinstance(bootstrap, Client)
        self._client = client_for(
            bootstrap,
            options.tls,
            options.credentials,
            client_id=options.client_id,
            network=network,
            clock=clock,
            rng=rng,
        )
        if self._owns_client:
            self._client.loop.owner = "producer"
        self._loop = OwnLoop("producer")
        self._clock = self._client.clock
        self._batch_bytes = options.batch_bytes
        self._max_record_bytes = max_record_bytes(options.codec, options.buffer_bytes)
        self._pool = BufferPool(options.buffer_bytes)
        self._as_they_are = as_they_are
        self._buffers: dict[str, TopicBuffer] = {}
        self._keyed: dict[str, TopicBuffer] = {}
        """The same, or nothing if records are to be encoded first: the short way for keyed records."""
        self._plain: dict[str, Batch] = {}
        """By topic, the open batch that takes records with nothing but a value; the short way for those."""
        self._open_transaction: object = None
        self._close_timeout: asyncio.Timeout | None = None
        """For what is delivered while it is being closed."""
        self._ended = asyncio.Event()

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            if self._options.transactional_id:  # It has connections by now, and no block that would end.
                await self.close()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        cancelled = isinstance(error, asyncio.CancelledError)
        await self.close(timeout_ms=_CANCELLED_CLOSE_MS if cancelled else None)

    def __del__(self) -> None:
        if self._sender is not None and not self._closed:
            undelivered = self._sender.count_unsettled()
            if undelivered:  # too much to lose for a ResourceWarning, which nobody sees by default
                _logger.warning("%d records may be lost: their producer was not closed", undelivered)
            complaint = f"{self!r} was not closed; its last records may be lost"
            warnings.warn(complaint, ResourceWarning, stacklevel=2, source=self)

    async def start(self) -> None:
        """Make it ready; connections are made when they are needed. Raises ClosedError after `close`."""
        if self._closed:
            raise ClosedError("the producer is closed")
        if self._sender is None:
            self._client.loop.check()
            self._loop.check()
            self._sender = self._make_sender()
            if not self._options.transactional_id:
                self._accept_records()

    async def close(self, *, timeout_ms: int | None = None) -> None:
        """Deliver what is buffered, then let go of everything.

        Waits at most `timeout_ms` (default: as long as deliveries may take); what is not delivered by then
        fails with ClosedError. So it does if the wait is cancelled. Who closes it meanwhile waits for the
        same end; the shortest time counts.
        """
        if self._closed:
            self._shorten_close(timeout_ms)
            await self._ended.wait()
            return
        if self._sender is not None:
            self._loop.check()
        self._closed = True
        self._refuse_records()
        try:
            if self._sender is not None:
                async with asyncio.timeout(None) as self._close_timeout:
                    self._shorten_close(timeout_ms)
                    await self._finish(self._sender)
        except TimeoutError:
            pass  # what is left is told below, to each record's delivery
        finally:
            self._close_timeout = None
            try:
                await self._let_go()
            finally:
                self._ended.set()

    async def flush(self) -> None:
        """Send what is buffered now and wait until each of those records is acknowledged or has failed.

        Failures are told by the records' deliveries, and logged; `flush` does not raise them.
        """
        await self._running().flush()

    async def partitions_for(self, topic: str) -> int:
        """How many partitions a topic has. `send_nowait` may be used for it from then on."""
        sender = self._running()
        if topic in sender.buffers:
            await self._client.metadata.learn([TopicPartition(topic, 0)], anew=True)
        return len((sender.buffers.get(topic) or await self._running().open_topic(topic)).queues)

    def metrics(self) -> ProducerMetrics:
        """What was counted so far, and how full the buffer is. Cheap enough to be called every second."""
        counts = ProducerCounts() if self._sender is None else self._sender.counts
        return counts.snapshot(
            buffer_used_bytes=self._pool.used_bytes, buffer_bytes=self._pool.capacity_bytes
        )

    def buffer_has_room(self) -> bool:
        """`send` would not wait for room now, nor `send_nowait` raise, for an ordinary record."""
        return self._pool.has_room

    # --- inside ---

    def _make_sender(self) -> Sender:
        return Sender(self._client, self._options, self._pool)

    async def _finish(self, sender: Sender) -> None:
        """Deal with what is buffered when the producer is closed."""
        await sender.flush()

    def _accept_records(self) -> None:
        self._buffers = self._running().buffers
        self._keyed = self._buffers if self._as_they_are else {}

    def _refuse_records(self) -> None:
        self._buffers, self._keyed, self._plain = {}, {}, {}
        self._open_transaction = None
        self._pool.wake()

    def _check_transaction(self, began_in: object) -> None:
        """A transactional producer takes a record only into the transaction in which `send` was called."""
        if self._options.transactional_id and (began_in is None or began_in is not self._open_transaction):
            raise InvalidTransactionStateError("a record was sent outside a transaction")

    def _shorten_close(self, timeout_ms: int | None) -> None:
        """Let the end take no longer than that from now."""
        if timeout_ms is None or self._close_timeout is None or self._close_timeout.expired():
            return
        end_s = asyncio.get_running_loop().time() + timeout_ms / 1_000
        self._close_timeout.reschedule(min(end_s, self._close_timeout.when() or end_s))

    async def _let_go(self) -> None:
        try:
            if self._sender is not None:
                await self._sender.close()
        finally:
            if self._owns_client:
                await self._client.close()

    def _running(self) -> Sender:
        if self._closed:
            raise ClosedError("the producer is closed")
        if self._sender is None:
            raise RuntimeError("use the producer with 'async with', or await its start() first")
        self._loop.check()
        return self._sender
