"""Copies one partition from the source cluster to its mirror in the destination cluster.

Copying resumes at the mirror's log end offset, and starts over from there after any failure. Progress is
saved in a checkpoint, which is committed as the metadata of a consumer group offset before the log is
changed. A process that no longer owns the partition cannot commit, which fences it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial

from streamkeep.admin.mirror_topics import alter_mirrors
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.mirror.comparison.matching import Matcher
from streamkeep.mirror.copying.destination import Destination
from streamkeep.mirror.logs.appending import Appender
from streamkeep.mirror.logs.diverged import save_tail
from streamkeep.mirror.logs.frames import Chunk
from streamkeep.mirror.progress import checkpoints
from streamkeep.mirror.progress.points import first_offsets, point_of_partition
from streamkeep.mirror.progress.state import read_checkpoints
from streamkeep.mirror.sources.source import Reader, Source, SourcePartition
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    CorruptDataError,
    InvalidBatchError,
    InvalidRequestError,
    NotLeaderError,
    OffsetOutOfRangeError,
    StreamkeepError,
)
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.settings.topic import COMPACT
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import CUT_DIVERGED, CUT_RESTART, TOPIC_MIRROR, CutKind, MirrorCut
from streamkeep_proto.v1.mirror_state_pb2 import CopyStart, MirrorCheckpoint, SourceEpoch, StoredPoint

STOPPED_AFTER_S = 5.0
"""How long copying a partition may keep failing before the link's status reports it as stopped. Copying is
still retried after that.
"""

REPORT_S = 1.0
"""How often the leader of a mirror partition is sent the link's current lag."""

COMMIT_S = 5.0
"""How often the link commits a partition's offset while it is copying, so that the link's consumer group does
not appear to lag.
"""

MAX_GAP = 2**30
"""The largest gap in the source's offsets that a mirror pads with empty batches. A larger gap makes the
mirror delete all its earlier records.
"""

_RETRY = RetryPolicy(first_wait_ms=50, max_wait_ms=1_000)

_logger = get_logger(__name__)

Commit = Callable[[CommittedOffset], Awaitable[None]]
"""A function that commits a partition's offset in the link's consumer group. It raises an error if this
process no longer owns the partition.
"""


class _CutAnnounced(Exception):  # noqa: N818 - this is control flow, not an error
    """Raised to restart copying after a truncation of the mirror has been either scheduled or carried out."""


class Copier:
    """Copies one partition until it is cancelled. It adds the bytes that it copies to its topic's total in
    the shared counter `copied_bytes`.
    """

    def __init__(
        self,
        topic_partition: TopicPartition,
        source: Source,
        destination: Destination,
        commit: Commit,
        copied_bytes: Counter[str],
    ) -> None:
        self.topic_partition = topic_partition
        self.source = source
        self.destination = destination
        self.commit = commit
        self.copied_bytes = copied_bytes
        self.woken = AutoResetEvent()
        self._backoff = Backoff(_RETRY, destination.client.rng)
        self._failing_since_s: float | None = None
        self._end_offset = 0

    async def run(self) -> None:
        clock = self.destination.client.clock
        while True:
            rest_s = 0.0
            if (mirror := self.destination.mirrors.get(self.topic_partition.topic)) is not None:
                try:
                    await self._attempt(mirror)
                except _CutAnnounced:
                    self.on_progress()
                except StreamkeepError as error:
                    is_stopped = await self._on_failure(mirror, error)
                    rest_s = STOPPED_AFTER_S if is_stopped and not error.retriable else 0.0
            await clock.sleep(max(rest_s, self._backoff.next_wait_s()))

    def on_progress(self) -> None:
        """Record that copying is working, so that earlier failures no longer count towards reporting the
        partition as stopped.
        """
        self._backoff.reset()
        self._failing_since_s = None

    async def read_checkpoint(self, mirror: TopicInfo) -> MirrorCheckpoint:
        """Return the partition's committed checkpoint."""
        destination, number = self.destination, self.topic_partition.partition
        found = await read_checkpoints(
            destination.client, destination.link, destination.state, [mirror], partition=number
        )
        return found[self.topic_partition]

    async def _attempt(self, mirror: TopicInfo) -> None:
        appender = await self.destination.appends.open(
            self.topic_partition, mirror.topic_id, mirror.mirror.version, wake=self.woken.set
        )
        with closing(appender):
            try:
                await _Attempt(self, mirror, appender, await self.read_checkpoint(mirror)).run()
            finally:
                self._end_offset = appender.stored.end_offset

    async def _on_failure(self, mirror: TopicInfo, error: StreamkeepError) -> bool:
        """Handle a failed copy attempt. Once copying has been failing for STOPPED_AFTER_S, store the error in
        the checkpoint, where the link's status finds it, and return True.
        """
        _logger.debug("copying %s failed: %s", self.topic_partition, error)
        now_s = self.destination.client.clock.monotonic()
        if self._failing_since_s is None:
            self._failing_since_s = now_s
        if now_s - self._failing_since_s < STOPPED_AFTER_S:
            return False
        try:
            checkpoint = await self.read_checkpoint(mirror)
            stopped = checkpoints.with_error(checkpoint, error.message or str(error))
            if stopped != checkpoint:
                _logger.warning("%s is not being copied: %s", self.topic_partition, stopped.error)
                await self.commit(CommittedOffset(self._end_offset, checkpoints.encode(stopped)))
        except StreamkeepError as other:
            _logger.warning("%s is not being copied: %s", self.topic_partition, other.message)
        return True


class _Attempt:
    """One attempt to copy a partition. It lasts until an error occurs or the mirror must be truncated."""

    def __init__(
        self, copier: Copier, mirror: TopicInfo, appender: Appender, checkpoint: MirrorCheckpoint
    ) -> None:
        self._copier = copier
        self._source = copier.source
        self._destination = copier.destination
        self._clock = copier.destination.client.clock
        self._topic_partition = copier.topic_partition
        self._partition = SourcePartition(
            copier.topic_partition, mirror.mirror.peer_topic_id, mirror.mirror.peer_cluster_id
        )
        self._mirror = mirror
        self._appender = appender
        self._checkpoint = checkpoint
        self._copy_start = CopyStart()
        self._has_committed = self._has_worked = self._is_reporting = False
        self._committed_offset = appender.end_offset
        self._committed_s = self._clock.monotonic()
        self._reported_s = float("-inf")
        self._reported_point: StoredPoint | None = None

    async def run(self) -> None:
        """Copy until an error or a truncation of the mirror ends the attempt."""
        await self._resume()
        await self._check_last_batch()
        offset = self._appender.end_offset
        while True:
            try:
                await self._copy_from(offset)
            except InvalidBatchError as error:
                await self._appender.flush()
                if not await self._skip_if_asked(error):
                    raise
                offset = self._appender.end_offset
            except OffsetOutOfRangeError:
                await self._appender.flush()
                await self._check_for_divergence()
                earlier, offset = offset, await self._source.log_start(self._partition)
                if offset <= max(earlier, self._appender.end_offset):
                    raise

    # --- where to begin ---

    async def _resume(self) -> None:
        """Bring the saved copy progress in line with the mirror's log before copying resumes."""
        # Finish an interrupted truncation, and forget the epochs of batches that were never appended.
        start, end = self._appender.stored.log_start_offset, self._appender.end_offset
        if self._checkpoint.HasField("pending_cut"):
            await self._finish_cut(is_empty=start == end)
        self._checkpoint = checkpoints.ending_at(self._checkpoint, end)
        if not self._checkpoint.epochs and start < end:
            await self._return_to_point()
        first = first_offsets(self._mirror).get(self._topic_partition.partition, 0)
        if not self._checkpoint.epochs and self._checkpoint.intact_from < first == end:
            await self._commit(checkpoints.after_cut(self._checkpoint, first, is_empty=True))

    async def _skip_if_asked(self, error: InvalidBatchError) -> bool:
        """Leave out the record that `error` is about, if an operator has asked for that. The records before
        it must have been appended.
        """
        end, number = self._appender.end_offset, self._topic_partition.partition
        offset = self._destination.state.control_of(self._mirror).skips.get(number, -1)
        if end > offset or not checkpoints.is_about_record(error.message, offset):
            return False
        _logger.warning("skipping the record at offset %d of %s, as asked", offset, self._topic_partition)
        await self._commit(checkpoints.with_skip(self._checkpoint, end, offset + 1))
        self._appender.skip_to(offset + 1)
        await self._appender.flush()
        return True

    async def _check_last_batch(self) -> None:
        """Truncate the mirror if its last batch is not the one that the source has at that offset. Raises
        CorruptDataError instead if the source is Kafka, where compaction hides how far back the logs differ.
        """
        start = max(self._appender.stored.log_start_offset, self._checkpoint.intact_from)
        matcher = Matcher(self._source, self._destination.logs, self._partition)
        if self._destination.is_from_kafka:
            if (offset := await matcher.replaced_record(start, self._appender.end_offset)) is not None:
                raise CorruptDataError(
                    f"Kafka has another record at offset {offset} of {self._topic_partition} than its "
                    "mirror: Kafka has lost records. Delete the mirror to copy the topic again"
                )
        elif (offset := await matcher.divergence(start, self._appender.end_offset)) is not None:
            await self._save_and_cut(offset, "the source has other records at these offsets")

    async def _return_to_point(self) -> None:
        """Recover from losing the saved history of the source's leader epochs. The mirror is truncated to the
        last offset whose epoch is still known, or copied again from the start.
        """
        # The history is stored with committed group offsets, which can expire. The last restore point still
        # has one epoch.
        stored = self._destination.state.point_of(self._mirror)
        point = point_of_partition(stored, self._mirror, self._topic_partition.partition)
        if point is None or not 0 < point.end_offset <= self._appender.end_offset:
            await self._save_and_cut(0, "the link has no saved leader epochs of the source")
        else:
            epoch = SourceEpoch(epoch=point.last_epoch, start_offset=point.end_offset - 1)
            restored = checkpoints.with_epochs(self._checkpoint, [epoch])
            if point.end_offset < self._appender.end_offset:
                # The epoch is committed together with the truncation. On its own, it would let a restore
                # point count the records that are about to be removed.
                reason = "the source's saved leader epochs have expired"
                await self._save_and_cut(point.end_offset, reason, checkpoint=restored)
            await self._commit(restored)

    async def _check_for_divergence(self) -> None:
        end = self._appender.end_offset
        if epoch := checkpoints.epoch_at(self._checkpoint, end - 1):
            source_epoch, source_end = await self._source.epoch_end(self._partition, epoch)
            if (offset := checkpoints.common_end(self._checkpoint, end, source_epoch, source_end)) < end:
                await self._save_and_cut(offset, "the source has lost these records")

    # --- truncation ---

    async def _save_and_cut(
        self, offset: int, reason: str, *, checkpoint: MirrorCheckpoint | None = None
    ) -> None:
        topic, number = self._topic_partition
        start, end = self._appender.stored.log_start_offset, self._appender.end_offset
        await self._commit(self._checkpoint)
        if checkpoint is None:
            checkpoint = self._checkpoint
        label = f"{self._mirror.topic_id.hex()}-{checkpoint.seed_version}-{checkpoint.cuts}-{offset}-{end}"
        saved = await save_tail(self._destination.client, topic, number, max(offset, start), end, label=label)
        _logger.warning(
            "truncating %s from offset %d back to %d, because %s; %d records were saved in %s.diverged",
            *(self._topic_partition, end, offset, reason, saved, topic),
        )
        if offset <= start or offset < checkpoint.compacted_end:
            await self._announce_cut(checkpoint, 0, CUT_RESTART)
        await self._announce_cut(checkpoint, offset, CUT_DIVERGED)

    async def _announce_cut(self, checkpoint: MirrorCheckpoint, offset: int, kind: CutKind.ValueType) -> None:
        """Commit `checkpoint` together with the decision to truncate the mirror at `offset`, and end the
        attempt. The next attempt carries out the truncation.
        """
        cut = MirrorCut(
            partition=self._topic_partition.partition,
            offset=offset,
            kind=kind,
            leader_epoch=self._appender.stored.leader_epoch,
        )
        await self._commit(checkpoints.with_cut(checkpoint, cut))
        raise _CutAnnounced

    async def _finish_cut(self, *, is_empty: bool) -> None:
        cut, mirror = self._checkpoint.pending_cut, self._mirror
        if not checkpoints.is_applied(cut, mirror.mirror):
            change = MirrorChange(
                topic_id=mirror.topic_id,
                expected_version=mirror.mirror.version,
                state=TOPIC_MIRROR,
                link=mirror.mirror.link,
                cuts=[MirrorCut(partition=cut.partition, offset=cut.offset, kind=cut.kind)],
            )
            await alter_mirrors(self._destination.client, [change])
            await self._destination.refresh()
            raise _CutAnnounced
        await self._commit(
            checkpoints.after_cut(self._checkpoint, self._appender.end_offset, is_empty=is_empty)
        )

    # --- copying ---

    async def _copy_from(self, offset: int) -> None:
        """Fetch batches from the source, starting at `offset`, and append them to the mirror until an error
        occurs. `offset` is the mirror's log end or the source's log start.
        """
        is_first_copy = not checkpoints.has_records(self._checkpoint)
        self._copy_start = CopyStart(time_ms=self._clock.now_ms())
        if is_first_copy and COMPACT in self._setting("cleanup_policy"):
            self._copy_start = await self._source_now()
        is_contiguous = offset == self._appender.end_offset
        last_epoch = checkpoints.epoch_at(self._checkpoint, offset - 1) if is_contiguous else 0
        woken = self._copier.woken
        reader = await self._source.read(self._partition, offset, last_epoch=last_epoch, wake=woken.set)
        with closing(reader):
            self._copy_start.leader_epoch = self._copy_start.leader_epoch or reader.leader_epoch
            while True:
                self._appender.check()
                await self._append_all(reader, reader.take())
                self._report()
                await self._commit_progress()
                await woken.wait(REPORT_S)

    async def _append_all(self, reader: Reader, chunks: list[Chunk]) -> None:
        now = CopyStart()
        if any(each.is_compacted for each in chunks):
            now = await self._source_now()
            if now.leader_epoch != reader.leader_epoch:
                raise NotLeaderError(f"the source's leader of {self._topic_partition} has changed")
        for chunk in chunks:
            if chunk.lacks_tombstones:
                await self._check_for_missed_tombstones(now)
            await self._prepare_for(chunk, now.compacted_end)
            on_stored = partial(self._on_stored, reader, len(chunk.frames))
            end = self._appender.end_offset
            if chunk.frames:
                rest = chunk.starting_at(end) if chunk.base_offset < end else chunk
                self._appender.append(rest.frames, rest.next_offset, on_stored)
            else:
                on_stored()

    async def _check_for_missed_tombstones(self, now: CopyStart) -> None:
        retention_ms = int(self._setting("delete_retention_ms"))
        stored, lag_ms = self._destination.state.point_of(self._mirror), None
        point = point_of_partition(stored, self._mirror, self._topic_partition.partition)
        if stored is not None and point is not None:
            lag_ms = now.time_ms - stored.asked_ms
        if checkpoints.may_have_missed_tombstones(self._checkpoint, now, retention_ms, lag_ms=lag_ms):
            _logger.warning(
                "copying %s again from its start, because the source has dropped tombstones or transaction "
                "markers that were not copied",
                self._topic_partition,
            )
            await self._announce_cut(self._checkpoint, 0, CUT_RESTART)

    async def _prepare_for(self, chunk: Chunk, compacted_end: int) -> None:
        """Prepare the mirror partition for appending `chunk`.

        This saves the leader epoch that the chunk had in the source, and `compacted_end`, the offset up to
        which the source is compacted. If the chunk begins after the mirror's log end, the log is advanced to
        it.
        """
        before, end = self._checkpoint, self._appender.end_offset
        checkpoint = checkpoints.before_append(
            before, chunk, end, compacted_end=compacted_end, start=self._copy_start
        )
        if checkpoint is not before or (chunk.frames and not self._has_committed):
            await self._commit(checkpoint)
        if checkpoint.holes > before.holes:
            _logger.warning(
                "the source deleted offsets %d to %d of %s before they were copied",
                *(end, chunk.base_offset - 1, self._topic_partition),
            )
        if chunk.base_offset - end > MAX_GAP:
            await self._announce_cut(self._checkpoint, chunk.base_offset, CUT_RESTART)
        if chunk.base_offset > end:
            try:
                self._appender.skip_to(chunk.base_offset, abort_open_transactions=True)
                await self._appender.flush()
            except InvalidRequestError:  # The gap has no room for the abort markers.
                await self._announce_cut(self._checkpoint, chunk.base_offset, CUT_RESTART)

    def _on_stored(self, reader: Reader, size_bytes: int) -> None:
        reader.release(size_bytes)
        self._copier.copied_bytes[self._topic_partition.topic] += size_bytes
        self._copier.on_progress()
        self._has_worked = True

    def _report(self) -> None:
        """Send the mirror partition's leader the current lag, and the offsets up to which that leader may
        delete and compact records.
        """
        now_s, stored = self._clock.monotonic(), self._destination.state.point_of(self._mirror)
        is_due = stored is not self._reported_point or now_s >= self._reported_s + REPORT_S
        if self._is_reporting or not is_due:
            return
        point = point_of_partition(stored, self._mirror, self._topic_partition.partition)
        pending = self._destination.state.pending_of(self._mirror) if stored is None else None
        limit = point or point_of_partition(pending, self._mirror, self._topic_partition.partition)
        self._is_reporting, self._reported_s, self._reported_point = True, now_s, stored
        if stored is not None and (stored.is_from_mirror or point is None):
            stored = None  # The lag is unknown.
        self._appender.set_limits(
            log_start_offset=self._checkpoint.intact_from if point is None else point.log_start_offset,
            compaction_limit=0 if limit is None else limit.stable_offset,
            lag_ms=None if stored is None else max(0, self._clock.now_ms() - stored.asked_ms),
            on_stored=self._on_reported,
        )

    def _on_reported(self) -> None:
        self._is_reporting = False

    async def _commit_progress(self) -> None:
        has_moved = self._appender.stored.end_offset != self._committed_offset
        if self._has_worked and self._checkpoint.error:
            _logger.info("copying of %s has resumed after an error", self._topic_partition)
            await self._commit(checkpoints.with_error(self._checkpoint, ""))
        elif has_moved and self._clock.monotonic() >= self._committed_s + COMMIT_S:
            await self._commit(self._checkpoint)

    async def _commit(self, checkpoint: MirrorCheckpoint) -> None:
        offset = self._appender.stored.end_offset
        await self._copier.commit(CommittedOffset(offset, checkpoints.encode(checkpoint)))
        self._checkpoint, self._has_committed = checkpoint, True
        self._committed_offset, self._committed_s = offset, self._clock.monotonic()

    async def _source_now(self) -> CopyStart:
        leader_epoch, compacted_end = await self._source.compacted_end(self._partition)
        return CopyStart(time_ms=self._clock.now_ms(), leader_epoch=leader_epoch, compacted_end=compacted_end)

    def _setting(self, name: str) -> str:
        mirror = self._destination.mirrors.get(self._mirror.name, self._mirror)
        return next(each.value for each in mirror.settings if each.name == name)
