"""The format of a manifest, which lists a partition's objects, and lookups in it.

A stored manifest lists only its last objects, and names a *base* that lists those before. Otherwise the
manifests that wait for the delete delay would take space in proportion to the square of their number.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

from streamkeep_common.tier.names import is_object_name, parse_manifest_name
from streamkeep_common.tier.sealing import DamagedObjectError, unseal
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import TierEntry, TierManifest

FEWEST_IN_BASE: Final = 16
MOST_IN_BASE: Final = 1_024
SMALLEST_ARCHIVED_BYTES: Final = 128 * 1_024
"""By default, the lifecycle rules of S3 leave smaller objects alone."""


class Part(NamedTuple):
    """A stored manifest, which lists the objects from the end of its base up to `end_offset`."""

    name: str
    end_offset: int


class Loaded(NamedTuple):
    """A manifest with all its objects, and the stored ones that it was put together from, oldest first."""

    manifest: TierManifest
    parts: tuple[Part, ...] = ()


def decode_manifest(data: bytes, key: str) -> TierManifest:
    """Parse and check the manifest that was stored under `key`. Raises DamagedObjectError."""
    manifest = unseal(TierManifest, data, key)
    if manifest.name != key.rpartition("/")[2]:
        raise DamagedObjectError.of(key, "it holds another manifest")
    own, base = parse_manifest_name(manifest.name), parse_manifest_name(manifest.base)
    if manifest.base and not (own and base and base.generation < own.generation):
        raise DamagedObjectError.of(key, "its base is not an earlier manifest")
    end = _listed_from(manifest) if manifest.base else manifest.start_offset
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


async def load_manifest(get: Callable[[str], Awaitable[bytes]], key: str) -> Loaded:
    """Read a manifest and the bases that it needs. Raises DamagedObjectError, and what `get` raises."""
    stored = [decode_manifest(await get(key), key)]
    start_offset = stored[0].start_offset
    while (offset := _listed_from(stored[-1])) > start_offset:
        base_key = key.removesuffix(stored[0].name) + stored[-1].base
        base = decode_manifest(await get(base_key), base_key) if stored[-1].base else None
        if base is None or base.end_offset != offset:
            raise DamagedObjectError.of(key, f"its bases do not reach offset {offset - 1}")
        stored.append(base)
    whole = TierManifest()
    whole.CopyFrom(stored[0])
    whole.ClearField("base")
    del whole.objects[:]
    whole.objects.extend(it for each in stored[::-1] for it in each.objects if it.end_offset > start_offset)
    return Loaded(whole, tuple(Part(each.name, each.end_offset) for each in stored[::-1]))


def to_store(manifest: TierManifest, parts: Sequence[Part]) -> tuple[TierManifest, Loaded]:
    """Return what to store of a whole manifest, and what loading that gives.

    `parts` already list its first objects. Small ones are merged as the digits of a binary counter are, so
    that an object is listed a bounded number of times, and a reader needs few requests.
    """
    bases = [each for each in parts if each.end_offset > manifest.start_offset]
    counts = [0, *(entry_number(manifest, each.end_offset) for each in bases)]
    while bases:
        in_base, own = counts[-1] - counts[-2], len(manifest.objects) - counts[-1]
        if in_base >= FEWEST_IN_BASE and (in_base > own or in_base + own > MOST_IN_BASE):
            break
        del bases[-1], counts[-1]
    stored = TierManifest()
    stored.CopyFrom(manifest)
    if bases:
        stored.base = bases[-1].name
        del stored.objects[: counts[-1]]
    return stored, Loaded(manifest, (*bases, Part(manifest.name, manifest.end_offset)))


def _listed_from(stored: TierManifest) -> int:
    return stored.objects[0].base_offset if stored.objects else stored.end_offset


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


def first_to_be_archived(entries: Sequence[TierEntry]) -> list[TierEntry]:
    """Return the one or two of a partition's objects that a rule which archives by age reaches first."""
    large = next((each for each in entries if each.size_bytes >= SMALLEST_ARCHIVED_BYTES), None)
    return list(entries[:1]) if large is None or large == entries[0] else [entries[0], large]


def epoch_at(manifest: TierManifest, offset: int) -> int:
    """Return the leader epoch of the record at `offset`, or 0 if the manifest does not know it."""
    count = _count_epochs(manifest, offset)
    return manifest.epochs[count - 1].leader_epoch if count and offset < manifest.end_offset else 0


def _count_epochs(manifest: TierManifest, offset: int) -> int:
    """Return how many of the epochs begin at or below `offset`."""
    return bisect_right(manifest.epochs, offset, key=lambda epoch: epoch.start_offset)
