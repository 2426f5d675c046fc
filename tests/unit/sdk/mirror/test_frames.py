"""A link accepts from its source only intact frames, in order, and within their credit."""

from types import SimpleNamespace

import pytest

from streamkeep import TopicPartition, errors
from streamkeep.mirror.logs.fetching import FrameReader
from streamkeep.mirror.logs.frames import CHUNK_BYTES, chunks_of
from streamkeep_common.records import decode_batch
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_proto.v1.broker_pb2 import FetchedPartition
from streamkeep_proto.v1.records_pb2 import LogSegment


def frame(first, end, epoch=1, size_bytes=1):
    offsets = range(first, end)
    columns = {"keys": [None] * len(offsets), "values": [bytes(size_bytes)] * len(offsets)}
    return compacted_frame(first, end, Stamp(epoch, 0), offsets=offsets, timestamps_ms=offsets, **columns)


def batches(*frames):
    return LogSegment.FromString(b"".join(frames)).batches


def test_chunks_keep_every_byte_and_end_at_a_new_epoch_or_when_they_are_large():
    frames = [frame(0, 2), frame(2, 3), frame(3, 4, 2, CHUNK_BYTES), frame(4, 5, 2)]
    chunks = chunks_of(batches(*frames), 1, is_first=True)
    assert [(each.base_offset, each.next_offset, each.epoch) for each in chunks] == [
        (0, 3, 1),
        (3, 4, 2),
        (4, 5, 2),
    ]
    assert b"".join(each.frames for each in chunks) == b"".join(frames)
    rest = batches(chunks[0].starting_at(1).frames)
    assert [offset for each in rest for offset in decode_batch(each).offsets] == [1, 2]


@pytest.mark.parametrize("frames", [[frame(6, 7)], [frame(4, 7)], [frame(5, 7), frame(6, 8)], [frame(0, 5)]])
def test_a_gap_or_an_overlap_is_refused(frames):
    with pytest.raises(errors.CorruptBatchError, match="expected the batch with offset"):
        chunks_of(batches(*frames), 5, is_first=False)


@pytest.mark.parametrize("damage", [{"leader_epoch": 9}, {"leader_flags": 1}, {"records": b"other"}])
def test_a_damaged_frame_is_refused(damage):
    (batch,) = batches(frame(0, 1))
    batch.MergeFrom(type(batch)(**damage))
    with pytest.raises(errors.CorruptBatchError, match="checksum"):
        chunks_of([batch], 0, is_first=True)


def test_a_broker_cannot_fill_memory_with_empty_responses_or_with_frames_beyond_its_credit():
    reader = FrameReader(SimpleNamespace(hold=lambda _: None), TopicPartition("t", 0), 0, lambda: None)
    reader.credit_bytes = 10
    for _ in range(100):
        reader.receive(FetchedPartition())
    reader.receive(FetchedPartition(data=LogSegment.FromString(frame(0, 1))))
    with pytest.raises(errors.InvalidRequestError, match="without credit"):
        reader.receive(FetchedPartition(data=LogSegment.FromString(frame(1, 2))))
    assert [each.next_offset for each in reader.take()] == [0, 1]
