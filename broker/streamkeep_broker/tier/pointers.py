"""Commits the changes to pointers that need no upload: deletions, retention, releases and final marks."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from streamkeep_broker.log.partition_log import PartitionLog, UpdateProgress
from streamkeep_broker.log.retention import FOR_EVER
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.tier.commits import Commits, change_of
from streamkeep_broker.tier.downloads import NotReadyError
from streamkeep_broker.tier.jobs import RetentionJob
from streamkeep_broker.tier.leading import Leading
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.planning import is_all_uploaded, retained_start
from streamkeep_broker.tier.state import SETTLED, TierState, follows_log_start
from streamkeep_common.errors import StreamkeepError, from_proto
from streamkeep_common.seams import Clock
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.coordinator_pb2 import AlterTiersRequest, TierChange
from streamkeep_proto.v1.tier_pb2 import TierManifest

CHANGES_PER_CALL = 200


@dataclass(kw_only=True)
class Pointers:
    """Proposes the start and the released offset of the partitions that this broker leads."""

    commits: Commits
    clock: Clock
    retention_clock: RetentionClock
    retention_check_s: float
    update_progress: UpdateProgress
    is_bucket_broken: Callable[[], bool]

    async def commit_due(self, tiers: Iterable[PartitionTier]) -> None:
        """Propose what is due. `tiers` is iterated twice."""
        if waiting := [tier.log for tier in tiers if self._needs_progress(tier)]:
            await self.update_progress(waiting)
        due = [
            (leading, change)
            for tier in tiers
            if (leading := tier.leading()) is not None and (change := self._change(tier, leading)) is not None
        ]
        for first in range(0, len(due), CHANGES_PER_CALL):
            some = due[first : first + CHANGES_PER_CALL]
            try:
                response = await self.commits.send(AlterTiersRequest(changes=[change for _, change in some]))
            except StreamkeepError as error:
                for leading, _ in due[first:]:
                    leading.retention.report(str(error))
                return
            for (leading, _), outcome in zip(some, response.outcomes, strict=True):
                leading.retention.report(str(from_proto(outcome)) if outcome.code else "")

    def _needs_progress(self, tier: PartitionTier) -> bool:
        """Return whether retention is due, and depends on where the partition's known readers are."""
        log, leading = tier.log, tier.leading()
        if leading is None or not (tier.serves and tier.state in SETTLED and _waits_for_readers(log)):
            return False
        job = leading.retention
        if (
            job.wanted_start > max(tier.pointer.start_offset, log.awaited_from)
            and not log.progress.is_fresh()
        ):
            job.reconsider()  # A reader may have appeared while this start was waiting to be committed.
        if not job.is_due(self.clock.monotonic()):
            return False
        now_ms = self.retention_clock.expiry_time_ms(log.settings.retention_ms)
        try:
            manifest = self._manifest(tier)
            return retained_start(log, manifest, now_ms, waits=False) > tier.pointer.start_offset
        except (NotReadyError, DamagedObjectError, OSError):  # `_retain` meets and reports the same
            return False

    def _change(self, tier: PartitionTier, leading: Leading) -> TierChange | None:
        """Return the change that the pointer needs, if any. A partition's first one gives it a pointer."""
        pointer = tier.pointer
        is_first = tier.state is TierState.LOCAL and tier.is_on
        if tier.log.is_suspended or not (is_first or tier.state in SETTLED):
            return None
        if tier.serves:
            try:
                self._retain(tier, leading.retention)
            except (DamagedObjectError, OSError) as error:  # deletions and releases go on without it
                leading.retention.report(str(error))
        start_offset, released = _wanted_start(tier, leading), _releasable(tier, leading)
        is_moved, is_final = (
            start_offset > pointer.start_offset or released > pointer.released_offset,
            _has_become_final(tier),
        )
        if not (is_first or is_moved or is_final):
            return None
        assert released <= pointer.end_offset, "only uploaded records are released"
        change = change_of(tier, leading)
        change.start_offset, change.released_offset = start_offset, released
        if is_final:
            change.final_offset = pointer.end_offset
        if released:
            change.released_timestamp_ms = leading.objects.verified.largest_timestamp_ms
        return change

    def _manifest(self, tier: PartitionTier) -> TierManifest:
        """Return the objects that retention goes by. Raises NotReadyError or DamagedObjectError.

        A log that is whole on disk needs none, so a broken bucket does not keep its expired records there.
        """
        try:
            return tier.remote.manifest(tier.wake_manager)
        except NotReadyError:
            start_offset = tier.pointer.start_offset
            if tier.log.log_start_offset > start_offset or not self.is_bucket_broken():
                raise
            return TierManifest(start_offset=start_offset, end_offset=start_offset)

    def _retain(self, tier: PartitionTier, job: RetentionJob) -> None:
        """Apply the total retention, once per interval."""
        log, settings, now_s = tier.log, tier.log.settings, self.clock.monotonic()
        if not log.is_mirror and job.wanted_start > max(tier.pointer.start_offset, log.needed_from):
            # A group may have been named or reset while this start was waiting to be committed.
            job.reconsider()
        if not job.is_due(now_s):
            return
        try:
            manifest = self._manifest(tier)
        except NotReadyError:
            return
        job.began(again_at_s=now_s + self.retention_check_s)
        is_limited = (settings.retention_ms, settings.retention_bytes) != (FOR_EVER, FOR_EVER)
        expires = settings.deletes and is_limited and not log.defects
        now_ms = self.retention_clock.expiry_time_ms(settings.retention_ms)
        if not log.is_mirror:  # whose link sends the start
            job.want_start(retained_start(log, manifest, now_ms) if expires else 0)
        may_wait = expires and settings.records_wait
        overdue_end = retained_start(log, manifest, now_ms, waits=False) if may_wait else 0
        job.waiting_end = overdue_end if overdue_end > job.wanted_start else 0


def _has_become_final(tier: PartitionTier) -> bool:
    """Return whether the deletion of the partition's topic has yet to learn that it need not wait for it."""
    if not tier.is_closed or tier.pointer.is_final or tier.state is not TierState.ACTIVE or tier.must_mend:
        return False
    return is_all_uploaded(tier.log, tier.pointer)


def _waits_for_readers(log: PartitionLog) -> bool:
    return log.settings.records_wait and log.settings.deletes and not (log.is_mirror or log.is_suspended)


def _wanted_start(tier: PartitionTier, leading: Leading) -> int:
    """Return the start to propose. One at or below the pointer's changes nothing."""
    if not tier.serves:  # the log decides where the partition starts, and the pointer follows
        return tier.log.log_start_offset
    if tier.is_leased:  # nothing is deleted during a backup
        return 0
    deleted_on_disk = tier.log.log_start_offset if follows_log_start(tier.pointer) else 0
    return max(deleted_on_disk, leading.retention.wanted_start, leading.deletions.wanted_start)


def _releasable(tier: PartitionTier, leading: Leading) -> int:
    """Return the released offset to propose, or 0 if the disks must keep what they have."""
    if not tier.serves:
        return 0
    if leading.is_repairing or tier.state is not TierState.ACTIVE:  # mending may need the segments
        return 0
    verified_end = leading.objects.verified.end_offset
    return verified_end if verified_end <= tier.pointer.end_offset else 0  # a cut may have lowered the end
