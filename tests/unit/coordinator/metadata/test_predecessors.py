"""A cluster's predecessors are bounded, outlast a snapshot, and stop no older server."""

import pytest

from streamkeep_common.errors import InvalidRequestError
from streamkeep_common.image import MIN_FEATURE_LEVEL
from streamkeep_common.image.records import to_records
from streamkeep_coordinator.metadata.predecessors import set_predecessors
from streamkeep_proto.v1.coordinator_pb2 import SetPredecessorsRequest
from tests.unit.coordinator.metadata.test_internal_topics import carry_out, cluster

LOST = {"folder": "lost", "backup": "2027-01-01T00:00:00Z-0123456789abcdef", "replaced_ms": 5}


def test_predecessors_are_written_once_and_are_in_a_snapshot():
    image, request = cluster(1, MIN_FEATURE_LEVEL), SetPredecessorsRequest(predecessors=[LOST])
    image = carry_out(image, set_predecessors(image, request))
    assert image.predecessors == tuple(request.predecessors)
    assert not set_predecessors(image, request).records
    (record,) = (each.predecessors for each in to_records(image) if each.HasField("predecessors"))
    assert record.predecessors == request.predecessors


@pytest.mark.parametrize(
    "predecessors",
    [[LOST] * 101, *([LOST | {key: it}] for key in ("folder", "backup") for it in ("", "a/b", "a" * 300))],
)
def test_too_many_predecessors_and_impossible_names_are_refused(predecessors):
    image = cluster(1, MIN_FEATURE_LEVEL)
    with pytest.raises(InvalidRequestError):
        set_predecessors(image, SetPredecessorsRequest(predecessors=predecessors))
