"""The rules for topic names, and the names and partitioning of the internal topics.

The naming rules are Kafka's, so that topics can move between the two systems.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from streamkeep_common.errors import InvalidRequestError, InvalidTopicNameError
from streamkeep_common.limits import MAX_TOPIC_NAME, MAX_TRANSACTIONAL_ID
from streamkeep_common.partitioning import murmur2

INTERNAL_PREFIX = "__"
"""The prefix of internal topics, as in Kafka."""

OFFSETS_TOPIC = "__consumer_offsets"
"""The topic that stores the members and committed offsets of consumer groups."""

OFFSETS_PARTITIONS = 50
"""The partition count of the offsets topic. It can never change, as each group's partition depends on it."""

PROVISIONAL_METADATA = "streamkeep:start"
"""The metadata with which clients up to 0.8.0 store the offset at which a group has started. Retention does
not take such an offset as proof that the group is done with earlier records.
"""

TRANSACTIONS_TOPIC = "__transaction_state"
"""The topic that stores the state of transactions."""

TRANSACTIONS_PARTITIONS = 16
"""The partition count of the transactions topic.

It can never change, because transactional ids are hashed to these partitions.
"""

INTERNAL_TOPICS = (OFFSETS_TOPIC, TRANSACTIONS_TOPIC)
"""The topics that only brokers write. No user's topic may have one of these names."""

SCHEMAS_TOPIC = "__schemas"
"""The topic that stores the schema registry's state. Brokers treat it like any other."""

SCHEDULES_SUFFIX = ".schedules"
"""Follows a queue's name in the name of the topic in which its workers store its periodic jobs."""

SET_SCHEDULES_HEADER = "streamkeep.schedules.set"
REMOVED_SCHEDULES_HEADER = "streamkeep.schedules.removed"
"""These name the schedules that such a topic's record adds or changes, and removes, for the audit log."""

CONNECT_TOPIC = "__connect"
"""The topic that stores Connect's connectors. Brokers audit changes to them."""

LINK_PREFIX = "__mirror."
"""Precedes a mirror link's name in the names of its state's topic and of its group."""

DIVERGED_SUFFIX = ".diverged"
"""The suffix of the topic that keeps the records that were truncated from another topic's log."""

_ABOUT, _OFFSETS, _CHANGELOG, _REPARTITION = STREAMS_SUFFIXES = (".about", ".offsets", ".state", ".keyed")
"""A Streams application's own topics are APP.about, APP.offsets, APP.STEP.state and APP.STEP.keyed."""

KEEP_EVERYTHING = {"retention_ms": "-1", "retention_bytes": "-1"}
"""The settings that a rebuild of the metadata gives to a topic in place of the lost ones."""

_ALLOWED = re.compile(r"[a-zA-Z0-9._-]+")


def check_topic_name(name: str) -> None:
    """Raise InvalidTopicNameError, with the reason, unless the name is valid."""
    if not name:
        raise InvalidTopicNameError("a topic name cannot be empty")
    if len(name) > MAX_TOPIC_NAME:
        raise InvalidTopicNameError(
            f"the topic name '{name[:40]}...' has {len(name)} characters; the limit is {MAX_TOPIC_NAME}"
        )
    if name in (".", ".."):
        raise InvalidTopicNameError(f"a topic cannot be called '{name}'")
    if _ALLOWED.fullmatch(name) is None:
        wrong = sorted({character for character in name if _ALLOWED.fullmatch(character) is None})
        raise InvalidTopicNameError(
            f"the topic name {name!r} contains invalid characters: {' '.join(map(repr, wrong))}"
        )


def is_internal(name: str) -> bool:
    """Return whether the name is reserved for internal topics."""
    return name.startswith(INTERNAL_PREFIX)


def about_topic(application: str) -> str:
    """Return the topic in which a Streams application describes its topology."""
    return application + _ABOUT


def offsets_topic(application: str) -> str:
    """Return the topic in which a Streams application keeps copies of its offsets."""
    return application + _OFFSETS


def late_topic(application: str) -> str:
    """Return the topic in which a Streams application keeps the records that came too late."""
    return application + ".too-late"


def application_names(topics: Iterable[str]) -> list[str]:
    """Return the sorted names of the Streams applications whose descriptions may be among these topics."""
    return sorted(each.removesuffix(_ABOUT) for each in topics if each.endswith(_ABOUT))


def is_streams_topic(topic: str, applications: Iterable[str]) -> bool:
    """Return whether the topic is named like an own topic of one of these Streams applications."""
    if topic.endswith((_CHANGELOG, _REPARTITION)):
        return any(topic.startswith(f"{each}.") for each in applications)
    return topic.endswith((_ABOUT, _OFFSETS)) and topic.rpartition(".")[0] in applications


def is_repartition_topic(topic: str, applications: Iterable[str]) -> bool:
    """Return whether one of these Streams applications derives the topic's records from its input."""
    return topic.endswith(_REPARTITION) and is_streams_topic(topic, applications)


def partition_of_group(group: str) -> int:
    """Return the group's partition of `__consumer_offsets`. That partition's leader coordinates the group."""
    return (murmur2(group.encode()) & 0x7FFFFFFF) % OFFSETS_PARTITIONS


def check_transactional_id(transactional_id: str) -> None:
    """Raise InvalidRequestError unless the transactional id is valid."""
    if not 1 <= len(transactional_id) <= MAX_TRANSACTIONAL_ID or not transactional_id.isprintable():
        raise InvalidRequestError(
            f"a transactional id must have 1 to {MAX_TRANSACTIONAL_ID} printable characters, not "
            f"{transactional_id[:40]!r}"
        )


def partition_of_transactional_id(transactional_id: str) -> int:
    """Return the id's partition of `__transaction_state`, whose leader coordinates its transactions.

    Raises InvalidRequestError if the id is invalid.
    """
    check_transactional_id(transactional_id)
    return (murmur2(transactional_id.encode()) & 0x7FFFFFFF) % TRANSACTIONS_PARTITIONS
