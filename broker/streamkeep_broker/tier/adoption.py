"""Finds the manifest that a partition's pointer should name after a forced recovery of the metadata."""

from __future__ import annotations

import logging
from collections.abc import Sequence

from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.store import Store
from streamkeep_common.tier.manifests import pointer_to
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_common.tier.sweep import manifests_in
from streamkeep_proto.v1.metadata_pb2 import CUT_RESTART, MirrorCut, TierRecord

_logger = logging.getLogger(__name__)


async def newest_complete(tier: PartitionTier, store: Store, cuts: Sequence[MirrorCut]) -> TierRecord | None:
    """Return a pointer to the newest manifest after the known one that has all its objects, if there is one.

    It need not have been committed, since a leader uploads only committed records. Raises BucketError.
    """
    remote = tier.remote
    sizes = await store.sizes_in(remote.folder)
    for name in manifests_in(sizes):
        if name.generation <= tier.pointer.generation:
            break
        try:
            manifest = await remote.load_manifest(remote.key(str(name)))
        except DamagedObjectError as error:
            _logger.warning("%s cannot adopt a manifest: %s", tier.log.name, error.message)
            continue
        pointer = pointer_to(manifest, name.generation)
        is_whole = all(sizes.get(each.name) == each.size_bytes for each in manifest.objects)
        is_void = any(_voids(cut, pointer) for cut in cuts)
        if is_whole and not is_void and pointer.is_backup_only == tier.log.settings.compacts:
            _logger.warning("%s adopts the manifest %s after a forced recovery", tier.log.name, name)
            return pointer
    return None


def _voids(cut: MirrorCut, pointer: TierRecord) -> bool:
    is_older = 0 < pointer.last_epoch < cut.leader_epoch
    return is_older and (cut.kind == CUT_RESTART or pointer.end_offset > cut.offset)
