"""A lost broker's replicas go only where racks and room allow, one broker at a time and at a limited rate."""

from collections import Counter

import pytest

from streamkeep_common.image import apply
from streamkeep_common.limits import SHARD_ID_STEP
from streamkeep_coordinator.metadata.placement.replacement import MOVES_AT_ONCE, Obstacle, replace_lost
from streamkeep_proto.v1.broker_pb2 import LogDir, LogDirReplica, LogDirState
from tests.support.metadata_records import directory_id
from tests.support.placed_cluster import PlacedCluster

RATE_BYTES = 1_000_000


def cluster_with_spares(*spares, partitions=4):
    """Brokers 1, 2 and 3 hold every partition, and 3 is fenced."""
    cluster = PlacedCluster("abc")
    cluster.create(partitions, 3)
    for each in spares:
        cluster.add(*each)
    cluster.fence(3)
    return cluster


def log_dirs(image, free_bytes=10**12, size_of=lambda _number: 1_000):
    (topic,) = image.topics.values()
    return {
        number: [
            LogDir(
                directory_id=directory_id(number),
                state=LogDirState.ONLINE,
                total_bytes=10**13,
                free_bytes=free_bytes,
                file_system=str(number),
                replicas=[
                    LogDirReplica(
                        topic_id=topic.topic_id, partition=each.partition, size_bytes=size_of(each.partition)
                    )
                    for each in topic.partitions
                    if number in each.replicas
                ],
            )
        ]
        for number in image.brokers
    }


def begin(image, dirs, lost=(3,)):
    decision = replace_lost(image, lost=lost, dirs=dirs, rate_bytes=RATE_BYTES)
    after = apply(image, decision.records, image.index + 1)[0]
    moving = [each for topic in after.topics.values() for each in topic.partitions if each.is_moving]
    return decision.answer, moving, after


def test_a_batch_is_bounded_shares_the_rate_and_ends_before_the_next_begins():
    image = cluster_with_spares("d", "e", partitions=40).image
    dirs = log_dirs(image, size_of=lambda number: 10**number if number < 9 else 0)
    batch, moving, after = begin(image, dirs)
    rates = [each.move_rate_bytes for each in moving]
    assert batch.moves == len(moving) == MOVES_AT_ONCE
    assert 0.99 * RATE_BYTES < sum(rates) <= RATE_BYTES
    assert min(rates) >= RATE_BYTES // (2 * MOVES_AT_ONCE)
    assert Counter(each.adding_replicas for each in moving) == {(4,): 8, (5,): 8}
    assert begin(after, dirs)[1] == moving


def test_only_the_first_lost_broker_is_replaced():
    cluster = cluster_with_spares("d", "e")
    cluster.fence(2)
    _, moving, _ = begin(cluster.image, log_dirs(cluster.image), lost=(3, 2))
    assert {each.removing_replicas for each in moving} == {(3,)}


def test_a_broker_that_has_returned_keeps_its_replicas():
    cluster = cluster_with_spares("d")
    cluster.fence(3, fenced=False)
    assert begin(cluster.image, log_dirs(cluster.image))[1] == []


@pytest.mark.parametrize(("free_bytes", "moves"), [(1_000, 0), (2_500, 2), (5_000, 4)])
def test_a_spare_takes_only_what_fits_with_a_margin(free_bytes, moves):
    image = cluster_with_spares("d").image
    batch, moving, _ = begin(image, log_dirs(image, free_bytes))
    assert len(moving) == moves
    assert batch.obstacles == ({} if moves else {3: {Obstacle.NO_ROOM: 4}})


@pytest.mark.parametrize(
    "spares", [[], [("a",)], [("a", 1 + SHARD_ID_STEP)]], ids=["none", "rack", "machine"]
)
def test_no_replica_joins_a_rack_or_a_machine_that_has_one(spares):
    image = cluster_with_spares(*spares).image
    batch, moving, _ = begin(image, log_dirs(image))
    assert (moving, batch.obstacles) == ([], {3: {Obstacle.NO_SPARE: 4}})


@pytest.mark.parametrize("answer", [{}, {4: [LogDir()]}], ids=["silent", "hidden"])
def test_unknown_free_space_is_not_taken_for_room(answer):
    image = cluster_with_spares("d").image
    dirs = {number: each for number, each in log_dirs(image).items() if number != 4}
    batch, moving, _ = begin(image, dirs | answer)
    assert (moving, batch.obstacles) == ([], {3: {Obstacle.UNKNOWN: 4}})
