"""Warns of a source topic whose tombstones expired unread, and stops at a second copy or a renamed column.

What it knows of a partition is committed in the metadata of that partition's offset.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Mapping
from contextlib import suppress

from streamkeep._cluster.client import Client
from streamkeep._topics.deletions import DeletionWatch
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.consumer.member import Member
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.offsets import compacted_end
from streamkeep.streams.engine.columns import Headers, copy_of
from streamkeep.streams.engine.context import Environment
from streamkeep.streams.engine.offset_metadata import OffsetMetadata, amended, metadata_of
from streamkeep.streams.engine.reach import feeding_topics
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.errors import Refusal, TopologyError
from streamkeep.streams.published_types import field_types
from streamkeep.streams.refusals import refuse
from streamkeep.streams.runtime.loading import headers_before
from streamkeep.streams.runtime.polling import Polled
from streamkeep.streams.runtime.postgres_topics import is_of_source
from streamkeep.streams.shapes import field_paths
from streamkeep.streams.topology.consent import how_to_accept, token_for
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError

_logger = get_logger(__name__)

Offsets = Mapping[TopicPartition, CommittedOffset]

_COUNTING = (Role.AGGREGATE, Role.WINDOW, Role.PROCESS)


class SourceWatch:
    """Follows the source partitions of one session. All its methods run on the event loop."""

    def __init__(self, client: Client, graph: Graph, environment: Environment) -> None:
        self._client = client
        self._app = graph.app
        self._environment = environment
        self._tables = {each.topic for each in graph.steps if each.role is Role.SOURCE and each.is_table}
        self._counting: dict[str, list[Step]] = {}
        """For each topic, the steps that count a row again when it is sent again."""
        for step in (each for each in graph.steps if each.role in _COUNTING):
            # A group emits only results that have changed, and with `records` a program sees the header.
            for topic in feeding_topics(step, unless_through=("group_by", "records"), past_maps=True):
                self._counting.setdefault(topic, []).append(step)
        sources = (each for each in graph.steps if each.role is Role.SOURCE)
        self._fields = {each.topic: set(field_paths(each.value.type)) for each in sources}
        self._columns: dict[TopicPartition, set[str]] = {}
        """The columns of the last captured row that was read."""
        self._deletions: dict[TopicPartition, DeletionWatch] = {}
        self._snapshots: dict[TopicPartition, int] = {}
        """It has only the partitions of which records have been read."""

    async def begin(self, offsets: Offsets, unread: Container[TopicPartition]) -> None:
        """Start at these offsets. The application has never committed one in the `unread` partitions."""
        now_ms = self._client.clock.now_ms()
        for each, at in offsets.items():
            known = metadata_of(at)
            self._columns.pop(each, None)
            if each in unread or not at.offset:
                self._snapshots.pop(each, None)
                known = OffsetMetadata(compacted_end=await self._compacted_end(each), current_ms=now_ms)
            else:
                self._snapshots[each] = known.snapshot
            if each.topic in self._tables:
                self._deletions[each] = DeletionWatch(
                    at.offset,
                    now_ms,
                    compacted_end=known.compacted_end,
                    current_ms=known.current_ms or at.commit_time_ms,
                )

    async def read(self, member: Member, polled: Polled, wanted: Container[TopicPartition]) -> None:
        """Look at the result of a poll for the `wanted` partitions."""
        offsets, now_ms, gaps = defaultdict(list), self._client.clock.now_ms(), []
        for batch in polled.batches:
            offsets[batch.topic_partition].append(batch.offsets)
            if batch.topic_partition.topic in self._counting:
                self._check_copies(batch)
            if batch.headers and self._fields.get(batch.topic_partition.topic):
                await self._check_columns(batch)
        for each, watch in self._deletions.items():
            if each in wanted and each in polled.positions:
                position, lag = polled.positions[each]
                watch.read(offsets[each], position, member.readers[each].dropped_end, now_ms, is_end=lag == 0)
                if watch.lag_at_gap_ms is not None:
                    gaps.append((each.topic, watch.lag_at_gap_ms))
                    watch.lag_at_gap_ms = None
        for topic, lag_ms in gaps:
            await self._check_gap(topic, lag_ms)

    def marked(self, offsets: Offsets) -> dict[TopicPartition, CommittedOffset]:
        """Return the offsets with the metadata from which `begin` continues."""
        result = dict(offsets)
        for each, at in offsets.items():
            fields = {"snapshot": self._snapshots.get(each, 0)}
            if (watch := self._deletions.get(each)) is not None:
                fields |= {"compacted_end": watch.compacted_end, "current_ms": watch.written(at.offset)}
            if any(fields.values()):
                result[each] = amended(at, **fields)
        return result

    async def _compacted_end(self, partition: TopicPartition) -> int:
        return await compacted_end(self._client, partition) if partition.topic in self._tables else 0

    async def _check_gap(self, topic: str, lag_ms: int) -> None:
        with suppress(StreamkeepError):  # Without the setting, the suspicion stands.
            settings = await ClusterAdmin(self._client).describe_topic_settings(topic)
            if lag_ms < int(settings["delete_retention_ms"].value):
                return
        if self._environment.may_warn("missed deletions", topic):
            warn(
                _logger,
                WarningCode.MISSED_DELETIONS,
                "the table of '%s' may keep deleted rows, because compaction has removed tombstones or "
                "transaction markers that the application had not read. `streamctl streams reset %s` removes "
                "such rows; --dry-run shows what it loses. To prevent this, add the application to the "
                "topic's retain_for.",
                topic,
                self._app,
            )

    async def _check_columns(self, batch: ConsumedBatch) -> None:
        """Stop before a field gets its default in every row, because its column has another name now."""
        name, columns = batch.topic_partition, _columns_of(batch.headers.get(len(batch) - 1, ()))
        if not columns or columns == self._columns.get(name):
            return
        fields, earlier = self._fields[name.topic], [_columns_of(batch.headers.get(0, ()))]
        if name in self._columns:
            earlier.append(self._columns[name])
        elif batch.offsets[0] and not fields <= columns:
            earlier.append(_columns_of(await headers_before(self._client, name, batch.offsets[0])))
        for before in earlier:
            gone, new = sorted(fields & before - columns), columns - before
            token = token_for(self._app, name.topic, gone)
            is_renamed = new - fields and len(gone) > len(new & fields)
            if is_renamed and token not in self._environment.options.accepted:
                raise TopologyError(
                    f"the rows of '{name.topic}' have lost the columns {gone}, which the program reads, and "
                    f"gained {sorted(new - fields)}, which it does not",
                    advice="Give the stream's or table's value= a field with a default for each of the two "
                    f"names, and use the one that is set. If nothing was renamed, {how_to_accept(token)}.",
                )
        self._columns[name] = columns

    def _check_copies(self, batch: ConsumedBatch) -> None:
        name = batch.topic_partition
        for index, headers in batch.headers.items():
            if snapshot := copy_of(headers):
                if snapshot != self._snapshots.get(name, 0 if index else snapshot):
                    self._refuse_copy(name, batch.offsets[index], snapshot)
                self._snapshots[name] = snapshot
        self._snapshots.setdefault(name, 0)

    def _refuse_copy(self, partition: TopicPartition, offset: int, snapshot: int) -> None:
        token = token_for(self._app, partition.topic, snapshot)
        if token not in self._environment.options.accepted:
            refuse(
                Refusal(
                    f"{partition} has another copy of its table from offset {offset} on, as after a "
                    f"migration or `connect recopy`, and step '{step.name}' would count its rows again",
                    "To count each row once, use app.table(...).group_by(...).agg(...). To drop copied rows, "
                    'begin with .records().filter(lambda it: ("op", b"r") not in it.headers)'
                    ".map(lambda it: it.value, value=...), but not after a TRUNCATE, a changed key or a "
                    "custom transform, where the copy can also stand for unsent changes. If this copy only "
                    f"resumes an interrupted first one, {how_to_accept(token)}.",
                    step.declared_at,
                )
                for step in self._counting[partition.topic]
            )


def _columns_of(headers: Headers) -> set[str]:
    return set(field_types(headers)) if is_of_source(dict(headers)) else set()
