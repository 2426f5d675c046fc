"""A topic with `tier=on` is removed only once each leader has shown that the bucket has all its records."""

import pytest

from streamkeep_common.image import MIN_FEATURE_LEVEL, SnapshotBuilder, to_records
from streamkeep_common.image.features import CLOSING_FEATURE_LEVEL
from streamkeep_coordinator.metadata.deletion import MAX_CLOSED_MS, delete_topics, end_deletions
from streamkeep_coordinator.metadata.tier_store import enable_tier
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.coordinator_pb2 import DeleteTopicsRequest, EnableTierRequest
from tests.unit.coordinator.metadata.test_internal_topics import carry_out, cluster
from tests.unit.coordinator.metadata.test_tier import URL, alter, create, uploaded


def tiered(level=CLOSING_FEATURE_LEVEL, **settings):
    image = cluster(1, level)
    image = carry_out(
        image, enable_tier(image, EnableTierRequest(url=URL, delete_delay_ms=9 * MAX_CLOSED_MS))
    )
    image = carry_out(image, create(image, partitions=2, settings={"tier": "on", **settings}))
    return carry_out(image, alter(image, uploaded=uploaded(1, 100)))


def delete(image, now_ms=1_000, **options):
    return delete_topics(image, DeleteTopicsRequest(names=["t"], **options), now_ms=now_ms)


def test_the_last_final_pointer_removes_the_topic():
    image = carry_out(image := tiered(), delete(image))
    image = carry_out(image, alter(image, partition=1, final_offset=0))
    image = carry_out(image, alter(image, final_offset=101))  # The pointer has been lowered since.
    assert "1 of 2 partitions" in delete(image).answer.outcomes[0].error.message
    builder = SnapshotBuilder()
    builder.add(list(to_records(image)))
    assert builder.finish(image.index) == image
    assert carry_out(image, alter(image, final_offset=100)).topic("t") is None


def test_a_topic_that_is_not_closed_gets_no_final_pointer():
    assert alter(tiered(), final_offset=100).records == ()


def test_a_dry_run_succeeds_and_closes_nothing():
    decision = delete(tiered(), validate_only=True)
    assert not decision.records and not decision.answer.outcomes[0].HasField("error")


def test_repeating_a_deletion_does_not_extend_its_limit():
    image = carry_out(image := tiered(), delete(image))
    assert delete(image, now_ms=2_000).records == ()
    assert not end_deletions(image, now_ms=MAX_CLOSED_MS + 999, may_give_up=True).records
    assert not end_deletions(image, now_ms=MAX_CLOSED_MS + 1_000, may_give_up=False).records
    assert end_deletions(image, now_ms=MAX_CLOSED_MS + 1_000, may_give_up=True).answer == ["t"]


@pytest.mark.parametrize(("settings", "waits"), [({}, True), ({"retention_ms": "7d"}, False)])
def test_a_folder_waits_for_a_backup_unless_its_topic_had_a_deadline(settings, waits):
    image = carry_out(image := tiered(**settings), delete(image))
    image = carry_out(image, end_deletions(image, now_ms=2 * MAX_CLOSED_MS, may_give_up=True))
    assert [each.waits_for_backup for each in image.deleted_folders.values()] == [waits]


def test_below_the_feature_level_it_is_refused_rather_than_lose_records():
    decision = delete(tiered(MIN_FEATURE_LEVEL))
    assert (decision.records, decision.answer.outcomes[0].error.code) == ((), errors_pb2.INVALID_REQUEST)
