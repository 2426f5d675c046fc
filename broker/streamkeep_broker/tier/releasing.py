"""Lets the disks give up what local retention no longer needs, once the leader has verified its objects."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial

from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.tier.audit import AGAIN_S, leading_if_checkable
from streamkeep_broker.tier.downloads import NotReadyError
from streamkeep_broker.tier.jobs import ReleaseBacklog
from streamkeep_broker.tier.leading import Leading, Verified
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.planning import released_offset
from streamkeep_broker.tier.retries import Retries
from streamkeep_broker.tier.store import Store
from streamkeep_common.seams import Clock
from streamkeep_common.seams.bucket import BucketError
from streamkeep_common.tasks import run_together
from streamkeep_common.tier.manifests import entry_number
from streamkeep_common.tier.objects import BLOCK_BYTES, NO_TIMESTAMP, check_block, check_object, decode_index
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.tier_pb2 import TierBlock, TierEntry

PARTITIONS_AT_ONCE = 2
BLOCKS_AT_ONCE = 3
TURN_S = 5.0
"""After this time, a partition with more objects to verify lets the others go first."""
PACE_S = 600.0
"""If more records wait to be verified than this long ago, that is reported."""
TOO_SLOW = (
    "the disks grow, because records are written faster than the bucket serves their objects, which are "
    "verified before the disks release them. Give the brokers more bandwidth from the bucket, or write less"
)


@dataclass(kw_only=True)
class Releaser:
    """Raises `KnownObjects.verified` for the partitions that this broker leads."""

    store: Store
    retries: Retries
    clock: Clock
    retention_clock: RetentionClock

    async def clear_due(self, tiers: Iterable[PartitionTier]) -> None:
        remaining = iter(tiers)
        await run_together(*(self._clear_each(remaining) for _ in range(PARTITIONS_AT_ONCE)))

    async def _clear_each(self, tiers: Iterator[PartitionTier]) -> None:
        for tier in tiers:
            leading = leading_if_checkable(tier, self.store)
            if leading is not None and tier.serves and leading.release.is_due(self.clock.monotonic()):
                await self._attempt(tier, leading)

    async def _attempt(self, tier: PartitionTier, leading: Leading) -> None:
        job = leading.release
        try:
            waiting = await self._clear(tier, leading)
        except NotReadyError:  # the manifest's download wakes this task
            return
        except BucketError as error:
            job.failed(error, self.clock.monotonic())
        except (DamagedObjectError, OSError) as error:
            job.found_damage(error, again_at_s=self.clock.monotonic() + AGAIN_S)
        else:
            job.succeeded()
            job.counted(_backlog(job.backlog, waiting, self.clock.monotonic()))
            if job.backlog.has_grown:
                job.report(TOO_SLOW)

    async def _clear(self, tier: PartitionTier, leading: Leading) -> int:
        """Take a partition's turn. Return how many records were left only for lack of time."""
        log, pointer, objects = tier.log, tier.pointer, leading.objects
        manifest = tier.remote.manifest(tier.wake_manager)
        done = max(pointer.released_offset, objects.verified.end_offset)
        wanted = released_offset(log, manifest, self.retention_clock.now_ms())
        wanted = max(wanted, min(leading.retention.waiting_end, manifest.end_offset))
        if wanted <= done:
            return 0
        last = entry_number(manifest, wanted - 1)
        first = min(entry_number(manifest, max(done, log.log_start_offset)), last)
        largest_ms = max((it.largest_timestamp_ms for it in manifest.objects[:first]), default=NO_TIMESTAMP)
        turn_ends_s = self.clock.monotonic() + TURN_S
        for entry in manifest.objects[first : last + 1]:
            if not await self._is_intact(tier, entry):
                return 0
            # After a repair or a mirror's cut, the pointer may no longer name the object that was verified.
            is_replaced = leading.is_repairing or leading.objects is not objects
            if is_replaced or tier.pointer.end_offset < pointer.end_offset:
                return 0
            largest_ms = max(largest_ms, entry.largest_timestamp_ms)
            objects.note_verified(Verified(min(wanted, entry.end_offset), largest_ms))
            leading.release.progressed()
            tier.wake_manager()
            if self.clock.monotonic() >= turn_ends_s:
                return wanted - objects.verified.end_offset
        return 0

    async def _is_intact(self, tier: PartitionTier, entry: TierEntry) -> bool:
        """Download an object and verify its checksums. Damage is noted in `tier`. Raises BucketError."""
        if tier.is_suspect(entry):  # the tier looks again by itself, at the damaged block alone
            return False
        key, get = tier.remote.key(entry.name), self.retries.of(self.store.get)
        try:
            if entry.frames_bytes <= BLOCK_BYTES:
                await tier.log.run(partial(check_object, entry, await get(key, (0, entry.size_bytes)), key))
                return True
            index = decode_index(entry, await get(key, (entry.frames_bytes, entry.size_bytes)), key)
        except DamagedObjectError as error:
            tier.note_damage(error, max(entry.base_offset, tier.pointer.start_offset))
            return False
        start = tier.pointer.start_offset
        blocks = (it for it in index.blocks if it.end_offset > start and it.base_offset < entry.end_offset)
        try:
            await run_together(*(self._check_blocks(tier, key, blocks) for _ in range(BLOCKS_AT_ONCE)))
        except DamagedObjectError:
            return False
        return True

    async def _check_blocks(self, tier: PartitionTier, key: str, blocks: Iterator[TierBlock]) -> None:
        for block in blocks:
            span = block.position, block.position + block.size_bytes
            try:
                data = await self.retries.of(self.store.get)(key, span)
                await tier.log.run(partial(check_block, block, data, key))
            except DamagedObjectError as error:
                tier.note_damage(error, max(block.base_offset, tier.pointer.start_offset))
                raise


def _backlog(earlier: ReleaseBacklog, waiting: int, now_s: float) -> ReleaseBacklog:
    if not (waiting and earlier.records):
        return ReleaseBacklog(waiting, now_s)
    if now_s < earlier.counted_at_s + PACE_S:
        return earlier
    return ReleaseBacklog(waiting, now_s, has_grown=waiting > earlier.records)
