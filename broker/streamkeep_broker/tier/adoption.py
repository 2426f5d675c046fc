"""Decides which manifest a partition's pointer should name after a forced recovery of the metadata.

A manifest need not have been committed, since a leader uploads only committed records.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.store import Store
from streamkeep_common.tier.manifests import covered_by, load_manifest, pointer_to
from streamkeep_common.tier.names import generation_of
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_common.tier.sweep import manifests_in
from streamkeep_proto.v1.metadata_pb2 import CUT_RESTART, MirrorCut, TierRecord
from streamkeep_proto.v1.tier_pb2 import TierManifest

_logger = logging.getLogger(__name__)


async def newest(tier: PartitionTier, store: Store, cuts: Sequence[MirrorCut]) -> TierRecord | None:
    """Return a pointer to the newest manifest after the known one, if there is one. Raises BucketError."""
    log, known = tier.log, tier.pointer
    async with aclosing(_later_manifests(tier, store, newest_first=True)) as manifests:
        async for folder, manifest in manifests:
            pointer = _pointer(folder, manifest)
            if any(_voids(cut, pointer) for cut in cuts):
                continue
            if pointer.is_backup_only == log.settings.compacts:
                return pointer
            if pointer.is_backup_only and known.start_offset == known.end_offset:
                # A rebuild has forgotten that the topic is compacted. Its log is whole, and is uploaded
                # again, but the folder's history must go on for the sweep.
                offset = log.log_start_offset
                return _pointer(
                    folder, TierManifest(name=manifest.name, start_offset=offset, end_offset=offset)
                )
    return None


async def bridge(tier: PartitionTier, store: Store) -> TierRecord | None:
    """Return a pointer to what the replicas have released since the known one, for a cluster that ignores
    the rest of the bucket. Raises BucketError.
    """
    log, needed, best = tier.log, tier.on_all_disks_from, None
    async with aclosing(_later_manifests(tier, store, newest_first=False)) as manifests:
        async for folder, manifest in manifests:
            if manifest.end_offset < log.log_start_offset or manifest.is_backup_only:
                continue
            if manifest.end_offset > log.log_end_offset:
                start_offset = min(manifest.start_offset, log.log_start_offset)
                own = TierRecord(start_offset=start_offset, end_offset=needed)
                return (
                    best
                    if best and best.end_offset >= needed
                    else _pointer(folder, covered_by(manifest, own))
                )
            if best is None or manifest.end_offset > best.end_offset:  # an absent replica may start later
                best = _pointer(folder, manifest)
    return best


async def were_deleted(tier: PartitionTier, store: Store) -> bool:
    """Return whether the records between an empty pointer and the log were deleted before their upload.

    Only a deletion raises a log's start above the last upload. Raises BucketError.
    """
    if tier.note is None or tier.note.manifest_folder is None:
        return True
    prefix = tier.remote.folder_in(tier.note.manifest_folder)
    names = await store.sizes_in(prefix)
    latest = max([tier.pointer.generation, *(generation_of(each) or 0 for each in names)])
    last = [each for each in manifests_in(names) if each.generation == latest]
    try:
        loaded = [await load_manifest(store.get, f"{prefix}/{each}") for each in last]
    except DamagedObjectError:
        return False
    return bool(loaded) and all(each.manifest.end_offset < tier.log.log_start_offset for each in loaded)


async def _later_manifests(
    tier: PartitionTier, store: Store, *, newest_first: bool
) -> AsyncGenerator[tuple[str, TierManifest], None]:
    """Yield the readable manifests after the pointer's, each with the cluster's folder that has it."""
    noted = None if tier.note is None else tier.note.manifest_folder
    for folder in dict.fromkeys([store.folder, tier.pointer.folder if noted is None else noted]):
        prefix = tier.remote.folder_in(folder)
        names = manifests_in(await store.sizes_in(prefix))
        for name in names if newest_first else reversed(names):
            if name.generation > tier.pointer.generation:
                try:
                    manifest = (await load_manifest(store.get, f"{prefix}/{name}")).manifest
                except DamagedObjectError as error:
                    _logger.warning("%s cannot adopt a manifest: %s", tier.log.name, error.message)
                else:
                    yield folder, manifest


def _pointer(folder: str, manifest: TierManifest) -> TierRecord:
    pointer = pointer_to(manifest, generation_of(manifest.name) or 0)
    pointer.folder = folder
    return pointer


def _voids(cut: MirrorCut, pointer: TierRecord) -> bool:
    is_older = 0 < pointer.last_epoch < cut.leader_epoch
    return is_older and (cut.kind == CUT_RESTART or pointer.end_offset > cut.offset)
