"""Health does not count the offsets that an earlier failover has skipped as records."""

import pytest

from streamctl.reports.retention.notices import holder_fields, notices_of
from streamctl.reports.retention.readers import Log, Policy, Reader
from streamkeep import TopicPartition
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_WRITABLE


@pytest.mark.parametrize(
    ("state", "generation", "offsets", "shown"),
    [
        (TOPIC_MIRROR, 2, 20_021_514, None),
        (TOPIC_WRITABLE, 2, 20_021_514, None),
        (TOPIC_MIRROR, 2, 21_514, 21_514),
        (TOPIC_MIRROR, 0, 20_000_000, 20_000_000),
        (TOPIC_WRITABLE, 1, 20_000_000, 20_000_000),
    ],
)
def test_a_count_that_may_span_a_forgotten_gap_is_unknown(state, generation, offsets, shown):
    topic = TopicInfo(name="t", partitions=[{}], mirror={"state": state, "generation": generation})
    topic.settings.add(name="retention_bytes", value="1")
    logs = {TopicPartition("t", 0): Log(0, offsets, offsets, record_bytes=1)}
    reader = Reader("q", "queue", Policy.of(topic, can_name=True), {0: 0}, offsets, logs=logs)
    assert holder_fields(reader)["unread_records"] == shown
    assert f"has {shown or 'an unknown number of'} unfinished" in notices_of([reader], None)[0].problem
