"""Reads, checks and describes topic settings on the coordinator. streamkeep_common defines the settings."""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep_common.image import (
    COMPACTION_FEATURE_LEVEL,
    KAFKA_ADMIN_FEATURE_LEVEL,
    ClusterImage,
    TopicImage,
)
from streamkeep_common.settings import COMPACT, COMPACTION_SETTINGS, TOPIC_SETTINGS, Origin, described
from streamkeep_common.settings.topic import NO_CLEANUP
from streamkeep_coordinator.metadata.upgrade import check_level
from streamkeep_proto.v1.coordinator_pb2 import TopicSetting
from streamkeep_proto.v1.settings_pb2 import FROM_DEFAULT, FROM_TOPIC, DescribedSetting

MIN_INSYNC_REPLICAS = "min_insync_replicas"
UNCLEAN_LEADER_ELECTION = "unclean_leader_election"
DURABILITY = "durability"
CLEANUP_POLICY = "cleanup_policy"
_DEFAULTS = TOPIC_SETTINGS.defaults()


def min_insync_replicas(topic: TopicImage) -> int:
    """Return the topic's min_insync_replicas setting, which may exceed a partition's replica count."""
    return int(_value(topic, MIN_INSYNC_REPLICAS))


def is_unclean_allowed(topic: TopicImage) -> bool:
    """Return whether an out-of-sync replica may be elected, at the risk of losing acknowledged records."""
    return _value(topic, UNCLEAN_LEADER_ELECTION) == "on"


def is_flushed(topic: TopicImage) -> bool:
    """Return whether replicas flush records before acknowledging them, to survive a machine crash."""
    return _value(topic, DURABILITY) == "fsync"


def check_settings_known(image: ClusterImage, settings: Mapping[str, str]) -> None:
    """Raise UnsupportedFeatureError if cleanup settings are used before the feature level allows them.

    An older broker would ignore those settings, and delete by age the records that should be kept.
    """
    if COMPACT in settings.get(CLEANUP_POLICY, ""):
        check_level(image, COMPACTION_FEATURE_LEVEL, f"{CLEANUP_POLICY}={settings[CLEANUP_POLICY]}")
    if settings.get(CLEANUP_POLICY) == NO_CLEANUP:
        check_level(image, KAFKA_ADMIN_FEATURE_LEVEL, f"{CLEANUP_POLICY}={NO_CLEANUP}")
    for name in sorted(COMPACTION_SETTINGS.intersection(settings)):
        check_level(image, COMPACTION_FEATURE_LEVEL, f"setting {name}")


def _value(topic: TopicImage, name: str) -> str:
    return topic.settings.get(name, _DEFAULTS[name])


def all_settings(topic: TopicImage) -> list[TopicSetting]:
    """Return all settings of the topic, including defaults, in definition order."""
    return [
        TopicSetting(
            name=setting.name,
            value=topic.settings.get(setting.name, _DEFAULTS[setting.name]),
            is_default=setting.name not in topic.settings,
        )
        for setting in TOPIC_SETTINGS
    ]


def described_settings(settings: Mapping[str, str]) -> list[DescribedSetting]:
    """Describe every topic setting with its value, origin and purpose.

    `settings` holds the values that were set explicitly. The other settings have their defaults.
    """
    return [
        described(
            setting,
            settings.get(setting.name, _DEFAULTS[setting.name]),
            Origin(FROM_TOPIC if setting.name in settings else FROM_DEFAULT),
            read_only=False,
        )
        for setting in TOPIC_SETTINGS
    ]
