"""Finds the Streams applications and connectors of a cluster or a backup, and the topics that they use.

It reads what they store as plain JSON, so that an admin client imports neither Streams nor Connect.
"""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import load
from streamkeep._topics.denials import is_surely_unreadable
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.progress import ProgressDeadline
from streamkeep_common.topics import (
    CONNECT_TOPIC,
    about_topic,
    application_names,
    is_streams_topic,
    offsets_topic,
)

CONNECT_OFFSETS_TOPIC: Final = "__connect_offsets"

Rows = Mapping[bytes, bytes]
Read = Callable[[str], Awaitable[Rows]]
"""Returns the latest value of each key of a compacted topic with one partition, as far as it can."""

_logger = get_logger("streamkeep.applications")


class Application(NamedTuple):
    """A Streams application. Its consumer group has its name."""

    name: str
    inputs: frozenset[str]
    outputs: frozenset[str]
    state: frozenset[str]
    """Its own topics, which belong together with its offsets."""
    dead_letters: str = ""
    counted: frozenset[str] | None = None
    """The inputs whose records it adds up. None if its description does not say, as with 0.8.0."""
    totals: frozenset[str] = frozenset()
    """The outputs that have its running totals."""

    @property
    def topics(self) -> frozenset[str]:
        return self.inputs | self.outputs | self.state


class Connector(NamedTuple):
    """A connector. Only a sink has `topics` or a `pattern`; which topics a source writes is not recorded."""

    name: str
    plugin: str
    topics: frozenset[str]
    pattern: str
    dead_letters: str

    @property
    def is_sink(self) -> bool:
        return bool(self.topics or self.pattern)

    def reads(self, topic: str) -> bool:
        try:
            return topic in self.topics or bool(self.pattern and re.fullmatch(self.pattern, topic))
        except re.error:
            return False


async def find_applications(topics: Collection[str], read: Read) -> list[Application]:
    """Return the applications that have a description among `topics`. One whose description cannot be read
    is known only by the names of its own topics.
    """
    found = []
    for name in application_names(topics):
        about = _object((await read(about_topic(name))).get(b"topology"))
        if "internal" not in about and offsets_topic(name) not in topics:
            continue
        named = [each for each in topics if is_streams_topic(each, [name])]
        state = _texts(about.get("internal", named)) | {about_topic(name), offsets_topic(name)}
        letters = _texts([about.get("dead_letters")])
        outputs = _texts(about.get("sinks")) | letters
        inputs, totals = _texts(about.get("sources")), _texts(about.get("totals"))
        counted = None if about.get("counted") is None else _texts(about["counted"])
        found.append(Application(name, inputs, outputs, state, "".join(letters), counted, totals))
    return found


async def find_connectors(topics: Collection[str], read: Read) -> list[Connector]:
    return list(_connectors(await read(CONNECT_TOPIC))) if CONNECT_TOPIC in topics else []


async def read_from(client: Client, topic: str) -> Rows:
    """A `Read` for a cluster. A topic that cannot be read now, or by this user, counts as empty."""
    deadline = ProgressDeadline(client.request_timeout_s, client.clock)
    try:
        async with deadline.enforced():
            return await load(client, TopicPartition(topic, 0), wait=False, on_batch=deadline.advance)
    except (StreamkeepError, TimeoutError) as error:
        _logger.warning("cannot tell which topics %s names: %s", topic, str(error) or "it timed out")
        return {}


async def read_as_operator(client: Client, topic: str) -> Rows:
    """Like `read_from`, for those who may describe the cluster. Their role's limits are then no denial."""
    try:
        is_denied = await is_surely_unreadable(client, topic)
    except StreamkeepError:  # The attempt will tell.
        is_denied = False
    if not is_denied:
        return await read_from(client, topic)
    _logger.warning("cannot tell which topics %s names: this principal has no read access to it", topic)
    return {}


def _connectors(rows: Rows) -> Iterator[Connector]:
    for key, value in sorted(rows.items()):
        entry = _object(value) if key.startswith(b"connector/") else {}
        if isinstance(definition := entry.get("definition"), dict) and entry.get("wanted") != "deleting":
            texts = (
                str(definition.get(each, ""))
                for each in ("name", "connector", "topic_pattern", "dead_letters")
            )
            name, plugin, pattern, dead_letters = texts
            yield Connector(name, plugin, _texts(definition.get("topics")), pattern, dead_letters)


def _object(data: bytes | None) -> dict[str, Any]:
    try:
        value = json.loads(data or b"{}")
    except (ValueError, RecursionError):  # another program uses a topic of this name
        return {}
    return value if isinstance(value, dict) else {}


def _texts(values: object) -> frozenset[str]:
    return frozenset(it for it in (values if isinstance(values, list | dict) else ()) if isinstance(it, str))
