"""The pure decisions of a mirror link: epochs, complete points and ACLs."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamkeep import Acl
from streamkeep.mirror import Endpoint, LinkConfig
from streamkeep.mirror.logs.frames import Chunk
from streamkeep.mirror.planning import acl_changes
from streamkeep.mirror.progress import checkpoints
from streamkeep.mirror.progress.points import (
    MAX_PENDING,
    PendingPoint,
    PendingPoints,
    Progress,
    covers,
    is_complete,
    point_of_partition,
)
from streamkeep.mirror.sources.source import SourceTopic
from streamkeep_common.limits import MAX_OFFSET_METADATA_BYTES
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import CUT_DIVERGED, CUT_RESTART, MirrorCut, MirrorRecord
from streamkeep_proto.v1.mirror_state_pb2 import CopyStart, MirrorCheckpoint, SourceEpoch, StoredPoint
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint, RestorePoint, TopicPoint


def copied(epochs, first_offset=0):
    """Return the checkpoint after one record of each of these epochs has been appended."""
    checkpoint = MirrorCheckpoint()
    for offset, epoch in enumerate(epochs, first_offset):
        chunk = Chunk(offset, offset + 1, b"frame", epoch)
        checkpoint = checkpoints.before_append(checkpoint, chunk, offset, compacted_end=0, start=CopyStart())
    return checkpoint


def point_ending_at(*ends):
    partitions = [PartitionPoint(end_offset=each, stable_offset=each) for each in ends]
    return RestorePoint(topics=[TopicPoint(topic="t", topic_id=b"id", partitions=partitions)])


@given(
    shared=st.lists(st.integers(1, 4), min_size=1).map(sorted),
    lost=st.lists(st.integers(0, 4)).map(sorted),
    new=st.lists(st.integers(0, 4)).map(sorted),
)
def test_cuts_end_exactly_where_the_mirror_and_its_source_first_differ(shared, lost, new):
    mirror, source = shared + [10 + 2 * each for each in lost], shared + [11 + 2 * each for each in new]
    checkpoint, end = copied(mirror), len(mirror)
    while True:
        older = [each for each in source if each <= checkpoints.epoch_at(checkpoint, end - 1)]
        if (offset := checkpoints.common_end(checkpoint, end, older[-1], len(older))) == end:
            break
        checkpoint, end = checkpoints.after_cut(checkpoint, offset, is_empty=False), offset
    assert end == len(shared)


def test_a_checkpoint_always_fits_into_the_metadata_of_an_offset():
    checkpoint = checkpoints.with_error(copied(range(2**31 - 201, 2**31 - 1), 2**62), "é" * 5_000)
    assert len(checkpoints.encode(checkpoint)) < MAX_OFFSET_METADATA_BYTES - 200
    assert checkpoints.decode(checkpoints.encode(checkpoint)) == checkpoint
    assert checkpoints.decode("not a checkpoint") == MirrorCheckpoint()


def test_a_hole_is_counted_once_even_if_the_link_restarts_before_filling_it():
    checkpoint, chunk = copied([1, 1]), Chunk(10, 11, b"frame", 2)
    for _ in range(2):
        checkpoint = checkpoints.ending_at(checkpoint, 2)
        checkpoint = checkpoints.before_append(checkpoint, chunk, 2, compacted_end=0, start=CopyStart())
    assert (checkpoint.holes, checkpoint.lost_offsets) == (1, 8)
    assert [checkpoints.epoch_at(checkpoint, each) for each in (1, 2, 9, 10)] == [1, 0, 0, 2]


@pytest.mark.parametrize(
    ("time_ms", "leader_epoch", "compacted_end", "is_unsafe"),
    [(999, 3, 80, False), (5_000, 3, 50, False), (1_000, 3, 80, True), (1, 4, 50, True)],
)
def test_dropped_tombstones_are_harmless_only_with_little_lag_or_in_a_quick_or_undisturbed_first_copy(
    time_ms, leader_epoch, compacted_end, is_unsafe
):
    checkpoint = copied([1])
    checkpoint.copy_start.CopyFrom(CopyStart(leader_epoch=3, compacted_end=50))
    now = CopyStart(time_ms=time_ms, leader_epoch=leader_epoch, compacted_end=compacted_end)
    assert checkpoints.may_have_missed_tombstones(checkpoint, now, 1_000, lag_ms=None) == is_unsafe
    assert checkpoints.may_have_missed_tombstones(checkpoint, now, 1_000, lag_ms=1_000) == is_unsafe
    assert not checkpoints.may_have_missed_tombstones(checkpoint, now, 1_000, lag_ms=999)
    assert not checkpoints.may_have_missed_tombstones(MirrorCheckpoint(), now, 1_000, lag_ms=None)


@pytest.mark.parametrize(
    ("end_offset", "fields", "expected"),
    [
        (20, {"intact_from": 5, "compacted_end": 15}, True),
        (19, {}, False),
        (30, {"intact_from": 6}, False),
        (30, {"compacted_end": 16}, False),
        (30, {"epochs": [SourceEpoch(epoch=1)]}, False),
        (30, {"epochs": []}, False),
        (30, {"pending_cut": MirrorCut()}, False),
    ],
    ids=["reached", "behind", "deleted", "compacted", "diverged", "unverified", "being-cut"],
)
def test_a_point_is_complete_only_if_the_mirror_has_all_of_its_records(end_offset, fields, expected):
    point = PartitionPoint(log_start_offset=5, stable_offset=15, end_offset=20, last_epoch=2)
    checkpoint = MirrorCheckpoint(**{"epochs": [SourceEpoch(epoch=2)], **fields})
    assert is_complete(point, Progress(end_offset, checkpoint)) == expected


@pytest.mark.parametrize(("deleted_below", "expected"), [(10, True), (0, False), (8, False), (12, False)])
def test_a_log_start_that_moved_back_delays_only_points_requested_before_the_hole(deleted_below, expected):
    point = PartitionPoint(log_start_offset=5, stable_offset=20, end_offset=20, last_epoch=2)
    checkpoint = MirrorCheckpoint(epochs=[SourceEpoch(epoch=2)], intact_from=10)
    assert is_complete(point, Progress(20, checkpoint), deleted_below=deleted_below) == expected


def test_a_link_that_is_far_behind_keeps_few_points_spread_over_the_backlog():
    pending = PendingPoints()
    for number in range(1_000):
        pending.add(PendingPoint(point_ending_at(number), number))
    assert len(pending) == MAX_PENDING
    reached = (pending.pop_complete({("t", 0): Progress(end, copied([1]))}) for end in range(1_000))
    times = [each.asked_ms for each in reached if each]
    assert (times[0], times[-1]) == (0, 999)
    assert max(later - earlier for earlier, later in pairwise(times)) < 150


def test_a_point_that_lacks_a_new_topic_or_partition_does_not_count():
    topic = SourceTopic("t", b"id", b"id", 2, {})
    assert covers(point_ending_at(1, 1), [topic])
    assert not covers(point_ending_at(1), [topic])
    assert not covers(point_ending_at(1, 1), [topic, topic._replace(name="new")])


@pytest.mark.parametrize(
    ("offset", "kind", "leader_epoch", "holds"),
    [
        (10, CUT_DIVERGED, 6, True),
        (9, CUT_DIVERGED, 5, True),
        (9, CUT_DIVERGED, 6, False),
        (50, CUT_RESTART, 6, False),
    ],
)
def test_only_a_later_cut_into_its_records_voids_a_stored_point(offset, kind, leader_epoch, holds):
    stored = StoredPoint(mirror_version=1, leader_epochs=[5], point=point_ending_at(10))
    cuts = [MirrorCut(offset=offset, kind=kind, leader_epoch=leader_epoch)]
    mirror = TopicInfo(mirror=MirrorRecord(last_cut_version=2, cuts=cuts))
    assert (point_of_partition(stored, mirror, 0) is not None) == holds


def test_every_rule_that_can_apply_to_the_links_topics_or_groups_is_copied():
    ends = {"source": Endpoint("a:1"), "destination": Endpoint("b:1")}
    config = LinkConfig(name="dr", topics=("orders", "shop.*"), groups=("billing",), **ends)
    concerned = [
        Acl("User:a", "read", "topic", "*"),
        Acl("User:a", "read", "topic", "ord", prefix=True, deny=True),
        Acl("User:a", "read", "topic", "shop.eu", prefix=True),
        Acl("User:a", "read", "group", "billing"),
    ]
    others = [
        Acl("User:a", "read", "topic", "orders2", prefix=True),
        Acl("User:a", "read", "group", "orders"),
        Acl("User:a", "write", "transactional-id", "*"),
        Acl("User:a", "alter", "cluster"),
    ]
    assert acl_changes(config, concerned + others, [], []) == (sorted(concerned), [])
