"""Asks a Streamkeep cluster about its topics, offsets and groups, for a mirror link."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial
from typing import NamedTuple, TypeVar

from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.offsets import Isolation, OffsetQuestion
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, UnknownGroupError, UnknownTopicError, from_proto
from streamkeep_common.methods import GET_METADATA
from streamkeep_common.progress import ProgressDeadline
from streamkeep_common.retry import is_retriable
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_proto.v1.coordinator_pb2 import GetMetadataRequest, TopicInfo, TopicListing

T = TypeVar("T")

STALL_S = 60.0
"""How long work that may take hours waits for a partition, so that a broker's restart does not end it."""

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
        self.unselected: set[str] = set()
        """The names of the cluster's other topics, as of the last `read`."""
        self.hides_schemas = False
        """Whether ACLs hid the schema registry's topic from the last `read`."""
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
        self.hides_schemas = metadata.hides_schemas
        version = (metadata.cluster_id, metadata.cluster_epoch, metadata.metadata_index)
        if version != self._version or client.clock.monotonic() >= self._expires_s:
            names, self.unselected = await _list_topics(client, self._selects)
            self._topics = Topics(metadata.cluster_id, await _describe(client, names))
            self._version, self._expires_s = version, client.clock.monotonic() + MAX_AGE_S
        return self._topics


async def describe_topics(client: Client, selects: Callable[[TopicListing], bool]) -> dict[str, TopicInfo]:
    """Describe the non-internal topics for which `selects` is true, sorted by name."""
    names, _ = await _list_topics(client, selects)
    return await _describe(client, names)


async def _list_topics(client: Client, selects: Callable[[TopicListing], bool]) -> tuple[list[str], set[str]]:
    """Return the names of the selected topics and of the others, without the internal ones."""
    topics = [each for each in await admin_of(client).list_topics() if not each.internal]
    names = [each.name for each in topics if selects(each)]
    return names, {each.name for each in topics}.difference(names)


async def _describe(client: Client, names: list[str]) -> dict[str, TopicInfo]:
    topics = {}
    for topic in await admin_of(client).describe_topics(names) if names else ():
        if not topic.error.code:
            topics[topic.name] = topic
        elif not isinstance(error := from_proto(topic.error), UnknownTopicError):
            raise error
    return topics


async def topics_of_link(client: Client, link: str) -> dict[str, TopicInfo]:
    """Describe the topics that are, or were last, mirrored by the mirror link named `link`."""
    return await describe_topics(client, lambda each: each.link == link)


def admin_of(client: Client) -> ClusterAdmin:
    """Return an admin that shares the client's connections and request timeout."""
    return ClusterAdmin(client, request_timeout_ms=round(client.request_timeout_s * 1_000))


async def offsets_of(
    client: Client,
    partitions: Iterable[TopicPartition],
    question: OffsetQuestion,
    isolation: Isolation = "read_uncommitted",
) -> dict[TopicPartition, int]:
    """Look up one kind of offset, such as "earliest" or "latest", in each partition. If any lookup fails,
    raise the first error.
    """
    found = await admin_of(client).list_offsets(dict.fromkeys(partitions, question), isolation=isolation)
    return {each: answer.offset for each, answer in found.values_or_raise().items()}


async def groups_with_members(client: Client, groups: Collection[str]) -> list[str]:
    """Return those of the groups that have members in the cluster."""
    described = await admin_of(client).describe_groups(groups)
    for error in described.failed.values():
        if not isinstance(error, UnknownGroupError):
            raise error
    return [
        name for name, each in described.items() if not isinstance(each, StreamkeepError) and each.members
    ]


def long_work_deadline(client: Client) -> ProgressDeadline:
    return ProgressDeadline(max(STALL_S, client.request_timeout_s), client.clock)


async def with_retries(
    client: Client,
    step: Callable[[], Awaitable[T]],
    retriable: Callable[[BaseException], bool] = is_retriable,
) -> T:
    """Call `step` and return its result. After a retriable error, such as a leader change, call it again
    until the client's request timeout has passed since the first one.
    """
    return await ProgressDeadline(client.request_timeout_s, client.clock).retry(step, client.rng, retriable)


async def for_each(
    client: Client,
    partitions: Collection[TopicPartition],
    step: Callable[[TopicPartition], Awaitable[T]],
    *,
    at_once: int = 50,
) -> dict[TopicPartition, T]:
    """Run a step for many partitions concurrently, with retries. The first failure cancels the others."""
    slots = asyncio.Semaphore(at_once)

    async def run(partition: TopicPartition) -> T:
        async with slots:
            return await with_retries(client, partial(step, partition))

    tasks = [start_task(run(each)) for each in partitions]
    try:
        return dict(zip(partitions, await asyncio.gather(*tasks), strict=True))
    finally:
        await cancel_and_wait(*tasks)
