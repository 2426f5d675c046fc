"""The `sql` connector class, which runs the blocking Writer on a dedicated thread."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect import Partition, Range, Record, TransactionalSink
from streamkeep.connect.connectors.sql.engine import translated_errors
from streamkeep.connect.connectors.sql.new_columns import NeedsEarlierRecordsError
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.connectors.sql.verification import SinkTable, UncreatedTable
from streamkeep.connect.connectors.sql.writer import Writer
from streamkeep.connect.schemas import check_registry
from streamkeep.connect.second_copies import TableRun
from streamkeep.connect.settings.transforms import Drop, Keep, Rename, Route, Transform
from streamkeep.connect.tasks.dead_letters import transform_all
from streamkeep.connect.verification.tables import ComparedTable
from streamkeep.consumer.consumer import Consumer
from streamkeep_common.seams.real.workers import RealWorker, RealWorkers

T = TypeVar("T")

_CLOSE_TIMEOUT_S = 2
_EARLIER_OFFSETS = 100
"""How far to look back for a row, past tombstones and the markers of transactions."""


@dataclass
class Sql(Settings, TransactionalSink):
    """Writes JSON records as rows to PostgreSQL, MySQL, MariaDB, SQLite or another database, exactly once."""

    identity_settings = ("table", "schema")
    traces_schemas = True
    retired_settings = ("types",)

    def __post_init__(self) -> None:
        super().__post_init__()
        self._thread: RealWorker | None = None

    async def open(self) -> None:
        self._writer = Writer(self, self.context)
        self._admitted: set[str] = set()
        self._thread = RealWorkers().start(f"sql-{self.context.name}")

    async def close(self) -> None:
        thread, self._thread = self._thread, None
        if thread is not None:
            thread.run(self._writer.close)
            # A write that is blocked on a lock may finish later. That is safe, because it commits only if
            # the stored offset has not moved.
            with suppress(TimeoutError):
                async with asyncio.timeout(_CLOSE_TIMEOUT_S):
                    await thread.close()

    async def check(self) -> None:
        await check_registry(self, self.context)
        routed = await self._routed_topics()
        await self._open_and_run(lambda writer: writer.check(routed))
        await self._post_notices()

    async def _routed_topics(self) -> list[str]:
        topics = list(self.context.topics)
        if self.context.topic_pattern and "{" in self.table:
            admin = ClusterAdmin(self.context.client)
            listed = await admin.list_topics(pattern=self.context.topic_pattern, internal=False)
            topics += [each.name for each in listed if each.name != self.context.dead_letters]
        return [self.context.routed(topic) for topic in topics]

    async def delete(self) -> None:
        await self._open_and_run(Writer.delete_offsets)

    async def compared_tables(
        self, topics: Sequence[str], transforms: Sequence[Transform]
    ) -> AsyncGenerator[ComparedTable]:
        by_table: dict[str, list[str]] = defaultdict(list)
        for topic in topics:
            by_table[self.table_of(self.context.routed(topic))].append(topic)
        await self.open()
        assert self._thread is not None
        thread, client = self._thread, self.context.client
        try:
            for name, own in by_table.items():
                reader = await self._run(partial(Writer.open_reader, name=name))
                if reader is None:
                    yield UncreatedTable(name, own, transforms)
                    continue
                try:
                    yield SinkTable(
                        reader,
                        own,
                        settings=self,
                        writer=self._writer,
                        transforms=transforms,
                        client=client,
                        thread=thread,
                    )
                finally:
                    thread.run(reader.close)
        finally:
            await self.close()

    async def stored_offset(self, partition: Partition) -> int:
        if partition.topic not in self._admitted:  # A pattern can match a topic that was created just now.
            routed = await self._routed_topics()
            await self._run(lambda writer: writer.admit(routed))
            self._admitted.add(partition.topic)
        may_repeat = self.mode != "upsert" and self._was_mirror(partition.topic)
        return await self._run(lambda writer: writer.stored_offset(partition, may_repeat=may_repeat))

    def _was_mirror(self, name: str) -> bool:
        topic = self.context.client.metadata.view.topics.get(name)
        return topic is not None and bool(topic.mirror.branches)

    async def write_range(self, span: Range, records: Sequence[Record]) -> None:
        try:
            await self._run(lambda writer: writer.write(span, records))
        except NeedsEarlierRecordsError:
            earlier = await self._earlier_records(span.partition)
            await self._run(lambda writer: writer.write(span, records, earlier))
        finally:  # A table is created even if its first write fails.
            await self._post_notices()

    async def _earlier_records(self, partition: Partition) -> list[Record]:
        """Return the headers of the last records written from each partition of a topic, as tombstones."""
        ends = {
            (partition.topic, number): offset
            for (topic_id, number), offset in (await self._run(Writer.stored_offsets)).items()
            if topic_id == partition.topic_id and offset
        }
        if not ends:
            return []
        async with Consumer(self.context.client, reset="earliest") as consumer:
            # A forced recovery can leave a stored offset beyond the end.
            ends = {each: min(end, ends[each]) for each, end in (await consumer.end_offsets(ends)).items()}
            await consumer.assign({each: max(end - _EARLIER_OFFSETS, 0) for each, end in ends.items()})
            found = [
                Record(partition.topic, None, headers=[(name, value or b"") for name, value in each.headers])
                async for each in consumer.records(until=ends)
            ]
        # These edit the published names. A custom transform may have effects, so it sees no record again.
        naming = [each for each in self.context.transforms if isinstance(each, Rename | Keep | Drop | Route)]
        return transform_all(naming, found)[0]

    async def _post_notices(self) -> None:
        while self._writer.notices:
            subject, text = self._writer.notices.popitem()
            if text is None:
                await self.context.notices.withdraw(subject)
            else:
                await self.context.notices.post(subject, text)

    @property
    def ignores_tombstones(self) -> bool:
        return self.mode == "insert"

    @property
    def repeats_rows(self) -> bool:
        return self.mode == "insert"

    async def check_second_copy(self, copy: TableRun, partition: Partition) -> None:
        context, advice = self.context, 'If its readers can tell them apart, set `on_second_copy = "append"`'
        if not (context.topics or context.topic_pattern):  # A custom transform may choose any table.
            raise copy.refusal("the sink's table", advice)
        name = self.table_of(context.routed(partition.topic))
        if not await self._run(lambda writer: writer.has_rows(name)):
            return
        # With several partitions, the others may already have written their part of the copy.
        topic = context.client.metadata.view.topics.get(partition.topic)
        if topic is not None and len(topic.partitions) == 1:
            advice += (
                f". To replace them instead, empty the table {name}, and start the sink again. The copy has "
                "no deleted rows, earlier versions of rows, or rows of other tables or of removed partitions"
            )
        raise copy.refusal(f"the table {name}", advice)

    async def _run(self, work: Callable[[Writer], T]) -> T:
        assert self._thread is not None
        with translated_errors():
            return await self._thread.run(lambda: work(self._writer))

    async def _open_and_run(self, work: Callable[[Writer], None]) -> None:
        await self.open()
        try:
            await self._run(work)
        finally:
            await self.close()
