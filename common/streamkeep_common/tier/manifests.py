"""The format of a manifest, which lists a partition's objects, and lookups in it."""

from __future__ import annotations

from bisect import bisect_right

from streamkeep_common.tier.names import is_object_name
from streamkeep_common.tier.sealing import DamagedObjectError, unseal
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import TierManifest


def decode_manifest(data: bytes, key: str) -> TierManifest:
    """Parse and check the manifest that was stored under `key`. Raises DamagedObjectError."""
    manifest = unseal(TierManifest, data, key)
    if manifest.name != key.rpartition("/")[2]:
        raise DamagedObjectError.of(key, "it holds another manifest")
    end = manifest.start_offset
    for number, entry in enumerate(manifest.objects):
        continues = entry.base_offset == end if number else entry.base_offset <= end
        if not continues or entry.end_offset <= end:
            raise DamagedObjectError.of(key, f"its objects do not continue at offset {end}")
        if not is_object_name(entry.name) or not 0 < entry.frames_bytes < entry.size_bytes:
            raise DamagedObjectError.of(key, f"its entry for offset {end} is invalid")
        end = entry.end_offset
    if end != manifest.end_offset:
        raise DamagedObjectError.of(key, f"its objects end at offset {end}, not at {manifest.end_offset}")
    return manifest


def covered_by(manifest: TierManifest, pointer: TierRecord) -> TierManifest:
    """Return the part of a pointer's manifest that counts.

    Deletions raise a pointer's start, and a mirror's cuts lower its end, without writing a new manifest.
    """
    start, end = pointer.start_offset, pointer.end_offset
    part = TierManifest(
        name=manifest.name,
        start_offset=start,
        end_offset=end,
        outcomes=pointer.outcomes,
        is_backup_only=pointer.is_backup_only,
    )
    if start == end:
        return part
    is_cut = end < manifest.end_offset and not pointer.is_backup_only  # the offsets above are used again
    part.compacted_end = min(manifest.compacted_end, end) if is_cut else manifest.compacted_end
    part.markers_end = min(manifest.markers_end, end)
    part.objects.extend(
        each for each in manifest.objects if each.end_offset > start and each.base_offset < end
    )
    if part.objects:
        part.objects[-1].end_offset = min(part.objects[-1].end_offset, end)
    first = max(_count_epochs(manifest, start) - 1, 0)
    part.epochs.extend(manifest.epochs[first : _count_epochs(manifest, end - 1)])
    return part


def pointer_to(manifest: TierManifest, generation: int) -> TierRecord:
    """Return the fields of a pointer that follow from its manifest."""
    return TierRecord(
        generation=generation,
        manifest=manifest.name,
        start_offset=manifest.start_offset,
        end_offset=manifest.end_offset,
        last_epoch=epoch_at(manifest, manifest.end_offset - 1),
        size_bytes=sum(entry.size_bytes for entry in manifest.objects),
        is_backup_only=manifest.is_backup_only,
        outcomes=manifest.outcomes,
        compacted_end=min(manifest.compacted_end, manifest.end_offset),
        markers_end=min(manifest.markers_end, manifest.end_offset),
    )


def entry_number(manifest: TierManifest, offset: int) -> int:
    """Return the position in `manifest.objects` of the object that contains `offset`."""
    return bisect_right(manifest.objects, offset, key=lambda entry: entry.end_offset)


def epoch_at(manifest: TierManifest, offset: int) -> int:
    """Return the leader epoch of the record at `offset`, or 0 if the manifest does not know it."""
    count = _count_epochs(manifest, offset)
    return manifest.epochs[count - 1].leader_epoch if count and offset < manifest.end_offset else 0


def _count_epochs(manifest: TierManifest, offset: int) -> int:
    """Return how many of the epochs begin at or below `offset`."""
    return bisect_right(manifest.epochs, offset, key=lambda epoch: epoch.start_offset)
