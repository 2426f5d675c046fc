"""Writes a compacted log's objects afresh, beside the uploads of its new records.

The pointer keeps its old objects meanwhile. When all new ones are written, the uploader commits them.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass, field
from random import Random

from streamkeep_broker.log.background.heavy_work import HeavyWork
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.tier.partition_tier import Leading, PartitionTier
from streamkeep_broker.tier.plan import Plan
from streamkeep_broker.tier.planning import plan_afresh
from streamkeep_broker.tier.retries import LEASED_RETRY, UPLOAD_RETRY
from streamkeep_broker.tier.state import TierState
from streamkeep_broker.tier.store import Store
from streamkeep_broker.tier.uploading import Upload
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams import Clock
from streamkeep_common.seams.bucket import BucketError
from streamkeep_proto.v1.tier_pb2 import TierManifest

FAILURES_TOLERATED = 6
"""How many attempts in a row may write nothing before that is reported."""

_logger = logging.getLogger(__name__)


@dataclass(kw_only=True)
class FreshUploads:
    """Serves the partitions that are due for a fresh upload with each task that runs `work`."""

    store: Store
    logs: LogManager
    on_thread: HeavyWork
    clock: Clock
    rng: Random
    _due: dict[PartitionTier, bool] = field(default_factory=dict)
    """The partitions that wait for their turn, each with whether its erasure is due."""
    _busy: set[PartitionTier] = field(default_factory=set)
    _has_due: asyncio.Event = field(default_factory=asyncio.Event)

    def look_at(self, tier: PartitionTier, leading: Leading, *, erases: bool) -> None:
        """Give up a fresh upload that cannot be finished, and queue one that should begin or continue."""
        fresh = leading.fresh
        if fresh.upload is not None and not (_is_uploaded_table(tier) and fresh.upload.can_continue):
            fresh.end()
        if tier in self._busy or fresh.is_written or self.clock.monotonic() < fresh.retry_at_s:
            return
        if fresh.upload is not None or _plan(tier, leading, erases=erases):
            self._due[tier] = erases
            self._has_due.set()
        elif not tier.log.cleaning.lock.locked():
            fresh.failures, fresh.problem = 0, ""

    async def work(self) -> None:
        """Upload one partition at a time, until cancelled."""
        while True:
            while not self._due:
                self._has_due.clear()
                await self._has_due.wait()
            tier = next(iter(self._due))
            erases, leading = self._due.pop(tier), tier.leading()
            if leading is None or not (
                upload := leading.fresh.upload or self._begin(tier, leading, erases=erases)
            ):
                continue
            self._busy.add(tier)
            try:
                await self._attempt(tier, leading, upload)
            finally:
                self._busy.discard(tier)

    def _begin(self, tier: PartitionTier, leading: Leading, *, erases: bool) -> Upload | None:
        if self.store.problem or (plan := _plan(tier, leading, erases=erases)) is None:
            return None
        upload = Upload(tier, TierManifest(), plan, store=self.store, clock=self.clock, rng=self.rng)
        leading.fresh.parent, leading.fresh.upload = tier.next_parent, upload
        tier.limit_log()
        return upload

    async def _attempt(self, tier: PartitionTier, leading: Leading, upload: Upload) -> None:
        fresh, end_offset = leading.fresh, upload.manifest.end_offset
        try:
            await upload.write_objects(self.logs.heavy_work, self.on_thread)
        except (BucketError, StreamkeepError, OSError) as error:
            if upload.manifest.end_offset > end_offset:
                fresh.failures = 0
            if not fresh.failures and tier.leading() is leading:
                _logger.warning("could not upload %s afresh, will retry: %s", tier.log.name, error)
            policy = LEASED_RETRY if tier.is_leased else UPLOAD_RETRY
            fresh.retry_at_s = self.clock.monotonic() + policy.wait_s(fresh.failures, self.rng)
            fresh.failures += 1
            problem = f"compaction and erasure wait, because the log cannot be uploaded afresh: {error}"
            fresh.problem = problem if fresh.failures > FAILURES_TOLERATED else ""
        else:
            fresh.failures, fresh.problem, fresh.is_written = 0, "", fresh.upload is upload
            tier.wake_manager()


def _is_uploaded_table(tier: PartitionTier) -> bool:
    return tier.is_on and tier.state is TierState.ACTIVE and tier.pointer.is_backup_only


def _plan(tier: PartitionTier, leading: Leading, *, erases: bool) -> Plan | None:
    log = tier.log
    if not _is_uploaded_table(tier) or leading.is_starting_over or leading.is_repairing:
        return None
    if log.is_suspended or log.defects or log.cleaning.lock.locked():
        return None
    return plan_afresh(log, tier.pointer, erases=erases)
