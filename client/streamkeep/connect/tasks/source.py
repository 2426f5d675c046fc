"""Reads one part of a source's input (a source partition, in Kafka Connect's terms), and commits its records
and offsets together.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from copy import deepcopy
from dataclasses import replace
from itertools import groupby
from operator import attrgetter
from typing import Any

from streamkeep.connect.connector import Source
from streamkeep.connect.control.offsets import OffsetKey
from streamkeep.connect.control.topics import CLOSE_TIMEOUT_MS
from streamkeep.connect.errors import Refused, Rejected, Unavailable
from streamkeep.connect.records import Batch, Record, size_of
from streamkeep.connect.settings.factory import Factory
from streamkeep.connect.tasks.dead_letters import DeadLetters, FailedRecord, transform_all
from streamkeep.connect.tasks.field_watch import FieldWatch, HasColumns
from streamkeep.connect.tasks.hidden_fields import HiddenFields, is_withheld
from streamkeep.connect.tasks.progress import Progress
from streamkeep.connect.tasks.runtime import Runtime, stop_tasks
from streamkeep.connect.tasks.source_output import SourceOutput
from streamkeep.producer.producer import Producer, RelayProducer, Transaction
from streamkeep_common.errors import ProducerFencedError, TransactionAbortedError
from streamkeep_common.limits import MIB

_FENCED_WAIT_S = 2.0
_READ_AHEAD_RECORDS = 10_000
_READ_AHEAD_BYTES = 8 * MIB


async def read_part(
    runtime: Runtime,
    factory: Factory,
    part: str,
    progress: Progress,
    read_slot: AbstractAsyncContextManager[None],
) -> None:
    """Make one attempt at reading a part of a source into its topics. `read_slot` limits how many parts are
    read at a time, and is held while the source reads."""
    producer = RelayProducer(
        runtime.client,
        transactional_id=runtime.offsets.transactional_id(part),
        transaction_timeout_ms=round(runtime.definition.transaction_timeout_s * 1_000),
        client_id=runtime.definition.name,
    )
    try:
        async with AsyncExitStack() as stack:
            stack.push_async_callback(producer.close, timeout_ms=CLOSE_TIMEOUT_MS)
            await producer.start()  # Fences the previous reader, so the stored offset can no longer change.
            source = await stack.enter_async_context(factory.opened(progress.context))
            await PartReader(runtime, factory, source, part=part, producer=producer, progress=progress).run(
                read_slot
            )
    except (ProducerFencedError, TransactionAbortedError) as error:
        # A quick retry would fence the successor before this worker has learned that the task has moved.
        raise Unavailable(error.message, retry_after_s=_FENCED_WAIT_S) from error


class PartReader:
    """Reads one part of a source's input, and writes its records and offsets in transactions."""

    def __init__(
        self,
        runtime: Runtime,
        factory: Factory,
        source: Source[Any],
        *,
        part: str,
        producer: Producer,
        progress: Progress,
    ) -> None:
        self._runtime = runtime
        self._transforms = factory.transforms
        self._source = source
        self._part = part
        self._producer = producer
        self._progress = progress
        self._output = SourceOutput(runtime, source, producer)
        self._dead_letters = DeadLetters(runtime.definition, progress.context, producer)
        self._hidden = HiddenFields(factory.transforms)
        self._fields = FieldWatch(factory.transforms, progress.context, source.initial_topics)
        self._stored: dict[OffsetKey, Any] = {}
        self._has_written = False
        self._transaction: Transaction[bytes, bytes] | None = None
        self._offsets: dict[OffsetKey, Any] = {}
        """The source offsets to commit with the open transaction."""
        self._records = self._bytes = self._rejected = 0

    async def run(self, read_slot: AbstractAsyncContextManager[None]) -> None:
        await self._prepare()
        self._progress.opened()
        while True:
            async with read_slot:
                await self._read_to_end()
            self._progress.succeeded()
            if self._runtime.job.once:
                return
            await self._runtime.client.clock.sleep(self._runtime.definition.poll_interval_s)

    async def _prepare(self) -> None:
        stored = await self._runtime.offsets.read()
        self._stored = {key: value for key, value in stored.items() if key[0] == self._part}
        self._progress.offset = self._stored.get((self._part,))
        await self._recall_columns()
        await self._dead_letters.create_topic()
        for topic in await self._source.initial_topics():
            await self._output.prepare(self._progress.context.routed(topic), topic)

    async def _recall_columns(self) -> None:
        if self._stored and isinstance(self._source, HasColumns):
            await self._fields.recall(self._source, self._offset_of(self._stored))

    async def _read_to_end(self) -> None:
        offset = json.loads(json.dumps(self._offset_of(self._stored))) if self._stored else None
        ahead = ReadAhead()
        reading = self._runtime.spawn(ahead.fill(self._source.read(self._part, offset)))
        try:
            while batches := await ahead.take():
                self._progress.is_busy = True
                await self._runtime.finish(self._write(batches))
            await reading
        finally:
            await stop_tasks(reading)
            if self._transaction is not None:
                with suppress(TimeoutError):  # If the abort times out, the next reader's producer aborts it.
                    await asyncio.wait_for(self._transaction.abort(), CLOSE_TIMEOUT_MS / 1_000)
        if self._transaction is not None:
            raise Refused("the source ended after a partial batch; its last batch must not be partial")

    async def _write(self, batches: Sequence[Batch[Any]]) -> None:
        if not self._has_written:  # At the start, the input may have been a volume that was not mounted.
            await self._recall_columns()
            self._has_written = True
        transaction = self._transaction = self._transaction or await self._producer.begin_transaction()
        bad = await self._send([record for batch in batches for record in batch.records])
        for batch in batches:
            if bad or batch.rejected:
                own = set(map(id, batch.records))
                unsent = [self._hidden.of_input(each) for each in bad if id(each.record) in own]
                bad = [each for each in bad if id(each.record) not in own]
                transformed = bad if batch is batches[-1] else []
                unread = (FailedRecord(record, Rejected(why)) for record, why in batch.rejected)
                await self._reject([*unsent, *transformed, *map(self._hidden.of_unreadable, unread)], batch)
            if self._source.incremental_offsets:
                self._offsets |= {(self._part, name): each for name, each in (batch.offset or {}).items()}
            else:
                self._offsets[self._part,] = batch.offset
        if not batches[-1].partial:
            await self._commit(transaction, is_preliminary=batches[-1].is_preliminary)

    async def _send(self, records: Sequence[Record]) -> list[FailedRecord]:
        if not self._transforms:
            return await self._send_counted(records, None)
        layouts = self._source.columns_of(records) if isinstance(self._source, HasColumns) else ()
        await self._fields.check(records, layouts)
        rejected = []
        for topic, run in groupby(records, attrgetter("topic")):
            good, bad = transform_all(self._transforms, list(run))
            rejected += bad + await self._send_counted(good, topic)
        return rejected

    async def _send_counted(self, records: Sequence[Record], origin: str | None) -> list[FailedRecord]:
        bad = await self._output.send(records, origin)
        self._records += len(records) - len(bad)
        self._bytes += size_of(records) - size_of([each.record for each in bad])
        return bad

    async def _reject(self, bad: Sequence[FailedRecord], batch: Batch[Any]) -> None:
        if bad:
            offset = json.dumps(batch.offset, default=str)
            for each in bad:
                if is_withheld(each.record) and not getattr(self._source, "leaves_input", False):
                    raise Refused(
                        f"a record for {each.record.topic} was rejected: {each.error}; a dead letter would "
                        "expose its hidden fields or lose its value, so correct the input or the transforms"
                    )
                await self._dead_letters.send(each, part=self._part, offset=offset)
            self._rejected += len(bad)

    async def _commit(self, transaction: Transaction[bytes, bytes], *, is_preliminary: bool) -> None:
        # Offsets go last, so that a long transaction does not hold up readers of the offsets topic.
        await self._runtime.offsets.send(self._producer, self._offsets)
        self._transaction = None  # Do not abort it after this. If the commit fails, the next reader ends it.
        await transaction.commit()
        offsets, progress = self._offsets, self._progress
        has_moved = any(self._stored.get(key) != value for key, value in offsets.items())
        has_advanced = has_moved and self._records + self._rejected > 0 and not is_preliminary
        for key, value in offsets.items():
            if value is None:
                self._stored.pop(key, None)
            else:
                self._stored[key] = value
        progress.offset = self._offset_of(offsets)
        progress.records += self._records
        progress.bytes += self._bytes
        progress.rejected += self._rejected
        self._offsets = {}
        self._records = self._bytes = self._rejected = 0
        await self._source.stored(self._part, progress.offset)
        progress.committed(has_advanced=has_advanced)

    def _offset_of(self, offsets: dict[OffsetKey, Any]) -> Any:
        if self._source.incremental_offsets:
            return {key[-1]: value for key, value in offsets.items()}
        return offsets.get((self._part,))


class ReadAhead:
    """Buffers the batches that a source yields during a commit, so that they can share the next
    transaction."""

    def __init__(self) -> None:
        self._batches: list[Batch[Any]] = []
        self._records = self._bytes = 0
        self._has_ended = False
        self._filled = asyncio.Event()
        self._emptied = asyncio.Event()

    async def fill(self, batches: AsyncIterator[Batch[Any]]) -> None:
        try:
            async for batch in batches:
                await self._add(batch)
        finally:
            self._has_ended = True
            self._filled.set()
            if isinstance(batches, AsyncGenerator):
                await batches.aclose()

    async def take(self) -> list[Batch[Any]]:
        """Wait for batches from the source, and remove and return them. An empty list means the source has
        ended.
        """
        # Leave trailing partial batches for the next call, unless there is nothing else to return.
        while not self._batches and not self._has_ended:
            self._filled.clear()
            await self._filled.wait()
        complete = (count for count, batch in enumerate(self._batches, 1) if not batch.partial)
        count = max(complete, default=len(self._batches))
        taken, self._batches = self._batches[:count], self._batches[count:]
        self._records = self._bytes = 0
        self._emptied.set()
        return taken

    async def _add(self, batch: object) -> None:
        if not isinstance(batch, Batch):
            raise Refused(f"a source must yield Batch objects, not {type(batch).__name__}")
        self._records += 1 + len(batch.records) + len(batch.rejected)
        self._bytes += size_of(batch.records)
        # Copy the batch: before it is committed, the source may reuse its list or modify its offset.
        records, offset = list(batch.records), deepcopy(batch.offset)
        self._batches.append(replace(batch, records=records, offset=offset, rejected=list(batch.rejected)))
        self._filled.set()
        if self._records >= _READ_AHEAD_RECORDS or self._bytes >= _READ_AHEAD_BYTES:
            self._emptied.clear()
            await self._emptied.wait()
        else:
            await asyncio.sleep(0)  # A source that never awaits must not hold up the commit.
