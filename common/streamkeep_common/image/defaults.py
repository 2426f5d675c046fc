"""Resolves a topic's settings: its overrides, then the cluster's defaults, then the coordinators' defaults.

Two kinds of topics do not take every default. A *protected* topic holds the state of the cluster or of a
library, which is correct only with the settings that it was created with. A mirror has the settings of its
source, except for the local ones.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from streamkeep_common.image.model import Defaults, TopicImage
from streamkeep_common.mirroring import LOCAL_SETTINGS
from streamkeep_common.settings.topic import TIER_SETTINGS, TOPIC_SETTINGS
from streamkeep_common.topics import is_internal
from streamkeep_proto.v1.settings_pb2 import (
    FROM_CLUSTER,
    FROM_COORDINATOR,
    FROM_DEFAULT,
    FROM_TOPIC,
    SettingSource,
)

BUILT_IN: Final = TOPIC_SETTINGS.defaults()

_STATE_SUFFIXES: Final = {
    **dict.fromkeys((".state", ".keyed", ".about", ".offsets"), "cleanup_policy"),
    ".dead": "retention_ms",
}
"""How the names of Streams' topics and of dead-letter topics end, each with a setting that they override.

They are recognized here, not marked by the SDK, because earlier SDKs create them too.
"""


def is_protected(topic: TopicImage) -> bool:
    """Return whether the topic takes only the tier settings from the cluster's defaults."""
    return is_internal(topic.name) or any(
        topic.name.endswith(suffix) and setting in topic.overrides
        for suffix, setting in _STATE_SUFFIXES.items()
    )


def taken_by(topic: TopicImage, defaults: Defaults) -> Defaults:
    """Return the defaults that apply to the topic where it has no override."""
    if not (defaults.cluster or defaults.coordinator):
        return defaults
    names = set(LOCAL_SETTINGS if topic.is_mirror else BUILT_IN)
    if topic.internal:
        names -= TIER_SETTINGS
    return Defaults(
        _only(defaults.cluster, names & TIER_SETTINGS if is_protected(topic) else names),
        _only(defaults.coordinator, names),
    )


def resolve(topic: TopicImage, defaults: Defaults) -> TopicImage:
    """Return the topic with the `settings` that follow from its overrides and the defaults."""
    cluster, coordinator = taken_by(topic, defaults)
    settings = {**coordinator, **cluster, **topic.overrides} if cluster or coordinator else topic.overrides
    return topic if settings == topic.settings else topic._replace(settings=settings)


def lookup(
    name: str, overrides: Mapping[str, str], defaults: Defaults
) -> list[tuple[str, SettingSource.ValueType]]:
    """Return each value that the setting is given, with its source. The first one is in effect."""
    layers = (
        (overrides, FROM_TOPIC),
        (defaults.cluster, FROM_CLUSTER),
        (defaults.coordinator, FROM_COORDINATOR),
        (BUILT_IN, FROM_DEFAULT),
    )
    return [(values[name], source) for values, source in layers if name in values]


def changed_values(before: TopicImage, after: TopicImage) -> dict[str, str]:
    """Return the earlier value of each setting whose value in effect differs."""
    old, new = before.settings, after.settings
    return {
        name: old.get(name, BUILT_IN[name])
        for name in sorted({*old, *new} & BUILT_IN.keys())
        if old.get(name, BUILT_IN[name]) != new.get(name, BUILT_IN[name])
    }


def _only(values: Mapping[str, str], names: set[str]) -> dict[str, str]:
    return {name: value for name, value in values.items() if name in names}
