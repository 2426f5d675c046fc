"""One link process's view of its destination cluster: the topics there and the link's stored state."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import Loader
from streamkeep.mirror.catalog import Catalog
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.logs.appending import MirrorAppends
from streamkeep.mirror.logs.diverged import LogReader
from streamkeep.mirror.progress.state import LinkState, ensure_state_topic, state_name
from streamkeep.topic_partition import TopicPartition
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR


class Destination:
    """A cached view of the destination cluster: its topics and the saved mirroring state. `refresh` updates
    it.
    """

    # `refresh` must read the topics before the state. Operations write the state before they turn a topic
    # into a mirror, so this order finds the state of every mirror that it sees.

    def __init__(self, client: Client, config: LinkConfig) -> None:
        self.client = client
        self.link = config.name
        self.appends = MirrorAppends(client)
        self.logs = LogReader(client)
        self.is_from_kafka = config.source.is_kafka
        self.state = LinkState()
        self.cluster_id = ""
        self.topics: dict[str, TopicInfo] = {}
        """The destination cluster's topics that belong to this mirror link, or whose names match its topic
        patterns.
        """
        self.mirrors: dict[str, TopicInfo] = {}
        """The topics into which the link may copy: its own read-only mirrors that still match its topic
        patterns, and are not paused.
        """
        self.on_refresh: Callable[[], None] = lambda: None
        self._config = config
        self._catalog = Catalog(
            client, lambda each: each.link == self.link or config.selects_topic(each.name)
        )
        self._loader = Loader(client, self.state.apply)
        self._refreshing = asyncio.Lock()

    async def read_topics(self) -> None:
        """Read only the destination's cluster id and topics, for the checks at startup."""
        self.cluster_id, self.topics = await self._catalog.read()

    async def open(self) -> None:
        """Create the link's state topic if necessary, and start reading it."""
        await ensure_state_topic(self.client, self.link)
        await self._loader.assign({TopicPartition(state_name(self.link), 0): None})

    async def refresh(self) -> None:
        """Read the topics and the stored state again, and then call `on_refresh`."""
        async with self._refreshing:
            cluster_id, topics = await self._catalog.read()
            await self._loader.catch_up()
            self.cluster_id, self.topics = cluster_id, topics
            self.mirrors = {name: each for name, each in topics.items() if self._is_mirror(each)}
        self.on_refresh()

    async def aclose(self) -> None:
        """Close the streams and stop reading the link's state topic. The client stays open."""
        try:
            await self.appends.aclose()
            await self.logs.aclose()
        finally:
            await self._loader.close()

    def _is_mirror(self, topic: TopicInfo) -> bool:
        is_ours = topic.mirror.link == self.link and topic.mirror.state == TOPIC_MIRROR
        return (
            is_ours and self._config.selects_topic(topic.name) and not self.state.control_of(topic).is_paused
        )
