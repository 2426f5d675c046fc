"""Resolves subscriptions, by name and by pattern, against the cluster's current topics.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Any

from streamkeep_broker.groups.assignors import ASSIGNORS
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.authorization.terms import READ, TOPIC
from streamkeep_common.errors import InvalidGroupRequestError
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.limits import MAX_SUBSCRIBED_TOPICS, MAX_TOPIC_PATTERN
from streamkeep_common.security.identity import interned
from streamkeep_proto.v1.group_records_pb2 import ConsumerMemberRecord
from streamkeep_proto.v1.groups_pb2 import ConfigSetter, Subscription

MAX_PATTERN_MEMORY_BYTES = 1 << 20
"""The memory limit of one compiled topic subscription pattern."""
MAX_CACHED_PATTERNS = 4_096


class Topics:
    """Resolves group members' subscriptions against the latest cluster metadata.

    The matches of recently used patterns are cached until a topic is created or deleted. With an
    `authorizer`, a member's pattern matches only the topics that the member may read.
    """

    def __init__(self, authorizer: Callable[[], Authorizer] | None = None) -> None:
        self._authorizer = authorizer
        self.image = ClusterImage()
        self._all_matched = lru_cache(MAX_CACHED_PATTERNS)(self._match)

    @property
    def is_restricted(self) -> bool:
        """Whether ACLs are enforced. If so, each group member's record also stores its principal."""
        return self._authorizer is not None

    def update(self, image: ClusterImage) -> bool:
        """Switch to new cluster metadata, and return whether topics, partitions or ACLs changed."""
        has_other_topics = image.topic_ids is not self.image.topic_ids
        has_grown = image.partition_count != self.image.partition_count
        has_other_acls = self.is_restricted and image.access is not self.image.access
        self.image = image
        if has_other_topics:
            self._all_matched.cache_clear()
        return has_other_topics or has_grown or has_other_acls

    def subscribed(self, member: ConsumerMemberRecord) -> dict[str, TopicImage]:
        """Return the existing topics that the member subscribes to, sorted by name."""
        subscription = member.subscription
        names = {*subscription.topics, *(name for tied in subscription.tied for name in tied.topics)}
        if subscription.pattern:
            names.update(self.matched(member))
        found = ((name, self.image.topic(name)) for name in sorted(names))
        return {name: topic for name, topic in found if topic is not None}

    def matched(self, member: ConsumerMemberRecord) -> tuple[str, ...]:
        """Return the names of the topics that match the member's pattern and that it may read."""
        names = self._all_matched(member.subscription.pattern)
        if self._authorizer is None or not member.principal:
            return names
        decide, groups = self._authorizer().decide, interned(frozenset(member.principal_groups))
        return tuple(
            each for each in names if decide(member.principal, member.host, READ, TOPIC, each, groups).allowed
        )

    def allows(self, setter: ConfigSetter, operation: str, topic: str) -> bool:
        if self._authorizer is None:
            return True
        groups = interned(frozenset(setter.groups))
        return (
            self._authorizer().decide(setter.principal, setter.host, operation, TOPIC, topic, groups).allowed
        )

    def groups_to_store(self, subscription: Subscription, principal_groups: Iterable[str]) -> list[str]:
        """Return the groups of a member's token if `matched` needs them."""
        return sorted(principal_groups) if subscription.pattern and self.is_restricted else []

    def _match(self, pattern: str) -> tuple[str, ...]:
        """Return the names of the non-internal topics that fully match the pattern."""
        matches = compile_pattern(pattern).fullmatch
        topics = self.image.topics.values()
        return tuple(sorted(each.name for each in topics if not each.internal and matches(each.name)))

    def name_of(self, topic_id: bytes) -> str:
        """Return the topic's name, or an empty string if it was deleted."""
        topic = self.image.topics.get(topic_id)
        return "" if topic is None else topic.name


def check_subscription(subscription: Subscription) -> None:
    """Raise InvalidGroupRequestError if the subscription is invalid."""
    named = len(subscription.topics) + sum(len(tied.topics) for tied in subscription.tied)
    if named > MAX_SUBSCRIBED_TOPICS:
        raise InvalidGroupRequestError(
            f"a subscription names {named} topics, more than {MAX_SUBSCRIBED_TOPICS}"
        )
    if any(len(tied.topics) < 2 for tied in subscription.tied):
        raise InvalidGroupRequestError(
            "`tied` needs at least two topics, because it assigns their equally numbered partitions "
            "to the same member",
            advice="Subscribe to a single topic by its name.",
        )
    if subscription.assignor and subscription.assignor not in ASSIGNORS:
        known = ", ".join(ASSIGNORS)
        raise InvalidGroupRequestError(
            f"unknown assignor {subscription.assignor!r}", advice=f"Choose one of: {known}."
        )
    if subscription.pattern:
        compile_pattern(subscription.pattern)


def compile_pattern(pattern: str) -> Any:
    """Compile a topic pattern. Raises InvalidGroupRequestError if it is too long or not valid RE2."""
    import re2

    if len(pattern) > MAX_TOPIC_PATTERN:
        raise InvalidGroupRequestError(
            f"the pattern {pattern[:40]!r}... has {len(pattern)} characters, more than {MAX_TOPIC_PATTERN}"
        )
    options = re2.Options()
    options.log_errors = False
    options.max_mem = MAX_PATTERN_MEMORY_BYTES
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0].decode() if isinstance(error.args[0], bytes) else error
        raise InvalidGroupRequestError(f"invalid topic pattern {pattern!r}: {reason}") from None


def tied_topics(subscriptions: Iterable[Subscription], names: Iterable[str]) -> list[tuple[str, ...]]:
    """Split topic names into sorted tuples, with topics that any subscription co-partitions in one tuple.

    For example, if a subscription ties `a` and `b`, the names a, b and c give `[("a", "b"), ("c",)]`.
    """
    together = {name: frozenset([name]) for name in names}
    for subscription in subscriptions:
        for tied in subscription.tied:
            united = frozenset().union(*(together.get(name, ()) for name in tied.topics))
            together.update(dict.fromkeys(united, united))
    return sorted({tuple(sorted(names)) for names in together.values()})
