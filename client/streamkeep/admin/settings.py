"""Converts the settings of topics and processes to and from their protocol form."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from streamkeep._program.user_values import whole_number
from streamkeep_common.errors import (
    InvalidSettingError,
)
from streamkeep_common.settings.topic import LOCAL_SETTINGS
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo, TopicSetting
from streamkeep_proto.v1.settings_pb2 import (
    FROM_CLUSTER,
    FROM_COORDINATOR,
    FROM_DEFAULT,
    FROM_ENVIRONMENT,
    FROM_FILE,
    FROM_FLAG,
    FROM_TOPIC,
    DescribedSetting,
)

Settings = dict[str, DescribedSetting]
"""Settings by name, in the order in which they are documented."""

SettingsArgument = Mapping[str, str | int]
"""Settings as a caller passes them: strings in the documented format, or integers. True and False stand
for `on` and `off`."""

TOPIC_SETTINGS_AT_A_TIME = 500
"""The most topics whose settings are fetched in one request. Each topic's settings take a few kilobytes, and
the response must fit into one message.
"""

_SOURCES = {
    FROM_DEFAULT: "default",
    FROM_TOPIC: "topic",
    FROM_CLUSTER: "cluster",
    FROM_COORDINATOR: "coordinator",
    FROM_FILE: "file",
    FROM_ENVIRONMENT: "environment",
    FROM_FLAG: "flag",
}


def source_name(setting: DescribedSetting | TopicSetting) -> str:
    """Return where a setting's value comes from: "default", "topic", "cluster", "coordinator", "file",
    "environment", "flag" or "unknown".
    """
    if isinstance(setting, TopicSetting) and not setting.source:  # from a coordinator without defaults
        return "default" if setting.is_default else "topic"
    return _SOURCES.get(setting.source, "unknown")


def overrides_in(topic: TopicInfo) -> dict[str, str]:
    """Return the settings that are set on the topic itself."""
    return {each.name: each.value for each in topic.settings if source_name(each) == "topic"}


def has_undecided_tier(topic: TopicInfo) -> bool:
    """Return whether the topic is not uploaded although nobody has said `tier=off`.

    That is so before the cluster has a bucket, and afterwards only for the topics of an earlier release.
    """
    return not topic.internal and any(each.name == "tier" and each.is_default for each in topic.settings)


def chosen_settings(topic: TopicInfo) -> dict[str, str]:
    """Return the values that are not built in."""
    return {it.name: it.value for it in topic.settings if not it.is_default}


def carried_settings(topic: TopicInfo) -> dict[str, str]:
    """Return the overrides with which a mirror or a restored topic has this topic's values in effect.

    The cluster's defaults for local settings stay behind.
    """
    own = overrides_in(topic)
    return {
        name: it for name, it in chosen_settings(topic).items() if name in own or name not in LOCAL_SETTINGS
    }


def setting_texts(given: SettingsArgument | None) -> dict[str, str]:
    """Convert settings to strings. Raises InvalidSettingError for a value that is not a string or an
    integer."""
    return {name: _text(name, value) for name, value in (given or {}).items()}


def _text(name: str, value: str | int) -> str:
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, str):
        return str(value)
    number = whole_number(value)
    if number is not None:
        return str(number)
    raise InvalidSettingError(f"setting {name} must be text or a whole number, not {value!r}")


def settings_by_name(settings: Sequence[DescribedSetting]) -> Settings:
    return {setting.name: setting for setting in settings}
