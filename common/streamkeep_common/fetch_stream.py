"""The client's side of a stream that carries many partitions, for consumers, mirror links and work queues.

Only the stream can be silent, never a partition: a broker sends heartbeats while it waits for slow data.
"""

from __future__ import annotations

import itertools
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator
from typing import Generic, TypeVar

from streamkeep_common.broker_streams import STILL_SILENT_S, LeadershipChecks, Pause, Silence
from streamkeep_common.errors import from_proto
from streamkeep_common.limits import MIB
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import ClientStream
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.broker_pb2 import FetchedPartition, FetchRequest, FetchResponse
from streamkeep_proto.v1.mirroring_pb2 import MirrorAppendRequest, MirrorAppendResponse

Q = TypeVar("Q", FetchRequest, MirrorAppendRequest)
R = TypeVar("R", FetchResponse, MirrorAppendResponse)
S = TypeVar("S")

_REQUEST_BYTES = MIB


class SubscriptionStream(Generic[Q, R, S]):
    """The subscriptions and queued requests of one stream to `broker`. With `on_message`, which must end
    `silence`, it is a `StreamHandler`.

    `on_doubt` is called while the broker may have lost its partitions. `dead_s` is the limit of `Silence`.
    """

    def __init__(
        self,
        broker: object,
        request_type: type[Q],
        on_doubt: Callable[[], None],
        *,
        dead_s: float | None = None,
    ) -> None:
        self.subscriptions: dict[int, S] = {}
        self.numbers: Iterator[int] = itertools.count(1)
        self.silence = Silence(broker, dead_s)
        self.has_requests = AutoResetEvent()
        self._request_type: type[Q] = request_type
        self._on_doubt = on_doubt
        self._outbox: deque[Q] = deque()
        self._last_request_bytes = 0
        self._stream: ClientStream[Q, R] | None = None

    def add(self, subscriber: S) -> int:
        """Return the number of a new subscription, whose start the caller must add to `request`."""
        number = next(self.numbers)
        self.subscriptions[number] = subscriber
        return number

    def remove(self, number: int) -> None:
        """Tell the broker to end a subscription, unless it has ended."""
        if self.subscriptions.pop(number, None) is not None:
            # A broker may handle a request's `stop` entries before its `start` entries.
            if self._outbox and self._outbox[-1].start:
                self._last_request_bytes = _REQUEST_BYTES
            self.request().stop.append(number)

    def request(self, size_bytes: int = 100) -> Q:
        """Return the last queued request, or a new one if that is full, for about `size_bytes` more."""
        if not self._outbox or self._last_request_bytes >= _REQUEST_BYTES:
            self._outbox.append(self._request_type())
            self._last_request_bytes = 0
        self._last_request_bytes += size_bytes
        self.has_requests.set()
        return self._outbox[-1]

    def before_sending(self) -> None:
        """Add whatever is best decided at the last moment to `request`."""

    async def send_loop(self, stream: ClientStream[Q, R]) -> None:
        self._stream = stream
        while True:
            self.before_sending()
            while self._outbox:
                await stream.send(self._outbox.popleft())
            await self.has_requests.wait()

    def on_silence(self) -> None:
        self.silence.extend(self._stream.received_bytes if self._stream is not None else 0)
        if self.subscriptions:
            self._on_doubt()


class FetchStream(SubscriptionStream[FetchRequest, FetchResponse, S], ABC):
    """A Fetch stream, which hands each partition's part of a response to `on_fetched`."""

    def __init__(
        self, broker: object, clock: Clock, on_doubt: Callable[[], None], *, dead_s: float | None = None
    ) -> None:
        super().__init__(broker, FetchRequest, on_doubt, dead_s=dead_s)
        self._clock = clock
        self._leadership_checks = LeadershipChecks(clock)
        self._quiet_until_s = 0.0

    @abstractmethod
    def on_fetched(self, subscriber: S, fetched: FetchedPartition) -> None:
        """Handle a subscription's data or watermarks, or the error or redirect that has ended it."""

    def on_answered(self, _response: FetchResponse, /) -> Pause | None:
        """Called after each response. The stream takes the pause, if any, before it receives more."""
        return None

    def grant(self, number: int, size_bytes: int) -> None:
        """Allow the broker to send `size_bytes` more for a subscription."""
        self.request().credit.add(subscription=number, bytes=size_bytes)

    def on_message(self, message: FetchResponse) -> Pause | None:
        pause_s = message.next_heartbeat_ms / 1_000
        self.silence.end()
        self._quiet_until_s = pause_s and self._clock.monotonic() + pause_s + STILL_SILENT_S
        for fetched in message.partitions[:]:
            # A subscription may have been stopped while this response was in flight.
            if (subscriber := self.subscriptions.get(fetched.subscription)) is not None:
                has_failed = fetched.HasField("error") and fetched.error.code
                if has_failed or fetched.HasField("preferred_replica"):
                    del self.subscriptions[fetched.subscription]
                self.on_fetched(subscriber, fetched)
        if message.HasField("closing"):
            raise from_proto(message.closing.error)
        if message.leadership_unconfirmed and self._leadership_checks.is_due():
            self._on_doubt()
        return self.on_answered(message)

    def on_silence(self) -> None:
        if self._clock.monotonic() >= self._quiet_until_s:
            super().on_silence()
