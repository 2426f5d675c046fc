"""What one partition's reader hands out, whatever the log does behind its back."""

from __future__ import annotations

import pytest

from streamkeep.consumer.partition_reader import PartitionReader
from streamkeep.errors import CorruptDataError
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.records.frame import stamp
from streamkeep_proto.v1.broker_pb2 import FetchedPartition
from streamkeep_proto.v1.records_pb2 import LogSegment
from tests.support.broker.logs import make_batch


def fetched(
    values: list[bytes], base_offset: int, *, leader_epoch: int = 1, next_offset: int = 0
) -> FetchedPartition:
    batch = make_batch(values)
    header = stamp(
        batch,
        batch.records,
        base_offset=base_offset,
        leader_epoch=leader_epoch,
        append_time_ms=1,
        log_append_time=False,
    )
    return FetchedPartition(
        subscription=1,
        high_watermark=100,
        next_offset=next_offset,
        data=LogSegment.FromString(header + batch.records),
    )


def make_reader(offset: int = 0) -> PartitionReader:
    reader = PartitionReader(TopicPartition("t", 0), bytes(16), offset, 1 << 20)
    reader.subscribe(1, leader_epoch=1)
    return reader


def taken(reader: PartitionReader) -> list[bytes | None]:
    values: list[bytes | None] = []
    while (batch := reader.take()) is not None:
        values += batch.values
    return values


def test_a_batch_that_does_not_begin_where_the_last_one_ended_is_told_and_not_handed_out() -> None:
    """A bit of the tag of the batch between them is enough for a parser to take it for something else."""
    reader = make_reader()
    reader.receive(fetched([b"a", b"b"], 0))
    reader.receive(fetched([b"d"], 3))
    assert reader.take() is not None
    with pytest.raises(CorruptDataError, match="t-0 at offset 2: the records before offset 3") as told:
        reader.take()
    assert (told.value.offset, told.value.next_offset) == (2, 3)
    reader.clear_failure()
    assert reader.subscribe(2, leader_epoch=1).offset == 2


def test_a_first_batch_may_begin_below_what_was_asked_for_but_not_above() -> None:
    reader = make_reader(offset=1)
    reader.receive(fetched([b"a", b"b"], 0))
    assert taken(reader) == [b"b"]
    late = make_reader(offset=1)
    late.receive(fetched([b"c"], 2))
    with pytest.raises(CorruptDataError, match="t-0 at offset 1"):
        late.take()


def test_a_last_batch_that_is_missing_is_told_by_where_the_broker_went_on() -> None:
    reader = make_reader()
    reader.receive(fetched([b"a"], 0, next_offset=2))
    assert reader.take() is not None
    with pytest.raises(CorruptDataError, match="t-0 at offset 1: the records before offset 2"):
        reader.take()


def test_after_a_reset_below_what_is_buffered_no_new_record_is_skipped() -> None:
    """The log was cut at 6 and goes on with other records (KIP-320), while offsets 0 to 9 were buffered."""
    reader = make_reader()
    old = [b"old %d" % offset for offset in range(10)]
    reader.receive(fetched(old, 0, leader_epoch=1))
    reader.reset(6)
    reader.subscribe(2, leader_epoch=2)
    new = [b"new %d" % offset for offset in range(6, 12)]
    reader.receive(fetched(new, 6, leader_epoch=2))
    assert taken(reader) == old + new


def test_the_position_has_the_epoch_of_aborted_records_that_it_passed_before_a_batch_was_put_back():
    reader = make_reader()
    reader.receive(fetched([b"a", b"b"], 0))
    reader.receive(fetched([b"aborted"], 2, leader_epoch=2))
    reader._buffer[-1].is_hidden = True
    reader.put_back(reader.take().split(1)[1])
    assert taken(reader) == [b"b"]
    assert (reader.position, reader.position_epoch) == (3, 2)


def test_discarded_batches_are_fetched_again_and_still_checked_for_truncation():
    reader = make_reader()
    reader.receive(fetched([b"a", b"b"], 0))
    reader.receive(fetched([b"c"], 2, leader_epoch=2))
    reader.put_back(reader.take().split(1)[1])
    reader.discard()
    start = reader.subscribe(2, leader_epoch=2)
    assert (start.offset, start.last_read_epoch, reader.buffered_bytes) == (1, 1, 0)
