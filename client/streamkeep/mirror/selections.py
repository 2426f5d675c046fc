"""Reads what `missing_companions` must know about the topics that a link or one of its commands omits."""

from __future__ import annotations

from collections.abc import Collection, Set
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep._topics.applications import Rows, find_applications, read_from
from streamkeep.mirror.companions import Selection
from streamkeep.offsets import list_offsets
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.topics import SCHEMAS_TOPIC, application_names, is_streams_topic

_LOOKUP_S: Final = 2.0


class Selections:
    """Asks one cluster. A description of an application is read again only when it has changed.

    A topic that is left out must not hold up the others, so one that cannot be read is judged by its name.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._descriptions: dict[str, tuple[int, Rows]] = {}

    async def read(self, topics: Set[str], others: Set[str], groups: Collection[str]) -> Selection:
        """Return the selection with those applications whose offsets, in `groups`, or own topics it takes.
        Copying only the input or the output of an application does not move it.
        """
        if not (others := await without_unused_registry(self._client, others)):
            return Selection(topics)
        known = topics | others
        moving = [
            name
            for name in application_names(known)
            if name in groups or any(is_streams_topic(each, [name]) for each in topics)
        ]
        own = {each for each in known if is_streams_topic(each, moving)}
        return Selection(topics, others, await find_applications(own, self._description))

    async def _description(self, topic: str) -> Rows:
        read_to, rows = self._descriptions.get(topic, (0, {}))
        if (end_offset := await _end_offset(self._client, topic)) is not None and end_offset != read_to:
            rows = await read_from(self._client, topic)
            self._descriptions[topic] = end_offset, rows
        return rows


async def without_unused_registry(client: Client, topics: Set[str]) -> Set[str]:
    """Return `topics` without the registry's, if that is known never to have had a record."""
    is_unused = SCHEMAS_TOPIC in topics and await _end_offset(client, SCHEMAS_TOPIC) == 0
    return topics - {SCHEMAS_TOPIC} if is_unused else topics


async def _end_offset(client: Client, topic: str) -> int | None:
    partition = TopicPartition(topic, 0)
    found = (await list_offsets(client, {partition: "latest"}, timeout_s=_LOOKUP_S))[partition]
    return None if isinstance(found, StreamkeepError) else found.offset
