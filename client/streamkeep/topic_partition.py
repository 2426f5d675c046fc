"""Identifies a partition by topic name and number. Variables of this type are called `topic_partition`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple, TypeVar

from streamkeep._program.user_values import whole_number


class TopicPartition(NamedTuple):
    """One partition of a topic. A plain `(topic, partition)` tuple is equal to it and may be used instead."""

    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


AnyTopicPartition = TypeVar("AnyTopicPartition", bound=tuple[str, int])
"""A TopicPartition or a plain tuple, for the keys of mappings that users pass."""


def topic_partition_of(given: object) -> TopicPartition:
    """Convert a user's argument to a TopicPartition. Raises TypeError if it is not one."""
    match given:
        case str() as topic, int() as partition:
            return TopicPartition(topic, partition)
        case str() as topic, other if (number := whole_number(other)) is not None:
            return TopicPartition(topic, number)
    raise TypeError(f"a partition must be (topic, number), not {given!r}; partitions_for(topic) lists them")


def topic_partitions_of(given: Iterable[object]) -> list[TopicPartition]:
    """Convert a user's argument to a list of partitions. Raises TypeError, including for a bare topic
    name."""
    if isinstance(given, str):
        topic_partition_of(given)
    return [topic_partition_of(each) for each in given]
