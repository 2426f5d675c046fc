"""`message.timestamp.difference.max.ms` is the fallback for both timestamp limits, as in Kafka 3.6 to 3.9."""

import pytest

from streamkeep_broker.kafka.configs import describe_topic, setting_changes
from streamkeep_broker.kafka.timestamp_limits import DIFFERENCE
from streamkeep_broker.kafka.wire.configs import ConfigOperation, ConfigSource, IncrementalConfig
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.settings.kafka_names import MAX_LONG

BEFORE = "message.timestamp.before.max.ms"
NEW = TopicImage(b"", "t")
UNENFORCED = NEW._replace(kafka_configs={DIFFERENCE: "5"})


def altered(topic, *requests):
    for request in requests:
        configs = [
            IncrementalConfig(
                name=name, value=it, config_operation=ConfigOperation["SET" if it else "DELETE"]
            )
            for name, it in request.items()
        ]
        changes = setting_changes(configs, topic)
        changes.add_timestamp_limits(topic)
        overrides = {name: it for name, it in topic.overrides.items() if name not in changes.unset}
        given = {name: it for name, it in topic.kafka_configs.items() if name not in changes.unset_configs}
        topic = topic._replace(overrides=overrides | changes.set, kafka_configs=given | changes.configs)
    return topic


@pytest.mark.parametrize(
    ("topic", "requests", "limits"),
    [
        (NEW, [{DIFFERENCE: "0"}], ["0", "0"]),
        (NEW, [{DIFFERENCE: str(MAX_LONG)}], [None, None]),
        (NEW, [{DIFFERENCE: "5", BEFORE: "5"}, {DIFFERENCE: "7"}], ["5", "7"]),
        (NEW, [{DIFFERENCE: "5", BEFORE: "9"}, {BEFORE: None}], ["5", "5"]),
        (NEW, [{DIFFERENCE: "5"}, {BEFORE: "9"}, {DIFFERENCE: None}], ["9", None]),
        (NEW._replace(overrides={"timestamp_after_max_ms": "9"}), [{DIFFERENCE: "5"}], ["5", "9"]),
        (UNENFORCED, [{DIFFERENCE: "5"}, {"retention.ms": "1"}, {BEFORE: None}], [None, None]),
        (UNENFORCED, [{DIFFERENCE: "7"}], ["7", "7"]),
    ],
)
def test_a_limit_that_is_not_set_follows_changes_of_the_fallback(topic, requests, limits):
    overrides = altered(topic, *requests).overrides
    assert [overrides.get(f"timestamp_{each}_max_ms") for each in ("before", "after")] == limits


def test_a_topic_reads_back_as_it_was_declared():
    described = describe_topic(ClusterImage(), altered(NEW, {DIFFERENCE: "5"}), 1)
    assert {it.name: it.value for it in described if it.config_source == ConfigSource.TOPIC} == {
        DIFFERENCE: "5"
    }
