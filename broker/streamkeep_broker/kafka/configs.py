"""Translates topic settings to and from Kafka's names and values. This module performs no I/O.

A *config* is a name and value in Kafka's terms, and a *setting* is one of Streamkeep's.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from streamkeep_broker.kafka.ignored_configs import IGNORED_CONFIGS, check_ignored
from streamkeep_broker.kafka.timestamp_limits import DIFFERENCE, derived_limits, limit_changes
from streamkeep_broker.kafka.wire.configs import (
    ConfigOperation,
    ConfigSource,
    DescribeConfigsResourceResult,
    DescribeConfigsSynonym,
    IncrementalConfig,
)
from streamkeep_common.errors import InvalidRequestError, InvalidSettingError, UnknownSettingError
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.image.defaults import BUILT_IN, lookup, resolve, taken_by
from streamkeep_common.image.model import Defaults
from streamkeep_common.image.throttles import REPLICA_LISTS
from streamkeep_common.settings import TOPIC_SETTINGS
from streamkeep_common.settings.kafka_names import (
    BROKER_CONFIGS,
    MAX_LONG,
    TOPIC_CONFIGS,
    ConfigType,
    TopicConfig,
)
from streamkeep_common.settings.topic import RETAIN_FOR
from streamkeep_proto.v1.settings_pb2 import FROM_CLUSTER, FROM_COORDINATOR, FROM_DEFAULT

_BROKER_NAMES: Final = {row.setting: row.name for row in BROKER_CONFIGS.values()}
_SOURCES: Final = {
    FROM_CLUSTER: ConfigSource.DYNAMIC_DEFAULT_BROKER,
    FROM_COORDINATOR: ConfigSource.STATIC_BROKER,
    FROM_DEFAULT: ConfigSource.DEFAULT,
}

_LAGS: Final = ("min_compaction_lag_ms", "max_compaction_lag_ms")

_EFFECTS: Final = {
    **dict.fromkeys(REPLICA_LISTS.values(), "The replicas whose reassignment is throttled."),
    DIFFERENCE: "The fallback for message.timestamp.before.max.ms and message.timestamp.after.max.ms.",
}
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
            name
            for name, text in self.configs.items()
            if name in IGNORED_CONFIGS and (name not in _EFFECTS or text == str(MAX_LONG))
        ]

    def unset_others(self, topic: TopicImage | None) -> None:
        """Reset everything that is not set, as AlterConfigs does."""
        # The coordinator may have a retain_for that this broker has not seen, or not know the setting.
        kept = {*self.set} if topic and RETAIN_FOR in topic.overrides else {*self.set, RETAIN_FOR}
        self.unset = [each.name for each in TOPIC_SETTINGS if each.name not in kept]
        self.unset_configs = list(IGNORED_CONFIGS)

    def add_timestamp_limits(self, topic: TopicImage | None) -> None:
        """Add what these changes mean for the limits that have a fallback. `topic` is None if it is new."""
        topic = topic or TopicImage(b"", "")
        gone = {
            *self.unset_configs,
            *(name for name, row in TOPIC_CONFIGS.items() if row.setting in self.unset),
        }
        kept = {name: text for name, text in topic.kafka_configs.items() if name not in gone}
        limits = limit_changes(topic, kept | self.configs, self.unset)
        self.set |= {name: value for name, value in limits.items() if value is not None}
        self.unset = [name for name in dict.fromkeys([*self.unset, *limits]) if name not in self.set]


def setting_changes(
    configs: Sequence[IncrementalConfig],
    topic: TopicImage | None,
    known: Mapping[str, TopicConfig] = TOPIC_CONFIGS,
    *,
    defaults: Mapping[str, str] = BUILT_IN,
) -> SettingChanges:
    """Translate a client's Kafka config changes into changes to a topic, which is None if it starts afresh.

    `known` has the names that stand for settings, and `defaults` the values of those that are not set. Raises
    InvalidRequestError, UnknownSettingError or InvalidSettingError.
    """
    for name, count in Counter(config.name for config in configs).items():
        if count > 1:
            raise InvalidRequestError(f"The config {name[:80]} is listed more than once.")
    changes = SettingChanges()
    current = {} if topic is None else _explicit_configs(topic.settings, topic.kafka_configs, known)
    for config in configs:
        name, row = config.name, known.get(config.name)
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
            changes.configs[name] = _new_value(config, row.type, current.get(name, BUILT_IN[row.setting]))
            changes.set[row.setting] = row.to_setting(changes.configs[name])
    _check_lags(changes, {} if topic is None else topic.settings, {**BUILT_IN, **defaults})
    return changes


def check_stays_tiered(image: ClusterImage, topic: TopicImage, changes: SettingChanges) -> None:
    """Refuse to stop a topic's uploads by a reset, which tools make of every config that their files lack."""
    after = resolve(topic._replace(overrides=changes.set), image.defaults)
    if "tier" in changes.unset and topic.settings.get("tier") == "on" != after.settings.get("tier"):
        raise InvalidSettingError(
            f"The request resets remote.storage.enable, which would stop the uploads of {topic.name}. "
            "List it, with the value false if you mean that."
        )


def check_stays_retained(topic: TopicImage, changes: SettingChanges) -> None:
    """Refuse to release a topic's unread records by a reset."""
    if topic.settings.get(RETAIN_FOR) and RETAIN_FOR in changes.unset:
        raise InvalidSettingError(
            f"The request resets streamkeep.retain.for, which would let {topic.name} delete unread records. "
            "List it, with an empty value if you mean that."
        )


def _check_lags(changes: SettingChanges, current: Mapping[str, str], defaults: Mapping[str, str]) -> None:
    """Refuse a change after which the least compaction lag would exceed the greatest."""
    if {*changes.set, *changes.unset}.isdisjoint(_LAGS):
        return
    after = {**defaults, **current, **{name: defaults[name] for name in changes.unset}, **changes.set}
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


def _explicit_configs(
    settings: Mapping[str, str], given: Mapping[str, str], known: Mapping[str, TopicConfig]
) -> dict[str, str]:
    """Return the configs that are set on a topic, preferring the text that a Kafka client gave."""
    rows = (row for row in known.values() if row.setting in settings)
    return {row.name: row.to_kafka(settings[row.setting]) for row in rows} | dict(given)


def describe_topic(
    image: ClusterImage, topic: TopicImage, replication_factor: int
) -> list[DescribeConfigsResourceResult]:
    """Return a topic's DescribeConfigs entries, with synonyms and documentation.

    Unless it was set, `min.insync.replicas` is reported as at most the replication factor, which is the value
    that the broker enforces. Tools would otherwise report every partition with a single replica as
    unavailable.
    """
    defaults = taken_by(topic, image.defaults)
    derived = derived_limits(topic)  # Declarative tools would try to delete these.
    own = {name: value for name, value in topic.overrides.items() if name not in derived}
    explicit = _explicit_configs(own, topic.kafka_configs, TOPIC_CONFIGS)
    described = []
    for name, row in TOPIC_CONFIGS.items():
        synonyms = default_synonyms(row, defaults, image.kafka_configs)
        for each in synonyms if row.setting == "min_insync_replicas" else ():
            if each.source != ConfigSource.DYNAMIC_DEFAULT_BROKER:
                each.value = str(min(int(each.value or 0), replication_factor))
        synonyms = _own(name, explicit) + synonyms
        documentation = TOPIC_SETTINGS[row.setting].doc
        if (row.is_size or row.setting in derived) and (
            size := topic.settings.get(row.setting, synonyms[0].value)
        ) != synonyms[0].value:
            documentation += f" The value in effect is {size}."
        described.append(described_config(row.type, synonyms, documentation, name=name))
    for name, ignored in IGNORED_CONFIGS.items():
        if synonyms := _own(name, explicit) + _own(name, _FIXED_CONFIGS, ConfigSource.DEFAULT):
            described.append(described_config(ignored.type, synonyms, _effect(name)))
    return described


def default_synonyms(
    row: TopicConfig, defaults: Defaults, given: Mapping[str, str]
) -> list[DescribeConfigsSynonym]:
    """Return the defaults of a config by precedence. `given` has them as Kafka's clients set them."""
    name = _BROKER_NAMES.get(row.setting, row.name)
    return [
        DescribeConfigsSynonym(
            name=name,
            value=given[name] if source == FROM_CLUSTER and name in given else row.to_kafka(value),
            source=_SOURCES[source],
        )
        for value, source in lookup(row.setting, {}, defaults)
    ]


def _own(
    name: str, values: Mapping[str, str], source: ConfigSource = ConfigSource.TOPIC
) -> list[DescribeConfigsSynonym]:
    return [DescribeConfigsSynonym(name=name, value=values[name], source=source)] if name in values else []


def _effect(name: str) -> str:
    return _EFFECTS.get(name, "Has no effect in Streamkeep.")


def described_config(
    kind: ConfigType,
    synonyms: Sequence[DescribeConfigsSynonym],
    documentation: str,
    *,
    name: str = "",
    read_only: bool = False,
) -> DescribeConfigsResourceResult:
    """Describe a config. Its value is that of the first synonym, and so is its name by default."""
    return DescribeConfigsResourceResult(
        name=name or synonyms[0].name,
        value=synonyms[0].value,
        read_only=read_only,
        is_default=synonyms[0].source == ConfigSource.DEFAULT,
        config_source=synonyms[0].source,
        synonyms=synonyms,
        config_type=kind,
        documentation=documentation,
    )


def config_table() -> str:
    """Return Kafka's name and default for each topic setting, as a Markdown table."""
    broker_names = {setting: f"`{name}`" for setting, name in _BROKER_NAMES.items()}
    rows = (
        f"| `{row.name}` | {broker_names.get(row.setting, '')} | `{row.setting}` "
        + (f"| `{default}` |" if (default := row.to_kafka(BUILT_IN[row.setting])) else "| empty |")
        for row in TOPIC_CONFIGS.values()
    )
    header = "| topic config | cluster-wide default | Streamkeep's name | built-in default |"
    return "\n".join([header, "|---|---|---|---|", *rows, ""])
