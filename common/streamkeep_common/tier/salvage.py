"""Works out from a partition's objects what a missing or damaged manifest has listed.

An object of a failed upload is as good as any other, since a leader uploads only committed records.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from streamkeep_common.tier.names import generation_of, is_object_name
from streamkeep_common.tier.objects import NO_TIMESTAMP, check_object, frames_of
from streamkeep_common.tier.sealing import DamagedObjectError, opened, parsed
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import TierEntry, TierEpoch, TierIndex, TierManifest, TierObject


class Examined(NamedTuple):
    """An intact object, and the leader epochs of its records."""

    entry: TierEntry
    epochs: list[TierEpoch]


def candidates(names: Iterable[str], pointer: TierRecord) -> list[str]:
    """Return those of a folder's objects that the pointer's manifest may have listed."""
    objects = (each for each in names if is_object_name(each) and int(each[:20]) < pointer.end_offset)
    return sorted(each for each in objects if _generation(each) <= pointer.generation)


def examine(data: bytes, key: str, upload_time_ms: int) -> Examined:
    """Verify a whole object without its entry, and describe it. Raises DamagedObjectError."""
    blocks = opened(TierIndex, parsed(TierObject, data, key).index, key).blocks
    if not blocks:
        raise DamagedObjectError.of(key, "it has no blocks")
    entry = TierEntry(
        name=key.rpartition("/")[2],
        base_offset=blocks[0].base_offset,
        end_offset=blocks[-1].end_offset,
        frames_bytes=blocks[-1].position + blocks[-1].size_bytes,
        size_bytes=len(data),
        largest_timestamp_ms=max(each.largest_timestamp_ms for each in blocks),
        upload_time_ms=upload_time_ms,
    )
    check_object(entry, data, key)
    starts: dict[int, int] = {}
    for _, header in frames_of(memoryview(data)[: entry.frames_bytes], key):
        starts.setdefault(header.leader_epoch, header.base_offset)
        entry.arrival_ms = max(entry.arrival_ms, header.append_time_ms)
    return Examined(entry, [TierEpoch(leader_epoch=epoch, start_offset=at) for epoch, at in starts.items()])


def salvaged(found: Iterable[Examined], pointer: TierRecord) -> TierManifest:
    """Return a manifest with the objects that hold the pointer's offsets. They may leave `gaps`."""
    chain: list[Examined] = []
    reached = (0, 0)
    for each in sorted(found, key=lambda it: (it.entry.base_offset, [-at for at in _rank(it.entry)])):
        if each.entry.largest_timestamp_ms == NO_TIMESTAMP:  # no records, as where a repair has filled a gap
            if not chain or each.entry.base_offset >= chain[-1].entry.end_offset:
                chain.append(each)
        elif _rank(each.entry) > reached:  # generations rise with the offsets, or it was replaced or cut
            chain.append(each)
            reached = _rank(each.entry)
    manifest = TierManifest(
        name=pointer.manifest,
        start_offset=pointer.start_offset,
        end_offset=pointer.end_offset,
        compacted_end=pointer.compacted_end,
        markers_end=pointer.markers_end,
        outcomes=pointer.outcomes,
        is_backup_only=pointer.is_backup_only,
    )
    limits = [*(each.entry.base_offset for each in chain[1:]), pointer.end_offset]
    for (entry, epochs), limit in zip(chain, limits, strict=False):
        if (end_offset := min(entry.end_offset, limit)) > pointer.start_offset:
            manifest.objects.append(entry)
            manifest.objects[-1].end_offset = end_offset
            for epoch in (each for each in epochs if each.start_offset < end_offset):
                if not manifest.epochs or epoch.leader_epoch > manifest.epochs[-1].leader_epoch:
                    manifest.epochs.append(epoch)
    return manifest


def gaps(entries: Iterable[TierEntry], offsets: range) -> list[range]:
    """Return the runs of `offsets` that none of the entries, which are in order, holds."""
    found, offset = [], offsets.start
    for each in entries:
        found.append(range(offset, min(each.base_offset, offsets.stop)))
        offset = max(offset, each.end_offset)
    return [each for each in (*found, range(offset, offsets.stop)) if each]


def _rank(entry: TierEntry) -> tuple[int, int]:
    return _generation(entry.name), entry.end_offset


def _generation(name: str) -> int:
    return generation_of(name) or 0
