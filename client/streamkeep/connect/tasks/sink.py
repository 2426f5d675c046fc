"""The main loop of a sink task: it finds each partition's starting offset, buffers records, writes and
commits."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from functools import partial

import msgspec

from streamkeep._topics.deletions import DeletionWatch
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.connect.connector import Batching, PlannedSink, TransactionalSink
from streamkeep.connect.control.topics import CLOSE_TIMEOUT_MS, topic_exists
from streamkeep.connect.errors import Refused, rewrite_advice
from streamkeep.connect.records import Range, Record
from streamkeep.connect.settings.factory import Factory
from streamkeep.connect.tasks.checkpoints import Checkpoint, Checkpoints
from streamkeep.connect.tasks.copy_watch import CopyWatch
from streamkeep.connect.tasks.dead_letters import DeadLetters
from streamkeep.connect.tasks.field_watch import FieldWatch
from streamkeep.connect.tasks.layouts import Layouts
from streamkeep.connect.tasks.progress import Progress
from streamkeep.connect.tasks.recoveries import recoveries_of, recovery_offsets
from streamkeep.connect.tasks.runtime import Runtime
from streamkeep.connect.tasks.sink_consumer import (
    POLL_RECORDS,
    PartitionBuffer,
    SinkInput,
    SinkMetadata,
    metadata_of,
    offset_of,
)
from streamkeep.connect.tasks.sink_writer import SinkWriter
from streamkeep.consumer.consumer import Consumer
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.offsets import compacted_end
from streamkeep.producer.producer import Producer, close_quietly
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import AuthorizationFailedError, OffsetOutOfRangeError
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.topics import is_internal

_logger = get_logger(__name__)

_UNLIMITED = 2**53
"""Stands for an infinite limit in a commit's metadata, which is JSON."""
_POLL_S = 1.0
_POLL_WRITES = 20
"""Partitions move to other tasks only during a poll, so one poll must not bring the work of many minutes."""


class SinkRun:
    """One attempt at running a sink task. After an error, a new attempt resumes from the committed
    offsets."""

    def __init__(self, runtime: Runtime, factory: Factory, progress: Progress) -> None:
        self._runtime = runtime
        self._factory = factory
        self._progress = progress
        self._definition = definition = runtime.definition
        self._now_s = runtime.client.clock.monotonic
        self._consumer = Consumer(
            runtime.client,
            group=definition.group,
            client_id=f"{definition.name}-{runtime.job.number}",
            session_timeout_ms=round(definition.session_timeout_s * 1_000),
            max_processing_ms=None,
        )
        self._input = SinkInput(self._consumer, runtime.client.clock, runtime.client.metadata.view)
        self._producer = Producer(runtime.client)
        self._dead_letters = DeadLetters(definition, progress.context, self._producer)
        self._fields = FieldWatch(factory.transforms, progress.context, self._topics)
        self._writer = SinkWriter(factory, progress, self._dead_letters, self._fields)
        self._checkpoints = Checkpoints(runtime.offsets, runtime.client.rng.randbytes(8).hex())
        self._metadata = SinkMetadata(runtime.job.id)
        self._layouts = Layouts(runtime, factory)
        self._copies = CopyWatch(runtime.offsets, self._producer)
        self._lacking_deletions: set[str] = set()
        self._ends: dict[TopicPartition, int] = {}
        """With `--once`, the end offset at which to stop, for each partition that the sink has not yet
        written that far.
        """

    async def run(self) -> None:
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._consumer.close)
            stack.push_async_callback(close_quietly, self._producer, timeout_ms=CLOSE_TIMEOUT_MS)
            stack.push_async_callback(self._writer.aclose)
            stack.callback(self._count_garbage)
            await self._open()
            while self._ends or not self._runtime.job.once:
                limits = self._writer.sink.batching()
                await self._poll(limits)
                await self._start_newly_assigned()
                await self._write_due(limits)
                self._update_status()

    @property
    def _repeats_rows(self) -> bool:
        return getattr(self._writer.sink, "repeats_rows", False)

    def _count_garbage(self) -> None:
        self._progress.garbage.add(sum(each.memory_bytes for each in self._input.buffers.values()))

    async def _open(self) -> None:
        client = self._runtime.client
        if getattr(self._factory.kind, "has_changed_defaults", False):
            self._progress.context.keeps_earlier_defaults = await self._checkpoints.keeps_earlier_defaults()
        await self._writer.open()
        await self._producer.start()
        await self._dead_letters.create_topic()
        await self._layouts.store({})
        for topic in self._definition.topics:
            if not await topic_exists(client, topic):
                if self._runtime.job.once:
                    raise Refused(f"there is no topic '{topic}'")
                _logger.warning("%s: waiting for the topic '%s'", self._definition.name, topic)
        if self._runtime.job.once:
            for topic in await self._topics():
                self._ends |= await self._consumer.end_offsets(await self._consumer.partitions_for(topic))
        await self._input.join(self._definition)
        self._progress.opened()

    async def _topics(self) -> set[str]:
        listed = (each.name for each in await ClusterAdmin(self._runtime.client).list_topics())
        return {*self._definition.topics, *filter(self._reads, listed)}

    def _reads(self, topic: str) -> bool:
        """Return whether the sink reads the topic. `topic_pattern` never selects internal topics or the
        sink's own dead-letter topic."""
        definition = self._definition
        if is_internal(topic) or topic == definition.dead_letters:
            return topic in definition.topics
        return topic in definition.topics or re.fullmatch(definition.topic_pattern, topic) is not None

    async def _poll(self, limits: Batching) -> None:
        waiting = (each for each in self._input.owned() if each.records and each.plan is None)
        timeout_s = min([_POLL_S, *(each.since_s + limits.max_wait_s - self._now_s() for each in waiting)])
        max_records = int(min(POLL_RECORDS, _POLL_WRITES * max(1, limits.max_records)))
        try:
            await self._input.poll(max(0, timeout_s), max_records)
        except OffsetOutOfRangeError as error:
            await self._skip_deleted(error)
        for buffer in self._input.owned():
            lag_ms, buffer.deletions.lag_at_gap_ms = buffer.deletions.lag_at_gap_ms, None
            if lag_ms is not None and not getattr(self._writer.sink, "ignores_tombstones", False):
                await self._check_deletions(buffer.key.topic, lag_ms)

    async def _check_deletions(self, topic: str, lag_ms: int) -> None:
        """Report a gap that compaction has left, unless tombstones last longer than the sink's lag."""
        if topic in self._lacking_deletions:
            return
        with suppress(AuthorizationFailedError):  # Without the setting, the suspicion stands.
            settings = await ClusterAdmin(self._runtime.client).describe_topic_settings(topic)
            if lag_ms < int(settings["delete_retention_ms"].value):
                return
        problem = (
            f"the sink may have missed deletions in {topic}, because compaction has removed tombstones or "
            "transaction markers that it had not read (see the topic's delete_retention_ms). To remove rows "
            f"that were deleted, {rewrite_advice(self._definition.name)}"
        )
        if self._definition.on_missed_deletions == "refuse":
            raise Refused(f'{problem}. To continue with them, set on_missed_deletions = "warn"')
        await self._progress.context.notices.post(f"deletions:{topic}", problem, is_new=True)
        self._lacking_deletions.add(topic)

    async def _skip_deleted(self, error: OffsetOutOfRangeError) -> None:
        starts = await self._consumer.beginning_offsets(self._input.buffers)
        passed = {each: start for each, start in starts.items() if self._consumer.position(each) < start}
        if not passed:
            raise Refused(f"{error.message}; reset the connector's offsets") from error
        for each, start in passed.items():
            loss = (
                f"offsets {self._consumer.position(each)} to {start - 1} of {each} "
                "were deleted before being read"
            )
            if self._definition.on_data_loss == "refuse":
                raise Refused(f'{loss}; set on_data_loss = "skip" to continue without them') from error
            _logger.warning("%s: %s", self._definition.name, loss)
            await self._consumer.seek(each, start)

    async def _start_newly_assigned(self) -> None:
        consumer = self._consumer
        newly_assigned = {
            key: each for key, each in self._input.newly_assigned.items() if self._reads(key.topic)
        }
        self._input.newly_assigned.clear()
        if not newly_assigned:
            return
        committed, earliest = (
            await consumer.committed(newly_assigned),
            await consumer.beginning_offsets(newly_assigned),
        )
        checkpoints = await self._checkpoints.read()
        if isinstance(self._writer.sink, PlannedSink):
            begun = {(each.topic, each.number) for each in checkpoints}
            starts = {
                each.partition: earliest[key]
                for key, each in newly_assigned.items()
                if (key.topic, key.partition) not in begun and not self._own_checkpoint(committed[key])
            }
            await self._writer.sink.check_start(starts)
            moved = {
                each.partition: found.offset
                for key, each in newly_assigned.items()
                if (found := committed[key]) is not None and metadata_of(found) is None
            }
            await self._writer.sink.check_start(moved, is_moved=True)
        if self._repeats_rows:
            await self._copies.load(each.partition for each in newly_assigned.values())
        for key, buffer in newly_assigned.items():
            fallback = checkpoints.get(buffer.partition, Checkpoint(earliest[key], self._metadata))
            await self._find_start(buffer, committed[key], fallback)
            self._input.check_owned(buffer)
            await consumer.seek(key, buffer.end)
            self._input.buffers[key] = buffer
            consumer.resume(key)

    async def _find_start(
        self, buffer: PartitionBuffer, committed: CommittedOffset | None, fallback: Checkpoint
    ) -> None:
        """Find the offset at which to resume a newly assigned partition, set it in `buffer`, and commit it
        immediately. `fallback` is used if the connector has no committed or stored offset for the partition.

        With a committed offset, the group's lag is visible, and the sink can notice if retention deletes
        records that it has not read.
        """
        offset, metadata = fallback
        own = self._own_checkpoint(committed)
        if isinstance(self._writer.sink, TransactionalSink):
            buffer.start = await self._writer.sink.stored_offset(buffer.partition)
            await self._refuse_reused(buffer, committed)
            buffer.end = buffer.start or offset
            metadata, is_new = (own or fallback).metadata, not buffer.start
        else:
            offset, metadata = own or fallback
            buffer.start = buffer.end = offset
            buffer.plan = metadata if (metadata.until or 0) > offset else None
            is_new = metadata is self._metadata or not (offset or buffer.plan)
        if is_new and self._repeats_rows:
            await self._copies.begin(buffer.partition)
        buffer.deletions = await self._deletion_watch(buffer, None if is_new else metadata)
        await self._commit(buffer, buffer.end, buffer.plan or self._metadata)

    def _own_checkpoint(self, committed: CommittedOffset | None) -> Checkpoint | None:
        """Return the group's offset, unless an earlier connector of this name has committed it."""
        if committed is None or (found := metadata_of(committed) or self._metadata).id != self._metadata.id:
            return None
        current_ms = found.current_ms or committed.commit_time_ms  # 0.3 and `group reset` store no time.
        return Checkpoint(committed.offset, msgspec.structs.replace(found, current_ms=current_ms))

    async def _deletion_watch(self, buffer: PartitionBuffer, stored: SinkMetadata | None) -> DeletionWatch:
        client = self._runtime.client
        now_ms = client.clock.now_ms()
        end, current_ms = (stored.compacted_end, stored.current_ms) if stored else (0, now_ms)
        if stored is None:
            end = await compacted_end(client, buffer.key)
        return DeletionWatch(buffer.end, now_ms, compacted_end=end, current_ms=current_ms)

    async def _refuse_reused(self, buffer: PartitionBuffer, committed: CommittedOffset | None) -> None:
        """Raise Refused if the stored offset has passed a forced recovery without the cluster's knowledge."""
        known = 0
        if committed is not None:
            known = max(committed.offset, (metadata_of(committed) or self._metadata).until or 0)
        client = self._runtime.client
        topic = client.metadata.view.topics.get(buffer.key.topic)
        if buffer.start <= known or topic is None or topic.mirror.state in MIRROR_STATES:
            return  # A mirror gets the same records again.
        if (branch := topic.branch_offset(buffer.key.partition)) is not None:
            known = max(known, branch + 1)  # the records below it are from another cluster
        for offset in await recovery_offsets(client, buffer.partition):
            if known <= offset < buffer.start:
                raise Refused(
                    f"the sink has stored offset {buffer.start} for {buffer.key}, but the cluster was "
                    f"restored, and has other records from offset {offset} on. To write them, lower the "
                    f"stored offset to {offset}: for `sql`, that is next_offset in its offsets table. If the "
                    f"sink has written them already, move the group {self._definition.group} to offset "
                    f"{buffer.start} with `streamctl group reset`"
                )

    async def _commit(self, buffer: PartitionBuffer, offset: int, metadata: SinkMetadata) -> None:
        watch, limits = buffer.deletions, self._writer.sink.batching()
        metadata = msgspec.structs.replace(
            metadata,
            compacted_end=watch.compacted_end,
            current_ms=watch.written(offset),
            max_wait_ms=int(min(limits.max_wait_s * 1_000, _UNLIMITED)),
            max_records=int(min(limits.max_records, _UNLIMITED)) if limits.max_wait_s else 0,
        )
        await self._input.commit(buffer, offset, metadata)
        if not isinstance(self._writer.sink, TransactionalSink):
            copied = await self._checkpoints.send(
                self._producer, buffer.partition, Checkpoint(offset, metadata)
            )
            # Wait only for the backup of a write plan. Losing any other backup repeats just one range.
            if metadata.until is not None:
                await copied

    async def _commit_plan(self, buffer: PartitionBuffer, span: Range) -> None:
        plan = buffer.plan or SinkMetadata(self._runtime.job.id, span.end, await self._layout_of(span))
        await self._commit(buffer, span.start, plan)

    async def _layout_of(self, span: Range) -> str:
        return await self._layouts.store(self._writer.schema_versions(span.partition.topic))

    async def _write_due(self, limits: Batching) -> None:
        buffers = sorted(self._input.owned(), key=lambda each: -each.memory_bytes)
        excess = sum(each.memory_bytes for each in buffers) - limits.buffer_bytes
        for buffer in buffers:
            forced = excess > 0 or (buffer.key in self._ends and buffer.end >= self._ends[buffer.key])
            excess -= buffer.memory_bytes
            while span := buffer.due(limits, self._now_s(), forced=forced):
                self._progress.is_busy = True
                try:
                    await self._runtime.finish(self._write(buffer, span))
                except Exception:
                    self._progress.failed_partition = buffer.key
                    raise

    async def _write(self, buffer: PartitionBuffer, span: Range) -> None:
        self._input.check_owned(buffer)
        if self._repeats_rows:
            span = await self._copies.checked(self._writer.sink, buffer, span)
        commit_plan = partial(self._commit_plan, buffer, span)
        recoveries = recoveries_of(self._runtime.client, buffer.partition)
        if isinstance(self._writer.sink, TransactionalSink) and recoveries > buffer.recoveries:
            await commit_plan()  # Otherwise a crash before the next commit would look like a restore.
            buffer.recoveries = recoveries
        if buffer.plan is None or buffer.plan.layout == await self._layout_of(span):
            records = buffer.take(span)
            try:
                await self._writer.write(span, records, commit_plan)
            except Exception:
                if self._writer.is_encoding_refused and buffer.plan is None:
                    await self._write_before_refusal(buffer, span, records)
                elif self._writer.written_end > span.start:
                    # Otherwise every retry would repeat the parts before the one that keeps failing.
                    await self._commit(buffer, self._writer.written_end, self._metadata)
                raise
        else:
            factory, decoding = await self._layouts.load(buffer.plan.layout)
            async with aclosing(
                SinkWriter(factory, self._progress, self._dead_letters, self._fields, decoding)
            ) as writer:
                await writer.open()
                await writer.write(span, buffer.take(span), commit_plan)
        await self._commit(buffer, span.end, self._metadata)
        buffer.start, buffer.plan = span.end, None
        # Successful writes to other partitions must not reset the retries of one that keeps failing.
        if self._progress.failed_partition == buffer.key:
            self._progress.failed_partition = None
        self._progress.committed(has_advanced=self._progress.failed_partition is None)
        if buffer.records:  # Keep the status current during a long backlog.
            self._update_status()

    async def _write_before_refusal(
        self, buffer: PartitionBuffer, span: Range, records: Sequence[Record]
    ) -> None:
        """Write the records before the first that the sink refuses, by halves.

        The remedy, such as a transform that renames a field, is meant only for that record and later ones.
        Unless it is the last, its own refusal is raised, since that of the whole may be about a later one.
        """
        refusal = None
        while middle := len(records) // 2:
            head = span._replace(end=offset_of(records[middle]))
            try:
                await self._writer.write(head, records[:middle], partial(self._commit_plan, buffer, head))
            except Refused as error:
                if not self._writer.is_encoding_refused:
                    raise
                refusal, records = error, records[:middle]
            else:
                await self._commit(buffer, head.end, self._metadata)
                span, records = span._replace(start=head.end), records[middle:]
        if refusal:
            raise refusal from None

    def _update_status(self) -> None:
        owned = self._input.owned()
        self._progress.offset = {str(each.key): each.start for each in owned}
        self._progress.lag = sum((self._consumer.lag(each.key) or 0) + len(each.records) for each in owned)
        for each in owned:
            if each.start >= self._ends.get(each.key, 0):
                self._ends.pop(each.key, None)
