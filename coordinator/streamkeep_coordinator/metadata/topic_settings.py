"""Reads, checks and describes topic settings on the coordinator. streamkeep_common defines the settings."""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.image import (
    ClusterImage,
    TopicImage,
)
from streamkeep_common.image.defaults import BUILT_IN, lookup, taken_by
from streamkeep_common.image.model import Defaults
from streamkeep_common.settings import TOPIC_SETTINGS, Origin, described
from streamkeep_common.settings.topic import RETAIN_FOR, TOPIC_ROWS
from streamkeep_common.topics import is_internal
from streamkeep_coordinator.metadata.upgrade import check_level
from streamkeep_proto.v1.coordinator_pb2 import TopicSetting
from streamkeep_proto.v1.settings_pb2 import FROM_DEFAULT, DescribedSetting

MIN_INSYNC_REPLICAS = "min_insync_replicas"
UNCLEAN_LEADER_ELECTION = "unclean_leader_election"
DURABILITY = "durability"
CLEANUP_POLICY = "cleanup_policy"
MAX_COMPACTION_LAG = "max_compaction_lag_ms"

_NEWER_SETTINGS = {row.name: row.feature_level for row in TOPIC_ROWS if row.feature_level}
"""The levels of the settings that not every supported release knows."""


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
    """Raise UnsupportedFeatureError if settings are used before the feature level allows them.

    A server that does not know a setting cannot load a topic that has it.
    """
    for name in sorted(_NEWER_SETTINGS.keys() & settings):
        check_level(image, _NEWER_SETTINGS[name], f"setting {name}")


def check_retain_for(topic: str, settings: Mapping[str, str]) -> None:
    """Refuse to let the cleanup of an internal topic depend on a group."""
    if settings.get(RETAIN_FOR) and is_internal(topic):
        raise InvalidSettingError(
            f"{topic} has the name of an internal topic, which cannot have {RETAIN_FOR}"
        )


def without_newer_defaults(image: ClusterImage, settings: Mapping[str, str]) -> dict[str, str]:
    """Leave out a setting's default below its feature level, where an older server could not load it.

    Programs that write back all the settings that they have read give it without meaning to.
    """
    return {
        name: value
        for name, value in settings.items()
        if image.feature_level >= _NEWER_SETTINGS.get(name, 0) or value != BUILT_IN[name]
    }


def _value(topic: TopicImage, name: str) -> str:
    return topic.settings.get(name, BUILT_IN[name])


def all_settings(image: ClusterImage, topic: TopicImage) -> list[TopicSetting]:
    """Return all settings of the topic, including defaults, in definition order."""
    defaults = taken_by(topic, image.defaults)
    return [
        TopicSetting(name=name, value=value, is_default=source == FROM_DEFAULT, source=source)
        for name in BUILT_IN
        for value, source in lookup(name, topic.overrides, defaults)[:1]
    ]


def described_settings(defaults: Defaults, overrides: Mapping[str, str]) -> list[DescribedSetting]:
    """Describe every topic setting with its value, origin and purpose."""
    settings = []
    for setting in TOPIC_SETTINGS:
        value, source = lookup(setting.name, overrides, defaults)[0]
        settings.append(described(setting, value, Origin(source), read_only=False))
        settings[-1].default_value = lookup(setting.name, {}, defaults)[0][0]
    return settings
