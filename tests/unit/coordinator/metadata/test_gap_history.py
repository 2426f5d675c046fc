"""The history of gaps is bounded, hides no records, and stops neither a failover nor an older server."""

import pytest

from streamkeep_common.errors import InvalidRequestError
from streamkeep_common.image import MIN_FEATURE_LEVEL
from streamkeep_common.offset_gaps import known_gaps, may_precede_unknown_gap
from streamkeep_coordinator.metadata import mirrors
from streamkeep_proto.v1.metadata_pb2 import TOPIC_FROZEN, TOPIC_MIRROR, TOPIC_WRITABLE
from tests.unit.coordinator.metadata.test_internal_topics import carry_out, cluster
from tests.unit.coordinator.metadata.test_mirrors import alter, create

GAPS = [range(start, start + 10) for start in range(10, 110, 10)]


def history(gaps):
    return {"gaps": [{"start_offset": it.start, "end_offset": it.stop} for it in gaps], "is_complete": True}


def mirror_with(gaps):
    image = cluster(3, MIN_FEATURE_LEVEL)
    return carry_out(
        image, create(image, "t", state=TOPIC_MIRROR, link="link", generation=1, source_gaps=history(gaps))
    )


def promote(image, branch=200):
    ends = [{"offset": 300}, {"partition": 1}]
    return alter(image, "t", TOPIC_WRITABLE, branches=[{"offset": branch}], promotions=ends)


def gaps_and_doubt(image):
    mirror = image.topic("t").mirror
    return known_gaps(mirror, 2).get(0, []), may_precede_unknown_gap(mirror, {0: 0})


def test_a_failover_keeps_only_the_gaps_that_were_copied():
    image = promote(mirror_with([range(10, 20), range(400, 500)]), branch=25)
    assert gaps_and_doubt(image) == ([range(10, 20), range(25, 300)], False)


def test_the_oldest_gaps_make_room():
    assert gaps_and_doubt(mirror_with(GAPS)) == (GAPS[2:], True)


def test_gaps_are_forgotten_when_an_older_client_makes_the_topic_follow_another_log():
    image = mirror_with(GAPS[:1])
    assert gaps_and_doubt(alter(image, "t")) == (GAPS[:1], False)
    assert gaps_and_doubt(alter(image, "t", generation=2)) == ([], True)
    assert gaps_and_doubt(alter(alter(promote(image), "t", TOPIC_FROZEN), "t")) == ([], True)


def test_a_failover_that_has_no_room_for_the_history_goes_without(monkeypatch):
    image = mirror_with(GAPS[:8])
    monkeypatch.setattr(mirrors, "MAX_ENTRY_BYTES", promote(image).topic("t").mirror.ByteSize() - 1)
    assert gaps_and_doubt(promote(image)) == ([range(200, 300)], True)


@pytest.mark.parametrize("gaps", [[range(-1, 5)], [range(5, 5)], [range(5), range(4, 9)], [range(2**62 + 1)]])
def test_impossible_gaps_are_refused(gaps):
    with pytest.raises(InvalidRequestError, match="gaps of t-0"):
        alter(mirror_with([]), "t", source_gaps=history(gaps))
