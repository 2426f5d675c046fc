"""Describes the configs of brokers, and translates changes to the cluster's defaults.

Kafka's cluster-wide broker configs, which have the empty resource name, are the topic defaults and the
default replication throttles.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from streamkeep_broker.kafka.configs import default_synonyms, described_config, setting_changes
from streamkeep_broker.kafka.throttles import new_rates
from streamkeep_broker.kafka.wire.configs import (
    ConfigOperation,
    ConfigSource,
    DescribeConfigsResourceResult,
    DescribeConfigsSynonym,
    IncrementalConfig,
)
from streamkeep_common.errors import InvalidRequestError
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.image.defaults import resolve
from streamkeep_common.image.throttles import REPLICA_LISTS, broker_rates, rate_key
from streamkeep_common.settings import TOPIC_SETTINGS, BrokerSettings
from streamkeep_common.settings.kafka_names import BROKER_CONFIGS, ConfigType
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicDefaultsRequest

Configs = list[DescribeConfigsResourceResult]

PROTOCOL_VERSION: Final = "3.9"
"""The value reported as `inter.broker.protocol.version`, from which admin UIs decide what features to offer.

It is the Kafka release whose APIs are closest to those that this broker serves.
"""

COORDINATOR_CONFIGS: Final = {
    "num.partitions": "default_partitions",
    "default.replication.factor": "default_replication_factor",
    "min.insync.replicas": "default_min_insync_replicas",
}
"""Kafka's broker configs that correspond to coordinator settings in Streamkeep."""

_RATE_DOC: Final = "The bytes per second that the moves of throttled replicas share."


def changeable_names(broker_id: int | None) -> list[str]:
    """Return the configs that can be set for one broker or, for None, for the cluster."""
    return [*REPLICA_LISTS, *(BROKER_CONFIGS if broker_id is None else ())]


def cluster_changes(
    image: ClusterImage, broker_id: int | None, configs: Sequence[IncrementalConfig]
) -> AlterTopicDefaultsRequest:
    """Translate changes to the configs of one broker or, for None, of the cluster.

    Raises InvalidRequestError or InvalidSettingError.
    """
    names = changeable_names(broker_id)
    if len({each.name for each in configs}) < len(configs):
        raise InvalidRequestError("A config is listed more than once.")
    for each in configs:
        if each.name not in names and each.config_operation != ConfigOperation.DELETE:
            raise InvalidRequestError(_why_fixed(each.name))
    defaults = [each for each in configs if each.name in BROKER_CONFIGS and broker_id is None]
    changes = setting_changes(defaults, resolve(TopicImage(b"", ""), image.defaults), BROKER_CONFIGS)
    request = AlterTopicDefaultsRequest(set=changes.set, unset=changes.unset, kafka_configs=changes.configs)
    for name, rate in new_rates(configs).items():
        key = name if broker_id is None else rate_key(name, broker_id)
        if rate is None:
            request.unset_kafka_configs.append(key)
        else:
            request.kafka_configs[key] = rate
    return request


def _why_fixed(name: str) -> str:
    if name in BROKER_CONFIGS:
        return f"{name} can be set only for all brokers (--entity-default), or for a topic."
    if name in ("log.retention.hours", "log.retention.minutes"):
        return f"{name} cannot be changed. Set log.retention.ms."
    return f"{name[:80]} cannot be changed: only topic defaults and replication throttles can."


def describe_cluster_configs(image: ClusterImage) -> Configs:
    """Return the configs that are set for the whole cluster."""
    configs = _topic_defaults(image, {}) + _rates(image, {})
    return [each for each in configs if each.config_source == ConfigSource.DYNAMIC_DEFAULT_BROKER]


def describe_broker(
    image: ClusterImage, settings: BrokerSettings, listener: str, coordinator: Mapping[str, str]
) -> Configs:
    """Return a broker's configs. `coordinator` has the coordinator's settings, if they are needed.

    The replication factor and min ISR are capped at the number of brokers, because some clients copy these
    defaults into a CreateTopics request, which would otherwise fail.
    """
    fixed, static = _fixed_values(image, settings, listener), {}
    if coordinator:
        partitions, replicas, in_sync = (int(coordinator[each]) for each in COORDINATOR_CONFIGS.values())
        replicas = min(replicas, len(image.brokers))
        static = {"min_insync_replicas": str(min(in_sync, replicas))}
        fixed += [
            ("num.partitions", str(partitions), ConfigType.INT, "The default partition count."),
            ("default.replication.factor", str(replicas), ConfigType.INT, "The default replica count."),
        ]
    configs = [
        described_config(kind, [_synonym(name, value, ConfigSource.STATIC_BROKER)], text, read_only=True)
        for name, value, kind, text in fixed
    ]
    return configs + _topic_defaults(image, static) + _rates(image, broker_rates(image, settings.id))


def _topic_defaults(image: ClusterImage, static: Mapping[str, str]) -> Configs:
    defaults = image.defaults._replace(coordinator={**image.defaults.coordinator, **static})
    return [
        described_config(
            row.type, default_synonyms(row, defaults, image.kafka_configs), TOPIC_SETTINGS[row.setting].doc
        )
        for row in BROKER_CONFIGS.values()
    ]


def _rates(image: ClusterImage, own: Mapping[str, str]) -> Configs:
    layers = (own, ConfigSource.DYNAMIC_BROKER), (image.kafka_configs, ConfigSource.DYNAMIC_DEFAULT_BROKER)
    return [
        described_config(ConfigType.LONG, synonyms, _RATE_DOC)
        for name in REPLICA_LISTS
        if (synonyms := [_synonym(name, rates[name], source) for rates, source in layers if name in rates])
    ]


def _synonym(name: str, value: str | None, source: ConfigSource) -> DescribeConfigsSynonym:
    return DescribeConfigsSynonym(name=name, value=value, source=source)


def _fixed_values(
    image: ClusterImage, settings: BrokerSettings, listener: str
) -> list[tuple[str, str | None, ConfigType, str]]:
    """Return the name, value, type and documentation of each read-only config that admin tools look for."""
    registered = image.brokers.get(settings.id)
    listeners = () if registered is None else registered.registration.listeners
    address = ",".join(f"{each.name.upper()}://{each.address}" for each in listeners if each.name == listener)
    auto_creates = "true" if settings.kafka_auto_create_topics == "on" else "false"
    offsets_minutes, timeout_ms = settings.offset_retention_ms // 60_000, settings.transaction_max_timeout_ms
    return [
        ("advertised.listeners", address, ConfigType.LIST, "The broker's address on the client's listener."),
        ("auto.create.topics.enable", auto_creates, ConfigType.BOOLEAN, "Whether first use creates a topic."),
        ("broker.id", str(settings.id), ConfigType.INT, "The broker's id."),
        ("broker.rack", settings.rack or None, ConfigType.STRING, "The broker's rack."),
        ("delete.topic.enable", "true", ConfigType.BOOLEAN, "Topics can always be deleted."),
        ("inter.broker.protocol.version", PROTOCOL_VERSION, ConfigType.STRING, "The closest Kafka release."),
        ("log.dirs", ",".join(map(str, settings.data_dirs)), ConfigType.LIST, "The log directories."),
        ("log.retention.hours", "168", ConfigType.INT, "The retention unless log.retention.ms is set."),
        ("node.id", str(settings.id), ConfigType.INT, "The broker's id."),
        ("offsets.retention.minutes", str(offsets_minutes), ConfigType.INT, "When an unused group is idle."),
        ("transaction.max.timeout.ms", str(timeout_ms), ConfigType.INT, "The longest transaction timeout."),
    ]
