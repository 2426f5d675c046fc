"""Health says so when a count may include the offsets that an earlier failover has skipped."""

import pytest

from streamctl.reports.retention.notices import holder_fields, notices_of
from streamctl.reports.retention.readers import Log, Policy, Reader
from streamkeep import TopicPartition
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_WRITABLE


@pytest.mark.parametrize("offsets", [21_514, 20_021_514])
@pytest.mark.parametrize(
    ("state", "generation", "is_bound"),
    [
        (TOPIC_MIRROR, 1, True),
        (TOPIC_WRITABLE, 2, True),
        (TOPIC_MIRROR, 0, False),
        (TOPIC_WRITABLE, 1, False),
    ],
)
def test_a_count_that_may_span_a_forgotten_gap_is_an_upper_bound(state, generation, is_bound, offsets):
    topic = TopicInfo(name="t", partitions=[{}], mirror={"state": state, "generation": generation})
    topic.mirror.promotions.add(offset=offsets)
    topic.settings.add(name="retention_bytes", value="1")
    logs = {TopicPartition("t", 0): Log(0, offsets, offsets, record_bytes=1)}
    reader = Reader("q", "queue", Policy.of(topic), {0: 0}, offsets, logs=logs)
    assert holder_fields(reader)["unread_records"] == offsets
    text = notices_of([reader])[0].problem
    assert (f"up to {offsets} unfinished" in text, "failover" in text) == (is_bound, is_bound)
