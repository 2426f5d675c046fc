"""What is read from a bucket is exactly what was written there, or an error that names the object."""

from unittest.mock import patch

import pytest
from crc32c import crc32c

from streamkeep_common.records.frame import batch_to_frame
from streamkeep_common.tier import manifests
from streamkeep_common.tier.manifests import (
    Loaded,
    Part,
    covered_by,
    decode_manifest,
    load_manifest,
    pointer_to,
    to_store,
)
from streamkeep_common.tier.names import ManifestName, generation_of, object_name, parse_manifest_name
from streamkeep_common.tier.objects import check_object, encode_index
from streamkeep_common.tier.salvage import Examined, gaps, salvaged
from streamkeep_common.tier.sealing import DamagedObjectError, seal
from streamkeep_common.tier.sweep import committed_history, foreign_manifest, oldest_needed, unneeded
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.records_pb2 import LogSegment
from streamkeep_proto.v1.tier_pb2 import TierEntry, TierIndex, TierManifest
from tests.support.record_batches import encode_batch

FIRST = ManifestName(1, "1" * 16, "0" * 16, 0)
SECOND = ManifestName(2, "2" * 16, FIRST.token, 1_000)
ORPHAN = ManifestName(2, "e" * 16, FIRST.token, 1_000)
THIRD = ManifestName(3, "3" * 16, SECOND.token, 2_000)


def entry(base, end, generation=1):
    name = object_name(base, generation, "a" * 16)
    return TierEntry(name=name, base_offset=base, end_offset=end, frames_bytes=100, size_bytes=120)


def manifest(name, *entries):
    epochs = [{"leader_epoch": 1}, {"leader_epoch": 4, "start_offset": 15}]
    start, end = entries[0].base_offset, entries[-1].end_offset
    return TierManifest(name=str(name), start_offset=start, end_offset=end, objects=entries, epochs=epochs)


def damages(data):
    yield from (data[:size] for size in range(len(data)))
    yield from (data[:at] + bytes([data[at] ^ 1 << at % 8]) + data[at + 1 :] for at in range(len(data)))


def test_every_flipped_bit_and_lost_tail_of_an_object_is_named():
    batch = encode_batch(values=[b"v"], timestamps_ms=[1], producer_id=1, producer_epoch=0, base_sequence=0)
    batch.leader_flags = 1
    frames = batch_to_frame(batch)
    index = TierIndex(blocks=[{"end_offset": 1, "size_bytes": len(frames), "crc32c": crc32c(frames)}])
    data = frames + encode_index(index)
    described = TierEntry(end_offset=1, frames_bytes=len(frames), size_bytes=len(data))
    assert check_object(described, data, "a/key") == index
    assert len(LogSegment.FromString(data).batches) == 1
    for damaged in damages(data):
        with pytest.raises(DamagedObjectError, match="a/key"):
            check_object(described, damaged, "a/key")


def test_every_flipped_bit_and_lost_tail_of_a_manifest_is_named():
    stored, key = manifest(FIRST, entry(0, 10)), f"folder/{FIRST}"
    assert decode_manifest(seal(stored), key) == stored
    others = [seal(manifest(SECOND, entry(0, 10))), seal(manifest(FIRST, entry(0, 10), entry(11, 20)))]
    for damaged in (*damages(seal(stored)), *others):
        with pytest.raises(DamagedObjectError, match=key):
            decode_manifest(damaged, key)


def test_only_the_part_of_a_manifest_that_its_pointer_covers_counts():
    stored = manifest(FIRST, entry(0, 10), entry(10, 20), entry(20, 30))
    assert covered_by(stored, pointer_to(stored, 1)) == stored
    part = covered_by(stored, TierRecord(start_offset=12, end_offset=15))
    assert [(each.base_offset, each.end_offset) for each in part.objects] == [(10, 15)]
    assert pointer_to(part, 2).last_epoch == 1
    assert not covered_by(stored, TierRecord(start_offset=12, end_offset=12)).objects


@pytest.mark.parametrize("name", ["", "notes.txt", f"x/{FIRST}", f"{FIRST}.bak", "\u0661" + str(FIRST)[1:]])
def test_a_name_that_streamkeep_would_not_write_has_no_generation(name):
    assert generation_of(name) is None and parse_manifest_name(name) is None


def test_the_sweep_keeps_what_was_current_within_the_delay_and_what_is_not_its_own():
    expired, kept, later = entry(0, 10), entry(10, 20, 2), entry(20, 30, 3)
    names = [*map(str, (FIRST, SECOND, ORPHAN, THIRD)), expired.name, kept.name, later.name, "notes.txt"]
    history = committed_history(names, TierRecord(manifest=str(THIRD), committed_at_ms=3_000))
    assert [oldest_needed(history, time_ms) for time_ms in (999, 1_999, 2_000, 3_000)] == [
        None,
        FIRST,
        SECOND,
        THIRD,
    ]
    assert set(unneeded(names, Loaded(manifest(SECOND, kept), (Part(str(SECOND), 20),)))) == {
        str(FIRST),
        str(ORPHAN),
        expired.name,
    }
    assert foreign_manifest(names, history) is None
    clones = ManifestName(3, "f" * 16, ORPHAN.token, 2_000)
    assert foreign_manifest([*names, str(clones)], history) == clones


async def upload(bucket, loaded, generation, *, kept=10**9):
    """Store a manifest with one more object, and with only the last `kept` ones."""
    entries = [*loaded.manifest.objects, entry(generation - 1, generation, generation)][-kept:]
    stored, loaded = to_store(
        manifest(ManifestName(generation, "a" * 16, "0" * 16, 0), *entries), loaded.parts
    )
    bucket[f"f/{stored.name}"] = seal(stored)
    return loaded


def reader(bucket):
    async def get(key):
        return bucket[key]

    return get


async def test_manifests_take_space_in_proportion_to_the_objects_and_load_with_few_requests():
    bucket, loaded, sizes = {}, Loaded(TierManifest()), {}
    with patch.object(manifests, "MOST_IN_BASE", 64):
        for generation in range(1, 513):
            loaded = await upload(bucket, loaded, generation)
            sizes[generation] = sum(map(len, bucket.values()))
    assert sizes[512] < 2.1 * sizes[256] < 2.1**2 * sizes[128]
    assert await load_manifest(reader(bucket), f"f/{loaded.manifest.name}") == loaded
    assert len(loaded.manifest.objects) == 512 and len(loaded.parts) <= 512 // 64 + 3


async def test_the_sweep_keeps_the_bases_of_every_later_manifest_while_objects_expire():
    bucket, loaded, history = {}, Loaded(TierManifest()), []
    for generation in range(1, 150):
        history.append(loaded := await upload(bucket, loaded, generation, kept=50))
        for name in unneeded([key[2:] for key in bucket], history[-10:][0]):
            del bucket[f"f/{name}"]
        for each in history[-10:]:
            assert await load_manifest(reader(bucket), f"f/{each.manifest.name}") == each
    assert len(bucket) < 15


@pytest.mark.parametrize(
    ("found", "chain", "missing"),
    [
        ([(0, 10, 1), (10, 30, 2)], [(0, 10), (10, 30)], []),
        ([(0, 10, 1), (20, 30, 3)], [(0, 10), (20, 30)], [range(10, 20)]),
        (
            [(0, 20, 1), (0, 8, 1), (8, 12, 1), (20, 30, 2)],
            [(0, 20), (20, 30)],
            [],
        ),  # a failed, shorter upload
        ([(0, 25, 1), (0, 15, 1), (15, 30, 2)], [(0, 15), (15, 30)], []),  # a failed, longer one
        ([(0, 20, 1), (20, 40, 2), (5, 25, 3)], [(0, 5), (5, 25)], [range(25, 30)]),  # a mirror's cut at 5
    ],
)
def test_objects_are_put_in_order_without_their_manifest(found, chain, missing):
    objects = salvaged([Examined(entry(*each), []) for each in found], TierRecord(end_offset=30)).objects
    assert [(each.base_offset, each.end_offset) for each in objects] == chain
    assert gaps(objects, range(30)) == missing
