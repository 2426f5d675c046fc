"""Kafka's records become frames with the same offsets, and its configs become settings."""

from itertools import accumulate

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from streamkeep import errors
from streamkeep.mirror.logs import frames
from streamkeep.mirror.sources.kafka.converting import (
    FRAME_BYTES,
    KafkaConfig,
    KafkaRecord,
    chunks_of,
    settings_of,
)
from streamkeep_common.limits import MAX_BATCH_BYTES, MAX_RECORDS_PER_BATCH
from streamkeep_common.records import Codec, decode_batch
from streamkeep_proto.v1.records_pb2 import LogSegment

STEPS = st.sampled_from(
    [1, 1, 2, MAX_RECORDS_PER_BATCH - 1, MAX_RECORDS_PER_BATCH, 3 * MAX_RECORDS_PER_BATCH]
)
BYTES = st.sampled_from([None, b"", b"x", bytes(FRAME_BYTES // 2)])
HEADERS = st.lists(st.tuples(st.sampled_from(["", "é"]), st.sampled_from([None, b"", b"x"])), max_size=2)


def records_in(chunks, offset, end_offset):
    """Check that the chunks are intact and cover exactly these offsets, and return their records."""
    batches = LogSegment.FromString(b"".join(each.frames for each in chunks)).batches
    assert frames.chunks_of(batches, offset, is_first=False)[-1].next_offset == end_offset
    return [
        KafkaRecord(
            at, each.keys and each.keys[n], each.values[n], each.timestamps_ms[n], each.headers.get(n, [])
        )
        for each in (decode_batch(batch, null_headers=True) for batch in batches)
        for n, at in enumerate(each.offsets)
    ]


@settings(max_examples=40)
@given(rows=st.lists(st.tuples(STEPS, BYTES, BYTES, st.integers(0, 2**53), HEADERS), max_size=6), tail=STEPS)
def test_frames_hold_the_same_records_and_cover_every_offset(rows, tail):
    offsets = list(accumulate((row[0] for row in rows), initial=99))
    records = [KafkaRecord(offset, *row[1:]) for offset, row in zip(offsets[1:], rows, strict=True)]
    end_offset = offsets[-1] + 1 + tail
    chunks = list(chunks_of(records, 100, end_offset, codec=Codec.LZ4, now_ms=1))
    assert records_in(chunks, 100, end_offset) == records


@pytest.mark.parametrize(
    "fields", [{"value": bytes(MAX_BATCH_BYTES)}, {"timestamp_ms": -2}, {"headers": [("a", b"")] * 1_025}]
)
def test_a_record_that_no_frame_can_hold_is_named_after_those_before_it(fields):
    first = KafkaRecord(0, None, b"fits", -1, [])
    records, chunks = [first, first._replace(offset=3, **fields), first._replace(offset=4)], []
    with pytest.raises(errors.InvalidBatchError, match="the record at offset 3 cannot be copied"):
        chunks.extend(chunks_of(records, 0, 5, codec=Codec.NONE, now_ms=7))
    assert records_in(chunks, 0, 3) == [first._replace(timestamp_ms=7)]


def test_known_configs_are_mapped_and_the_topics_other_ones_are_listed():
    configs = [
        KafkaConfig("cleanup.policy", "compact", is_own=True),
        KafkaConfig("retention.ms", "5000", is_own=False),
        KafkaConfig("retention.bytes", "-1", is_own=False),
        KafkaConfig("segment.ms", "soon", is_own=False),
        KafkaConfig("flush.ms", "10", is_own=True),
        KafkaConfig("preallocate", "false", is_own=False),
    ]
    mapped = {"cleanup_policy": "compact", "retention_ms": "5000"}
    assert settings_of(configs) == (mapped, ["flush.ms=10", "segment.ms=soon"])


@pytest.mark.parametrize(("is_own", "settings"), [(True, {"retention_ms": "604800000"}), (False, {})])
def test_seven_days_stay_unset_unless_the_topic_states_them(is_own, settings):
    assert settings_of([KafkaConfig("retention.ms", "604800000", is_own)]) == (settings, [])


@pytest.mark.parametrize("order", [1, -1])
def test_a_topic_without_a_cleanup_policy_keeps_its_records_whatever_its_retention(order):
    configs = [
        KafkaConfig("cleanup.policy", "", is_own=True),
        KafkaConfig("retention.ms", "5000", is_own=False),
        KafkaConfig("retention.bytes", "100000000", is_own=True),
    ]
    assert settings_of(configs[::order]) == ({"retention_ms": "-1"}, [])
