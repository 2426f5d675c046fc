"""Translates changes to a broker's replication throttles. This module performs no I/O.

`streamkeep_common.image.throttles` says where they are stored.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from streamkeep_broker.kafka.ignored_configs import THROTTLE_RATE
from streamkeep_broker.kafka.wire.configs import ConfigOperation, IncrementalConfig
from streamkeep_common.errors import InvalidRequestError, InvalidSettingError
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.features import DEFAULTS_FEATURE_LEVEL
from streamkeep_common.image.throttles import REPLICA_LISTS, names_broker, rate_key, throttled_topics
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings


def new_rates(configs: Sequence[IncrementalConfig]) -> dict[str, str | None]:
    """Return the rates among `configs` by name, with None for a deleted one. Raises InvalidSettingError."""
    rates: dict[str, str | None] = {}
    for config in (each for each in configs if each.name in REPLICA_LISTS):
        rate = (config.value or "").strip()
        if config.config_operation == ConfigOperation.DELETE:
            rates[config.name] = None
        elif config.config_operation == ConfigOperation.SET and THROTTLE_RATE.accepts(rate):
            rates[config.name] = rate
        else:
            raise InvalidSettingError(f"{config.name} must be set to {THROTTLE_RATE.expected}")
    return rates


def topic_changes(
    image: ClusterImage, broker_id: int, rates: Mapping[str, str | None]
) -> list[AlterTopicSettings]:
    """Return the changes to the topics that store a broker's rates, or must do so at this feature level.

    Raises InvalidRequestError if a rate cannot be stored.
    """
    topics = throttled_topics(image)
    changes = {topic.name: AlterTopicSettings(name=topic.name) for topic in topics}
    for name, rate in rates.items():
        key = rate_key(name, broker_id)
        holders = [topic for topic in topics if key in topic.kafka_configs]
        if rate is None:
            for topic in holders:
                changes[topic.name].unset_kafka_configs.append(key)
        elif image.feature_level < DEFAULTS_FEATURE_LEVEL:
            holders += [topic for topic in topics if names_broker(topic, broker_id)]
            if not holders:
                raise InvalidRequestError(
                    f"No topic throttles a replica on broker {broker_id}. Set {REPLICA_LISTS[name]} first."
                )
            for topic in holders:
                changes[topic.name].kafka_configs[key] = rate
    return [each for each in changes.values() if each.kafka_configs or each.unset_kafka_configs]
