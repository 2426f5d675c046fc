"""Follows a topic for gRPC's Read, for pages and for server-sent events."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from streamkeep import ConsumedBatch
from streamkeep_services.gateway.callers import Caller
from streamkeep_services.gateway.core import Gateway, first_of
from streamkeep_services.gateway.formats import Formats, Shown
from streamkeep_services.gateway.options import HEARTBEAT_S
from streamkeep_services.gateway.relay import Cursor, Start, TopicReader


class Selection(NamedTuple):
    """What a caller wants to read."""

    topic: str
    start: Start
    partitions: Sequence[int]
    key: bytes | None
    formats: Formats
    is_page: bool = False


class Step(NamedTuple):
    """The selected records between two cursors."""

    before: Cursor
    records: list[Shown]
    after: Cursor
    has_caught_up: bool


class Reading:
    """One call's reader."""

    def __init__(self, gateway: Gateway, caller: Caller, selection: Selection, reader: TopicReader) -> None:
        self.reader = reader
        self._gateway, self._caller, self._selection = gateway, caller, selection

    async def step(self, max_records: int, timeout_s: float) -> Step:
        """Wait until the cursor moves, or for `timeout_s`."""
        before, key = self.reader.cursor, self._selection.key
        batches = await self.reader.take(max_records, timeout_s)
        if key is not None:
            batches = [_with_key(each, key) for each in batches if key in (each.keys or ())]
        self._gateway.metrics.delivered.inc(sum(map(len, batches)))
        shown = [await self._selection.formats.show(each) for each in batches]
        return Step(before, shown, self.reader.cursor, self.reader.has_caught_up())

    async def follow(
        self, max_records: int, encode: Callable[[Step], bytes], write: Callable[[bytes], Awaitable[None]]
    ) -> None:
        """Write the first cursor, and then records and heartbeats, without end."""
        await write(encode(Step(self.reader.cursor, [], self.reader.cursor, self.reader.has_caught_up())))
        while True:
            await self._gateway.deliver(self._caller, encode(await self._next(max_records)), write)

    async def _next(self, max_records: int) -> Step:
        now = self._gateway.clock.monotonic
        until_s, had_caught_up = now() + HEARTBEAT_S, self.reader.has_caught_up()
        while True:
            step = await self.step(max_records, until_s - now())
            if step.records or step.has_caught_up != had_caught_up or now() >= until_s:
                return step


async def read(
    gateway: Gateway, caller: Caller, selection: Selection, use: Callable[[Reading], Awaitable[None]]
) -> None:
    """Open a reader for `use`. The gateway's stop and the end of the credentials interrupt it."""

    async def work() -> None:
        await reader.open(selection.start)
        await use(Reading(gateway, caller, selection, reader))

    if selection.key is not None and selection.formats.key:
        raise ValueError(
            "`key` is compared with the stored bytes, so it cannot be combined with `key_format`"
        )
    with gateway.stream(caller):
        reader = TopicReader(
            caller.client, gateway.budget, selection.topic, selection.partitions, is_page=selection.is_page
        )
        try:
            await first_of(work(), gateway.fail_when_stopping(), caller.fail_when_revoked())
        finally:
            await reader.close()


def _with_key(batch: ConsumedBatch, key: bytes) -> ConsumedBatch:
    kept = [index for index, each in enumerate(batch.keys or ()) if each == key]
    return ConsumedBatch(
        batch.topic_partition,
        offsets=[batch.offsets[index] for index in kept],
        timestamps_ms=[batch.timestamps_ms[index] for index in kept],
        keys=[key] * len(kept),
        values=[batch.values[index] for index in kept],
        headers={new: batch.headers[old] for new, old in enumerate(kept) if old in batch.headers},
        leader_epoch=batch.leader_epoch,
        next_offset=batch.next_offset,
        size_bytes=0,
    )
