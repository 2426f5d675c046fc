"""A position belongs to an image's history exactly if the image's log has that entry."""

import random

import pytest

from streamkeep_common.errors import MetadataRolledBackError
from streamkeep_common.image import ClusterImage, SnapshotBuilder, history
from streamkeep_common.image.history import apply_entry, check_history, position_of
from streamkeep_coordinator.metadata.cluster import create_cluster
from streamkeep_coordinator.snapshotter import snapshot_chunks
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry, MetadataPosition, QuorumMember, QuorumRecord


def first_image():
    member = QuorumMember(coordinator_id=1, directory_id=bytes(16), voter=True)
    records = create_cluster("c", QuorumRecord(cluster_epoch=1, members=[member])).records
    return apply_entry(ClusterImage(), MetadataEntry(index=1, term=1, time_ms=1, records=records))[0]


def live(image, rng, entries):
    """Return the images of a quorum that starts from `image`, and so begins with an election."""
    images, term = [], image.terms[-1].term
    for number in range(entries):
        term += number == 0 or rng.random() < 0.2
        entry = MetadataEntry(index=image.index + 1, term=term, time_ms=rng.randrange(1, 1 << 40))
        image, _ = apply_entry(image, entry)
        images.append(image)
    return images


def reloaded(image, *, keeps_terms=True):
    builder = SnapshotBuilder()
    for chunk in snapshot_chunks(image, image.terms[-1].term):
        if not keeps_terms:
            chunk.ClearField("terms")
        builder.add_terms(chunk)
        builder.add(chunk.records)
    return builder.finish(image.index)


@pytest.mark.parametrize("seed", range(30))
def test_a_restored_log_has_the_positions_of_its_copy_and_no_later_one_however_far_it_grows(seed):
    rng = random.Random(seed)
    copied = live(first_image(), rng, rng.randint(1, 10))
    lost = live(copied[-1], rng, rng.randint(1, 10))
    for restored in map(reloaded, live(copied[-1], rng, 20)):
        for image in copied:
            check_history(restored, position_of(image))
        for image in lost:
            with pytest.raises(MetadataRolledBackError, match="streamctl coordinator recover"):
                check_history(restored, position_of(image))


@pytest.mark.parametrize("seed", range(10))
def test_forgotten_terms_and_snapshots_of_earlier_releases_raise_no_false_alarm(seed, monkeypatch):
    monkeypatch.setattr(history, "MAX_TERMS", 3)
    rng = random.Random(seed)
    images = live(first_image(), rng, 30)
    for at, image in enumerate(images):
        for coordinator in (image, reloaded(image, keeps_terms=False)):
            for seen in images[: at + 1]:
                check_history(coordinator, position_of(seen))
                check_history(coordinator, position_of(reloaded(seen, keeps_terms=False)))


def test_a_position_from_before_a_forced_recovery_is_not_checked():
    check_history(first_image(), MetadataPosition(cluster_epoch=0, index=99, term=9))
