"""One replica's view of its partition's tier: what the pointer means for its log and for its readers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple, Protocol

from streamkeep_broker.log.compaction.extent import Extent
from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_broker.log.lookup import FoundOffset
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.read import LogSlice, segment_number
from streamkeep_broker.log.segment.files import MAX_OFFSET
from streamkeep_broker.tier.blocks import may_be_later
from streamkeep_broker.tier.downloads import NotReadyError, Wake
from streamkeep_broker.tier.remote_log import RemoteLog, epoch_end
from streamkeep_common.errors import (
    LeaderNotAvailableError,
    NotLeaderError,
    OffsetNotAvailableError,
    OffsetOutOfRangeError,
    StreamkeepError,
)
from streamkeep_common.image import ClusterImage
from streamkeep_common.inventory import TierNote
from streamkeep_common.records.frame import FrameHeader, unpack_header
from streamkeep_common.records.markers import AbortedRanges
from streamkeep_common.tier.leases import backup_in_progress, is_leased
from streamkeep_common.tier.recovery import HELD, is_held, may_have_lost_pointers
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import RepairedUploads

RECHECK_S = 15.0
"""How often an object that a reader could not read is tried again, to see whether it was put back."""
MAX_DAMAGES = 16

_UNLESS_UNTIERED = " or, if the topic was never tiered, set tier=off"


class Leadership(Protocol):
    """What a leader knows of its followers' logs."""

    @property
    def latest_follower_start(self) -> int: ...

    @property
    def expects_followers(self) -> bool: ...


class Replica(Protocol):
    """The parts of a `Partition` that tiered storage uses."""

    log: PartitionLog
    leader_epoch: int
    is_truncating: bool

    @property
    def leads(self) -> bool: ...

    @property
    def leadership(self) -> Leadership | None: ...

    def start_moved(self) -> None:
        """Tell the followers and readers that the partition's start has moved."""
        ...

    def wake_readers(self) -> None: ...


class Deletion(Protocol):
    """A DeleteRecords operation that waits for the pointer's start to be committed."""

    def done(self, error: StreamkeepError | None) -> None: ...


class Repair(NamedTuple):
    """A repair that an operator has asked for. The uploader fills in its `outcome`."""

    repair_id: bytes
    may_lose: list[range]
    is_deep: bool
    is_dry: bool
    outcome: RepairedUploads


@dataclass(slots=True)
class Leading:
    """What a leader wants of its tier, and how that is going. It lasts for one leader epoch."""

    leader_epoch: int
    wanted_start: int = 0
    """The start that retention or a mirror's link asks for."""
    deletions: dict[Deletion, int] = field(default_factory=dict)
    upload_target: int = 0
    """The offset up to which UploadNow has asked for the log."""
    waiting: tuple[int, float] | None = None
    """The active segment's base offset, and since when it has had records."""
    stale_since_s: float | None = None
    """Since when the manifest has listed objects that the pointer no longer covers."""
    due_since_s: float | None = None
    retry_at_s: float = 0.0
    failures: int = 0
    retention_at_s: float = 0.0
    sweep_at_s: float | None = None
    is_starting_over: bool = False
    repair: Repair | None = None
    releasable: tuple[int, int] = (0, 0)
    """The offset below which the disks need not keep the log, and the greatest timestamp below it."""
    release_at_s: float = 0.0
    audited_at_s: float | None = None
    missing: tuple[str, range] = ("", range(0))
    """The first missing object that a check has found, and its offsets."""
    problem: str = ""
    retention_problem: str = ""
    sweep_problem: str = ""

    @property
    def is_repairing(self) -> bool:
        return self.repair is not None and not self.repair.outcome.is_done


class PartitionTier:
    """The tier of a replica whose topic has `tier=on` or a pointer, or whose log has a note of one."""

    def __init__(self, replica: Replica, remote: RemoteLog, logs: LogManager, *, on_wanted: Wake) -> None:
        self.replica = replica
        self.log = replica.log
        self.remote = remote
        self.has_pointer = False
        self.is_settled = True
        """False after a forced recovery, until the leader has looked for a newer manifest."""
        self.is_held = False
        """Whether the operator has yet to say what a recovered cluster may do with its bucket."""
        self.is_moving = False
        """Whether the pointer names a folder that the cluster has left."""
        self.note: TierNote | None = None
        """What the log's directory records about the bucket."""
        self.is_leased = False
        self.wake_manager = on_wanted
        self._damages: dict[str, int] = {}
        """The errors that readers have met, oldest first, each with an offset that gave it."""
        self._recheck_at_s = 0.0
        self._has_bucket = False
        self._records_end: dict[tuple[int, int], int] = {}
        self._logs = logs
        self._leading: Leading | None = None

    @property
    def pointer(self) -> TierRecord:
        return self.remote.pointer

    @property
    def must_mend(self) -> bool:
        """Whether this replica leads, and has to check or replace the pointer's objects before it uploads."""
        leading = self.leading()
        return leading is not None and (not self.is_settled or self.is_moving or leading.is_repairing)

    @property
    def read_problem(self) -> str:
        """The latest error of a reader or of a check that has not been resolved, or ""."""
        return next(reversed(self._damages), "" if self._leading is None else self._leading.missing[0])

    @property
    def suspects(self) -> list[int]:
        """The offsets at which readers have met a missing or damaged object."""
        return list(self._damages.values())

    @property
    def recovery_problem(self) -> str:
        """Why writers, and readers of the bucket's records, must wait, or "" if they need not."""
        if self.is_settled:
            return ""
        if self.is_held:
            return HELD
        if not self._has_bucket:
            url, otherwise = ("URL", _UNLESS_UNTIERED) if self.note is None else (self.note.url, "")
            adopt = f"adopt that with `streamctl tier enable {url}`"
            return f"the recovered metadata lacks its bucket: {adopt}{otherwise}"
        problem = "" if self._leading is None else self._leading.problem
        return f"its leader has yet to compare its log with the bucket{problem and ': '}{problem}"

    def check_may_write(self) -> None:
        """Raise a retriable error if the bucket may yet replace the end of the log."""
        if not self.is_settled:
            raise LeaderNotAvailableError(
                f"{self.log.name} cannot be changed: {self.recovery_problem}",
                advice="See `streamctl tier status`.",
            )

    @property
    def is_on(self) -> bool:
        return self.log.settings.tier == "on"

    @property
    def serves(self) -> bool:
        """Whether the pointer decides where the partition starts. For a compacted topic it never does."""
        return not self.log.settings.compacts and (self.has_pointer or not self.is_settled)

    @property
    def on_all_disks_from(self) -> int:
        """The offset from which every replica has the log, as far as a leader knows.

        Replicas roll at different offsets, and a forced recovery may have set the released offset back.
        """
        leadership = self.replica.leadership
        followers_start = 0 if leadership is None else leadership.latest_follower_start
        return max(self.log.log_start_offset, self.pointer.released_offset, followers_start)

    def would_leave_gap(self, local_start: int) -> bool:
        """Return whether a replica that starts there lacks records of this log that are not uploaded."""
        covered = max(self.pointer.end_offset, self.log.log_start_offset)
        return self.serves and self.is_settled and local_start > covered

    def leading(self) -> Leading | None:
        """Return the leader's state, or None if the replica does not lead."""
        known, replica = self._leading, self.replica
        if known is not None and not (replica.leads and known.leader_epoch == replica.leader_epoch):
            self._leading = None
            for deletion in known.deletions:
                deletion.done(NotLeaderError(f"the leader of {self.log.name} changed during the deletion"))
        if self._leading is None and replica.leads:
            self._leading = Leading(replica.leader_epoch)
        return self._leading

    # --- following the metadata ---

    def apply(self, image: ClusterImage, now_ms: int) -> None:
        """Take the partition's pointer and the backup leases from the metadata."""
        log, start_offset = self.log, self.log.start_offset
        pointer = image.topics[log.topic_id].tiers.get(log.partition)
        is_new = pointer is not None and pointer is not self.pointer
        if pointer is not None or self.has_pointer:
            self.remote.pointer = pointer or TierRecord()
        self.has_pointer = pointer is not None
        self.is_settled = self._is_settled(image, pointer)
        store = image.tier_store
        self._has_bucket, self.is_held = store is not None, is_held(store)
        self.is_moving = (
            store is not None and bool(self.pointer.manifest) and self.pointer.folder != store.folder
        )
        self.is_leased = is_leased(image.tier_store, now_ms)
        self.limit_log()
        self._release()
        self._inherit_gaps()
        self._forget_damage(range(log.start_offset))
        if is_new or log.start_offset != start_offset:
            self.replica.start_moved()
        if (leading := self.leading()) is not None:
            for deletion, offset in list(leading.deletions.items()):
                if offset <= log.start_offset:
                    del leading.deletions[deletion]
                    deletion.done(None)
            if leading.missing[1] and leading.missing[1].stop <= self.pointer.start_offset:
                leading.missing = "", range(0)

    def _is_settled(self, image: ClusterImage, pointer: TierRecord | None) -> bool:
        if pointer is not None:
            return pointer.cluster_epoch >= image.cluster_epoch
        was_tiered = self.is_on or self.note is not None
        return not (was_tiered and may_have_lost_pointers(image, image.topics[self.log.topic_id]))

    def limit_log(self) -> None:
        """Tell the log what is in the bucket, and what its retention and compaction must leave alone."""
        log, pointer = self.log, self.pointer
        end_offset = pointer.end_offset if self.is_settled else MAX_OFFSET
        log.tiered = range(pointer.start_offset, end_offset) if self.serves else None
        is_backed_up = self.is_on and self.is_leased
        log.keeps_segments = is_backed_up or self.serves or (self.is_on and not log.settings.compacts)
        is_starting_over = self._leading is not None and self._leading.is_starting_over
        log.backed_up_offset = None
        if self.is_on:
            log.backed_up_offset = 0 if is_backed_up or is_starting_over else pointer.end_offset

    def _release(self) -> None:
        """Raise the log's own start over the segments that the pointer has released."""
        log, pointer = self.log, self.pointer
        if not self.serves or pointer.released_offset <= log.log_start_offset:
            return
        # Mending may need a released segment, and closes the active one to upload it again.
        if log.is_suspended or self.replica.is_truncating or self.must_mend:
            return
        # A segment's base offset has a producer snapshot, which an empty follower needs.
        released = min(pointer.released_offset, log.high_watermark)
        segment = log.segments[segment_number(log.segments, released)]
        start_offset = max(segment.base_offset, pointer.start_offset)
        assert start_offset <= pointer.end_offset, "a local segment goes only below the pointer"
        log.adopt_log_start(start_offset)
        self._logs.store_log_start(log)

    def _inherit_gaps(self) -> None:
        """Tell a log that began empty at its local start that offsets in the bucket may lack records."""
        log = self.log
        if not self.serves:
            return
        compacted_end = min(self.pointer.compacted_end, log.log_start_offset)
        if compacted_end > log.compacted.compacted_end:
            log.compacted = log.compacted.merged(Extent(0, 0, compacted_end))
        markers_end = min(self.pointer.markers_end, log.log_start_offset)
        log.transactions.markers_end = max(log.transactions.markers_end, markers_end)

    # --- deleting ---

    def check_may_delete(self) -> None:
        self.check_may_write()
        if self.is_leased and (self.is_on or self.serves):
            raise backup_in_progress(self.log.name)

    def delete_records(self, before_offset: int, deletion: Deletion) -> None:
        """Have the leader commit a higher start, and complete `deletion` once it is in the metadata."""
        leading = self.leading()
        assert leading is not None and self.serves
        if before_offset <= self.log.start_offset:
            deletion.done(None)
        else:
            leading.deletions[deletion] = before_offset
            self.wake_manager()

    def forget_deletion(self, deletion: Deletion) -> None:
        if self._leading is not None:
            self._leading.deletions.pop(deletion, None)

    def want_start(self, offset: int) -> None:
        """Have the leader commit a higher start as soon as no backup is being taken."""
        if (leading := self.leading()) is not None and offset > leading.wanted_start:
            leading.wanted_start = offset
            self.wake_manager()

    # --- reading ---

    def read(self, offset: int, *, max_bytes: int, end_offset: int) -> tuple[LogSlice, AbortedRanges]:
        """Read below the log's own start. Raises NotReadyError, and wakes the readers when it may succeed."""
        try:
            self._check_covered(offset)
            wake = self.replica.wake_readers
            result = self.remote.read(offset, max_bytes=max_bytes, end_offset=end_offset, wake=wake)
        except DamagedObjectError as error:
            self.note_damage(error, offset)
            raise
        self._forget_damage(range(offset, result[0].next_offset))
        if self._leading is not None and result[0].next_offset == self._leading.missing[1].stop:
            self._leading.missing = "", range(0)
        return result

    def note_damage(self, error: DamagedObjectError, offset: int) -> None:
        self._forget_damage(range(offset, offset + 1))
        if error.message in self._damages or len(self._damages) < MAX_DAMAGES:
            self._damages[error.message] = offset

    def repaired(self, leading: Leading) -> None:
        """Forget what was known about the objects of the pointer that a repair has replaced."""
        self._damages.clear()
        leading.missing, leading.releasable, leading.release_at_s = ("", range(0)), (0, 0), 0.0
        leading.retention_problem, leading.retention_at_s = "", 0.0

    def recheck_damage(self, now_s: float) -> None:
        """Read again where readers have failed, so that a repair shows without waiting for another reader."""
        if not self._damages or now_s < self._recheck_at_s:
            return
        self._forget_damage(range(max(self.log.log_start_offset, self.pointer.end_offset), MAX_OFFSET))
        self._recheck_at_s = now_s + RECHECK_S
        for offset in list(self._damages.values()):
            try:
                self.read(offset, max_bytes=1, end_offset=MAX_OFFSET)
            except NotReadyError:
                self._recheck_at_s = now_s
            except (DamagedObjectError, NotLeaderError):
                continue  # the problem stands

    def _forget_damage(self, offsets: range) -> None:
        if self._damages:
            self._damages = {text: at for text, at in self._damages.items() if at not in offsets}

    def _check_covered(self, offset: int) -> None:
        if offset < self.pointer.end_offset:
            return
        if not self.replica.leads:  # an out-of-range error would make the consumer reset its position
            raise NotLeaderError(f"this follower's metadata does not have offset {offset} of {self.log.name}")
        if not self.is_settled:
            raise NotReadyError
        raise DamagedObjectError(
            f"offsets {self.pointer.end_offset} to {self.log.log_start_offset - 1} of {self.log.name} are "
            "neither in the bucket nor on its leader",
            advice="Elect a replica that has them, or delete the records below them.",
        )

    def known_epoch_end(self, leader_epoch: int) -> EpochEnd:
        """Like `epoch_end`, but raise NotReadyError instead of waiting."""
        return self._epoch_end(leader_epoch, self.replica.wake_readers)

    async def epoch_end(self, leader_epoch: int) -> EpochEnd:
        """Like `PartitionLog.epoch_end`, for the whole partition."""
        local = self.log.epoch_end(leader_epoch)
        if local.epoch or not self._only_uploaded():
            return local
        return await self.remote.wait_for(partial(self._epoch_end, leader_epoch))

    def _epoch_end(self, leader_epoch: int, wake: Wake) -> EpochEnd:
        """A consumer that has read all uploaded records asks about their last epoch, and needs no bucket."""
        local, last_epoch = self.log.epoch_end(leader_epoch), self.pointer.last_epoch
        if local.epoch:
            return local
        if self.is_settled and 0 < last_epoch <= leader_epoch:
            return EpochEnd(last_epoch, local.end_offset)
        return epoch_end(self.remote.manifest(wake), self.log, leader_epoch)

    async def end_of_records(self, end_offset: int) -> int:
        """Return the end of the last uploaded batch below `end_offset` that has records, or the start.

        The answer is kept, because monitors ask an idle partition again and again.
        """
        question = self.replica.leader_epoch, end_offset
        if question not in self._records_end:
            while end_offset > self._only_uploaded().start:
                read = partial(self._header_before, end_offset)
                if (header := await self.remote.wait_for(read)) is None or header.record_count:
                    break
                end_offset = header.base_offset
                await asyncio.sleep(0)
            self._records_end = {question: end_offset}
        return self._records_end[question]

    def _header_before(self, offset: int, wake: Wake) -> FrameHeader | None:
        if offset <= self.pointer.start_offset:  # it was deleted during the wait
            return None
        piece, _ = self.remote.read(offset - 1, max_bytes=1, end_offset=MAX_OFFSET, wake=wake)
        return unpack_header(piece.data)

    async def find_timestamp(self, timestamp_ms: int, *, committed: bool) -> FoundOffset | None:
        """Like `PartitionLog.find_timestamp`, for the whole partition."""
        while True:
            offsets = self._only_uploaded()
            is_later = not offsets or self._is_later_than(offsets, timestamp_ms)
            found = None if is_later else await self.remote.find_timestamp(timestamp_ms, offsets)
            search = partial(self.log.find_timestamp, timestamp_ms, committed=committed)
            found = found or await self._search_disk(search, offsets)
            if offsets == self._only_uploaded():
                return found

    def _is_later_than(self, offsets: range, timestamp_ms: int) -> bool:
        """Return whether the pointer shows that all records at these offsets are older."""
        pointer = self.pointer
        is_known = pointer.HasField("released_timestamp_ms") and offsets.stop <= pointer.released_offset
        return is_known and timestamp_ms > pointer.released_timestamp_ms

    async def find_max_timestamp(self, *, committed: bool) -> FoundOffset | None:
        """Like `PartitionLog.find_max_timestamp`, for the whole partition."""
        while True:
            offsets = self._only_uploaded()
            best = await self.remote.find_max_timestamp(offsets) if offsets else None
            local = await self._search_disk(
                partial(self.log.find_max_timestamp, committed=committed), offsets
            )
            if offsets == self._only_uploaded():
                return local if local and may_be_later(local.timestamp_ms, local.offset, best) else best

    async def _search_disk(
        self, search: Callable[[], Awaitable[FoundOffset | None]], offsets: range
    ) -> FoundOffset | None:
        try:
            return await search()
        except OffsetOutOfRangeError:
            if offsets == self._only_uploaded():
                raise
            return None  # a segment was released, and the caller searches again

    def _only_uploaded(self) -> range:
        """Return the readable offsets that are not on disk."""
        offsets = range(self.log.start_offset, self.log.log_start_offset)
        if offsets and offsets.stop > self.pointer.end_offset:
            raise OffsetNotAvailableError(f"the manifest of {self.log.name} does not reach its leader's log")
        return offsets
