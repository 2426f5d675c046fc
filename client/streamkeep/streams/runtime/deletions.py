"""Notices that a topic of a running application has been deleted.

The group merely revokes the partitions of a deleted input, so the application would otherwise run on without
its tasks, and a bounded run would never end.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep._cluster.client import Client
from streamkeep.streams.errors import TopologyError
from streamkeep.streams.topology.layout import Layout
from streamkeep_common.errors import UnknownTopicError

_CHECK_S = 1.0


async def deleted_topics(client: Client, names: Iterable[str]) -> list[str]:
    """Return the topics that are known not to exist. Cached topics cost no request."""
    topics = await client.metadata.topics(sorted(names), timeout_s=client.request_timeout_s)
    return [name for name, topic in topics.items() if isinstance(topic, UnknownTopicError)]


async def watch_inputs(client: Client, layout: Layout) -> None:
    """Raise TopologyError once a topic that the tasks read is gone."""
    inputs, app = [topic for topics in layout.tied for topic in topics], layout.graph.app
    while not (deleted := await deleted_topics(client, inputs)):
        await client.clock.sleep(_CHECK_S)
    raise TopologyError(
        f"application '{app}' reads topic '{deleted[0]}', which was deleted",
        advice=f"Restore the topic, or start over with `streamctl streams reset {app}`.",
    )
