"""Fetches and caches the descriptions of a cluster's topics for a mirror link."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from streamkeep.admin.admin import Admin
from streamkeep.client import Client
from streamkeep.coordinators import Target
from streamkeep_common.errors import UnknownTopicError, from_proto
from streamkeep_common.methods import GET_METADATA
from streamkeep_proto.v1.coordinator_pb2 import GetMetadataRequest, TopicInfo, TopicListing

MAX_AGE_S = 3.0
"""The longest time for which topic descriptions are cached. They are fetched again even if the metadata seems
unchanged, because they may have come from a lagging coordinator.
"""


class Topics(NamedTuple):
    """A cluster's id, and some of its topics by name, with their partitions, settings and mirror state."""

    cluster_id: str
    by_name: dict[str, TopicInfo]


class Catalog:
    """Caches the descriptions of the topics for which the function `selects` is true. They are fetched again
    when the cluster's metadata has changed, or after MAX_AGE_S.
    """

    def __init__(self, client: Client, selects: Callable[[TopicListing], bool]) -> None:
        self._client = client
        self._selects = selects
        self._topics = Topics("", {})
        self._version = ("", 0, 0)
        self._expires_s = float("-inf")

    async def read(self) -> Topics:
        """Return the current descriptions of the selected topics. They are cached, so the caller must not
        change them.
        """
        client = self._client
        metadata = await client.coordinators.ask(
            Target.ANY,
            GET_METADATA,
            GetMetadataRequest(),
            timeout_s=client.request_timeout_s,
            is_fallback=lambda answer: answer.stale,
        )
        version = (metadata.cluster_id, metadata.cluster_epoch, metadata.metadata_index)
        if version != self._version or client.clock.monotonic() >= self._expires_s:
            self._topics = Topics(metadata.cluster_id, await describe_topics(client, self._selects))
            self._version, self._expires_s = version, client.clock.monotonic() + MAX_AGE_S
        return self._topics


async def describe_topics(client: Client, selects: Callable[[TopicListing], bool]) -> dict[str, TopicInfo]:
    """Describe the non-internal topics for which `selects` is true, sorted by name."""
    admin = Admin(client, request_timeout_ms=round(client.request_timeout_s * 1_000))
    names = [each.name for each in await admin.list_topics() if not each.internal and selects(each)]
    topics = {}
    for topic in await admin.describe_topics(names) if names else ():
        if not topic.error.code:
            topics[topic.name] = topic
        elif not isinstance(error := from_proto(topic.error), UnknownTopicError):
            raise error
    return topics


async def topics_of_link(client: Client, link: str) -> dict[str, TopicInfo]:
    """Describe the topics that are, or were last, mirrored by the mirror link named `link`."""
    return await describe_topics(client, lambda each: each.link == link)
