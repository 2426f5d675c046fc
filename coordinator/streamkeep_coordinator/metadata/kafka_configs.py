"""Stores topic configs as Kafka's clients gave them, so that declarative tools read back what they set."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.image import KAFKA_ADMIN_FEATURE_LEVEL, ClusterImage, TopicImage
from streamkeep_common.limits import MAX_SETTING_TEXT
from streamkeep_common.settings.kafka_names import TOPIC_CONFIGS
from streamkeep_coordinator.metadata.limits import MAX_TEXT
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, SettingRecord

MAX_CONFIGS = 100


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
    if len(after) > MAX_CONFIGS or any(
        len(name) > MAX_TEXT or len(text) > MAX_SETTING_TEXT for name, text in after.items()
    ):
        raise InvalidSettingError(
            f"a topic can have at most {MAX_CONFIGS} Kafka configs of {MAX_SETTING_TEXT} characters each"
        )
    return [
        MetadataRecord(kafka_config=SettingRecord(topic_id=topic.topic_id, name=name, value=after.get(name)))
        for name in sorted({*before, *after})
        if before.get(name) != after.get(name)
    ]
