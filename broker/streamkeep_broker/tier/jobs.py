"""What a leader remembers about each of its jobs in the tier: when it is due, and how it is going.

`leading.py` has the table of the jobs. Other modules read these fields, but change them only through the
methods. Times are in seconds of the monotonic clock. This module performs no I/O.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random
from typing import NamedTuple, Protocol

from streamkeep_broker.tier.uploading import Upload
from streamkeep_common.errors import NotLeaderError, StreamkeepError
from streamkeep_common.retry import RetryPolicy
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import RepairedUploads

FRESH_FAILURES_TOLERATED = 6
"""How many attempts at a fresh upload may write nothing, in a row, before that is reported."""
RELEASE_FAILURES_TOLERATED = 10
"""How many attempts in a row to verify objects the bucket may fail before that is reported."""
RELEASE_RETRY_S = 1.0


@dataclass(slots=True)
class Job:
    """Work that may have to wait for a time, and that tells the operator what keeps it from succeeding."""

    due_at_s: float = 0.0
    problem: str = ""

    def is_due(self, now_s: float) -> bool:
        """Return whether the job's wait is over. That does not mean that it has anything to do."""
        return now_s >= self.due_at_s

    def hurry(self) -> None:
        """End the wait."""
        self.due_at_s = 0.0

    def restart(self) -> None:
        """End the wait and withdraw the problem, because the next attempt faces a different task."""
        self.due_at_s, self.problem = 0.0, ""

    def report(self, problem: str) -> None:
        """Replace the problem, or withdraw it with "", without changing when the job is due."""
        self.problem = problem


@dataclass(slots=True)
class RetriedJob(Job):
    """A job that makes many requests to the bucket, and counts the attempts that have achieved nothing."""

    failures: int = 0

    def progressed(self) -> None:
        """Note that an attempt has got further, even if it fails later. A slow bucket is not an outage."""
        self.failures = 0

    def succeeded(self) -> None:
        self.failures, self.problem = 0, ""

    def _back_off(self, policy: RetryPolicy, now_s: float, rng: Random) -> None:
        self.due_at_s = now_s + policy.wait_s(self.failures, rng)
        self.failures += 1


@dataclass(slots=True)
class UploadJob(RetriedJob):
    """Gives the pointer its next manifest: with new records, without deleted ones, or after a repair."""

    target_offset: int = 0
    """The offset up to which the log is wanted in the bucket without waiting for `tier_upload_ms`."""
    overdue_since_s: float | None = None
    """Since when something has been waiting to be uploaded. The partition that has waited longest is next."""
    stale_since_s: float | None = None
    """Since when the manifest has listed objects that the pointer no longer covers."""
    is_starting_over: bool = False
    """Whether the attempt that is running uploads the whole log. Compaction waits for it."""
    _active_base_offset: int | None = None
    _active_since_s: float = 0.0

    def ask_for(self, end_offset: int) -> None:
        self.target_offset = max(self.target_offset, end_offset)

    def note_active_records(self, base_offset: int, now_s: float) -> float:
        """Note that the active segment has records to upload, and return for how long it has had some."""
        if base_offset != self._active_base_offset:
            self._active_base_offset, self._active_since_s = base_offset, now_s
        return now_s - self._active_since_s

    def note_no_active_records(self) -> None:
        self._active_base_offset = None

    def note_stale_manifest(self, now_s: float) -> float:
        """Note that the manifest lists deleted objects, and return for how long it has done so."""
        if self.stale_since_s is None:
            self.stale_since_s = now_s
        return now_s - self.stale_since_s

    def note_current_manifest(self) -> None:
        self.stale_since_s = None

    def note_overdue(self, now_s: float) -> None:
        if self.overdue_since_s is None:
            self.overdue_since_s = now_s

    def note_caught_up(self) -> None:
        self.overdue_since_s = None

    def begin_writing(self, upload: Upload) -> None:
        assert not self.is_starting_over, "a partition has one attempt at a time"
        self.is_starting_over = upload.starts_over

    def end_attempt(self) -> None:
        """Call this however the attempt has ended, so that compaction does not wait during an outage."""
        self.is_starting_over = False

    def failed(self, problem: str, policy: RetryPolicy, now_s: float, rng: Random) -> None:
        self._back_off(policy, now_s, rng)
        self.problem = problem


@dataclass(slots=True)
class FreshUploadJob(RetriedJob):
    """Replaces the objects of a compacted log.

    idle ──begin──► writing ──wrote──► written ──propose, end──► idle. `end` also gives up at any stage.
    """

    upload: Upload | None = None
    """The upload that is being written or is written. Compaction waits for it."""
    is_written: bool = False
    """Whether all its objects are in the bucket."""
    parent: TierRecord = field(default_factory=TierRecord)
    """The pointer at its beginning."""
    _proposed_generation: int = 0

    def may_be_committed(self, pointer: TierRecord) -> bool:
        """Return whether a later pointer may yet name the objects. A proposal can outlive its upload."""
        return self.upload is not None or pointer.generation < self._proposed_generation

    def begin(self, upload: Upload, parent: TierRecord) -> None:
        assert self.upload is None and not self.is_written, "a partition has one fresh upload at a time"
        self.upload, self.parent = upload, parent

    def wrote(self, upload: Upload) -> None:
        """Note that an upload has written all its objects, which is in vain if it was given up meanwhile."""
        self.succeeded()
        self.is_written = self.upload is upload

    def failed(self, error: Exception, policy: RetryPolicy, now_s: float, rng: Random) -> None:
        self._back_off(policy, now_s, rng)
        problem = f"compaction and erasure wait, because the log cannot be uploaded afresh: {error}"
        self.problem = problem if self.failures > FRESH_FAILURES_TOLERATED else ""

    def propose(self, generation: int) -> None:
        """Call this before the commit is sent, since its outcome may remain unknown."""
        self._proposed_generation = generation

    def end(self) -> None:
        """Forget the upload, and stop it if it is running."""
        if self.upload is not None:
            self.upload.is_abandoned = True
        self.upload, self.is_written = None, False


@dataclass(slots=True)
class ErasureJob:
    """Takes out of the bucket what compaction has removed, by having the whole log uploaded again."""

    removed_before_upload: int | None = None
    """How many records compaction had removed when this leader last uploaded the whole log, if it has."""
    is_asked: bool = False
    """Whether a backup waits for objects without the records that compaction has removed."""

    def ask(self) -> None:
        self.is_asked = True

    def succeeded(self, whole_log: Upload) -> None:
        """Note that the objects of an upload of the whole log are committed."""
        self.removed_before_upload, self.is_asked = whole_log.removed_records, False


@dataclass(frozen=True, slots=True)
class ReleaseBacklog:
    """How many records waited to be verified at the last count, and whether that was more than before."""

    records: int = 0
    counted_at_s: float = 0.0
    has_grown: bool = False


@dataclass(slots=True)
class ReleaseJob(RetriedJob):
    """Verifies objects, so that the disks may give up their records."""

    backlog: ReleaseBacklog = field(default_factory=ReleaseBacklog)

    def counted(self, backlog: ReleaseBacklog) -> None:
        self.backlog = backlog

    def failed(self, error: Exception, now_s: float) -> None:
        """Note that the bucket has not served a request. Until that is reported, an older problem stands."""
        self.due_at_s = now_s + RELEASE_RETRY_S
        self.failures += 1
        if self.failures > RELEASE_FAILURES_TOLERATED:
            self.problem = f"the disks keep what cannot be verified in the bucket: {error}"

    def found_damage(self, error: Exception, *, again_at_s: float) -> None:
        """Note an error that is reported at once, because another attempt is unlikely to end it."""
        self.due_at_s, self.problem = again_at_s, str(error)


@dataclass(slots=True)
class RetentionJob(Job):
    """Raises the partition's start. Its problem is also that of any other change that needs no upload."""

    wanted_start: int = 0
    """The start that retention or a mirror's link asks for."""
    waiting_end: int = 0
    """The records below this offset only wait for known readers. They leave the disks, so as to fill none."""

    def began(self, *, again_at_s: float) -> None:
        self.due_at_s, self.problem = again_at_s, ""

    def want_start(self, offset: int) -> None:
        """Replace the wanted start. It may fall, since nothing is deleted until it is committed."""
        self.wanted_start = offset

    def reconsider(self) -> None:
        """Withdraw the wanted start, and have it worked out again at once."""
        self.wanted_start = 0
        self.hurry()


class Deletion(Protocol):
    """A DeleteRecords operation that waits for the pointer's start to be committed."""

    def done(self, error: StreamkeepError | None) -> None: ...


@dataclass(slots=True)
class DeletionJob:
    """Answers DeleteRecords operations once the partition starts where they ask."""

    _waiting: dict[Deletion, int] = field(default_factory=dict)

    @property
    def wanted_start(self) -> int:
        return max(self._waiting.values(), default=0)

    def add(self, deletion: Deletion, before_offset: int) -> None:
        self._waiting[deletion] = before_offset

    def forget(self, deletion: Deletion) -> None:
        self._waiting.pop(deletion, None)

    def complete_up_to(self, start_offset: int) -> None:
        for deletion, before_offset in list(self._waiting.items()):
            if before_offset <= start_offset:
                del self._waiting[deletion]
                deletion.done(None)

    def fail_all(self, log_name: str) -> None:
        """Send the operations to the next leader, with an error that clients retry."""
        for deletion in self._waiting:
            deletion.done(NotLeaderError(f"the leader of {log_name} changed during the deletion"))


@dataclass(slots=True)
class SweepJob(Job):
    """Deletes what no manifest has needed for the delete delay."""

    is_scheduled: bool = False

    def schedule(self, first_at_s: float) -> None:
        assert not self.is_scheduled, "scheduling it again could postpone the sweep for ever"
        self.due_at_s, self.is_scheduled = first_at_s, True

    def ended(self, problem: str, *, again_at_s: float) -> None:
        self.due_at_s, self.problem = again_at_s, problem


@dataclass(slots=True)
class AuditJob:
    """Checks that the objects exist. It keeps no due time, since its interval depends on what is missing."""

    is_scheduled: bool = False
    waiting_since_s: float = 0.0

    def is_due(self, now_s: float, *, every_s: float) -> bool:
        assert self.is_scheduled, "an audit has no turn until it has begun to wait"
        return now_s - self.waiting_since_s >= every_s

    def wait_from(self, since_s: float) -> None:
        self.waiting_since_s, self.is_scheduled = since_s, True


class Repair(NamedTuple):
    """A repair that an operator has asked for. The uploader fills in its `outcome`."""

    repair_id: bytes
    may_lose: list[range]
    is_deep: bool
    is_dry: bool
    outcome: RepairedUploads


@dataclass(slots=True)
class RepairJob:
    """Holds the operator's request for the uploader, and then its outcome for the operator, who polls."""

    latest: Repair | None = None

    @property
    def pending(self) -> Repair | None:
        """The repair that has no outcome yet, if there is one."""
        return None if self.latest is None or self.latest.outcome.is_done else self.latest

    @property
    def accepts_another(self) -> bool:
        """Whether a new request may replace the latest. A dry run changes nothing, so it may be dropped."""
        return self.pending is None or self.pending.is_dry

    def begin(self, repair: Repair) -> None:
        assert self.accepts_another, "a repair that may be changing the pointer keeps its turn"
        self.latest = repair

    def succeeded(self) -> None:
        assert self.latest is not None, "only a repair gives up records"
        self.latest.outcome.is_done = self.latest.outcome.is_repaired = True
