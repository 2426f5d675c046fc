"""Translates changes to a broker's replication throttles. This module performs no I/O.

`streamkeep_common.image.throttles` says where they are stored.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from streamkeep_broker.kafka.ignored_configs import THROTTLE_RATE
from streamkeep_broker.kafka.wire.configs import ConfigOperation, IncrementalConfig
from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.throttles import REPLICA_LISTS, rate_key, throttled_topics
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
    """Return the changes that remove a broker's deleted rates from the topics that still store them."""
    deleted = [rate_key(name, broker_id) for name, rate in rates.items() if rate is None]
    return [
        AlterTopicSettings(name=topic.name, unset_kafka_configs=stored)
        for topic in throttled_topics(image)
        if (stored := [key for key in deleted if key in topic.kafka_configs])
    ]
