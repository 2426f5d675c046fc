"""Uploads the partitions that this broker leads, the most overdue first."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from random import Random

from streamkeep_broker.log.background.heavy_work import HeavyWork
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.tier import adoption, repair
from streamkeep_broker.tier.commits import Commits, change_of
from streamkeep_broker.tier.downloads import NotReadyError
from streamkeep_broker.tier.due_partitions import DuePartitions
from streamkeep_broker.tier.erasure import is_erasure_due
from streamkeep_broker.tier.fresh_uploads import FreshUploads
from streamkeep_broker.tier.jobs import Repair, UploadJob
from streamkeep_broker.tier.leading import Leading
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.plan import Plan
from streamkeep_broker.tier.planning import (
    is_manifest_stale,
    plan_again,
    plan_upload,
    upload_limit,
    with_later_objects,
)
from streamkeep_broker.tier.retries import upload_retry
from streamkeep_broker.tier.state import SETTLED, UNSETTLED, TierState
from streamkeep_broker.tier.store import Store
from streamkeep_broker.tier.uploading import Upload
from streamkeep_common.errors import StreamkeepError, UnavailableError
from streamkeep_common.image import ClusterImage
from streamkeep_common.mirroring import without_skipped
from streamkeep_common.retry import RetryPolicy
from streamkeep_common.seams import Clock
from streamkeep_common.seams.bucket import BucketError
from streamkeep_common.tier.manifests import Part
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.coordinator_pb2 import TierChange
from streamkeep_proto.v1.metadata_pb2 import BUCKET_ADOPTED, BUCKET_IGNORED, BUCKET_LOST
from streamkeep_proto.v1.tier_pb2 import OffsetSpan, RepairedUploads, TierManifest

STALE_MANIFEST_S = 30.0
"""How long a manifest may list deleted objects before it is rewritten, unless the delete delay is shorter."""
GONE_RETRY = RetryPolicy(first_wait_ms=600_000, max_wait_ms=600_000)
"""The wait before a leader looks again for records that were gone, which may mean reading every object."""

_logger = logging.getLogger(__name__)


class _GoneError(UnavailableError):
    """A partition cannot go on without giving up records, which only the operator may decide."""

    advice = "Put their objects back, or give them up with `streamctl tier repair`."


def _most_overdue_first() -> DuePartitions[Leading]:
    return DuePartitions(rank=lambda leading: leading.upload.overdue_since_s or 0.0)


@dataclass(kw_only=True)
class Uploader:
    """Finds the partitions that are due for an upload, and serves them with each task that runs `work`."""

    store: Store
    commits: Commits
    fresh_uploads: FreshUploads
    logs: LogManager
    on_thread: HeavyWork
    image: Callable[[], ClusterImage]
    clock: Clock
    rng: Random
    _due: DuePartitions[Leading] = field(default_factory=_most_overdue_first)

    def look_at(self, tier: PartitionTier, leading: Leading) -> None:
        """Roll the partition's active segment if it has waited long enough, and queue what is due."""
        job, now_s, erases = leading.upload, self.clock.monotonic(), self._erases(tier, leading)
        if tier.is_closed:
            job.ask_for(tier.log.log_end_offset)
        wants_roll, refusal = self._roll_if_due(tier, job, now_s, erases=erases)
        self.fresh_uploads.look_at(tier, leading, erases=erases)
        if tier.state in (TierState.UNDECIDED, TierState.POSTPONED):  # the bucket is left alone
            return
        if not self._has_work(tier, leading, now_s, erases=erases):
            self._note_idle(tier, job, now_s, wants_roll=wants_roll, refusal=refusal)
            return
        job.note_overdue(now_s)
        if job.is_due(now_s) and not self._due.is_busy(tier) and self._knows_starts(tier):
            self._due.add(tier, leading)

    def _has_work(self, tier: PartitionTier, leading: Leading, now_s: float, *, erases: bool) -> bool:
        """Return whether an attempt could change the pointer now."""
        return (
            tier.must_mend
            or self._is_rewrite_due(tier, leading, now_s)
            or bool(_plan(tier))
            or leading.fresh.is_written
            or (erases and not tier.is_on)
        )

    def _note_idle(
        self, tier: PartitionTier, job: UploadJob, now_s: float, *, wants_roll: bool, refusal: str
    ) -> None:
        """Tell a partition that is up to date from one whose records are due but cannot be uploaded."""
        is_held_up = tier.is_on and (wants_roll or _has_sealed(tier))
        if not self._due.is_busy(tier):  # an attempt that is running reports its own outcome
            job.report(refusal or (_obstacle(tier) if is_held_up else ""))
        if is_held_up:
            job.note_overdue(now_s)
        else:
            job.note_caught_up()

    def _erases(self, tier: PartitionTier, leading: Leading) -> bool:
        store = self.image().tier_store
        return store is not None and is_erasure_due(
            tier, leading, now_ms=self.clock.now_ms(), delete_delay_ms=store.delete_delay_ms
        )

    def _knows_starts(self, tier: PartitionTier) -> bool:
        """Return False while a partition that leaves its folder waits to hear where its followers start."""
        is_leaving = tier.state is TierState.MOVING or (
            tier.state in UNSETTLED and self._choice() != BUCKET_ADOPTED
        )
        leadership = tier.replica.leadership
        return not (is_leaving and tier.serves and leadership is not None and leadership.expects_followers)

    def _roll_if_due(
        self, tier: PartitionTier, job: UploadJob, now_s: float, *, erases: bool
    ) -> tuple[bool, str]:
        """Return whether the active segment was due to be sealed, and why that failed if it did."""
        if not tier.is_on or not _is_roll_due(tier, job, now_s, erases=erases):
            return False, ""
        try:
            tier.log.begin_segment()
            self.logs.request_flush(tier.log, unhurried=True)
        except OSError as error:  # it is tried again, and uploading the sealed segments may make room
            return True, f"the leader's disk cannot start a new segment: {error.strerror}"
        return True, ""

    def _is_rewrite_due(self, tier: PartitionTier, leading: Leading, now_s: float) -> bool:
        """Return whether the manifest has listed deleted objects for so long that it gets a new one."""
        try:
            is_stale = is_manifest_stale(tier.remote.stored(tier.wake_manager).manifest, tier.pointer)
        except NotReadyError:
            return False
        except DamagedObjectError as error:
            leading.retention.report(error.message)
            is_stale = tier.pointer.start_offset == tier.pointer.end_offset
        if not is_stale:
            leading.upload.note_current_manifest()
            return False
        stale_for_s = leading.upload.note_stale_manifest(now_s)
        store = self.image().tier_store
        delay_s = STALE_MANIFEST_S if store is None else store.delete_delay_ms / 1000
        return stale_for_s >= min(STALE_MANIFEST_S, delay_s)

    async def work(self) -> None:
        """Upload one partition at a time, until cancelled."""
        await self._due.serve(self._take_turn)

    async def _take_turn(self, tier: PartitionTier, leading: Leading) -> None:
        if tier.leading() is not leading:  # there was an election while it waited
            return
        job = leading.upload
        try:
            await self._attempt(tier, leading)
        except (BucketError, StreamkeepError, OSError) as error:
            if not job.failures and tier.leading() is leading:
                _logger.warning("could not upload %s, will retry: %s", tier.log.name, error)
            policy = GONE_RETRY if isinstance(error, _GoneError) else upload_retry(is_leased=tier.is_leased)
            job.failed(str(error), policy, self.clock.monotonic(), self.rng)
        else:
            job.succeeded()
            job.note_caught_up()  # if it has more, it queues behind the partitions that have been waiting
            tier.wake_manager()
        finally:
            job.end_attempt()
            tier.limit_log()

    async def _attempt(self, tier: PartitionTier, leading: Leading) -> None:
        """Take the first step that applies. Nothing is added to a pointer that is outdated or damaged."""
        self.commits.check_open()
        if tier.state in UNSETTLED:
            await self._settle(tier, leading)
        elif tier.state is TierState.MOVING or leading.is_repairing:
            await self._mend(tier, leading)
        elif not tier.is_on and self._erases(tier, leading):  # with tier=off, no upload replaces the objects
            await self._forget(tier, leading)
        elif leading.fresh.is_written:  # before new records, since compaction is waiting
            await self._commit_fresh(tier, leading)
        else:
            await self._upload(tier, leading)

    async def _upload(self, tier: PartitionTier, leading: Leading) -> None:
        """Continue the upload that the bucket has interrupted, or else begin the next."""
        if problem := self.store.problem:
            raise BucketError(problem)
        upload = leading.objects.take_interrupted()
        if upload is None or not (upload.is_next and upload.can_continue):
            upload = await self._next_upload(tier, leading)
        if upload is None:
            return
        if upload.starts_over:  # it replaces all the objects itself
            leading.fresh.end()
        leading.upload.begin_writing(upload)
        tier.limit_log()
        written_end = upload.manifest.end_offset
        try:
            await self._commit(tier, leading, upload)
        except BucketError:  # no commit was sent, so the upload's names can still be used
            leading.objects.keep_interrupted(upload)
            if upload.manifest.end_offset > written_end:
                leading.upload.progressed()
            raise

    async def _next_upload(self, tier: PartitionTier, leading: Leading) -> Upload | None:
        plan, pointer, covered = _plan(tier), tier.pointer, TierManifest()
        parts: Sequence[Part] = ()
        if plan is None or not plan.starts_over:
            covered = await tier.remote.wait_for(tier.remote.manifest)
            if covered.objects:
                stored = await tier.remote.wait_for(tier.remote.stored)
                parts = [each for each in stored.parts if each.end_offset <= covered.end_offset]
            plan = _plan(tier)
        if pointer is not tier.pointer or tier.leading() is not leading:
            return None
        if plan is None and leading.upload.stale_since_s is None:
            return None
        plan = plan or Plan(pointer.end_offset, ())
        return self._new_upload(tier, covered, plan, () if plan.starts_over else parts)

    def _new_upload(
        self, tier: PartitionTier, covered: TierManifest, plan: Plan, parts: Sequence[Part] = ()
    ) -> Upload:
        return Upload(tier, covered, plan, parts, store=self.store, clock=self.clock, rng=self.rng)

    async def _commit_fresh(self, tier: PartitionTier, leading: Leading) -> None:
        """Replace the pointer's objects with a fresh upload's, and keep those of the later records."""
        fresh, written, current = leading.fresh, leading.fresh.upload, TierManifest()
        assert written is not None
        if tier.pointer.end_offset > written.manifest.end_offset:
            try:
                current = await tier.remote.wait_for(tier.remote.manifest)
            except DamagedObjectError:
                fresh.end()  # the next one includes the later records, and so needs no manifest
                raise
        if written.can_continue and (whole := with_later_objects(written.manifest, current)) is not None:
            upload = self._new_upload(tier, whole, Plan(whole.end_offset, ()))
            fresh.propose(upload.generation)
            await self._commit(tier, leading, upload)
            leading.erasure.succeeded(written)
        fresh.end()

    async def _commit(self, tier: PartitionTier, leading: Leading, upload: Upload) -> None:
        covered_end = upload.manifest.end_offset
        loaded = await upload.write(self.logs.heavy_work, self.on_thread)
        committed = max(tier.log.high_watermark, covered_end)
        assert tier.leading() is not leading or upload.manifest.end_offset <= committed, (
            "only committed records are uploaded"
        )
        change = change_of(tier, leading)
        change.uploaded.CopyFrom(upload.pointer())
        change.adopts = tier.state in UNSETTLED
        tier.remote.remember(loaded)
        await self.commits.send_one(change)
        if upload.starts_over:
            leading.erasure.succeeded(upload)

    async def _settle(self, tier: PartitionTier, leading: Leading) -> None:
        """Bring a pointer that a forced recovery may have set back in line with the operator's choice."""
        log, pointer, change, choice = tier.log, tier.pointer, change_of(tier, leading), self._choice()
        topic = self.image().topics.get(log.topic_id)
        cuts = () if topic is None or topic.mirror is None else topic.mirror.cuts
        found, change.adopts = None, True
        if choice == BUCKET_ADOPTED:
            found = await adoption.newest(
                tier, self.store, [it for it in cuts if it.partition == log.partition]
            )
        elif choice == BUCKET_IGNORED and tier.serves and tier.on_all_disks_from > pointer.end_offset:
            found = await adoption.bridge(tier, self.store)
        if found is not None:
            _logger.warning("%s adopts the manifest %s after a forced recovery", log.name, found.manifest)
            change.uploaded.CopyFrom(found)
            is_behind = tier.serves and found.start_offset == found.end_offset < log.log_start_offset
            if is_behind and await adoption.were_deleted(tier, self.store):
                change.start_offset = log.log_start_offset
        elif tier.serves and (choice == BUCKET_LOST or pointer.start_offset == pointer.end_offset):
            await self._settle_from_disk(tier, leading, change)
            return
        await self.commits.send_one(change)

    async def _settle_from_disk(self, tier: PartitionTier, leading: Leading, change: TierChange) -> None:
        """Settle a partition of which the bucket has no records, so that it starts with its leader's log."""
        log, pointer, gone = tier.log, tier.pointer, _not_on_disk(tier)
        if gone and self._choice() != BUCKET_LOST and await adoption.were_deleted(tier, self.store):
            gone = []
        if gone and not _may_go_on(tier, leading, gone, is_damaged=True):
            return
        needed = tier.on_all_disks_from
        # A mirror's limit cannot rise until it is settled.
        reach = upload_limit(log) if log.is_mirror else log.log_end_offset
        if max(log.log_start_offset, pointer.end_offset) < needed <= log.log_end_offset == reach:
            await self._start_over(tier, leading)
        else:
            change.start_offset = log.log_start_offset if log.log_start_offset > pointer.end_offset else 0
            await self.commits.send_one(change)
        if gone and tier.pointer.start_offset >= gone[-1].stop:
            _note_repaired(tier, leading, gone)

    async def _mend(self, tier: PartitionTier, leading: Leading) -> None:
        """Give the partition a pointer that names only intact objects, and only in the cluster's folder."""
        asked, pointer = leading.repair.pending, tier.pointer
        is_whole_on_disk = not tier.serves or tier.on_all_disks_from <= pointer.start_offset
        if tier.state is TierState.MOVING and (is_whole_on_disk or self._choice() == BUCKET_LOST):
            if not (gone := _not_on_disk(tier)):
                await self._start_over(tier, leading)
            elif _may_go_on(tier, leading, gone, is_damaged=True):
                await self._start_over(tier, leading)
                _note_repaired(tier, leading, gone)
            return
        if asked is not None and not await self._mend_marker(tier, asked):
            return
        now_ms = self.clock.now_ms()
        found = await repair.survey(tier, self.store, is_deep=bool(asked and asked.is_deep), now_ms=now_ms)
        if asked is not leading.repair.pending:  # a request that came during the survey needs its own
            return
        gone = _used(tier, found.gone)
        if not _may_go_on(tier, leading, gone, is_damaged=found.is_damaged):
            return
        if kept := repair.worth_keeping(tier, found.intact):
            again = range(max(kept[-1].end_offset, tier.log.log_start_offset), pointer.end_offset)
            plan = self._plan_again(tier, again) if again else Plan(again.start, ())
            covered = await repair.mended(tier, self.store, found.intact, kept, rng=self.rng, now_ms=now_ms)
            await self._commit(tier, leading, self._new_upload(tier, covered, plan))
            tier.repaired(leading)
        else:
            await self._start_over(tier, leading)
        if asked is not None:
            _note_repaired(tier, leading, gone)

    async def _mend_marker(self, tier: PartitionTier, asked: Repair) -> bool:
        """Write a lost marker again if the manifest shows this to be the right bucket. Returns whether the
        repair goes on.
        """
        store, manifest = self.image().tier_store, tier.pointer.manifest
        if store is None or not manifest or not await self.store.lacks_only_marker(tier.remote.key(manifest)):
            return True
        if asked.is_dry:
            asked.outcome.is_done = asked.outcome.is_damaged = True
            return False
        await self.store.write_marker(store.url, store.marker)
        await self.store.check_marker()
        return True

    def _plan_again(self, tier: PartitionTier, offsets: range) -> Plan:
        log = tier.log
        if (plan := plan_again(log, offsets)) is not None:
            return plan
        if log.segments[-1].base_offset < offsets.stop and log.begin_segment():
            self.logs.request_flush(log)
        why = _obstacle(tier) or f"a segment of {log.name} has yet to be flushed"
        raise UnavailableError(why, advice="The upload is tried again.")

    async def _start_over(self, tier: PartitionTier, leading: Leading) -> None:
        """Replace all of the pointer's objects with the leader's log.

        If a follower lacks the start of that log, the pointer is never empty in between. Otherwise that
        follower could not lead.
        """
        pointer, needed = tier.pointer, tier.on_all_disks_from
        start_offset = max(tier.log.log_start_offset, pointer.start_offset)
        if not tier.serves or needed <= start_offset:
            await self._forget(tier, leading)
            return
        plan = self._plan_again(tier, range(start_offset, max(needed, pointer.end_offset)))
        await self._commit(
            tier, leading, self._new_upload(tier, TierManifest(), plan._replace(starts_over=True))
        )
        tier.repaired(leading)

    async def _forget(self, tier: PartitionTier, leading: Leading) -> None:
        """Empty the pointer, so that the log is uploaded again from its start."""
        change, end_offset = change_of(tier, leading), tier.pointer.end_offset
        change.forgets, change.released_offset = True, tier.pointer.released_offset
        change.start_offset = tier.log.log_start_offset
        await self.commits.send_one(change)
        leading.upload.ask_for(min(end_offset, tier.log.log_end_offset))
        tier.repaired(leading)

    def _choice(self) -> int:
        store = self.image().tier_store
        return BUCKET_ADOPTED if store is None else store.choice


def _may_go_on(tier: PartitionTier, leading: Leading, gone: Sequence[range], *, is_damaged: bool) -> bool:
    """Tell the repair that is waiting what was found, and return whether the pointer should change.

    Without a repair, nothing may be given up.
    """
    asked = leading.repair.pending
    if asked is None:
        if gone:
            raise _GoneError(
                f"{_offsets_text(gone)} of {tier.log.name} are neither in the bucket nor on disk"
            )
        return True
    spans = [OffsetSpan(start_offset=each.start, end_offset=each.stop) for each in gone]
    is_done = (
        asked.is_dry
        or not (is_damaged or tier.state is TierState.MOVING)
        or not all(_allows(asked, it) for it in gone)
    )
    asked.outcome.CopyFrom(RepairedUploads(is_damaged=is_damaged, gone=spans, is_done=is_done))
    return not is_done


def _note_repaired(tier: PartitionTier, leading: Leading, gone: Sequence[range]) -> None:
    leading.repair.succeeded()
    if gone:
        _logger.error("%s has given up %s", tier.log.name, _offsets_text(gone))


def _not_on_disk(tier: PartitionTier) -> list[range]:
    """Return the offsets that the partition loses if it starts again with its leader's log."""
    return _used(tier, [range(tier.pointer.start_offset, tier.log.log_start_offset)] if tier.serves else [])


def _used(tier: PartitionTier, spans: Sequence[range]) -> list[range]:
    log = tier.log
    gap = range(0) if log.is_mirror else log.skipped_offsets
    return [it for each in spans for it in without_skipped(each, gap, end_offset=log.log_end_offset)]


def _allows(asked: Repair, gone: range) -> bool:
    return any(each.start <= gone.start and gone.stop <= each.stop for each in asked.may_lose)


def _offsets_text(spans: Sequence[range]) -> str:
    shown = ", ".join(f"{each.start} to {each.stop - 1}" for each in spans[:5])
    return f"the offsets {shown}{', ...' if spans[5:] else ''}"


def _plan(tier: PartitionTier) -> Plan | None:
    may_upload = tier.is_on and tier.state in SETTLED and not tier.log.is_suspended and not tier.log.defects
    return plan_upload(tier.log, tier.pointer) if may_upload else None


def _is_roll_due(tier: PartitionTier, job: UploadJob, now_s: float, *, erases: bool) -> bool:
    """Return whether the active segment should be sealed, since only sealed ones are uploaded."""
    active, pointer = tier.log.segments[-1], tier.pointer
    is_uploaded = active.next_offset <= pointer.end_offset and not pointer.is_backup_only
    if not active.size or is_uploaded:
        job.note_no_active_records()
        return False
    waited_s = job.note_active_records(active.base_offset, now_s)
    # A follower that starts above the pointer's end needs the records below its start in the bucket.
    wanted_end = max(job.target_offset, tier.on_all_disks_from)
    if wanted_end > max(active.base_offset, pointer.end_offset):
        return True
    if erases and active.base_offset < pointer.end_offset:  # replicas roll at other offsets
        return True
    is_old = waited_s * 1000 >= tier.log.settings.tier_upload_ms
    return is_old and not _has_sealed(tier)  # an outage must not make tiny segments


def _has_sealed(tier: PartitionTier) -> bool:
    """Return whether a segment other than the active one has records that are not in the bucket."""
    return tier.log.segments[-1].base_offset > max(tier.pointer.end_offset, tier.log.log_start_offset)


def _obstacle(tier: PartitionTier) -> str:
    """Say why records that are due cannot be uploaded, or return "" if they are only being flushed."""
    log, limit = tier.log, upload_limit(tier.log)
    if tier.gap:
        return f"the leader's log starts at {log.log_start_offset}, above the end of the uploaded records"
    if log.defects:
        return f"the leader's log is damaged: {log.defects[0]}"
    if limit >= log.segments[-1].base_offset:
        return ""
    if limit < log.last_stable_offset:
        return f"the mirror's link has stored no restore point beyond offset {limit}"
    if limit < log.high_watermark:
        return f"a transaction is open at offset {limit}"
    return f"the records from offset {limit} on are not replicated yet"
