"""The outgoing message stream to one peer, which is reopened when it breaks or goes silent.

Messages to an unreachable peer are dropped, and the queue for a slow peer is bounded. Raft tolerates lost
messages and resends those that matter.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from random import Random

from streamkeep_common.limits import MIB
from streamkeep_common.methods import EXCHANGE
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.seams import ClientStream, Clock, Network, RpcError
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.raft_pb2 import RaftEnvelope, RaftHello, RaftMessage, RaftRefusal

RECONNECT = RetryPolicy(first_wait_ms=50, max_wait_ms=500)
LASTED_S = 1.0
"""How long a stream must stay open for the reconnect backoff to be reset."""
MAX_QUEUED_MESSAGES = 1_000
MAX_QUEUED_BYTES = 48 * MIB

Stream = ClientStream[RaftEnvelope, RaftRefusal]


class Link:
    """The outgoing Raft message stream to one peer coordinator.

    `on_refused` is called when the peer rejects the stream, and `on_broken` whenever the stream ends. A dead
    connection can appear open for a long time, so the connection is replaced if no message arrives from the
    peer within `silence_s` of sending one.
    """

    def __init__(
        self,
        network: Network,
        clock: Clock,
        rng: Random,
        address: str,
        *,
        hello: Callable[[], RaftHello],
        silence_s: float,
        on_refused: Callable[[RaftRefusal], None],
        on_broken: Callable[[], None],
    ) -> None:
        self.address = address
        self._network = network
        self._clock = clock
        self._backoff = Backoff(RECONNECT, rng)
        self._hello = hello
        self._silence_s = silence_s
        self._on_refused = on_refused
        self._on_broken = on_broken
        self._channel = network.dial(address)
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        self._queued = asyncio.Event()
        self._unanswered_since: float | None = None
        self._stream: Stream | None = None
        self._is_stale = False
        self._task = asyncio.create_task(self._run(), name=f"raft-link-{address}")

    def send(self, message: RaftMessage) -> None:
        """Queue a message, or drop it if the queue is full."""
        if self._unanswered_since is None:
            self._unanswered_since = self._clock.monotonic()
        if len(self._queue) >= MAX_QUEUED_MESSAGES or self._queued_bytes >= MAX_QUEUED_BYTES:
            return
        data = RaftEnvelope(message=message).SerializeToString()
        self._queue.append(data)
        self._queued_bytes += len(data)
        self._queued.set()

    def heard(self) -> None:
        """Record that a message has arrived from the peer, on any stream."""
        self._unanswered_since = None

    def tick(self) -> None:
        """Replace the connection if the peer has been silent for too long."""
        since = self._unanswered_since
        if since is not None and self._clock.monotonic() - since >= self._silence_s:
            self._unanswered_since = None
            self._is_stale = True
            if self._stream is not None:
                self._stream.cancel()

    async def close(self) -> None:
        await cancel_and_wait(self._task)
        await self._channel.close()

    async def _run(self) -> None:
        while True:
            began_at = self._clock.monotonic()
            refusal = await self._run_stream()
            if self._clock.monotonic() - began_at >= LASTED_S:
                self._backoff.reset()
            self._forget_queue()
            self._on_broken()
            if refusal is not None and refusal.error.code != errors_pb2.NONE:
                self._on_refused(refusal)
            await self._clock.sleep(self._backoff.next_wait_s())
            if self._is_stale:
                await self._dial_again()

    async def _run_stream(self) -> RaftRefusal | None:
        """Run one stream until it ends, and return the peer's rejection, if any."""
        stream = self._stream = self._channel.open(EXCHANGE)
        sender = asyncio.create_task(self._send_all(stream))
        try:
            return await stream.receive()
        except RpcError:
            return None
        finally:
            self._stream = None
            stream.cancel()
            await cancel_and_wait(sender)

    async def _send_all(self, stream: Stream) -> None:
        try:
            await stream.send(RaftEnvelope(hello=self._hello()))
            while True:
                while self._queue:
                    data = self._queue.popleft()
                    self._queued_bytes -= len(data)
                    await stream.send(data)
                self._queued.clear()
                await self._queued.wait()
        except RpcError:
            stream.cancel()

    async def _dial_again(self) -> None:
        self._is_stale = False
        await self._channel.close()
        self._channel = self._network.dial(self.address)

    def _forget_queue(self) -> None:
        self._queue.clear()
        self._queued_bytes = 0
