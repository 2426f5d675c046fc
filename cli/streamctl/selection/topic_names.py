"""Resolves topic names and shell patterns. A name with `*`, `?` or `[` is a pattern."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

from streamctl.errors import TOPIC_LIST_HINT, CommandError, ExitCode, unknown_topic

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.coordinator_pb2 import TopicListing


def is_pattern(text: str) -> bool:
    """Return whether the text contains `*`, `?` or `[`."""
    return any(sign in text for sign in "*?[")


def matching(names: Iterable[str], known: Sequence[str], *, to_change: bool = False) -> list[str]:
    """Return the distinct topics in `known` that `names` selects, by name or by shell pattern.

    If the topics are selected `to_change` or delete them, a pattern leaves out the cluster's own topics,
    unless it starts with `__` itself.

    Raises CommandError for an unknown name, suggesting a similar one, and for a pattern that matches nothing.
    """
    from streamkeep_common.topics import is_internal

    found: dict[str, None] = {}
    for name in names:
        some = [each for each in known if fnmatchcase(each, name)] if is_pattern(name) else [name]
        if to_change and not is_internal(name):
            some = [each for each in some if not is_internal(each)]
        if not some:
            raise CommandError(f"no topic matches '{name}'{TOPIC_LIST_HINT}", ExitCode.NOT_FOUND)
        if not is_pattern(name) and name not in known:
            raise unknown_topic(name, known)
        found |= dict.fromkeys(some)
    return list(found)


def internal_topics(names: Collection[str]) -> set[str]:
    """Return those of `names` that are internal topics of the cluster or of a Streams application."""
    from streamkeep_common.topics import application_names, is_internal, is_streams_topic, offsets_topic

    apps = [each for each in application_names(names) if offsets_topic(each) in names]
    return {name for name in names if is_internal(name) or is_streams_topic(name, apps)}


async def listed(cluster: Cluster, names: Sequence[str], *, to_change: bool = False) -> list[TopicListing]:
    """Return the named or matched topics, or all if `names` is empty. Raises like `matching`."""
    topics = await cluster.admin.list_topics()
    if not (names or topics):
        from streamkeep._topics.hidden_topics import hides_topics  # Loading the SDK would slow a start.

        if await hides_topics(cluster.admin):
            cluster.warn("Topics are left out if ACLs hide them from you.")
    if not names:
        return topics
    wanted = matching(names, [topic.name for topic in topics], to_change=to_change)
    by_name = {topic.name: topic for topic in topics}
    return [by_name[name] for name in wanted]
