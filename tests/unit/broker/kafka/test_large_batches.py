"""Large batches share memory instead of being copied, and that never changes what is stored or sent."""

import random

import pytest

from streamkeep_broker.kafka.records import produced, row_buffer
from streamkeep_broker.kafka.records.batches import HEADER_BYTES, unpack_batch_header
from streamkeep_broker.kafka.records.fetched import take_rows
from streamkeep_broker.kafka.wire.framing import encode_response
from streamkeep_broker.kafka.wire.pieces import Excerpt, Pieces, concatenate
from streamkeep_broker.kafka.wire.records import FETCH, FetchableTopicResponse, FetchResponse, PartitionData
from streamkeep_common.errors import InvalidBatchError
from streamkeep_common.records import Codec, compress
from tests.support.kafka.batches import Row, altered, kafka_batch
from tests.support.kafka.conversion import (
    as_stored,
    finish,
    for_kafka,
    frame_of,
    steps_of,
    to_columns,
)

BUFFERED = [Codec.LZ4, Codec.ZSTD]
LIMITS = {"room_bytes": 2**30, "stops_at": 0}


def at_once(batch):
    return produced.accept_at_once(unpack_batch_header(batch[:]), batch)


@pytest.mark.parametrize("codec", BUFFERED)
def test_what_an_earlier_batch_left_in_the_buffer_completes_no_truncated_one(codec):
    plain = kafka_batch([b"first", b"second"])
    rows = plain[HEADER_BYTES:]
    whole = altered(plain, attributes=codec, records=compress(codec, rows))
    for size in range(len(rows)):
        assert at_once(whole) == as_stored(whole)
        truncated = altered(whole, records=compress(codec, rows[:size]))
        assert at_once(truncated) is None
        with pytest.raises(InvalidBatchError):
            as_stored(truncated)


@pytest.mark.parametrize("keeps_rows", [False, True])
@pytest.mark.parametrize("codec", BUFFERED)
def test_a_batch_is_unchanged_by_those_that_are_decompressed_between_its_steps(codec, keeps_rows):
    batch = kafka_batch([b"%d" % each for each in range(produced.CHECK_STEP_ITEMS + 1)], codec=codec)
    expected, steps = finish(steps_of(batch, keeps_rows=keeps_rows)), steps_of(batch, keeps_rows=keeps_rows)
    next(steps)
    as_stored(kafka_batch([b"\xff" * 200_000], codec=codec))
    assert finish(steps) == expected


@pytest.mark.parametrize("codec", BUFFERED)
def test_a_large_batch_is_decompressed_once(codec, monkeypatch):
    rng, calls, decompress_into = random.Random(1), [], row_buffer._DECOMPRESS_INTO[codec]
    batch = kafka_batch([rng.randbytes(250) * 4 for _ in range(500)], codec=codec)
    monkeypatch.setattr(row_buffer, "decompress_rows", None)
    monkeypatch.setitem(
        row_buffer._DECOMPRESS_INTO, codec, lambda *it: calls.append(1) or decompress_into(*it)
    )
    assert (at_once(batch) or as_stored(batch)).payload == batch[HEADER_BYTES:]
    assert len(calls) == 1


@pytest.mark.parametrize("codec", Codec)
def test_an_excerpt_of_a_request_is_stored_like_a_copy(codec):
    batch = kafka_batch([random.Random(1).randbytes(100_000)], codec=codec)
    excerpt = Excerpt(b"before" + batch + b"after", 6, 6 + len(batch))
    assert at_once(excerpt) == at_once(batch)
    assert finish(steps_of(excerpt, keeps_rows=True)) == as_stored(batch)
    assert finish(steps_of(excerpt, keeps_rows=False)) == to_columns(batch)


def test_the_rest_of_a_request_completes_no_truncated_batch():
    whole = kafka_batch([b"first", Row(b"second", b"key", (("name", b"value"),))])
    rows = whole[HEADER_BYTES:]
    for size in range(len(rows)):
        truncated = altered(whole, records=rows[:size])
        excerpt = Excerpt(truncated + rows[size:], 0, len(truncated))
        assert at_once(excerpt) is None
        with pytest.raises(InvalidBatchError):
            finish(steps_of(excerpt, keeps_rows=True))


@pytest.mark.parametrize("version", FETCH.versions)
def test_batches_in_pieces_are_sent_like_joined_ones(version):
    frame = frame_of(as_stored(kafka_batch([random.Random(1).randbytes(40_000)])))
    pieces, _, _ = take_rows(frame * 2, 0, most=2, **LIMITS)

    def encoded(records):
        partitions = [PartitionData(partition_index=each, records=records) for each in range(2)]
        topic = FetchableTopicResponse(topic="t", topic_id=bytes(16), partitions=partitions)
        return b"".join(encode_response(FETCH, version, 7, FetchResponse(responses=[topic])))

    assert isinstance(pieces, Pieces)
    assert encoded(concatenate([b"a", pieces, b"z"])) == encoded(b"a" + for_kafka(frame) * 2 + b"z")


def test_a_few_batches_do_not_keep_a_much_larger_read_in_memory():
    frame = frame_of(as_stored(kafka_batch([bytes(100_000)])))
    assert type(take_rows(frame * 5, 0, most=1, **LIMITS)[0]) is bytes
