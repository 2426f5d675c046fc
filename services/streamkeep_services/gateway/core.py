"""What both protocols share: admitting calls, limits, publishing and stopping."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from typing import Any, TypeVar

from streamkeep import Client, Delivery
from streamkeep_common.seams.network import ANONYMOUS
from streamkeep_common.security.fair_share import FairShare
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_common.topics import check_topic_name
from streamkeep_services.gateway.callers import Caller
from streamkeep_services.gateway.errors import CallError, failure_of
from streamkeep_services.gateway.formats import Formats
from streamkeep_services.gateway.metrics import GatewayMetrics
from streamkeep_services.gateway.options import GatewayOptions
from streamkeep_services.gateway.relay import (
    MemoryBudget,
    NewRecords,
    PartlyStoredError,
    Share,
    position_of,
    send_lone,
    store,
)
from streamkeep_services.web.audit import Audit, Call
from streamkeep_services.web.front import Front
from streamkeep_services.web.visitors import Visitor

T = TypeVar("T")

STOPPING = "the gateway is stopping; connect again"
_REFRESH_S = 5.0
_LEAVING_S = 7.0
"""How long members may take to commit and leave, after the stop timeout."""
_RECORD_BYTES = 100
_LARGE_RESPONSE_BYTES = 128 * 1024


class Gateway:
    """`client` has no credentials, and serves everyone if there is no `front`."""

    def __init__(self, client: Client, options: GatewayOptions, audit: Audit, front: Front | None) -> None:
        self.options, self.clock = options, client.clock
        self.budget = MemoryBudget(options.memory_bytes)
        self.metrics = GatewayMetrics(self.budget)
        self.stopping = asyncio.Event()
        self._audit, self._front = audit, front
        self._anyone = Caller(client, options)
        self._callers: dict[Visitor, Caller] = {}
        self._streams = FairShare(options.max_streams)
        self._calls = 0
        self._call_ended = asyncio.Event()
        self.metrics.streams.set_function(lambda: self._streams.total)
        self.metrics.callers.set_function(lambda: len(self._callers))

    @asynccontextmanager
    async def call(self, call: Call, authorization: str, refusal: str = "") -> AsyncIterator[Caller]:
        """Admit a call, unless `refusal` has a reason against it. Any error leaves the block as CallError."""
        code, visitor = "CANCELLED", None
        self._calls += 1
        try:
            if refusal:
                raise CallError(403, refusal)
            async with AsyncExitStack() as stack:
                if front := self._front:
                    visitor = await stack.enter_async_context(
                        front.visit(front.credentials(authorization, call), call)
                    )
                yield self._caller(visitor) if visitor else self._anyone
            code = "OK"
        except Exception as error:
            failure = failure_of(error)
            code = failure.code
            if failure.status == 403:
                self._audit.denied(call, visitor.identity if visitor else None, str(failure))
            raise failure from None
        finally:
            self.metrics.calls.labels(call.route, code).inc()
            self._calls -= 1
            self._call_ended.set()

    def _caller(self, visitor: Visitor) -> Caller:
        if visitor not in self._callers:
            self._callers[visitor] = caller = Caller(visitor.client, self.options, visitor)
            visitor.resources.callback(self._callers.pop, visitor)
            visitor.resources.push_async_callback(caller.close)
        return self._callers[visitor]

    def refusal_of_origin(self, origin: str | None) -> str:
        if origin is None or origin in self.options.allow_origins:
            return ""
        return f"web pages of {origin[:100]!r} may not use this gateway; see --allow-origin"

    @contextmanager
    def stream(self, caller: Caller) -> Iterator[None]:
        """Count the block as one of the caller's open streams, or refuse it."""
        if self.stopping.is_set():
            raise CallError(503, STOPPING)
        streams, principal = self._streams, caller.visitor.identity.principal if caller.visitor else ANONYMOUS
        if not streams.admits(principal):
            raise CallError(
                429,
                f"the gateway has {streams.limit} open streams, which is its --max-streams, and {principal} "
                f"has {streams.held_by(principal)}",
            )
        streams.take(principal)
        try:
            yield
        finally:
            streams.release(principal)

    async def deliver(self, caller: Caller, data: bytes, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Write a response with records. It cannot be taken back, so large ones must not pile up."""
        unread_bytes = max(
            self.budget.used_bytes["responses"], 2 * caller.unread_bytes if caller.visitor else 0
        )
        if len(data) > _LARGE_RESPONSE_BYTES and unread_bytes >= 2 * self.budget.limit_bytes:
            raise CallError(429, "unread responses leave no room for large records; try again later")
        with Share(self.budget, "responses", 2 * len(data)) as share:  # The transport has a copy.
            caller.unread_bytes += share.size_bytes
            try:
                await write(data)
            finally:
                caller.unread_bytes -= share.size_bytes

    @contextmanager
    def request(self, caller: Caller, size_bytes: int) -> Iterator[None]:
        """Count a publish against the budget while the block runs, or refuse it."""
        self.check_room(caller)
        caller.publishing_bytes += size_bytes
        try:
            with Share(self.budget, "requests", size_bytes):
                yield
        finally:
            caller.publishing_bytes -= size_bytes

    def check_room(self, caller: Caller) -> None:
        """Refuse a publish if the budget is full. One login, which a quota may delay, gets half of it."""
        has_half = caller.visitor is not None and 2 * caller.publishing_bytes >= self.budget.limit_bytes
        if has_half or not self.budget.has_room("requests"):
            raise CallError(
                429, "too many records are waiting in the gateway, so these were not stored; try again"
            )

    async def publish(
        self, caller: Caller, topic: str, records: NewRecords, formats: Formats, size_bytes: int
    ) -> list[tuple[int, int]]:
        """Store a request of `size_bytes`, and return the partition and offset of each record."""
        check_topic_name(topic)
        # The request, its records and their batches are three copies.
        size_bytes = 3 * size_bytes + _RECORD_BYTES * (len(records.values) + sum(map(len, records.headers)))
        began_s = self.clock.monotonic()
        with self.request(caller, size_bytes):
            await caller.producer.start()
            is_plain = not (any(formats) or records.due_ms or records.due_after_ms)
            if is_plain and (delivery := send_lone(caller.producer, topic, records)):
                try:  # A task and columns would make a lone record a fifth more expensive.
                    return await self._store_lone(delivery, began_s)
                except asyncio.CancelledError:
                    await asyncio.gather(self._store_lone(delivery, began_s), return_exceptions=True)
                    raise
            return await finish(self._store(caller, topic, records, formats, began_s))

    async def _store_lone(self, delivery: Delivery, began_s: float) -> list[tuple[int, int]]:
        return self._counted([await position_of(delivery)], began_s)

    async def _store(
        self, caller: Caller, topic: str, records: NewRecords, formats: Formats, began_s: float
    ) -> list[tuple[int, int]]:
        await formats.encode(topic, records)
        if records.due_ms or records.due_after_ms:
            await caller.due_times.write(topic, records)
        try:
            return self._counted(await store(caller.client, caller.producer, topic, records), began_s)
        except PartlyStoredError as error:
            self.metrics.published.inc(error.outcomes.count("S"))
            raise

    def _counted(self, positions: list[tuple[int, int]], began_s: float) -> list[tuple[int, int]]:
        self.metrics.published.inc(len(positions))
        self.metrics.publish_seconds.observe(self.clock.monotonic() - began_s)
        return positions

    async def maintain(self) -> None:
        """Expire the cache. Refresh the metadata, as gateways that disagree send a key to two partitions."""
        while True:
            await self.clock.sleep(_REFRESH_S)
            self.budget.cache.expire(self.clock.monotonic())
            for caller in (self._anyone, *self._callers.values()):
                if caller.client.metadata.view.topics:
                    caller.client.metadata.refresh_soon()

    async def fail_when_stopping(self) -> None:
        await self.stopping.wait()
        raise CallError(503, STOPPING)

    async def drain(self) -> None:
        """End all streams, and wait for publishes and acknowledgements until the stop timeout."""
        self.stopping.set()
        await self._until_idle(self.options.stop_timeout_ms / 1_000)
        if self._calls:
            await self.close()
            await self._until_idle(_LEAVING_S)

    async def close(self) -> None:
        await asyncio.gather(*(each.close() for each in (self._anyone, *self._callers.values())))

    async def _until_idle(self, timeout_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._calls:
                    self._call_ended.clear()
                    await self._call_ended.wait()


async def finish(work: Coroutine[Any, Any, T]) -> T:
    """Run `work` to its end even if the caller disconnects, so that what it holds is still counted."""
    task = start_task(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.gather(task, return_exceptions=True)  # Nobody is left to hear of its error.
        raise


async def first_of(*work: Coroutine[Any, Any, None]) -> None:
    """Run the coroutines until one returns or raises, and cancel the others."""
    tasks = list(map(start_task, work))
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        next(task for task in tasks if task.done()).result()
    finally:
        await cancel_and_wait(*tasks)
