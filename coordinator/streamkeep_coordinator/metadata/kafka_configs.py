"""Stores topic configs as Kafka's clients gave them, so that declarative tools read back what they set."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.image import KAFKA_ADMIN_FEATURE_LEVEL, ClusterImage, TopicImage
from streamkeep_common.limits import KIB
from streamkeep_common.settings.kafka_names import TOPIC_CONFIGS
from streamkeep_coordinator.metadata.limits import MAX_TEXT
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, SettingRecord

MAX_CONFIGS = 1_000
MAX_TOTAL_TEXT = 256 * KIB
"""The limit is on all of a topic's configs together, because a list of throttled replicas can be long."""


def kafka_config_records(
    image: ClusterImage,
    topic: TopicImage,
    given: Mapping[str, str],
    *,
    unset: Collection[str] = (),
    settings: Collection[str] = (),
) -> list[MetadataRecord]:
    """Return the records that store the `given` configs, and forget those in `unset`.

    `settings` names the settings that the same request sets or unsets. Their earlier texts no longer describe
    them, and are forgotten too. Raises InvalidSettingError.
    """
    if image.feature_level < KAFKA_ADMIN_FEATURE_LEVEL:
        return []
    outdated = {*unset, *(row.name for row in TOPIC_CONFIGS.values() if row.setting in settings)}
    before = topic.kafka_configs
    after = {name: text for name, text in before.items() if name not in outdated} | dict(given)
    total = sum(len(name) + len(text) for name, text in after.items())
    if len(after) > MAX_CONFIGS or total > MAX_TOTAL_TEXT or any(len(name) > MAX_TEXT for name in after):
        raise InvalidSettingError(
            f"a topic can have at most {MAX_CONFIGS} Kafka configs, with {MAX_TOTAL_TEXT} characters in all"
        )
    return [
        MetadataRecord(kafka_config=SettingRecord(topic_id=topic.topic_id, name=name, value=after.get(name)))
        for name in sorted({*before, *after})
        if before.get(name) != after.get(name)
    ]
