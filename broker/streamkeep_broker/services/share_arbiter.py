"""The Arbitrate stream: passes the brokers' reports to the `Arbiter`, and its orders back."""

from __future__ import annotations

import math
from typing import Final, cast

from streamkeep_broker.groups.shares.arbiter import Arbiter, Broker
from streamkeep_broker.streaming.stream_service import ResponseSender, StreamService
from streamkeep_common.seams import Clock, RpcError, ServerStream, Status
from streamkeep_common.seams.receiving import receive_each
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.share_groups_pb2 import SessionOrder, SessionOrders, SessionReports

CONSUMER_BYTES: Final = 16
MAX_CONSUMERS: Final = 200_000


class ArbiterService(StreamService):
    """Arbitrates between the share sessions of the groups that this broker hosts."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(lambda _count: None)
        self.clock = clock
        self.arbiter = Arbiter(_send)

    async def handle(self, stream: ServerStream[SessionReports, SessionOrders]) -> None:
        try:
            await self.serve(_ArbiterStream(self, stream))
        finally:
            self.wake_all()  # The other streams take over its timers.


def _send(consumer: bytes, broker: Broker, order: SessionOrder.ValueType) -> None:
    cast("_ArbiterStream", broker).order(consumer, order)


class _ArbiterStream:
    """One broker's stream, which stands for that broker in the arbiter."""

    def __init__(self, service: ArbiterService, stream: ServerStream[SessionReports, SessionOrders]) -> None:
        self._service = service
        self._arbiter = service.arbiter
        self._now_s = service.clock.monotonic
        self._stream = stream
        self._sender = ResponseSender(stream)
        self._orders = SessionOrders()
        self._woken = AutoResetEvent()
        self._due_s = math.inf
        self._is_reading = True

    async def run(self) -> None:
        try:
            await self._sender.run(self._read(), self._write())
        finally:
            self._arbiter.forget(self, self._now_s())

    def wake(self) -> None:
        self._woken.set()

    def order(self, consumer: bytes, order: SessionOrder.ValueType) -> None:
        self._orders.consumers.append(consumer)
        self._orders.orders.append(order)
        self.wake()

    async def _read(self) -> None:
        await receive_each(self._stream, self._take)
        self._is_reading = False
        self.wake()

    def _take(self, reports: SessionReports) -> None:
        if len(reports.consumers) != len(reports.events) or set(map(len, reports.consumers)) - {
            CONSUMER_BYTES
        }:
            raise RpcError(Status.INVALID_ARGUMENT, f"each event needs a consumer of {CONSUMER_BYTES} bytes")
        if len(self._arbiter) + len(reports.events) > MAX_CONSUMERS:
            raise RpcError(
                Status.RESOURCE_EXHAUSTED, f"a broker hosts at most {MAX_CONSUMERS} share consumers"
            )
        now_s = self._now_s()
        for consumer, event in zip(reports.consumers, reports.events, strict=True):
            self._arbiter.report(consumer, self, event, now_s)
        if self._arbiter.tick(now_s) < self._due_s:
            self.wake()

    async def _write(self) -> None:
        while self._is_reading and self._service.closing is None:
            self._due_s = self._arbiter.tick(now_s := self._now_s())
            if self._orders.orders:
                orders, self._orders = self._orders, SessionOrders()
                await self._sender.send(orders)
            else:
                await self._woken.wait(None if self._due_s == math.inf else max(self._due_s - now_s, 0.001))
