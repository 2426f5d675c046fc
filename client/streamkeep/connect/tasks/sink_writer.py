"""Writes one range of offsets to a Sink, PlannedSink or TransactionalSink."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

from streamkeep.connect.connector import PlannedSink, TransactionalSink
from streamkeep.connect.errors import Refused, Rejected, TooSlow, Unavailable
from streamkeep.connect.records import Columns, Partition, Range, Record, size_of
from streamkeep.connect.schemas import AS_NEWEST, Decoding, SchemaDecoder, SchemaVersions, schema_decoder
from streamkeep.connect.settings.factory import Factory
from streamkeep.connect.settings.fields import FieldRules
from streamkeep.connect.tasks.batch_limit import BatchLimit
from streamkeep.connect.tasks.bisection import TRIES, Bisector
from streamkeep.connect.tasks.dead_letters import DeadLetters, FailedRecord, transform_all
from streamkeep.connect.tasks.field_watch import FieldWatch, published_columns
from streamkeep.connect.tasks.hidden_fields import HiddenFields
from streamkeep.connect.tasks.progress import Progress, error_text
from streamkeep.connect.tasks.recoveries import recovery_offsets
from streamkeep.connect.tasks.sink_consumer import offset_of
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

_RETRY_WAIT_S = 0.1
_RECORDS_PER_TURN = 1_000
"""Decoding a whole flush at once could hold up the heartbeats for longer than the session lasts."""


class SinkWriter:
    """Opens a sink, and transforms and writes records to it. Rejected ones go to the dead-letter topic."""

    sink: Any

    def __init__(
        self,
        factory: Factory,
        progress: Progress,
        dead_letters: DeadLetters,
        fields: FieldWatch,
        decoding: Decoding = AS_NEWEST,
    ) -> None:
        self._decoding = decoding
        self._fields = fields
        self._factory = factory
        self._progress = progress
        self._dead_letters = dead_letters
        self._hidden = HiddenFields(factory.transforms)
        self._opened = AsyncExitStack()
        self._limit = BatchLimit()
        self._encoded: object = None
        self._decoder: SchemaDecoder | None = None
        self.written_end = 0
        """The offset up to which a plain Sink has taken the current range, which may be written in parts."""
        self.is_encoding_refused = False
        """Whether a PlannedSink has refused the current range before anything was planned or stored."""

    async def open(self) -> None:
        self.sink = await self._opened.enter_async_context(self._factory.opened(self._progress.context))
        hidden = FieldRules(self._factory.transforms).hidden
        self._decoder = self._decoder or schema_decoder(
            self.sink, self._progress.context, hidden, decoding=self._decoding
        )

    def schema_versions(self, topic: str) -> SchemaVersions:
        """Return the versions as which the topic's latest records were decoded."""
        return self._decoder.versions(topic) if self._decoder else {}

    async def aclose(self) -> None:
        await self._opened.aclose()

    async def write(
        self, span: Range, originals: Sequence[Record], commit_plan: Callable[[], Awaitable[None]]
    ) -> None:
        self.written_end, self.is_encoding_refused = span.start, False
        records, bad = await self._transformed(originals)
        await self._send_to_dead_letters(bad)
        # An error's advice is for the rejected record and the later ones, so the task stops just there.
        stops = isinstance(self.sink, TransactionalSink) and not self._factory.definition.dead_letters
        reject = partial(self._reject, originals)
        bisector = Bisector(self._call, reject, self._recover, self._limit.allows, writes_up_to_bad=stops)
        if not isinstance(self.sink, PlannedSink):
            records = await bisector.call_in_parts(span, records)
        elif records := await bisector.call_whole(span, records):
            # The plan is committed only after encoding has succeeded, because it binds all retries to the
            # current settings.
            encoded, self._encoded = self._encoded, None
            await commit_plan()
            if span.start < (copied_end := self._copied_end(span.partition)):
                encoded = await self.sink.without_stored(
                    span._replace(end=min(span.end, copied_end)), encoded
                )
            context = self._progress.context
            context.recoveries = bisect_left(await recovery_offsets(context.client, span.partition), span.end)
            await self._store(span, encoded)
        self._progress.records += len(records)
        self._progress.bytes += size_of(records)

    async def _transformed(self, originals: Sequence[Record]) -> tuple[Sequence[Record], list[FailedRecord]]:
        """Decode and transform the records. Those that fail are returned as they are stored."""
        if getattr(self.sink, "accepts_columnar", False) and not (self._decoder or self._factory.transforms):
            return originals, []
        originals = list(originals)
        if self._decoder is None:
            await self._fields.check(originals, published_columns(originals, have_schemas=False))
            return transform_all(self._factory.transforms, originals)
        await self._decoder.fetch_schemas(originals)
        records, bad = [], []
        for start in range(0, len(originals), _RECORDS_PER_TURN):
            turn = originals[start : start + _RECORDS_PER_TURN]
            decoded, damaged = transform_all([self._decoder], turn)
            await self._fields.check(decoded, _schema_columns(self._decoder, turn, decoded))
            good, failed = transform_all(self._factory.transforms, decoded)
            records += good
            bad += _as_stored(originals, dict(sorted((offset_of(it), why) for it, why in damaged + failed)))
            await asyncio.sleep(0)
        return records, bad

    def _copied_end(self, partition: Partition) -> int:
        """Return the offset below which the partition's records came from another cluster."""
        topic = self._progress.context.client.metadata.view.topics.get(partition.topic)
        return (topic and topic.branch_offset(partition.number)) or 0

    async def _call(self, span: Range, records: Sequence[Record]) -> None:
        try:
            await self._call_sink(span, records)
        except Exception:
            self._progress.garbage.add(size_of(records))
            raise

    async def _call_sink(self, span: Range, records: Sequence[Record]) -> None:
        if isinstance(self.sink, TransactionalSink):
            await self._write_range(span, records)
        elif isinstance(self.sink, PlannedSink):
            try:
                self._encoded = await self.sink.encode(span, records) if records else None
            except Refused:
                self.is_encoding_refused = True
                raise
        else:
            if records:
                self._progress.context.partition = span.partition
                await self.sink.write(records)
            self.written_end = span.end

    async def _write_range(self, span: Range, records: Sequence[Record]) -> None:
        context = self._progress.context
        began_s = context.client.clock.monotonic()
        try:
            await self.sink.write_range(span, records)
        except TooSlow as error:
            self._limit.timed_out(len(records), context.client.clock.monotonic() - began_s)
            if len(records) > 1:
                why = context.redact(str(error).partition("\n")[0])
                _logger.warning(
                    "%s: %s; writing %d records at a time", context.name, why, self._limit.records
                )
            raise
        self._limit.succeeded(len(records), context.client.clock.monotonic() - began_s)
        self._progress.wrote_part()

    async def _store(self, span: Range, encoded: object) -> None:
        """Store a range. An attempt that fails further on than the last one resets the count of attempts."""
        stored = self._progress.context.stored
        before = len(stored)
        try:
            await self.sink.store(span, encoded)
        except Exception:
            if len(stored) > before:
                self._progress.succeeded()
            raise

    async def _recover(self, failures: int) -> None:
        """Close and reopen the sink after an unexpected error. `failures` is the number of such errors in the
        current write.
        """
        # On the last try, check the connection and permissions, so that a broken setup does not send every
        # record to the dead-letter topic.
        context = self._progress.context
        await self.aclose()
        if failures == TRIES:
            await self._factory.create(context).check()
        else:
            await context.client.clock.sleep(_RETRY_WAIT_S * failures)
        await self.open()

    async def _reject(self, originals: Sequence[Record], errors: Mapping[int, Exception]) -> None:
        bad = _as_stored(originals, errors)
        record, error = bad[0]
        if not self._factory.definition.dead_letters and not isinstance(error, Rejected):
            # The sink has not said that the record is bad, so a later attempt may succeed.
            where = f"offset {record.offset} of {record.topic}/{record.partition}"
            raise Unavailable(f"{where} cannot be written: {error_text(error)}") from error
        await self._send_to_dead_letters(bad)

    async def _send_to_dead_letters(self, bad: Sequence[FailedRecord]) -> None:
        """Send the records to the dead-letter topic, and wait until they are durable, so that offsets can
        safely be committed past them."""
        deliveries = [
            await self._dead_letters.send(
                self._hidden.of_input(each, self._decoder),
                part=str(each.record.partition),
                offset=str(each.record.offset),
            )
            for each in bad
        ]
        for delivery in deliveries:
            await delivery
        self._progress.rejected += len(bad)


def _schema_columns(
    decoder: SchemaDecoder, originals: Sequence[Record], decoded: Sequence[Record]
) -> Iterator[Columns]:
    by_offset = {each.offset: each for each in originals}
    yield from published_columns(
        decoded, have_schemas=True, name_of=lambda record: decoder.record_name(by_offset[record.offset])
    )


def _as_stored(originals: Sequence[Record], errors: Mapping[int, Exception]) -> list[FailedRecord]:
    """Return the stored record at each of these offsets, with its error."""
    return [
        FailedRecord(originals[bisect_left(originals, at, key=offset_of)], why) for at, why in errors.items()
    ]
