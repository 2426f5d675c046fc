"""Deletes from the bucket the objects, manifests and folders that `tier/keeping.py` no longer keeps."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Set
from dataclasses import dataclass, field
from random import Random

from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.tier.commits import Commits
from streamkeep_broker.tier.leading import Leading
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.retries import Retries
from streamkeep_broker.tier.state import TierState
from streamkeep_broker.tier.store import Store
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import ClusterImage
from streamkeep_common.seams import Clock
from streamkeep_common.seams.bucket import BucketDeniedError, BucketError
from streamkeep_common.tasks import run_together
from streamkeep_common.tier.keeping import Cutoffs, cutoffs, may_be_emptied
from streamkeep_common.tier.manifests import load_manifest
from streamkeep_common.tier.names import is_object_name
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_common.tier.sweep import (
    Committed,
    committed_history,
    foreign_manifest,
    oldest_needed,
    unneeded,
    written_after,
)
from streamkeep_proto.v1.coordinator_pb2 import AlterTiersRequest

SWEEP_S = 6 * 3600.0
FIRST_SWEEP_S = 600.0
"""A new leader sweeps within this time, so that frequent elections do not prevent it."""

DELETES_AT_ONCE = 8
"""More than a broker uploads at once, so that the sweep keeps up in a slow bucket."""
FAILURES_TOLERATED = 5
LATE_REQUEST_MS = 600_000
"""How long after a topic's deletion an upload may still arrive. Its folder is watched until then."""
CLOCK_SKEW_MS = 60_000
"""How much the clocks of two coordinators may differ before a manifest looks like a clone's."""

_logger = logging.getLogger(__name__)


@dataclass(kw_only=True)
class Sweeper:
    """Sweeps the folders of the partitions that this broker leads, and empties those of deleted topics."""

    store: Store
    retries: Retries
    commits: Commits
    image: Callable[[], ClusterImage]
    clock: Clock
    retention_clock: RetentionClock
    rng: Random
    shared_folders: dict[str, float] = field(default_factory=dict)
    """The folders of deleted topics that a clone still uses, each with the time to look at it again."""
    failure: str = ""
    """Why a deleted topic's folder could not be emptied, if the bucket refused or kept failing."""
    _failures: int = 0
    _doubted_at_s: float | None = None
    """When the sweeps began, or last found a running clone. That needs its idle folders too."""

    @property
    def problem(self) -> str:
        """Why a deleted topic is still in the bucket after the delete delay, or ""."""
        shared = (f"another cluster with the same id still writes to {each}" for each in self.shared_folders)
        return self.failure or next(shared, "")

    def _may_delete(self) -> bool:
        """Return whether there has been time to look for a clone in all folders, and none has shown."""
        store = self.image().tier_store
        if store is None or self._doubted_at_s is None:
            return False
        waited_s = self.clock.monotonic() - self._doubted_at_s
        return waited_s >= min(2 * FIRST_SWEEP_S, store.delete_delay_ms / 1000)

    async def sweep_due(self, tiers: Iterable[PartitionTier]) -> None:
        if self._doubted_at_s is None and not self.store.problem:
            self._doubted_at_s = self.clock.monotonic()
        for tier in tiers:
            leading, store = tier.leading(), self.image().tier_store
            if leading is None or store is None or not tier.pointer.manifest:
                continue
            if tier.state is not TierState.ACTIVE:  # the folder may be one that the cluster has left
                continue
            await self._sweep_if_due(tier, leading, store.delete_delay_ms)

    async def _sweep_if_due(self, tier: PartitionTier, leading: Leading, delay_ms: int) -> None:
        job, now_s = leading.sweep, self.clock.monotonic()
        every_s = min(SWEEP_S, delay_ms / 2000)  # at least twice in each delete delay
        soon_s = min(FIRST_SWEEP_S, every_s)
        if not job.is_scheduled:  # at random, since a broker begins to lead many partitions at once
            job.schedule(now_s + self.rng.uniform(0, soon_s))
        if not job.is_due(now_s) or self.store.problem:
            return
        only_looks = not self._may_delete()
        try:
            problem = await self._sweep(tier, leading, delay_ms)
        except (BucketError, StreamkeepError) as error:
            problem = str(error)
        if problem and problem != job.problem:
            _logger.warning("could not sweep the bucket's folder of %s: %s", tier.log.name, problem)
        job.ended(problem, again_at_s=now_s + (soon_s if problem or only_looks else every_s))

    async def _sweep(self, tier: PartitionTier, leading: Leading, delay_ms: int) -> str:
        """Sweep one partition's folder, and return why that is unsafe if it is."""
        folder = tier.remote.folder
        names = await self.retries.of(self.store.sizes_in)(folder)
        if (
            tier.leading() is not leading
            or tier.state is not TierState.ACTIVE
            or folder != tier.remote.folder
            or tier.log.topic_id not in self.image().topics
        ):
            return ""
        history = committed_history(names, tier.pointer)
        if (foreign := foreign_manifest(names, history)) is not None:
            if foreign.parent_ms > self.retention_clock.now_ms() - delay_ms:
                self._doubted_at_s = self.clock.monotonic()
            return (
                f"another cluster with the same id, such as a copy of this one's disks, has written "
                f"{folder}/{foreign}; give each cluster a bucket of its own"
            )
        if self._may_delete():
            await self._delete_unneeded(tier, names.keys(), history)
        return ""

    async def _delete_unneeded(self, tier: PartitionTier, names: Set[str], history: list[Committed]) -> None:
        folder = tier.remote.folder
        usable = [each for each in history if each.name.generation <= tier.next_parent.generation]
        kept = self._cutoffs(tier)
        base = oldest_needed(usable, kept.objects_ms)
        if base is None or str(base) not in names:
            return
        try:
            loaded = await load_manifest(self.retries.of(self.store.get), f"{folder}/{base}")
        except DamagedObjectError:
            if base != history[0].name:  # a repair has replaced it, and a later sweep removes it
                return
            raise
        # After a repair, the pointer may name an object of a failed upload that no earlier manifest does.
        current = await tier.remote.wait_for(tier.remote.manifest)
        doomed = unneeded(names - {each.name for each in current.objects}, loaded)
        if base != oldest_needed(usable, kept.manifests_ms):  # the newest backup needs an earlier manifest
            doomed = list(filter(is_object_name, doomed))
        assert str(history[0].name) not in doomed, "the pointer's manifest stays"
        await self._delete(f"{folder}/{name}" for name in doomed)

    def _cutoffs(self, tier: PartitionTier) -> Cutoffs:
        image = self.image()
        store = image.tier_store
        assert store is not None, "an active partition has a bucket"
        now_ms = self.retention_clock.expiry_time_ms(store.delete_delay_ms)
        return cutoffs(store, image.topics[tier.log.topic_id].settings, now_ms)

    async def _delete(self, keys: Iterable[str]) -> None:
        remaining = iter(keys)

        async def delete_each() -> None:
            for key in remaining:
                await self.retries.of(self.store.delete)(key)

        await run_together(*(delete_each() for _ in range(DELETES_AT_ONCE)))

    async def empty_deleted(self, *, is_responsible: bool) -> None:
        """Empty the folders of the topics that were deleted long enough ago, if that is this broker's job."""
        image = self.image()
        for folder in [
            it for it in self.shared_folders if not is_responsible or it not in image.deleted_folders
        ]:
            del self.shared_folders[folder]
        if image.tier_store is None or self.store.problem or not is_responsible:
            self.failure = ""
            return
        now_ms = self.retention_clock.expiry_time_ms(image.tier_store.delete_delay_ms)
        for folder, deleted in image.deleted_folders.items():
            is_shared = self.clock.monotonic() < self.shared_folders.get(folder, 0.0)
            if is_shared or not may_be_emptied(deleted, image.tier_store, now_ms):
                continue
            try:
                await self._empty(image, folder, deleted.deleted_at_ms)
            except (BucketError, StreamkeepError) as error:
                self._failures += 1
                if self._failures == 1:
                    _logger.warning("could not empty the bucket's folder %s, will retry: %s", folder, error)
                if isinstance(error, BucketDeniedError) or self._failures >= FAILURES_TOLERATED:
                    self.failure = f"the folder {folder} cannot be emptied: {error}"
                return
        self.failure, self._failures = "", 0

    async def _empty(self, image: ClusterImage, folder: str, deleted_at_ms: int) -> None:
        assert image.tier_store is not None
        if not self._may_delete():
            return
        store = image.tier_store
        listing = await self.store.list_objects(f"{store.folder or image.cluster_id}/{folder}")
        keys = [each.name for each in listing]
        if later := written_after((key.rpartition("/")[2] for key in keys), deleted_at_ms + CLOCK_SKEW_MS):
            _logger.warning(
                "the folder %s of a deleted topic is kept, since a clone of this cluster has written %s",
                folder,
                later,
            )
            self.shared_folders[folder] = self.clock.monotonic() + SWEEP_S
            return
        self.shared_folders.pop(folder, None)
        await self._delete(keys)
        if not keys and self.retention_clock.now_ms() - deleted_at_ms >= LATE_REQUEST_MS:
            await self.commits.send(
                AlterTiersRequest(url=store.url, folder=store.folder, emptied_folders=[folder])
            )
