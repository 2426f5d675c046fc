"""One replica's view of its partition's tier: what the pointer means for its log and for its readers."""

from __future__ import annotations

import logging

from streamkeep_broker.log.compaction.extent import Extent
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.read import LogSlice, segment_number
from streamkeep_broker.log.segment.files import MAX_OFFSET
from streamkeep_broker.tier.downloads import NotReadyError, Wake
from streamkeep_broker.tier.jobs import Deletion
from streamkeep_broker.tier.leading import Leading
from streamkeep_broker.tier.lookups import Lookups
from streamkeep_broker.tier.remote_log import SCATTERED_BYTES, RemoteLog
from streamkeep_broker.tier.replica import Replica
from streamkeep_broker.tier.state import (
    ONLY_ON_DISK,
    SETTLED,
    UNSETTLED,
    TierState,
    follows_log_start,
    tier_state,
)
from streamkeep_common.errors import LeaderNotAvailableError, NotLeaderError
from streamkeep_common.image import ClusterImage
from streamkeep_common.inventory import TierNote
from streamkeep_common.records.markers import AbortedRanges
from streamkeep_common.tier.leases import backup_in_progress, is_leased
from streamkeep_common.tier.recovery import HELD
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import TierEntry

RECHECK_S = 15.0
"""How often an object that a reader could not read is tried again, to see whether it was put back."""
MAX_DAMAGES = 16

_UNLESS_UNTIERED = " or, if the topic was never tiered, set tier=off"

_logger = logging.getLogger(__name__)


class PartitionTier:
    """The tier of a replica whose topic has `tier=on` or a pointer, or whose log has a note of one."""

    def __init__(self, replica: Replica, remote: RemoteLog, logs: LogManager, *, on_wanted: Wake) -> None:
        self.replica = replica
        self.log = replica.log
        self.remote = remote
        self.state = TierState.LOCAL
        self.lookups = Lookups(replica, remote, is_settled=lambda: self.state in SETTLED)
        self.note: TierNote | None = None
        """What the log's directory records about the bucket."""
        self.reported_gap = range(0)
        """The latest gap for which this replica has reported itself as damaged."""
        self.is_leased = False
        self.is_closed = False
        """Whether the topic is being deleted, which waits until this partition has been uploaded."""
        self.partition_count = 0
        """That of the topic. Manifests record it, since the bucket shows no sign of an empty partition."""
        self.wake_manager = on_wanted
        self.damages: dict[str, int] = {}
        """The errors that readers and checks have met, oldest first, each with an offset that gave it."""
        self.noted_damages: dict[str, int] = {}
        """Those that the log's directory records."""
        self._recheck_at_s = 0.0
        self._logs = logs
        self._leading: Leading | None = None

    @property
    def pointer(self) -> TierRecord:
        return self.remote.pointer

    @property
    def next_parent(self) -> TierRecord:
        """The pointer whose manifest the next one names as its parent. No sweep may go by a later one.

        A fresh upload's objects have the generation at which it began, and the manifests beside it do not
        list them. A sweep that went by one of those would delete the objects, so the history omits them.
        """
        leading = self.leading()
        if leading is not None and leading.fresh.may_be_committed(self.pointer):
            return leading.fresh.parent
        return self.pointer

    @property
    def must_mend(self) -> bool:
        """Whether this replica leads, and has to check or replace the pointer's objects before it uploads."""
        leading = self.leading()
        is_outdated = self.state in UNSETTLED or self.state is TierState.MOVING
        return leading is not None and (is_outdated or leading.is_repairing)

    @property
    def read_problem(self) -> str:
        """The latest error of a reader or of a check that has not been resolved, or ""."""
        if self.damages:
            return next(reversed(self.damages))
        return "" if self._leading is None else self._leading.objects.missing.problem

    def is_suspect(self, entry: TierEntry) -> bool:
        """Return whether a reader or a check has found this object missing or damaged."""
        return any(entry.base_offset <= each < entry.end_offset for each in self.damages.values())

    def has_copy(self, offset: int) -> bool:
        """Return whether readers can get this offset from the bucket."""
        pointer = self.pointer
        return self.serves and self.state in SETTLED and pointer.start_offset <= offset < pointer.end_offset

    @property
    def uploaded_end(self) -> int:
        """The offset below which readers need no disk, or 0."""
        return self.pointer.end_offset if self.serves and self.state is TierState.ACTIVE else 0

    @property
    def uploaded_record_bytes(self) -> float:
        """The mean size of the records that readers can get from the bucket, or 0."""
        count = self.uploaded_end - self.pointer.start_offset
        return self.pointer.size_bytes / count if count > 0 else 0.0

    @property
    def waits_on_disks(self) -> bool:
        """Whether this replica leads, and records that wait for known readers have not been uploaded."""
        leading = self.leading()
        return leading is not None and leading.retention.waiting_end > self.pointer.end_offset

    @property
    def recovery_problem(self) -> str:
        """Why writers, and readers of the bucket's records, must wait, or "" if they need not."""
        if self.state not in UNSETTLED:
            return ""
        if self.state is TierState.UNDECIDED:
            return HELD
        if self.state is TierState.NO_BUCKET:
            url, otherwise = ("URL", _UNLESS_UNTIERED) if self.note is None else (self.note.url, "")
            adopt = f"adopt that with `streamctl tier enable {url}`"
            return f"the recovered metadata lacks its bucket: {adopt}{otherwise}"
        problem = "" if self._leading is None else self._leading.upload.problem
        return f"its leader has yet to compare its log with the bucket{problem and ': '}{problem}"

    def check_may_write(self) -> None:
        """Raise a retriable error if the bucket may yet replace the end of the log, or must get all of it.

        Once a closed topic is gone, its clients get the error of any other deleted one.
        """
        if self.is_closed:
            raise LeaderNotAvailableError(
                f"{self.log.name} cannot be changed: its topic is being deleted",
                advice="That ends when its records are in the bucket; see `streamctl tier status`.",
            )
        if self.state in UNSETTLED:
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
        return not self.log.settings.compacts and self.state not in ONLY_ON_DISK

    @property
    def on_all_disks_from(self) -> int:
        """The offset from which every replica has the log, as far as a leader knows.

        Replicas roll at different offsets, and a forced recovery may have set the released offset back.
        """
        leadership = self.replica.leadership
        followers_start = 0 if leadership is None else leadership.latest_follower_start
        return max(self.log.log_start_offset, self.pointer.released_offset, followers_start)

    @property
    def gap(self) -> range:
        """The offsets of the partition that are neither in the bucket nor in this log."""
        if not self.serves or self.state not in SETTLED or follows_log_start(self.pointer):
            return range(0)
        return range(self.pointer.end_offset, self.log.log_start_offset)

    def would_leave_gap(self, local_start: int) -> bool:
        """Return whether a replica that starts there lacks records of this log that are not uploaded."""
        covered = max(self.pointer.end_offset, self.log.log_start_offset)
        return self.serves and self.state in SETTLED and local_start > covered

    def leading(self) -> Leading | None:
        """Return the leader's state, or None if the replica does not lead."""
        known, replica = self._leading, self.replica
        if known is not None and not (replica.leads and known.leader_epoch == replica.leader_epoch):
            self._leading = None
            known.deletions.fail_all(self.log.name)
        if self._leading is None and replica.leads:
            self._leading = Leading(replica.leader_epoch)
        return self._leading

    # --- following the metadata ---

    def apply(self, image: ClusterImage, now_ms: int) -> None:
        """Take the partition's pointer, the backup leases and its topic's closing from the metadata."""
        log, start_offset = self.log, self.log.start_offset
        topic = image.topics[log.topic_id]
        pointer = topic.tiers.get(log.partition)
        is_new = pointer is not None and pointer is not self.pointer
        if pointer is not None or self.pointer.topic_id:  # a recovery may have dropped it
            self.remote.pointer = pointer or TierRecord()
        self.state = tier_state(image, topic, log.partition, was_tiered=self.is_on or self.note is not None)
        self.is_leased = is_leased(image.tier_store, now_ms)
        if topic.closed_at_ms and not self.is_closed:
            self.wake_manager()
        self.is_closed, self.partition_count = bool(topic.closed_at_ms), len(topic.partitions)
        self.limit_log()
        self._release(self.pointer.released_offset)
        self._inherit_gaps()
        self._forget_damage(range(log.start_offset))
        if is_new:  # another replica may have repaired what this one has found damaged
            self._recheck_at_s = 0.0
        if is_new or log.start_offset != start_offset:
            self.replica.start_moved()
        if (leading := self.leading()) is not None:
            leading.deletions.complete_up_to(log.start_offset)
            leading.objects.note_start(self.pointer.start_offset)

    def limit_log(self) -> None:
        """Tell the log what is in the bucket, and what its retention and compaction must leave alone."""
        log, pointer = self.log, self.pointer
        # With an empty range, clients and followers are told the log's own start.
        end_offset = MAX_OFFSET if self.state in UNSETTLED or pointer.has_exact_start else pointer.end_offset
        log.tiered = range(pointer.start_offset, end_offset) if self.serves else None
        is_backed_up = self.is_on and self.is_leased
        log.keeps_segments = is_backed_up or self.serves or (self.is_on and not log.settings.compacts)
        is_starting_over = self._leading is not None and self._leading.uploads_whole_log
        log.backed_up_offset = None
        if self.is_on:
            log.backed_up_offset = 0 if is_backed_up or is_starting_over else pointer.end_offset

    def roll_if_uploaded(self) -> None:
        """Close the active segment once some of its records are in the bucket. Only whole ones are released.

        With a local retention, followers thus roll soon after each time that their leader does.
        """
        log, pointer = self.log, self.pointer
        if not self.serves or max(log.settings.local_retention_ms, log.settings.local_retention_bytes) < 0:
            return
        if self.state is not TierState.ACTIVE or self.replica.is_truncating or self.must_mend:
            return
        if max(log.segments[-1].base_offset, pointer.start_offset) < pointer.end_offset <= log.high_watermark:
            try:
                if log.begin_segment():
                    self._logs.request_flush(log, unhurried=True)
            except OSError as error:  # the log directory reports a full or failed disk
                _logger.debug("could not start a new segment of %s, will retry: %s", log.name, error)

    def free_disk(self, end_offset: int) -> None:
        """Free a filling disk of the overdue segments below `end_offset`, even if the bucket is down.

        The uploaded ones go without being verified. The others go once the leader has moved the start.
        """
        self._release(min(end_offset, self.uploaded_end))
        if end_offset > self.uploaded_end and self.serves and (leading := self.leading()) is not None:
            leading.retention.hurry()
            self.wake_manager()

    def _release(self, end_offset: int) -> None:
        """Raise the log's own start over the segments below `end_offset`, which the bucket has."""
        log, pointer = self.log, self.pointer
        if not self.serves or end_offset <= log.log_start_offset:
            return
        # Mending may need a released segment, and closes the active one to upload it again.
        if log.is_suspended or self.replica.is_truncating or self.must_mend:
            return
        # A segment's base offset has a producer snapshot, which an empty follower needs.
        released = min(end_offset, log.high_watermark)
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
            leading.deletions.add(deletion, before_offset)
            self.wake_manager()

    def forget_deletion(self, deletion: Deletion) -> None:
        if self._leading is not None:
            self._leading.deletions.forget(deletion)

    def want_start(self, offset: int) -> None:
        """Have the leader commit a higher start as soon as no backup is being taken."""
        if (leading := self.leading()) is not None and offset > leading.retention.wanted_start:
            leading.retention.want_start(offset)
            self.wake_manager()

    # --- reading ---

    def read(self, offset: int, *, max_bytes: int, end_offset: int) -> tuple[LogSlice, AbortedRanges]:
        """Read from the bucket. Raises NotReadyError, and wakes the readers when it may succeed."""
        try:
            self._check_covered(offset)
            wake = self.replica.wake_readers
            result = self.remote.read(offset, max_bytes=max_bytes, end_offset=end_offset, wake=wake)
        except DamagedObjectError as error:
            self.note_damage(error, offset)
            raise
        if max_bytes > SCATTERED_BYTES:  # a smaller read may have checked only a section of its block
            self._forget_damage(range(offset, result[0].next_offset))
        if self._leading is not None:
            self._leading.objects.note_read_up_to(result[0].next_offset)
        return result

    def note_damage(self, error: DamagedObjectError, offset: int) -> None:
        if error.message not in self.damages and len(self.damages) < MAX_DAMAGES:
            _logger.error("%s cannot use its copy in the bucket: %s", self.log.name, error.message)
        self._forget_damage(range(offset, offset + 1))
        if error.message in self.damages or len(self.damages) < MAX_DAMAGES:
            self.damages[error.message] = offset

    def repaired(self, leading: Leading) -> None:
        """Forget what was known about the objects of the pointer that a repair has replaced."""
        self.damages.clear()
        leading.objects_replaced()

    def recheck_damage(self, now_s: float) -> None:
        """Read again where readers have failed, so that a repair shows without waiting for another reader."""
        if not self.damages or now_s < self._recheck_at_s or self.state in UNSETTLED:
            return
        self._forget_damage(range(max(self.log.log_start_offset, self.pointer.end_offset), MAX_OFFSET))
        self._recheck_at_s = now_s + RECHECK_S
        for offset in list(self.damages.values()):
            try:
                self.read(offset, max_bytes=SCATTERED_BYTES + 1, end_offset=MAX_OFFSET)
            except NotReadyError:
                self._recheck_at_s = now_s
            except (DamagedObjectError, NotLeaderError):
                continue  # the problem stands

    def _forget_damage(self, offsets: range) -> None:
        if self.damages:
            self.damages = {text: at for text, at in self.damages.items() if at not in offsets}

    def _check_covered(self, offset: int) -> None:
        if offset < self.pointer.end_offset:
            return
        if not self.replica.leads:  # an out-of-range error would make the consumer reset its position
            raise NotLeaderError(f"this follower's metadata does not have offset {offset} of {self.log.name}")
        if self.state in UNSETTLED:
            raise NotReadyError
        raise DamagedObjectError(
            f"offsets {self.pointer.end_offset} to {self.log.log_start_offset - 1} of {self.log.name} are "
            "neither in the bucket nor on its leader",
            advice="Elect a replica that has them, or delete the records below them.",
        )
