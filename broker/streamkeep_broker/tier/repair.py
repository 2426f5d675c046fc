"""Finds out which of a pointer's objects are intact, and makes a manifest without the others.

The same steps move a partition to the cluster's new folder, to which the intact objects are copied.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import NamedTuple

from crc32c import crc32c

from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.state import TierState
from streamkeep_broker.tier.store import Store
from streamkeep_common.limits import MAX_RECORDS_PER_BATCH
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_common.records.frame import stamp
from streamkeep_common.records.markers import marker_batch
from streamkeep_common.tier import salvage
from streamkeep_common.tier.manifests import covered_by, epoch_at, load_manifest
from streamkeep_common.tier.names import new_token, object_name
from streamkeep_common.tier.objects import NO_TIMESTAMP, check_object, decode_index, encode_index
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.tier_pb2 import TierBlock, TierEntry, TierIndex, TierManifest


class Survey(NamedTuple):
    """What is left of a pointer's objects."""

    intact: TierManifest
    """A manifest with only the intact objects, between which there may be gaps."""
    is_damaged: bool
    gone: list[range]
    """The offsets that neither those objects nor the leader's disk have."""


async def survey(tier: PartitionTier, store: Store, *, is_deep: bool, now_ms: int) -> Survey:
    """Check the pointer's manifest and objects. Raises BucketError."""
    pointer, local_start = tier.pointer, tier.log.log_start_offset
    if pointer.start_offset == pointer.end_offset:
        return Survey(TierManifest(), is_damaged=bool(tier.gap), gone=[tier.gap] if tier.gap else [])
    sizes = await store.sizes_in(tier.remote.folder)
    try:
        loaded = await load_manifest(store.get, tier.remote.key(pointer.manifest))
    except DamagedObjectError:
        is_needed = tier.serves and max(local_start, pointer.released_offset) > pointer.start_offset
        names = salvage.candidates(sizes, pointer) if is_needed else []
        intact, is_damaged = salvage.salvaged(await _examine(tier, store, names, now_ms), pointer), True
    else:
        intact = covered_by(loaded.manifest, pointer)
        kept = [
            it
            for it in intact.objects
            if await _is_intact(tier, store, it, sizes.get(it.name), is_deep=is_deep)
        ]
        is_damaged = len(kept) < len(intact.objects)
        intact = _with_objects(intact, kept)
    gone = salvage.gaps(intact.objects, range(pointer.start_offset, local_start)) if tier.serves else []
    return Survey(intact, is_damaged or bool(gone), gone)


async def _examine(
    tier: PartitionTier, store: Store, names: list[str], now_ms: int
) -> list[salvage.Examined]:
    found = []
    for key in map(tier.remote.key, names):
        with suppress(DamagedObjectError):  # its offsets are then a gap
            found.append(await tier.log.run(partial(salvage.examine, await store.get(key), key, now_ms)))
    return found


async def _is_intact(
    tier: PartitionTier, store: Store, entry: TierEntry, listed_size: int | None, *, is_deep: bool
) -> bool:
    try:
        if is_deep or tier.is_suspect(entry):
            await _read(tier, store, entry)
        elif listed_size is None:
            await store.check_exists(tier.remote.key(entry.name), entry)
    except DamagedObjectError:
        return False
    return listed_size in (None, entry.size_bytes)


async def _read(tier: PartitionTier, store: Store, entry: TierEntry) -> bytes:
    data = await store.get(key := tier.remote.key(entry.name))
    await tier.log.run(partial(check_object, entry, data, key))
    return data


def worth_keeping(tier: PartitionTier, intact: TierManifest) -> list[TierEntry]:
    """Return the objects before the first gap that the disk can fill, or none if all disks have them too."""
    local_start, pointer = tier.log.log_start_offset, tier.pointer
    on_disk = salvage.gaps(intact.objects, range(max(local_start, pointer.start_offset), pointer.end_offset))
    kept = [each for each in intact.objects if not on_disk or each.end_offset <= on_disk[0].start]
    released = tier.on_all_disks_from
    return kept if tier.serves and kept and max(kept[0].base_offset, pointer.start_offset) < released else []


async def mended(
    tier: PartitionTier,
    store: Store,
    intact: TierManifest,
    kept: Sequence[TierEntry],
    *,
    rng: Random,
    now_ms: int,
) -> TierManifest:
    """Put the `kept` objects into the cluster's folder, fill the gaps up to the log, and list them all."""
    folder, entries = tier.remote.folder_in(store.folder), list(kept)
    if tier.state is TierState.MOVING:
        await _copy(tier, store, kept, folder)
    start_offset = max(intact.start_offset, kept[0].base_offset)
    holes = salvage.gaps(kept, range(start_offset, tier.log.log_start_offset))
    for hole in holes:
        before = next(each for each in kept if each.end_offset == hole.start)
        key = tier.remote.key(before.name)
        index = decode_index(before, await store.get(key, (before.frames_bytes, before.size_bytes)), key)
        data = _filler(hole, index, Stamp(max(epoch_at(intact, hole.start - 1), 1), now_ms))
        name = object_name(hole.start, tier.pointer.generation + 1, new_token(rng))
        entries.append(salvage.examine(data, name, now_ms).entry)
        await store.put(f"{folder}/{name}", data)
    manifest = _with_objects(intact, sorted(entries, key=lambda each: each.base_offset))
    manifest.start_offset, manifest.end_offset = start_offset, manifest.objects[-1].end_offset
    manifest.compacted_end = max([manifest.compacted_end, *(each.stop for each in holes)])
    while manifest.epochs and manifest.epochs[-1].start_offset >= manifest.end_offset:
        del manifest.epochs[-1]
    return manifest


async def _copy(tier: PartitionTier, store: Store, entries: Sequence[TierEntry], folder: str) -> None:
    """Copy objects under their names, except for those that an earlier attempt has copied."""
    copied = await store.sizes_in(folder)
    for entry in (each for each in entries if copied.get(each.name) != each.size_bytes):
        try:
            data = await _read(tier, store, entry)
        except DamagedObjectError as error:
            tier.note_damage(error, max(entry.base_offset, tier.pointer.start_offset))
            raise
        await store.put(f"{folder}/{entry.name}", data)


def _filler(hole: range, before: TierIndex, at: Stamp) -> bytes:
    """Return an object with empty batches in place of lost ones.

    It repeats the abort markers of transactions that began before it. Otherwise a restore from a backup would
    let their producers' next commits bring them back.
    """
    aborted = [each for each in before.aborted if each.marker_offset >= hole.start]
    pieces: list[bytes] = []
    offset = hole.start
    for each in (*(it for it in aborted if it.marker_offset < hole.stop), None):
        end = hole.stop if each is None else each.marker_offset
        bases = range(offset, end, MAX_RECORDS_PER_BATCH)
        pieces += (compacted_frame(base, min(base + MAX_RECORDS_PER_BATCH, end), at) for base in bases)
        if each is not None:
            marker = marker_batch(each.producer_id, 0, commit=False, now_ms=at.append_time_ms)
            times = {"leader_epoch": at.leader_epoch, "append_time_ms": at.append_time_ms}
            pieces += (
                stamp(marker, marker.records, base_offset=end, log_append_time=False, **times),
                marker.records,
            )
        offset = end + 1
    frames = b"".join(pieces)
    block = TierBlock(
        base_offset=hole.start,
        end_offset=hole.stop,
        size_bytes=len(frames),
        largest_timestamp_ms=NO_TIMESTAMP,
        crc32c=crc32c(frames),
    )
    return frames + encode_index(TierIndex(blocks=[block], aborted=aborted))


def _with_objects(manifest: TierManifest, entries: Sequence[TierEntry]) -> TierManifest:
    changed = TierManifest()
    changed.CopyFrom(manifest)
    del changed.objects[:]
    changed.objects.extend(entries)
    return changed
