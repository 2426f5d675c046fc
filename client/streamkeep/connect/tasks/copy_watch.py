"""Stops a sink that appends before a second copy of a captured table.

The copies that each partition has had are stored in the offsets topic before their records are written. A
copy always begins a range, so a range that is repeated after a crash gets the same answer.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep.connect.control.offsets import OffsetKey, OffsetStore
from streamkeep.connect.records import Partition, Range
from streamkeep.connect.second_copies import AppendingSink, runs_of_tables
from streamkeep.connect.tasks.sink_consumer import PartitionBuffer
from streamkeep.producer.producer import Producer

_PREFIX = "copies"
_ANY_TABLE = ""
"""Among a partition's tables if the sink has written records that nobody looked at."""


class CopyWatch:
    """Keeps track of the latest copy of each table in the partitions of one task."""

    def __init__(self, store: OffsetStore, producer: Producer) -> None:
        self._store = store
        self._producer = producer
        self._copies: dict[Partition, dict[str, str]] = {}

    async def load(self, partitions: Iterable[Partition]) -> None:
        stored = await self._store.read(isolation="read_uncommitted")
        for each in partitions:
            self._copies[each] = stored.get(_key(each), {_ANY_TABLE: ""})

    async def begin(self, partition: Partition) -> None:
        """Note that the sink has written nothing from the partition."""
        await self._save(partition, {})

    async def checked(self, sink: AppendingSink, buffer: PartitionBuffer, span: Range) -> Range:
        """Return the part of `span` before the next second copy. Raises Refused if `span` begins with one
        that the sink must not write."""
        records, copies = buffer.peek(span), dict(self._copies[span.partition])
        for run in runs_of_tables(records):
            before = copies.get(run.table, "")
            if not run.note(copies, run.table, may_have_rows=_ANY_TABLE in copies):
                continue
            if run.position:
                copies[run.table], span = before, span._replace(end=records.offsets[run.position])
                break
            if sink.on_second_copy == "stop":
                await sink.check_second_copy(run, span.partition)
        await self._save(span.partition, copies)
        return span

    async def _save(self, partition: Partition, copies: dict[str, str]) -> None:
        if copies != self._copies[partition]:
            await (await self._store.send(self._producer, {_key(partition): copies}))
            self._copies[partition] = copies


def _key(partition: Partition) -> OffsetKey:
    return _PREFIX, *map(str, partition)
