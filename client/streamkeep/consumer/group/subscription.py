"""Validates the arguments of `Consumer.subscribe` and builds the subscription that the broker receives."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from typing import TypeAlias

from streamkeep.topic_partition import (
    TopicPartition,
)
from streamkeep_common.topics import check_topic_name
from streamkeep_proto.v1.groups_pb2 import Subscription, TiedTopics

Topics: TypeAlias = str | re.Pattern[str] | Iterable[str | re.Pattern[str]]
"""A topic name, a pattern that must match whole names, or an iterable of both."""

Hook: TypeAlias = Callable[[list[TopicPartition]], Awaitable[None] | None]
"""A rebalance hook, such as `on_assigned`: a callback that receives a list of partitions. It may be a
coroutine function.
"""


def subscription_of(topics: Topics, tied: Iterable[Iterable[str]]) -> Subscription:
    """Build the subscription. Raises TypeError or ValueError if the topics are invalid."""
    named = [topics] if isinstance(topics, str | re.Pattern) else list(topics)
    names = [each for each in named if isinstance(each, str)]
    patterns = [
        _pattern_text(each)
        for each in named
        if isinstance(each, re.Pattern) and isinstance(each.pattern, str)
    ]
    if len(names) + len(patterns) < len(named):
        raise TypeError(f"topics must be names or compiled patterns (str, not bytes); got {topics!r}")
    if not named:
        raise ValueError("subscribe() needs at least one topic; to leave the group, call unsubscribe()")
    for name in names:
        check_topic_name(name)
    return Subscription(
        topics=dict.fromkeys(names),
        pattern=patterns[0] if len(patterns) == 1 else "|".join(f"(?:{each})" for each in patterns),
        tied=[_tied_topics(each) for each in tied],
    )


def _pattern_text(pattern: re.Pattern[str]) -> str:
    """Return a compiled topic pattern as RE2 text for the broker.

    re.IGNORECASE is preserved, and re.VERBOSE raises ValueError. Other flags cannot affect a match on a topic
    name and are ignored.
    """
    if pattern.flags & re.VERBOSE:
        raise ValueError("patterns are matched by RE2, which does not support re.VERBOSE")
    return f"(?i:{pattern.pattern})" if pattern.flags & re.IGNORECASE else pattern.pattern


def _tied_topics(names: Iterable[str]) -> TiedTopics:
    if isinstance(names, str):
        raise TypeError(
            f"tied takes lists of topics, such as [['orders', 'payments']], not {names!r}; each list names "
            "topics whose partitions are assigned together"
        )
    return TiedTopics(topics=names)
