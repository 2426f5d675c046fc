"""Compaction's key map, against a dict."""

import hashlib
import random
from types import SimpleNamespace

import pytest

from streamkeep_broker.log.compaction import latest_offsets
from streamkeep_broker.log.compaction.latest_offsets import LatestOffsets


@pytest.mark.parametrize("max_bytes", [1, 100_000, 1 << 20, 1 << 27])
def test_only_the_last_record_of_each_key_survives_in_a_map_of_any_size(max_bytes):
    rng = random.Random(max_bytes)
    known = [
        None,
        *(bytes(size) for size in range(70)),
        *(rng.randbytes(rng.randrange(70)) for _ in range(2_000)),
    ]
    keys, offsets = rng.choices(known, k=6_000), range(2**62, 2**62 + 6_000)
    latest = LatestOffsets(max_bytes=max_bytes)
    for first in range(0, len(keys), 100):
        latest.add_batch(keys[first : first + 100], offsets[first : first + 100])
    last = {key: index for index, key in enumerate(keys) if key is not None}
    assert latest.survivors(keys, offsets) == sorted(last.values())
    assert len(latest) == len(last)
    assert latest.survivors([b"never added"], [0]) == [0]


def test_a_map_takes_one_key_for_every_32_bytes():
    latest = LatestOffsets(max_bytes=32_000)
    latest.add_batch([b"%d" % each for each in range(999)], range(999))
    assert latest.has_room(1) and not latest.has_room(2)


@pytest.mark.parametrize("padding", [b"", b"long" * 10])
def test_keys_whose_digests_share_128_bits_are_told_apart(monkeypatch, padding):
    def weak(key, **options):
        return SimpleNamespace(digest=lambda: bytes(16) + hashlib.blake2b(key, **options).digest()[16:])

    monkeypatch.setattr(latest_offsets, "hashlib", SimpleNamespace(blake2b=weak))
    keys, latest = [padding + b"%d" % each for each in range(1_000)], LatestOffsets(max_bytes=32_000)
    latest.add_batch(keys, range(1_000))
    assert latest.survivors(keys, range(1_000)) == list(range(1_000))
