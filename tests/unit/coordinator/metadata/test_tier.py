"""The coordinator commits only a current leader's next manifest, and only at a level that has tiers."""

import pytest

from streamkeep_common import errors
from streamkeep_common.image import MIN_FEATURE_LEVEL, SnapshotBuilder, to_records
from streamkeep_common.tier.names import ManifestName
from streamkeep_coordinator.metadata.create import TopicDefaults, create_topics
from streamkeep_coordinator.metadata.tier_pointers import alter_tiers
from streamkeep_coordinator.metadata.tier_store import enable_tier, lease_backup
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.coordinator_pb2 import (
    AlterTiersRequest,
    CreateTopicsRequest,
    EnableTierRequest,
    LeaseBackupRequest,
)
from tests.unit.coordinator.metadata.test_internal_topics import carry_out, cluster

URL = "s3://archive/prod"


def create(image, *, defaults=None, **topic):
    request = CreateTopicsRequest(topics=[{"name": "t", "partitions": 1, **topic}])
    return create_topics(image, request, chosen_ids=[b"i" * 16], defaults=defaults or TopicDefaults())


def alter(image, *, now_ms=1, **change):
    topic = image.topic("t")
    change = {"topic_id": topic.topic_id, "leader_epoch": 1, **change}
    request = AlterTiersRequest(
        broker_id=1,
        broker_epoch=image.brokers[1].broker_epoch,
        changes=[change],
        url=URL,
        marker=f"{0:016}.marker",
    )
    return alter_tiers(image, request, now_ms=now_ms)


def uploaded(generation, end_offset):
    name = ManifestName(generation, "a" * 16, "0" * 16, 0)
    return {"generation": generation, "manifest": str(name), "end_offset": end_offset}


@pytest.fixture
def image():
    image = cluster(1, MIN_FEATURE_LEVEL)
    image = carry_out(image, enable_tier(image, EnableTierRequest(url=URL)))
    image = carry_out(image, create(image))
    return carry_out(image, alter(image, uploaded=uploaded(1, 100)))


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"uploaded": uploaded(2, 200), "leader_epoch": 0}, errors_pb2.FENCED_LEADER_EPOCH),
        ({"uploaded": uploaded(1, 200)}, errors_pb2.STALE_PARTITION_EPOCH),
        ({"uploaded": uploaded(3, 200)}, errors_pb2.STALE_PARTITION_EPOCH),
        ({"uploaded": uploaded(2, 50)}, errors_pb2.INVALID_REQUEST),
        ({"uploaded": uploaded(2, 200) | {"manifest": "../x"}}, errors_pb2.INVALID_REQUEST),
        ({"released_offset": 101}, errors_pb2.INVALID_REQUEST),
    ],
)
def test_a_stale_or_invalid_change_is_refused(image, change, code):
    decision = alter(image, **change)
    assert (decision.answer.outcomes[0].code, decision.records) == (code, ())


def test_an_upload_does_not_undo_a_deletion_that_overtook_it(image):
    image = carry_out(image, alter(image, start_offset=250))
    pointer = carry_out(image, alter(image, uploaded=uploaded(2, 200))).topic("t").tiers[0]
    assert (pointer.generation, pointer.start_offset, pointer.end_offset) == (2, 250, 250)


def test_a_lease_stops_deletions_until_it_expires(image):
    request = LeaseBackupRequest(lease_id=b"l" * 16, duration_ms=1_000)
    image = carry_out(image, lease_backup(image, request, now_ms=5_000))
    codes = [alter(image, start_offset=1, now_ms=now_ms).answer.outcomes[0].code for now_ms in (5_999, 6_000)]
    assert codes == [errors_pb2.UNAVAILABLE, errors_pb2.NONE]


def test_a_bucket_in_use_is_replaced_only_by_a_copy_with_its_marker(image):
    with pytest.raises(errors.InvalidRequestError, match=URL):
        enable_tier(image, EnableTierRequest(url="s3://other"))
    moved = enable_tier(image, EnableTierRequest(url="s3://other", is_moved=True)).answer.store
    assert moved.marker == image.tier_store.marker != ""


def test_a_snapshot_keeps_the_bucket_and_the_pointers(image):
    builder = SnapshotBuilder()
    builder.add(list(to_records(image)))
    assert builder.finish(image.index) == image


def test_a_topic_is_tiered_only_with_a_bucket():
    new = cluster(1, MIN_FEATURE_LEVEL)
    assert create(new, settings={"tier": "on"}).answer.outcomes[0].error.code == errors_pb2.INVALID_SETTING
    assert not carry_out(new, create(new)).topic("t").is_tiered
