"""A queue's state survives packing exactly, and a small change costs only a few pieces."""

import random

import pytest

from streamkeep.mirror.progress.queue_states import StoredPieces, jobs_at_risk, partial_queues
from streamkeep_broker.groups.queues.portable import Packer, freeze, importing
from streamkeep_broker.groups.queues.state import (
    FINISHED,
    ROWS_PER_STEP,
    WAITING,
    Cursor,
    History,
    QueueState,
    Range,
    encode,
)
from streamkeep_common.packed_queues import join, pack, with_pieces
from streamkeep_proto.v1.mirror_state_pb2 import StoredPoint
from streamkeep_proto.v1.queues_pb2 import QueueChange
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, QueuePiece, RestorePoint
from tests.simulator.seeds import seeds

END = 4 * ROWS_PER_STEP


def scattered(rng):
    state = QueueState()
    for partition in (2, 0, 1):
        state.set_cursor(partition, Cursor(END))
        for offset in range(0, END, 2):
            state.put(Range(partition, offset, offset + 1, WAITING, time_ms=rng.randrange(2**41)))
    return state


@pytest.mark.parametrize("seed", seeds(3))
def test_the_pieces_of_a_changing_queue_always_join_to_its_plain_form(seed):
    rng, packer = random.Random(seed), Packer()
    state = scattered(rng)
    for _ in range(12):
        frozen = freeze(state)
        expected = encode(state.header, dict(sorted(state.cursors.items())), {}, sorted(state))
        partition, start = rng.randrange(3), rng.randrange(END)
        state.put(Range(partition, start, min(END, start + rng.choice([1, 500, END])), FINISHED))
        for offset in rng.sample(range(END), rng.choice([0, 2, 1_500])):
            state.put(Range(partition, offset, offset + 1, WAITING, 1, 2, offset, history=History(1, 2)))
        assert join(piece for piece, _ in packer.pieces(frozen)) == expected


def test_an_export_repeats_only_the_pieces_that_changed_and_an_import_takes_steps():
    state, packer = scattered(random.Random(1)), Packer()
    assert sum(is_new for _, is_new in packer.pieces(freeze(state))) == 6
    state.put(Range(0, 0, 1, FINISHED))
    pieces = list(packer.pieces(freeze(state)))
    assert sum(is_new for _, is_new in pieces) == 1
    copy = QueueState()
    assert len(list(importing(copy, join(piece for piece, _ in pieces), b"", b""))) == 5
    assert sorted(copy) == sorted(state)


def test_a_damaged_piece_is_refused():
    piece = pack(QueueChange(acknowledged=1))
    for data in (b"", piece.data[:-1]):
        with pytest.raises(ValueError, match="missing or damaged"):
            join([QueuePiece(digest=piece.digest, data=data)])


def stored(*pieces):
    group = GroupPoint(group="q", queue={"topic": "t"}, packed_queue={"pieces": pieces}, finished_jobs=7)
    return StoredPoint(point=RestorePoint(groups=[group]))


def test_a_link_stores_each_piece_once_and_deletes_it_when_no_point_needs_it():
    a, b, c = (pack(QueueChange(acknowledged=each)) for each in (1, 2, 3))
    ledger = StoredPieces({"paused": stored(a)}, {a.digest: a.data, b"orphan": b"x"})
    assert ledger.update({"t": (point := stored(a, b))}) == ([b], [b"orphan"])
    assert ledger.update({"t": stored(c)}) == ([c], [b.digest])
    both, one = {a.digest: a.data, b.digest: b.data}, {a.digest: a.data}
    assert with_pieces(point.point, both) == stored(a, b).point
    assert list(partial_queues(point.point, both)) == []
    assert list(partial_queues(point.point, one)) == [("q", 7)]
    assert not with_pieces(point.point, one).groups[0].HasField("packed_queue")


@pytest.mark.parametrize(("acknowledged", "expected"), [(0, 60), (25, 25), (1_000, 60)])
def test_the_jobs_at_risk_are_bounded_even_if_the_point_does_not_count_them(acknowledged, expected):
    offsets = {"topic": "t", "partitions": [{"partition": 0, "offset": 40}]}
    group = GroupPoint(topics=[offsets], queue_state={"acknowledged": acknowledged})
    point = RestorePoint(topics=[{"topic": "t", "partitions": [{"end_offset": 100}]}])
    assert jobs_at_risk(group, point) == expected
