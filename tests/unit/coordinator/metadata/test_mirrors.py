"""AlterMirrors changes all its topics or none, and only from the version that its caller has seen."""

import pytest

from streamkeep_common.errors import (
    InternalTopicError,
    InvalidRequestError,
    StaleMirrorVersionError,
    UnknownPartitionError,
    UnknownTopicError,
)
from streamkeep_common.image import MIN_FEATURE_LEVEL, SnapshotBuilder, difference, to_records
from streamkeep_common.topics import OFFSETS_TOPIC
from streamkeep_coordinator.metadata.create import TopicDefaults, create_topics
from streamkeep_coordinator.metadata.mirrors import alter_mirrors
from streamkeep_proto.v1.coordinator_pb2 import (
    AlterMirrorsRequest,
    CreateTopicsRequest,
    MirrorChange,
    NewTopic,
)
from streamkeep_proto.v1.errors_pb2 import INVALID_REQUEST
from streamkeep_proto.v1.metadata_pb2 import (
    CUT_DIVERGED,
    CUT_RESTART,
    CUT_TAIL,
    TOPIC_FROZEN,
    TOPIC_MIRROR,
    TOPIC_PROMOTING,
    TOPIC_WRITABLE,
    MirrorBranch,
)
from tests.unit.coordinator.metadata.test_internal_topics import carry_out, cluster, with_offsets_topic

ORIGIN = b"o" * 16
ENDS = [{"partition": 0, "offset": 10}, {"partition": 1, "offset": 20}]


def create(image, name, **mirror):
    topic = NewTopic(name=name, partitions=2, mirror=MirrorChange(**mirror) if mirror else None)
    request = CreateTopicsRequest(topics=[topic])
    return create_topics(image, request, chosen_ids=[name[0].encode() * 16], defaults=TopicDefaults())


def change(image, name, state=TOPIC_MIRROR, **fields):
    topic = image.topic(name)
    known = {"topic_id": topic.topic_id, "expected_version": topic.mirror_version, "link": "link"}
    return MirrorChange(state=state, **known | fields)


def alter(image, name, state=TOPIC_MIRROR, **fields):
    request = AlterMirrorsRequest(changes=[change(image, name, state, **fields)])
    return carry_out(image, alter_mirrors(image, request))


@pytest.fixture
def image():
    image = cluster(3, MIN_FEATURE_LEVEL)
    image = carry_out(image, create(image, "plain"))
    return carry_out(image, create(image, "mirror", state=TOPIC_MIRROR, link="link", origin_id=ORIGIN))


def test_a_mirror_is_never_writable_and_keeps_its_origin_id_through_a_failover_and_a_failback(image):
    assert image.topic("mirror").is_mirror
    image = alter(image, "mirror", TOPIC_PROMOTING, branches=[{"partition": 1, "offset": 5}])
    image = alter(image, "mirror", TOPIC_WRITABLE, promotions=ENDS)
    record = image.topic("mirror").mirror
    assert [(each.offset, each.leader_epoch) for each in record.promotions] == [(10, 3), (20, 3)]
    assert list(record.branches) == [MirrorBranch(partition=1, offset=5)]
    record = alter(alter(image, "mirror", TOPIC_FROZEN), "mirror").topic("mirror").mirror
    assert (record.origin_id, record.version, list(record.branches)) == (ORIGIN, 5, [])


def test_a_change_raises_every_leader_epoch_and_moves_no_leader(image):
    after = alter(image, "plain", TOPIC_FROZEN)
    assert after.topic("plain").mirror.origin_id == after.topic("plain").topic_id
    assert after.topic("plain").partitions == tuple(
        each._replace(leader_epoch=2, partition_epoch=2) for each in image.topic("plain").partitions
    )


def test_one_stale_version_fails_the_whole_request(image):
    changes = [change(image, "plain", TOPIC_FROZEN), change(image, "mirror", expected_version=0)]
    with pytest.raises(StaleMirrorVersionError, match="mirror is at mirror version 1, not 0"):
        alter_mirrors(image, AlterMirrorsRequest(changes=changes))


def test_a_retry_succeeds_without_a_second_change_but_a_rival_fails(image):
    request = AlterMirrorsRequest(changes=[change(image, "plain", TOPIC_FROZEN)], change_id=b"c" * 16)
    first = alter_mirrors(image, request)
    image = carry_out(image, first)
    retry = alter_mirrors(image, request)
    assert (retry.records, retry.answer) == ((), first.answer)
    request.change_id = b"d" * 16
    with pytest.raises(StaleMirrorVersionError):
        alter_mirrors(image, request)


@pytest.mark.parametrize(
    ("name", "state", "fields", "error"),
    [
        ("plain", TOPIC_MIRROR, {}, InvalidRequestError),
        ("plain", TOPIC_PROMOTING, {}, InvalidRequestError),
        ("plain", 9, {}, InvalidRequestError),
        ("plain", TOPIC_FROZEN, {"link": ""}, InvalidRequestError),
        ("plain", TOPIC_FROZEN, {"link": "no spaces"}, InvalidRequestError),
        ("plain", TOPIC_FROZEN, {"peer_cluster_id": "\x1b[2J"}, InvalidRequestError),
        ("plain", TOPIC_FROZEN, {"cuts": [{}]}, InvalidRequestError),
        ("plain", TOPIC_FROZEN, {"topic_id": b"x" * 16}, UnknownTopicError),
        (OFFSETS_TOPIC, TOPIC_FROZEN, {}, InternalTopicError),
        ("mirror", TOPIC_WRITABLE, {"promotions": ENDS[:1]}, InvalidRequestError),
        ("mirror", TOPIC_WRITABLE, {"promotions": ENDS[:1] * 2}, InvalidRequestError),
        ("mirror", TOPIC_MIRROR, {"origin_id": b"x" * 16}, InvalidRequestError),
        ("mirror", TOPIC_MIRROR, {"cuts": [{"offset": -1}]}, InvalidRequestError),
        ("mirror", TOPIC_MIRROR, {"cuts": [{"kind": 9}]}, InvalidRequestError),
        ("mirror", TOPIC_MIRROR, {"cuts": [{"partition": 2}]}, UnknownPartitionError),
    ],
)
def test_an_invalid_change_is_refused(image, name, state, fields, error):
    with pytest.raises(error):
        alter(with_offsets_topic(image), name, state, **fields)


@pytest.mark.parametrize(
    ("earlier", "later", "is_kept"),
    [
        ((5, CUT_TAIL), (5, CUT_TAIL), False),
        ((5, CUT_TAIL), (6, CUT_TAIL), True),
        ((5, CUT_TAIL), (4, CUT_DIVERGED), False),
        ((5, CUT_DIVERGED), (4, CUT_TAIL), True),
        ((5, CUT_RESTART), (4, CUT_DIVERGED), True),
        ((5, CUT_DIVERGED), (9, CUT_RESTART), False),
    ],
)
def test_a_cut_is_dropped_only_when_a_later_one_removes_as_much(image, earlier, later, is_kept):
    for offset, kind in (earlier, later):
        image = alter(image, "mirror", cuts=[{"offset": offset, "kind": kind}])
    record = alter(image, "mirror").topic("mirror").mirror
    assert [each.leader_epoch for each in record.cuts] == ([2, 3] if is_kept else [3])
    assert record.last_cut_version == 3


def test_a_field_from_a_newer_client_does_not_reach_the_metadata_log(image):
    branch = MirrorBranch.FromString(b"\x78\x01")
    assert alter(image, "mirror", TOPIC_PROMOTING, branches=[branch]).topic("mirror").mirror.version == 2


def test_a_snapshot_holds_the_mirror_state(image):
    after = alter(image, "mirror", cuts=[{"offset": 5}])
    builder = SnapshotBuilder(image)
    builder.add(list(to_records(after)))
    restored = builder.finish(after.index)
    assert restored.topic("mirror") == after.topic("mirror")
    assert difference(image, restored).changed_partitions == after.topic("mirror").partitions


def test_nothing_is_stored_for_an_invalid_new_mirror(image):
    decision = create(image, "new", state=TOPIC_FROZEN, link="link")
    assert (decision.records, decision.answer.outcomes[0].error.code) == ((), INVALID_REQUEST)
