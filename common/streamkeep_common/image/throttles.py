"""Turns Kafka's replication throttles (KIP-73) into rate limits of moves.

A topic config lists the throttled replicas, and a broker config gives their total rate. A broker's rate is
stored as the Kafka config `NAME@BROKER`: in the cluster's configs or, if it was set before the metadata could
hold those, in the topics that list the broker. The cluster's config `NAME` is the rate of all other brokers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from streamkeep_common.image.model import ClusterImage, PartitionImage, TopicImage
from streamkeep_common.settings.kafka_names import ConfigType, parse_integer

LEADER_RATE: Final = "leader.replication.throttled.rate"
FOLLOWER_RATE: Final = "follower.replication.throttled.rate"
REPLICA_LISTS: Final = {
    LEADER_RATE: "leader.replication.throttled.replicas",
    FOLLOWER_RATE: "follower.replication.throttled.replicas",
}
"""For each broker config that holds a rate, the topic config that lists the replicas to which it applies."""

_MAX_RATE_BYTES: Final = 2**53


def is_throttle(name: str) -> bool:
    return ".replication.throttled." in name


def rate_key(name: str, broker_id: int) -> str:
    return f"{name}@{broker_id}"


def throttled_topics(image: ClusterImage) -> list[TopicImage]:
    return [each for each in image.topics.values() if any(map(is_throttle, each.kafka_configs))]


def broker_rates(image: ClusterImage, broker_id: int) -> dict[str, str]:
    """Return the throttle configs that are set for one broker."""
    stored = _stored(image, throttled_topics(image))
    return {name: stored[key] for name in REPLICA_LISTS if (key := rate_key(name, broker_id)) in stored}


def move_rates(image: ClusterImage) -> dict[tuple[bytes, int], int]:
    """Return the bytes per second for each new replica of the throttled moves, by topic id and partition.

    A broker's rate is shared equally among the copies that it sends or receives.
    """
    topics = throttled_topics(image)
    stored = _stored(image, topics)
    ends = {
        (topic.topic_id, each.partition): _throttled_ends(topic, each)
        for topic in topics
        for each in topic.partitions
        if each.adding_replicas
    }
    copies = Counter(end for listed in ends.values() for end in listed)
    shares = {
        end: min(max(rate // _rounded_up(count), 1), _MAX_RATE_BYTES)
        for end, count in copies.items()
        if (rate := parse_integer(stored.get(rate_key(*end), stored.get(end[0], "")), ConfigType.LONG))
        is not None
    }
    limits = {move: [shares[end] for end in listed if end in shares] for move, listed in ends.items()}
    return {move: min(rates) for move, rates in limits.items() if rates}


def _rounded_up(copies: int) -> int:
    """Round a count above 64 up by at most 3 %, so that in a large plan not every move that ends changes the
    rates of all the others.
    """
    step = 1 << max(copies.bit_length() - 6, 0)
    return copies + -copies % step


def _stored(image: ClusterImage, topics: list[TopicImage]) -> Mapping[str, str]:
    return {key: text for topic in topics for key, text in topic.kafka_configs.items()} | dict(
        image.kafka_configs
    )


def _listed(topic: TopicImage, name: str) -> frozenset[str]:
    return _items(topic.kafka_configs.get(REPLICA_LISTS[name], ""))


@lru_cache(maxsize=2)  # A topic's two lists are consulted for each of its partitions.
def _items(text: str) -> frozenset[str]:
    return frozenset(each.strip() for each in text.split(","))


def _throttled_ends(topic: TopicImage, partition: PartitionImage) -> list[tuple[str, int]]:
    """Return the name and broker of each rate that a move counts against, once for each of its copies."""
    adding = partition.adding_replicas
    ends = [(LEADER_RATE, partition.leader)] * len(adding) + [(FOLLOWER_RATE, each) for each in adding]
    return [end for end in ends if _listed(topic, end[0]) & {"*", f"{partition.partition}:{end[1]}"}]
