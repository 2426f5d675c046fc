"""Tells all processes of an application which tables have keys that another partitioner has placed.

The process that is asked for such a key is not the one that has it, and may never see a misplaced key itself.
"""

from __future__ import annotations

from streamkeep._cluster.client import Client
from streamkeep.streams.codecs import key_codec
from streamkeep.streams.engine.step import QUERIED
from streamkeep.streams.runtime.deployment import Deployment
from streamkeep.streams.runtime.loading import TopicCopy


class MisplacedKeys:
    """Records in `<app>.about` what this process's tasks have `found`, and follows that topic.

    A finding names the id of its changelog, so it ends when the state is reset.
    """

    def __init__(self, client: Client, deployment: Deployment, found: dict[str, str]) -> None:
        self.about = TopicCopy(client, deployment.registry.topic, key_codec(bytes))
        self._client = client
        self._deployment = deployment
        self._found = found
        self._keys: dict[str, bytes] = {}
        self._shared: set[str] = set()

    async def start(self) -> None:
        for step in (each for each in self._deployment.layout.graph.steps if each.role in QUERIED):
            topic = await self._client.metadata.topic(step.topic, timeout_s=self._client.request_timeout_s)
            self._keys[step.topic] = b"misplaced " + topic.topic_id.hex().encode()
        await self.about.start()

    def finding(self, changelog: str) -> str | None:
        """Describe a misplaced key that any process has seen in this state. Any thread may call this."""
        shared = self.about.rows.get(self._keys.get(changelog, b""))
        return self._found.get(changelog) if shared is None else str(shared, errors="replace")

    @property
    def has_news(self) -> bool:
        return len(self._found) > len(self._shared)

    async def share(self) -> None:
        for changelog in sorted(self._found.keys() - self._shared):
            await self._deployment.registry.write(self._keys[changelog], self._found[changelog].encode())
            self._shared.add(changelog)
