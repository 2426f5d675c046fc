"""Which gaps in a compacted partition may have been deletions that a sink needed."""

import pytest

from streamkeep._topics.deletions import DeletionWatch


@pytest.mark.parametrize(
    ("offsets", "dropped_end", "compacted_end", "lag_ms"),
    [([5, 7], 8, 0, 900), ([], 8, 0, 900), ([5, 7], 0, 0, None), ([5, 6, 7], 8, 0, None), ([7], 8, 7, None)],
)
def test_only_an_unread_gap_with_dropped_tombstones_is_suspect(offsets, dropped_end, compacted_end, lag_ms):
    watch = DeletionWatch(5, 1_000, compacted_end=compacted_end, current_ms=100)
    watch.read([offsets], 8, dropped_end, 1_000, is_end=True)
    assert watch.lag_at_gap_ms == lag_ms


def test_neither_records_that_waited_nor_silence_make_a_sink_up_to_date():
    watch = DeletionWatch(0, 100)
    watch.read([[0]], 1, 0, 9_000, is_end=True)
    watch.read([], 1, 0, 9_050, is_end=True)
    watch.read([[2]], 3, 3, 9_100, is_end=False)
    assert (watch.lag_at_gap_ms, watch.written(0), watch.written(1)) == (9_000, 0, 100)
