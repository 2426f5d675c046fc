"""Makes Kafka 3's `message.timestamp.difference.max.ms` the fallback for both timestamp limits. No I/O.

The fallback is written into the topic's settings when the config changes. A value that was stored without
those settings has never been enforced, and stays so until it is changed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from streamkeep_common.image import TopicImage
from streamkeep_common.settings.kafka_names import TOPIC_CONFIGS

DIFFERENCE: Final = "message.timestamp.difference.max.ms"
_LIMITS: Final = [TOPIC_CONFIGS[f"message.timestamp.{each}.max.ms"] for each in ("before", "after")]


def derived_limits(topic: TopicImage) -> set[str]:
    """Return the topic's settings that only repeat the fallback."""
    fallback = _fallback(topic.kafka_configs)
    return {
        row.setting
        for row in _LIMITS
        if fallback and row.name not in topic.kafka_configs and topic.overrides.get(row.setting) == fallback
    }


def limit_changes(
    topic: TopicImage, configs: Mapping[str, str], unset: Collection[str]
) -> dict[str, str | None]:
    """Return the new value of each limit that is not set by itself, or None to reset it.

    `configs` are the topic's configs after a change, which resets the settings `unset`.
    """
    fallback, derived = _fallback(configs), derived_limits(topic)
    is_enforced = bool(derived) or all(row.setting in topic.overrides for row in _LIMITS)
    is_changed = fallback != _fallback(topic.kafka_configs)
    own = topic.overrides.keys() - derived - set(unset)
    return {
        row.setting: fallback
        for row in _LIMITS
        if row.name not in configs and row.setting not in own
        if is_changed or (fallback and is_enforced and row.setting in unset)
    }


def _fallback(configs: Mapping[str, str]) -> str | None:
    """Return the config as a setting's value, or None if it asks for no limit."""
    value = _LIMITS[0].to_setting(configs[DIFFERENCE]) if DIFFERENCE in configs else None
    return None if value == "-1" else value
