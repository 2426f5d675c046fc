"""Stores configs as Kafka's clients gave them, so that declarative tools read back what they set."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.limits import KIB
from streamkeep_common.settings.kafka_names import BROKER_CONFIGS, MAX_LONG, TOPIC_CONFIGS, TopicConfig
from streamkeep_coordinator.metadata.limits import MAX_TEXT
from streamkeep_coordinator.metadata.topic_settings import is_flushed
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, SettingRecord

MAX_CONFIGS = 1_000
MAX_TOTAL_TEXT = 256 * KIB
"""The limit is on all of a topic's configs together, because a list of throttled replicas can be long."""


def kafka_config_records(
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
    changes = _changes(topic.kafka_configs, given, {*unset, *_names_of(settings, TOPIC_CONFIGS)}, "a topic")
    return [
        MetadataRecord(kafka_config=SettingRecord(topic_id=topic.topic_id, name=name, value=text))
        for name, text in changes.items()
    ]


def cluster_config_records(
    image: ClusterImage, given: Mapping[str, str], *, unset: Collection[str], settings: Collection[str]
) -> list[MetadataRecord]:
    """Like `kafka_config_records`, for the configs of brokers. `settings` names defaults."""
    changes = _changes(
        image.kafka_configs, given, {*unset, *_names_of(settings, BROKER_CONFIGS)}, "a cluster"
    )
    return [
        MetadataRecord(cluster_kafka_config=SettingRecord(name=name, value=text))
        for name, text in changes.items()
    ]


def check_flush_configs(before: TopicImage, after: TopicImage) -> None:
    """Refuse a change after which a topic has a limit on unflushed records that nothing enforces."""
    if names := sorted(_unenforced(after) - _unenforced(before)):
        raise InvalidSettingError(
            f"topic {after.name} cannot have both {names[0]} and durability=os, which leaves flushing to the "
            "operating system",
            advice=f"Delete {names[0]}, or give the topic durability=fsync, which flushes every record.",
        )


def _unenforced(topic: TopicImage) -> set[str]:
    limits = () if is_flushed(topic) else ("flush.messages", "flush.ms")
    return {name for name in limits if topic.kafka_configs.get(name, str(MAX_LONG)) != str(MAX_LONG)}


def _names_of(settings: Collection[str], configs: Mapping[str, TopicConfig]) -> list[str]:
    return [row.name for row in configs.values() if row.setting in settings]


def _changes(
    before: Mapping[str, str], given: Mapping[str, str], outdated: Collection[str], owner: str
) -> dict[str, str | None]:
    after = {name: text for name, text in before.items() if name not in outdated} | dict(given)
    total = sum(len(name) + len(text) for name, text in after.items())
    if len(after) > MAX_CONFIGS or total > MAX_TOTAL_TEXT or any(len(name) > MAX_TEXT for name in after):
        raise InvalidSettingError(
            f"{owner} can have at most {MAX_CONFIGS} Kafka configs, with {MAX_TOTAL_TEXT} characters in all"
        )
    return {
        name: after.get(name) for name in sorted({*before, *after}) if before.get(name) != after.get(name)
    }
