"""OffsetFetch waits for a topic that the broker has yet to hear of, but not for one that a recovery lost."""

from types import SimpleNamespace

import pytest

from streamkeep_broker.kafka.handlers.group_offsets import _check_knows_topics
from streamkeep_common.errors import GroupLoadingError
from streamkeep_proto.v1.group_records_pb2 import OffsetRecord
from streamkeep_proto.v1.metadata_pb2 import TermStart

CREATED_AT_500 = bytes(8) + (500).to_bytes(8)


def check(*, cluster_epoch, commit_time_ms):
    terms = [TermStart(cluster_epoch=epoch, time_ms=1_000 * epoch) for epoch in range(1, cluster_epoch + 1)]
    image = SimpleNamespace(cluster_epoch=cluster_epoch, index=100, terms=terms, topics={})
    offsets = {(CREATED_AT_500, 0): OffsetRecord(commit_time_ms=commit_time_ms)}
    _check_knows_topics(SimpleNamespace(offsets=offsets), image)


def test_only_offsets_from_before_a_recovery_are_not_waited_for():
    check(cluster_epoch=2, commit_time_ms=1_999)
    with pytest.raises(GroupLoadingError):
        check(cluster_epoch=2, commit_time_ms=2_001)
    with pytest.raises(GroupLoadingError):
        check(cluster_epoch=1, commit_time_ms=1)
