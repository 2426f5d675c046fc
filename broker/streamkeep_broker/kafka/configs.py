"""Translates topic settings to and from Kafka's names and values. This module performs no I/O.

A *config* is a name and value in Kafka's terms, and a *setting* is one of Streamkeep's.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from streamkeep_broker.kafka.wire.configs import (
    ConfigOperation,
    ConfigSource,
    DescribeConfigsResourceResult,
    DescribeConfigsSynonym,
    IncrementalConfig,
)
from streamkeep_common.errors import InvalidRequestError, InvalidSettingError, UnknownSettingError
from streamkeep_common.settings import TOPIC_SETTINGS
from streamkeep_common.settings.kafka_names import TOPIC_CONFIGS, ConfigType, TopicConfig

_DEFAULTS: Final = TOPIC_SETTINGS.defaults()


IGNORED_CONFIGS: Final = (
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "local.retention.bytes",
    "local.retention.ms",
    "message.downconversion.enable",
    "message.format.version",
    "message.timestamp.difference.max.ms",
    "preallocate",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "segment.index.bytes",
    "segment.jitter.ms",
)
"""Kafka's topic configs that Streamkeep lacks. They are accepted, because provisioning tools set them."""

_FIXED_CONFIGS: Final = (
    ("compression.type", "producer", ConfigType.STRING),
    ("remote.storage.enable", "false", ConfigType.BOOLEAN),
)
"""Kafka topic configs that tools read but Streamkeep lacks, each with the fixed value that is reported."""


@dataclass(slots=True)
class SettingChanges:
    """The settings to set and to reset, and the names of the configs that were ignored."""

    set: dict[str, str] = field(default_factory=dict)
    unset: list[str] = field(default_factory=list)
    ignored: list[str] = field(default_factory=list)


def setting_changes(configs: Sequence[IncrementalConfig], current: Mapping[str, str]) -> SettingChanges:
    """Translate a client's Kafka config changes into changes to a topic's Streamkeep settings.

    `current` holds the settings that are explicitly set on the topic. Raises InvalidRequestError,
    UnknownSettingError or InvalidSettingError.
    """
    for name, count in Counter(config.name for config in configs).items():
        if count > 1:
            raise InvalidRequestError(f"The config {name[:80]} is listed more than once.")
    changes = SettingChanges()
    for config in configs:
        row = TOPIC_CONFIGS.get(config.name)
        if config.config_operation not in tuple(ConfigOperation):
            raise InvalidRequestError(f"Unknown config operation {config.config_operation}.")
        if row is None:
            _check_ignorable(config)
            changes.ignored.append(config.name)
        elif config.config_operation == ConfigOperation.DELETE:
            changes.unset.append(row.setting)
        else:
            changes.set[row.setting] = row.to_setting(_new_value(row, config, current))
    return changes


def _check_ignorable(config: IncrementalConfig) -> None:
    if config.name not in IGNORED_CONFIGS:
        raise UnknownSettingError(f"Unknown topic config name: {config.name[:80]}")
    if config.name == "remote.storage.enable" and (config.value or "").strip().lower() == "true":
        raise InvalidSettingError("remote.storage.enable cannot be true: Streamkeep has no tiered storage.")


def _new_value(row: TopicConfig, config: IncrementalConfig, current: Mapping[str, str]) -> str:
    if config.value is None:
        raise InvalidSettingError(f"Null value not supported for topic config {row.name}")
    if config.config_operation == ConfigOperation.SET:
        return config.value
    if row.type is not ConfigType.LIST:
        raise InvalidSettingError(f"Cannot append to or subtract from {row.name}, which is not a list.")
    items = current.get(row.setting, _DEFAULTS[row.setting]).split(",")
    given = [item.strip() for item in config.value.split(",")]
    if config.config_operation == ConfigOperation.APPEND:
        return ",".join(items + given)
    return ",".join(item for item in items if item not in given)


def describe_topic(
    settings: Mapping[str, str], replication_factor: int
) -> list[DescribeConfigsResourceResult]:
    """Return a topic's DescribeConfigs entries, given the `settings` that are explicitly set on it.

    The entries include synonyms and documentation. The default of `min.insync.replicas` is reported as at
    most the replication factor, which is the value that the broker enforces. Tools would otherwise report
    every partition with a single replica as unavailable.
    """
    min_insync_replicas = min(int(_DEFAULTS["min_insync_replicas"]), replication_factor)
    defaults = {**_DEFAULTS, "min_insync_replicas": str(min_insync_replicas)}
    described = []
    for row in TOPIC_CONFIGS.values():
        values = [(defaults[row.setting], ConfigSource.DEFAULT)]
        if row.setting in settings:
            values.insert(0, (settings[row.setting], ConfigSource.TOPIC))
        synonyms = [
            DescribeConfigsSynonym(name=row.name, value=row.to_kafka(text), source=source)
            for text, source in values
        ]
        described.append(
            DescribeConfigsResourceResult(
                name=row.name,
                value=synonyms[0].value,
                read_only=False,
                config_source=synonyms[0].source,
                synonyms=synonyms,
                config_type=row.type,
                documentation=TOPIC_SETTINGS[row.setting].doc,
            )
        )
    return described + [read_only_config(*config, ConfigSource.DEFAULT) for config in _FIXED_CONFIGS]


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
