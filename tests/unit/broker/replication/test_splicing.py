"""Which batches of another copy may fill a hole."""

import pytest

from streamkeep_broker.log.compaction.extent import NEVER, Extent
from streamkeep_broker.log.leader_epochs import LeaderEpochs
from streamkeep_broker.log.mending.holes import Hole
from streamkeep_broker.replication.mending.splicing import History, Target, filling_of
from streamkeep_common.errors import CorruptBatchError
from streamkeep_common.records import decode_batch
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_common.records.frame import (
    COMPACTED,
    FRAME_HEADER_BYTES,
    TOMBSTONES_DROPPED,
    TRANSACTIONAL,
    pack_header,
    records_crc,
    unpack_header,
)
from streamkeep_proto.v1.records_pb2 import LogSegment

HOLE = Hole(10, 20)


def epochs(*starts):
    made = LeaderEpochs()
    for epoch, offset in starts or [(1, 0)]:
        made.assign(epoch, offset)
    return made


def merged(start, end, epoch=1, flags=0):
    offsets = list(range(start, end))
    values = [b"%d" % each for each in offsets]
    stamp = Stamp(epoch, 1, flags)
    return compacted_frame(
        start, end, stamp, offsets=offsets, keys=values, values=values, timestamps_ms=offsets
    )


def plain(start, end, epoch=1, attributes=0):
    frame = merged(start, end, epoch)
    header, payload = unpack_header(frame), frame[FRAME_HEADER_BYTES:]
    header = header._replace(leader_flags=header.leader_flags & ~COMPACTED, attributes=attributes)
    return pack_header(header._replace(records_crc32c=records_crc(header[5:13], payload))) + payload


def fill(frames, *, own=NEVER, other=NEVER, own_epochs=(), other_epochs=(), committed=0, hole=HOLE, **target):
    source = History(epochs(*other_epochs), other, committed)
    return filling_of(frames, source, Target(epochs(*own_epochs), own, 90, 0, 100, **target), hole)


def test_matching_batches_fill_a_hole_unchanged_up_to_its_end():
    wanted = plain(10, 15) + plain(15, 20)
    assert fill(wanted + plain(20, 25)) == (wanted, 10, 20, 0, 0, "")


def test_only_the_batches_before_a_divergence_are_taken():
    filling = fill(plain(10, 15) + plain(15, 20), own_epochs=[(1, 0), (2, 15)])
    assert (filling.frames, filling.next_offset) == (plain(10, 15), 15)
    assert "another leader epoch" in filling.refusal


def test_an_epoch_that_begins_at_the_end_of_the_hole_needs_a_witness():
    changed = [(1, 0), (2, 20)]
    assert not fill(plain(10, 20), own_epochs=changed).frames
    assert fill(plain(10, 20), own_epochs=changed, other_epochs=changed).frames
    assert fill(plain(10, 20), own_epochs=changed, committed=20).frames


@pytest.mark.parametrize("frames", [plain(5, 15), plain(10, 25), plain(12, 20), merged(0, 10)])
def test_batches_at_other_offsets_are_refused(frames):
    assert not fill(frames, other=Extent(50, 0, 50)).frames


def test_a_log_may_begin_inside_a_batch():
    assert fill(plain(5, 20), hole=Hole(10, 20, begins_log=True))[:3] == (plain(5, 20), 5, 20)


def test_a_merged_batch_is_cut_to_the_hole():
    filling = fill(merged(0, 30), own=Extent(40, 0, 40), other=Extent(50, 0, 60))
    (batch,) = LogSegment.FromString(filling.frames).batches
    columns = decode_batch(batch, check=False)
    assert list(columns.offsets) == list(range(10, 20))
    assert columns.values == [b"%d" % each for each in range(10, 20)]
    assert filling.compacted_end == 60


@pytest.mark.parametrize(
    ("frames", "own", "other"),
    [
        (plain(10, 20), Extent(50, 21, 50), NEVER),  # the cleaner has dropped a later tombstone
        (merged(10, 20), Extent(50, 40, 50), Extent(30, 0, 30)),
        (merged(10, 20), Extent(0, 40, 50), Extent(30, 0, 30)),  # an earlier leader has done so
        (merged(10, 20), Extent(50, 40, 50), None),
        (merged(10, 20, flags=TOMBSTONES_DROPPED), Extent(10, 0, 10), Extent(50, 20, 50)),
    ],
)
def test_nothing_is_joined_so_that_a_deleted_key_could_return(frames, own, other):
    filling = fill(frames, own=own, other=other)
    assert not filling.frames
    assert "a deleted key could return" in filling.refusal


@pytest.mark.parametrize(
    ("frames", "own", "other", "cleaned_end"),
    [
        (plain(10, 20), Extent(50, 0, 50), NEVER, 10),
        (plain(10, 20), Extent(50, 20, 50), None, 10),
        (merged(10, 20), Extent(50, 25, 50), Extent(30, 0, 30), 30),
        (merged(10, 20), Extent(50, 40, 50), Extent(60, 0, 60), 50),
    ],
)
def test_a_log_is_compacted_again_where_it_takes_superseded_values(frames, own, other, cleaned_end):
    filling = fill(frames, own=own, other=other)
    assert (filling.frames, filling.cleaned_end) == (frames, cleaned_end)
    assert bool(fill(frames, own=own, other=other, is_mirror=True).frames) == (cleaned_end == own.cleaned_end)


def test_dropped_tombstones_are_refused_after_values_that_they_may_have_deleted():
    frames = plain(10, 15) + merged(15, 20, flags=TOMBSTONES_DROPPED)
    filling = fill(frames, own=Extent(50, 0, 50), other=Extent(0, 20, 20))
    assert filling.frames == plain(10, 15)
    assert "a deleted key could return" in filling.refusal


def test_a_stale_high_watermark_does_not_stop_a_repair():
    assert fill(merged(10, 20), other=Extent(50, 0, 95), committed=95).frames
    assert not fill(merged(10, 20), other=Extent(50, 0, 105), committed=105).frames


def test_dropped_tombstones_are_harmless_where_both_logs_are_compacted():
    assert fill(
        merged(10, 20, flags=TOMBSTONES_DROPPED), own=Extent(20, 0, 20), other=Extent(50, 20, 50)
    ).frames


def test_a_copy_is_refused_if_the_log_lacks_the_records_that_superseded_its_own():
    assert not fill(merged(10, 20), other=Extent(50, 0, 95)).frames
    assert not fill(merged(10, 20), other=Extent(50, 0, 50), own_epochs=[(1, 0), (2, 40)]).frames
    assert not fill(merged(10, 20), other=None).frames


def test_a_transaction_is_not_restored_where_its_outcome_may_be_forgotten():
    frames = plain(10, 20, attributes=TRANSACTIONAL)
    assert fill(frames).frames
    assert not fill(frames, own=Extent(0, 0, 50)).frames


def test_a_batch_that_was_corrupted_on_its_way_is_an_error():
    with pytest.raises(CorruptBatchError):
        fill(plain(10, 20)[:-1] + b"\xff")
