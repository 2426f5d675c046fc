"""Turns Kafka's replication throttles (KIP-73) into rate limits of moves. This module performs no I/O.

In Kafka, a topic config lists the throttled replicas, and a broker config gives their total rate. Brokers
have no dynamic configs here, so a broker's rate is stored with the topics that list the broker, as the Kafka
config `NAME@BROKER`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Final

from streamkeep_broker.kafka.ignored_configs import THROTTLE_RATE
from streamkeep_broker.kafka.wire.configs import ConfigOperation, IncrementalConfig
from streamkeep_common.errors import InvalidRequestError, InvalidSettingError
from streamkeep_common.image import ClusterImage, PartitionImage, TopicImage
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings

LEADER_RATE: Final = "leader.replication.throttled.rate"
FOLLOWER_RATE: Final = "follower.replication.throttled.rate"
REPLICA_LISTS: Final = {
    LEADER_RATE: "leader.replication.throttled.replicas",
    FOLLOWER_RATE: "follower.replication.throttled.replicas",
}
"""For each broker config that holds a rate, the topic config that lists the replicas to which it applies."""

_MAX_RATE_BYTES: Final = 2**53


def broker_rates(image: ClusterImage, broker_id: int) -> dict[str, str]:
    """Return the throttle configs that are set for a broker."""
    stored = _stored(image)
    return {name: stored[key] for name in REPLICA_LISTS if (key := _key(name, broker_id)) in stored}


def rate_changes(
    image: ClusterImage, broker_id: int, configs: Sequence[IncrementalConfig]
) -> list[AlterTopicSettings]:
    """Return the changes to topics that set or delete a broker's throttle configs.

    Raises InvalidSettingError, or InvalidRequestError if a rate would not take effect.
    """
    if len({each.name for each in configs}) < len(configs):
        raise InvalidRequestError("A config is listed more than once.")
    changes = {topic.name: AlterTopicSettings(name=topic.name) for topic in _throttled(image)}
    for config in configs:
        key = _key(config.name, broker_id)
        holders = [topic for topic in _throttled(image) if key in topic.kafka_configs]
        if config.config_operation == ConfigOperation.DELETE:
            for topic in holders:
                changes[topic.name].unset_kafka_configs.append(key)
            continue
        rate = (config.value or "").strip()
        if config.config_operation != ConfigOperation.SET or not THROTTLE_RATE.accepts(rate):
            raise InvalidSettingError(f"{config.name} must be set to {THROTTLE_RATE.expected}")
        holders += [topic for topic in _throttled(image) if _names_broker(topic, broker_id)]
        if not holders:
            raise InvalidRequestError(
                f"No topic throttles a replica on broker {broker_id}. Set {REPLICA_LISTS[config.name]} first."
            )
        if any(_is_limited_by(topic, key) for topic in holders) and _stored(image).get(key) != rate:
            raise InvalidRequestError(
                "The throttle of a reassignment in progress cannot change. Cancel it, and start it again."
            )
        for topic in holders:
            changes[topic.name].kafka_configs[key] = rate
    return [each for each in changes.values() if each.kafka_configs or each.unset_kafka_configs]


def move_rates(
    image: ClusterImage, targets: Mapping[tuple[str, int], Sequence[int] | None]
) -> dict[tuple[str, int], int]:
    """Return the bytes per second for each new replica of the moves in `targets` that are throttled.

    A broker's rate is shared equally among the copies that it sends or receives, including those in progress.
    """
    stored = _stored(image)
    keys = {
        (topic.name, each.partition): _keys_of_move(topic, each, target)
        for topic in _throttled(image)
        for each in topic.partitions
        if (target := targets.get((topic.name, each.partition), each.is_moving and each.target_replicas))
    }
    copies = Counter(key for listed in keys.values() for key in listed)
    return {
        move: min(max(min(shares), 1), _MAX_RATE_BYTES)
        for move, listed in keys.items()
        if move in targets
        and (shares := [int(stored[key]) // copies[key] for key in listed if key in stored])
    }


def _key(name: str, broker_id: int) -> str:
    return f"{name}@{broker_id}"


def _throttled(image: ClusterImage) -> list[TopicImage]:
    return [
        topic
        for topic in image.topics.values()
        if any(".replication.throttled." in name for name in topic.kafka_configs)
    ]


def _stored(image: ClusterImage) -> dict[str, str]:
    return {key: text for topic in _throttled(image) for key, text in topic.kafka_configs.items()}


def _listed(topic: TopicImage, name: str) -> frozenset[str]:
    return _items(topic.kafka_configs.get(REPLICA_LISTS[name], ""))


@lru_cache(maxsize=2)  # A topic's two lists are consulted for each of its partitions.
def _items(text: str) -> frozenset[str]:
    return frozenset(each.strip() for each in text.split(","))


def _names_broker(topic: TopicImage, broker_id: int) -> bool:
    listed = _listed(topic, LEADER_RATE) | _listed(topic, FOLLOWER_RATE)
    return any(each == "*" or each.endswith(f":{broker_id}") for each in listed)


def _is_limited_by(topic: TopicImage, key: str) -> bool:
    moving = (each for each in topic.partitions if each.is_moving)
    return any(key in _keys_of_move(topic, each, each.target_replicas) for each in moving)


def _keys_of_move(topic: TopicImage, partition: PartitionImage, target: Sequence[int]) -> list[str]:
    """Return the keys of the rates that a move counts against, once for each copy that it makes."""
    adding = [each for each in target if each not in partition.replicas or each in partition.adding_replicas]
    ends = [(LEADER_RATE, partition.leader)] * len(adding) + [(FOLLOWER_RATE, each) for each in adding]
    return [
        _key(name, broker_id)
        for name, broker_id in ends
        if _listed(topic, name) & {"*", f"{partition.partition}:{broker_id}"}
    ]
