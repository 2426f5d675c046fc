"""Uploads the partitions that this broker leads, the most overdue first."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from streamkeep_broker.log.background.heavy_work import HeavyWork
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.tier.adoption import newest_complete
from streamkeep_broker.tier.commits import Commits, change_of
from streamkeep_broker.tier.downloads import NotReadyError
from streamkeep_broker.tier.elections import leaves_gap
from streamkeep_broker.tier.partition_tier import Leading, PartitionTier
from streamkeep_broker.tier.planning import Plan, is_manifest_stale, plan_upload, upload_limit
from streamkeep_broker.tier.store import Store
from streamkeep_broker.tier.uploading import Upload
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import ClusterImage
from streamkeep_common.seams import Clock
from streamkeep_common.seams.bucket import BucketError
from streamkeep_common.tier.manifests import pointer_to
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.tier_pb2 import TierManifest

STALE_MANIFEST_S = 30.0
"""How long a manifest may list deleted objects before it is rewritten, unless the delete delay is shorter."""
FIRST_RETRY_S = 0.5
LAST_RETRY_S = 15.0
LEASED_RETRY_S = 1.0
"""The longest wait between attempts while a backup is waiting for uploads."""

_logger = logging.getLogger(__name__)


@dataclass(kw_only=True)
class Uploader:
    """Finds the partitions that are due for an upload, and serves them with each task that runs `work`."""

    store: Store
    commits: Commits
    logs: LogManager
    on_thread: HeavyWork
    image: Callable[[], ClusterImage]
    clock: Clock
    rng: Random
    _due: dict[PartitionTier, Leading] = field(default_factory=dict)
    _busy: set[PartitionTier] = field(default_factory=set)
    _has_due: asyncio.Event = field(default_factory=asyncio.Event)

    def look_at(self, tier: PartitionTier, leading: Leading) -> None:
        """Roll the partition's active segment if it has waited long enough, and queue what is due."""
        now_s = self.clock.monotonic()
        try:
            wants_roll, refusal = tier.is_on and self._roll_if_due(tier, leading, now_s), ""
        except OSError as error:  # it is tried again, and uploading the sealed segments may make room
            wants_roll, refusal = True, f"the leader's disk cannot start a new segment: {error.strerror}"
        must_adopt = not tier.is_settled and (tier.is_on or tier.has_pointer)
        has_work = must_adopt or self._is_rewrite_due(tier, leading, now_s) or bool(_plan(tier))
        is_held_up = tier.is_on and (wants_roll or _has_sealed(tier))
        if not has_work and tier not in self._busy:
            leading.problem = refusal or (_obstacle(tier) if is_held_up else "")
        if not has_work and not is_held_up:
            leading.due_since_s = None
        elif leading.due_since_s is None:
            leading.due_since_s = now_s
        if has_work and now_s >= leading.retry_at_s and tier not in self._busy:
            self._due[tier] = leading
            self._has_due.set()

    def _roll_if_due(self, tier: PartitionTier, leading: Leading, now_s: float) -> bool:
        log, active = tier.log, tier.log.segments[-1]
        if not active.size or (
            active.next_offset <= tier.pointer.end_offset and not tier.pointer.is_backup_only
        ):
            leading.waiting = None
            return False
        if leading.waiting is None or leading.waiting[0] != active.base_offset:
            leading.waiting = active.base_offset, now_s
        is_old = (now_s - leading.waiting[1]) * 1000 >= log.settings.tier_upload_ms
        is_asked = leading.upload_target > max(active.base_offset, tier.pointer.end_offset)
        if not is_asked and not (is_old and not _has_sealed(tier)):  # an outage must not make tiny segments
            return False
        log.begin_segment()
        self.logs.request_flush(log, unhurried=True)
        return True

    def _is_rewrite_due(self, tier: PartitionTier, leading: Leading, now_s: float) -> bool:
        try:
            is_stale = is_manifest_stale(tier.remote.stored_manifest(tier.wake_manager), tier.pointer)
        except NotReadyError:
            return False
        except DamagedObjectError as error:
            leading.retention_problem = error.message
            is_stale = tier.pointer.start_offset == tier.pointer.end_offset
        if not is_stale:
            leading.stale_since_s = None
            return False
        leading.stale_since_s = now_s if leading.stale_since_s is None else leading.stale_since_s
        store = self.image().tier_store
        delay_s = STALE_MANIFEST_S if store is None else store.delete_delay_ms / 1000
        return now_s - leading.stale_since_s >= min(STALE_MANIFEST_S, delay_s)

    async def work(self) -> None:
        """Upload one partition at a time, until cancelled."""
        while True:
            while not self._due:
                self._has_due.clear()
                await self._has_due.wait()
            tier = min(self._due, key=lambda each: self._due[each].due_since_s or 0.0)
            leading = self._due.pop(tier)
            if tier.leading() is not leading:
                continue
            self._busy.add(tier)
            try:
                await self._attempt(tier, leading)
            finally:
                self._busy.discard(tier)
                leading.is_starting_over = False
                tier.limit_log()

    async def _attempt(self, tier: PartitionTier, leading: Leading) -> None:
        try:
            self.commits.check_open()
            if problem := self.store.problem:
                raise BucketError(problem)
            await (self._upload(tier, leading) if tier.is_settled else self._adopt(tier, leading))
        except (BucketError, StreamkeepError, OSError) as error:
            if not leading.failures and tier.leading() is leading:
                _logger.warning("could not upload %s, will retry: %s", tier.log.name, error)
            leading.problem = str(error)
            longest_s = LEASED_RETRY_S if tier.is_leased else LAST_RETRY_S
            wait_s = min(FIRST_RETRY_S * 2 ** min(leading.failures, 10), longest_s)
            leading.retry_at_s = self.clock.monotonic() + wait_s * self.rng.uniform(0.5, 1.0)
            leading.failures += 1
        else:
            leading.problem, leading.failures, leading.due_since_s = "", 0, None
            tier.wake_manager()

    async def _upload(self, tier: PartitionTier, leading: Leading) -> None:
        plan = _plan(tier)
        if plan is None or not plan.starts_over:
            pointer, covered = tier.pointer, await tier.remote.wait_for(tier.remote.manifest)
            if pointer is not tier.pointer:
                return
            plan = _plan(tier)
        else:
            covered = TierManifest()
        if tier.leading() is not leading or (plan is None and leading.stale_since_s is None):
            return
        plan = plan or Plan(tier.pointer.end_offset, ())
        leading.is_starting_over = plan.starts_over
        tier.limit_log()
        upload = Upload(tier, covered, plan, store=self.store, clock=self.clock, rng=self.rng)
        await upload.write(self.logs.heavy_work, self.on_thread)
        change = change_of(tier, leading)
        change.uploaded.CopyFrom(pointer_to(upload.manifest, upload.generation))
        tier.remote.remember(upload.manifest)
        await self.commits.send_one(change)

    async def _adopt(self, tier: PartitionTier, leading: Leading) -> None:
        """Replace a pointer that a forced recovery may have set back with the folder's newest manifest."""
        topic = self.image().topics.get(tier.log.topic_id)
        cuts = () if topic is None or topic.mirror is None else topic.mirror.cuts
        change = change_of(tier, leading)
        change.adopts = True
        newest = await newest_complete(
            tier, self.store, [it for it in cuts if it.partition == change.partition]
        )
        if newest is not None:
            change.uploaded.CopyFrom(newest)
        await self.commits.send_one(change)


def _plan(tier: PartitionTier) -> Plan | None:
    is_readable = not tier.log.is_suspended and not tier.log.defects
    return plan_upload(tier.log, tier.pointer) if tier.is_on and tier.has_pointer and is_readable else None


def _has_sealed(tier: PartitionTier) -> bool:
    """Return whether a segment other than the active one has records that are not in the bucket."""
    return tier.log.segments[-1].base_offset > max(tier.pointer.end_offset, tier.log.log_start_offset)


def _obstacle(tier: PartitionTier) -> str:
    """Say why records that are due cannot be uploaded, or return "" if they are only being flushed."""
    log, limit = tier.log, upload_limit(tier.log)
    if leaves_gap(log, tier.pointer):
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
