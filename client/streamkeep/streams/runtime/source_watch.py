"""Warns of a source topic whose tombstones expired unread, and stops at a second copy or a renamed column.

What it knows of a partition is committed in the metadata of that partition's offset.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import groupby

from streamkeep._cluster.client import Client
from streamkeep._topics.deletions import DeletionWatch
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.consumer.member import Member
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.declarations import TYPES_HEADER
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
from streamkeep_common.limits import MAX_OFFSET_METADATA_BYTES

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
        fields = {each.topic: set(field_paths(each.value.type)) for each in sources}
        self._columns = ColumnWatch(graph.app, fields, environment.options.accepted)
        self._deletions: dict[TopicPartition, DeletionWatch] = {}
        self._snapshots: dict[TopicPartition, int] = {}
        """It has only the partitions of which records have been read."""

    async def begin(self, offsets: Offsets, unread: Container[TopicPartition]) -> None:
        """Start at these offsets. The application has never committed one in the `unread` partitions."""
        now_ms = self._client.clock.now_ms()
        for each, at in offsets.items():
            known = metadata_of(at)
            self._columns.seen.pop(each, None)
            if each in unread or not at.offset:
                self._snapshots.pop(each, None)
                known = OffsetMetadata(compacted_end=await self._compacted_end(each), current_ms=now_ms)
            else:
                self._snapshots[each] = known.snapshot
                if known.columns:
                    self._columns.seen[each] = set(known.columns), at.offset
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
            if self._columns.needs_earlier_row(batch):
                headers = await headers_before(self._client, batch.topic_partition, batch.offsets[0])
                self._columns.seen[batch.topic_partition] = _columns_of(headers), batch.offsets[0]
            self._columns.check(batch)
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
            fields: dict[str, object] = {"snapshot": self._snapshots.get(each, 0)}
            columns, since = self._columns.seen.get(each, (set(), 0))
            # Polls run ahead of commits. The names may fill the metadata only to half of its limit.
            if since <= at.offset and len(at.metadata) + len(ascii(columns)) < MAX_OFFSET_METADATA_BYTES // 2:
                fields["columns"] = sorted(columns)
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


class ColumnWatch:
    """Stops before a field gets its default in every row, because its column has another name now."""

    def __init__(
        self,
        app: str,
        fields: Mapping[str, set[str]],
        accepted: Container[str],
        *,
        is_everywhere: bool = False,
    ) -> None:
        self._app, self._fields, self._accepted = app, fields, accepted
        self._is_everywhere = is_everywhere
        self.seen: dict[TopicPartition, tuple[set[str], int]] = {}
        """The columns of the last captured row that was read, and an offset after a row that has them."""

    def needs_earlier_row(self, batch: ConsumedBatch) -> bool:
        name = batch.topic_partition
        found = () if name in self.seen else self._columns_in(batch)
        return any(self._fields[name.topic] - columns for columns in found) and batch.offsets[0] > 0

    def check(self, batch: ConsumedBatch) -> None:
        name = batch.topic_partition
        for columns in self._columns_in(batch):
            if columns != (before := self.seen.get(name, (set(), 0))[0]):
                self._compare(name.topic, before, columns)
                self.seen[name] = columns, batch.offsets[-1] + 1

    def _columns_in(self, batch: ConsumedBatch) -> list[set[str]]:
        """Return the columns of a batch's first and last row. A table that is everywhere reads its whole
        history at each start, so there every change counts. A deletion names no columns."""
        if not (batch.headers and self._fields.get(batch.topic_partition.topic)):
            return []

        def rows(indexes: Iterable[int]) -> Iterator[Headers]:
            return (batch.headers.get(it, ()) for it in indexes if batch.values[it] is not None)

        indexes = range(len(batch))
        if self._is_everywhere:
            chosen = [next(same) for _, same in groupby(rows(indexes), lambda it: dict(it).get(TYPES_HEADER))]
        else:
            chosen = [next(rows(indexes), ()), next(rows(reversed(indexes)), ())]
        return list(filter(None, map(_columns_of, chosen)))

    def _compare(self, topic: str, before: set[str], columns: set[str]) -> None:
        fields = self._fields[topic]
        gone, new = sorted(fields & before - columns), columns - before
        token = token_for(self._app, topic, gone)
        if new - fields and len(gone) > len(new & fields) and token not in self._accepted:
            keep = (
                " Keep that option, because every start reads this table anew." if self._is_everywhere else ""
            )
            raise TopologyError(
                f"the rows of '{topic}' have lost the columns {gone}, which the program reads, and "
                f"gained {sorted(new - fields)}, which it does not",
                advice="Give the stream's or table's value= a field with a default for each of the two "
                f"names, and use the one that is set. If nothing was renamed, {how_to_accept(token)}.{keep}",
            )


def _columns_of(headers: Headers) -> set[str]:
    return set(field_types(headers)) if is_of_source(dict(headers)) else set()
