"""Per-item results of calls that act on several items."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Generic, Protocol, TypeVar

from streamkeep._cluster.advice import advised_error
from streamkeep._cluster.metadata_cache import TOPICS_AT_A_TIME
from streamkeep._cluster.routing import Item
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, to_proto
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.coordinator_pb2 import (
    AlterTopicSettings,
    NewTopic,
    PartitionCount,
    TopicOutcome,
)

K = TypeVar("K")
V = TypeVar("V")
M = TypeVar("M", bound=Item)
N = TypeVar("N")

C = TypeVar("C", NewTopic, PartitionCount, AlterTopicSettings)


class Outcomes(dict[K, V | StreamkeepError], Generic[K, V]):
    """Maps each item, in request order, to its value or its error.

    offsets = await admin.list_offsets({("flights", 0): "latest", ("flights", 9): "latest"})
    offsets[("flights", 0)]       a value, or a StreamkeepError
    offsets.succeeded             the values
    offsets.failed                the errors
    offsets.values_or_raise()     the values, or the first error raised
    """

    @property
    def succeeded(self) -> dict[K, V]:
        """The values of the items that succeeded."""
        return {item: each for item, each in self.items() if not isinstance(each, StreamkeepError)}

    @property
    def failed(self) -> dict[K, StreamkeepError]:
        """The errors of the items that failed."""
        return {item: each for item, each in self.items() if isinstance(each, StreamkeepError)}

    def values_or_raise(self) -> dict[K, V]:
        """Return all values, or raise the first error. Changes to the other items are not undone."""
        for error in self.failed.values():
            raise error
        return self.succeeded


class Answers(list[M], Generic[K, M]):
    """The list of the cluster's responses to an admin request, one for each item, such as a topic.

    Each response is a protobuf message, whose `error` is set if that item failed. The attribute `outcomes`
    has the same results by item, with a StreamkeepError in place of each failed response. For example, after
    `answers = await admin.create_topics([NewTopic(name="flights")])`, `answers[0].partitions` describes the
    new topic.
    """

    def __init__(self, answers: Iterable[tuple[K, M]]) -> None:
        pairs = list(answers)
        super().__init__(message for _, message in pairs)
        self.outcomes: Outcomes[K, M] = Outcomes(
            {item: advised_error(message.error) if message.error.code else message for item, message in pairs}
        )


class PartitionItem(Item, Protocol):
    """A protobuf message that names one partition by topic and number."""

    @property
    def topic(self) -> str: ...

    @property
    def partition(self) -> int: ...


P = TypeVar("P", bound=PartitionItem)


def by_partition(messages: Iterable[P]) -> Answers[TopicPartition, P]:
    """Wrap per-partition responses in an `Answers` list, whose `outcomes` are keyed by partition."""
    return Answers((TopicPartition(each.topic, each.partition), each) for each in messages)


async def in_portions(
    items: Sequence[N],
    change: Callable[[Sequence[N]], Awaitable[Iterable[M]]],
    refused: Callable[[N, errors_pb2.Error], M],
    *,
    at_a_time: int,
) -> list[M]:
    """Send `items` through `change` in consecutive requests of up to `at_a_time` items, and return the
    outcomes. If there are no items, one empty request is sent.

    If the first request fails, its error is raised. If a later one fails, `refused` builds an outcome with
    that error for each remaining item, so that the caller still learns what was changed.
    """
    outcomes: list[M] = []
    for start in range(0, max(1, len(items)), at_a_time):
        try:
            outcomes += await change(items[start : start + at_a_time])
        except StreamkeepError as error:
            if not start:
                raise
            failure = to_proto(error)
            outcomes += [refused(each, failure) for each in items[start:]]
            break
    return outcomes


async def change_topics(
    changes: Sequence[C], change: Callable[[Sequence[C]], Awaitable[Iterable[TopicOutcome]]]
) -> Answers[str, TopicOutcome]:
    """Send topic changes in as many requests as needed, and return the outcome for each topic name."""

    def refused(each: C, error: errors_pb2.Error) -> TopicOutcome:
        return TopicOutcome(name=each.name, error=error)

    outcomes = await in_portions(changes, change, refused, at_a_time=TOPICS_AT_A_TIME)
    return Answers((outcome.name, outcome) for outcome in outcomes)


def not_deleted(topic: str | bytes, error: errors_pb2.Error) -> TopicOutcome:
    return TopicOutcome(name=topic if isinstance(topic, str) else "", error=error)
