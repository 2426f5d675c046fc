"""Translates topic settings to and from Kafka's names and values. This module performs no I/O.

A *config* is a name and value in Kafka's terms, and a *setting* is one of Streamkeep's.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from streamkeep_broker.kafka.ignored_configs import IGNORED_CONFIGS, check_ignored
from streamkeep_broker.kafka.throttles import REPLICA_LISTS
from streamkeep_broker.kafka.wire.configs import (
    ConfigOperation,
    ConfigSource,
    DescribeConfigsResourceResult,
    DescribeConfigsSynonym,
    IncrementalConfig,
)
from streamkeep_common.errors import InvalidRequestError, InvalidSettingError, UnknownSettingError
from streamkeep_common.image import TopicImage
from streamkeep_common.settings import TOPIC_SETTINGS
from streamkeep_common.settings.kafka_names import TOPIC_CONFIGS, ConfigType

_DEFAULTS: Final = TOPIC_SETTINGS.defaults()

_LAGS: Final = ("min_compaction_lag_ms", "max_compaction_lag_ms")

_FIXED_CONFIGS: Final = {"compression.type": "producer"}
"""The ignored configs that tools read even if they were never set, each with the value that is in effect."""


@dataclass(slots=True)
class SettingChanges:
    """The settings to set and to reset, and the configs from which they were translated."""

    set: dict[str, str] = field(default_factory=dict)
    unset: list[str] = field(default_factory=list)
    configs: dict[str, str] = field(default_factory=dict)
    unset_configs: list[str] = field(default_factory=list)

    @property
    def ignored(self) -> list[str]:
        """The names of the configs that are set, but have no effect."""
        return [
            name for name in self.configs if name in IGNORED_CONFIGS and name not in REPLICA_LISTS.values()
        ]


def setting_changes(configs: Sequence[IncrementalConfig], topic: TopicImage | None) -> SettingChanges:
    """Translate a client's Kafka config changes into changes to a topic, which is None if it starts afresh.

    Raises InvalidRequestError, UnknownSettingError or InvalidSettingError.
    """
    for name, count in Counter(config.name for config in configs).items():
        if count > 1:
            raise InvalidRequestError(f"The config {name[:80]} is listed more than once.")
    changes = SettingChanges()
    current = {} if topic is None else _explicit_configs(topic.settings, topic.kafka_configs)
    for config in configs:
        name, row = config.name, TOPIC_CONFIGS.get(config.name)
        if config.config_operation not in tuple(ConfigOperation):
            raise InvalidRequestError(f"Unknown config operation {config.config_operation}.")
        if row is None and name not in IGNORED_CONFIGS:
            if config.config_operation == ConfigOperation.DELETE:
                continue
            raise UnknownSettingError(f"Unknown topic config name: {name[:80]}")
        if config.config_operation == ConfigOperation.DELETE:
            changes.unset_configs.append(name)
            changes.unset += [] if row is None else [row.setting]
        elif row is None:
            changes.configs[name] = _new_value(config, IGNORED_CONFIGS[name].type, current.get(name, ""))
            check_ignored(name, changes.configs[name])
        else:
            changes.configs[name] = _new_value(config, row.type, current.get(name, _DEFAULTS[row.setting]))
            changes.set[row.setting] = row.to_setting(changes.configs[name])
    _check_lags(changes, {} if topic is None else topic.settings)
    return changes


def _check_lags(changes: SettingChanges, current: Mapping[str, str]) -> None:
    """Refuse a change after which the least compaction lag would exceed the greatest."""
    if changes.set.keys().isdisjoint(_LAGS):
        return
    after = {**_DEFAULTS, **current, **{name: _DEFAULTS[name] for name in changes.unset}, **changes.set}
    least_ms, greatest_ms = (int(after[name]) for name in _LAGS)
    if 0 <= greatest_ms < least_ms:
        raise InvalidSettingError(
            f"min.compaction.lag.ms ({least_ms}) must not exceed max.compaction.lag.ms ({greatest_ms})"
        )


def _new_value(config: IncrementalConfig, kind: ConfigType, current: str) -> str:
    if config.value is None:
        raise InvalidSettingError(f"Null value not supported for topic config {config.name}")
    if config.config_operation == ConfigOperation.SET:
        return config.value.strip()
    if kind is not ConfigType.LIST:
        raise InvalidSettingError(f"Cannot append to or subtract from {config.name}, which is not a list.")
    items, given = _items(current), _items(config.value)
    if config.config_operation == ConfigOperation.APPEND:
        return ",".join(items | given)
    return ",".join(item for item in items if item not in given)


def _items(text: str) -> dict[str, None]:
    return dict.fromkeys(filter(None, map(str.strip, text.split(","))))


def _explicit_configs(settings: Mapping[str, str], given: Mapping[str, str]) -> dict[str, str]:
    """Return the configs that are set on a topic, preferring the text that a Kafka client gave."""
    rows = (row for row in TOPIC_CONFIGS.values() if row.setting in settings)
    return {row.name: row.to_kafka(settings[row.setting]) for row in rows} | dict(given)


def describe_topic(
    settings: Mapping[str, str], given: Mapping[str, str], replication_factor: int
) -> list[DescribeConfigsResourceResult]:
    """Return a topic's DescribeConfigs entries, with synonyms and documentation.

    `settings` are those that are explicitly set on it, and `given` the configs as Kafka's clients set them.
    The default of `min.insync.replicas` is reported as at most the replication factor, which is the value
    that the broker enforces. Tools would otherwise report every partition with a single replica as
    unavailable.
    """
    min_insync_replicas = min(int(_DEFAULTS["min_insync_replicas"]), replication_factor)
    defaults = {**_DEFAULTS, "min_insync_replicas": str(min_insync_replicas)}
    explicit = _explicit_configs(settings, given)
    described = [
        _topic_config(
            name,
            row.type,
            explicit.get(name),
            row.to_kafka(defaults[row.setting]),
            TOPIC_SETTINGS[row.setting].doc,
        )
        for name, row in TOPIC_CONFIGS.items()
    ]
    return described + [
        _topic_config(name, row.type, explicit.get(name), _FIXED_CONFIGS.get(name), _effect(name))
        for name, row in IGNORED_CONFIGS.items()
        if name in explicit or name in _FIXED_CONFIGS
    ]


def _effect(name: str) -> str:
    is_used = name in REPLICA_LISTS.values()
    return "The replicas whose reassignment is throttled." if is_used else "Has no effect in Streamkeep."


def _topic_config(
    name: str, kind: ConfigType, value: str | None, default: str | None, documentation: str
) -> DescribeConfigsResourceResult:
    synonyms = [
        DescribeConfigsSynonym(name=name, value=text, source=source)
        for text, source in ((value, ConfigSource.TOPIC), (default, ConfigSource.DEFAULT))
        if text is not None
    ]
    return DescribeConfigsResourceResult(
        name=name,
        value=synonyms[0].value,
        read_only=False,
        is_default=value is None,
        config_source=synonyms[0].source,
        synonyms=synonyms,
        config_type=kind,
        documentation=documentation,
    )


def read_only_config(
    name: str, value: str | None, kind: ConfigType, source: ConfigSource
) -> DescribeConfigsResourceResult:
    """Describe a config that cannot be changed through the Kafka protocol."""
    return DescribeConfigsResourceResult(
        name=name,
        value=value,
        read_only=True,
        config_source=source,
        synonyms=[DescribeConfigsSynonym(name=name, value=value, source=source)],
        config_type=kind,
    )


def config_table() -> str:
    """Return Kafka's name and default for each topic setting, as a Markdown table."""
    rows = (
        f"| `{row.name}` | `{row.setting}` | `{row.to_kafka(_DEFAULTS[row.setting])}` |"
        for row in TOPIC_CONFIGS.values()
    )
    return "\n".join(["| Kafka's name | Streamkeep's name | default |", "|---|---|---|", *rows, ""])
