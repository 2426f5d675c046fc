"""A task's side of what it exchanges with the user through the control topic: notices and copy requests."""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep._cluster.client import Client
from streamkeep.connect.control.log import open_control
from streamkeep.connect.control.state import CopyRequest, Notice, subject_key


class Messages:
    """Reads and writes one connector's notices and copy requests. Each call reads the control topic."""

    def __init__(self, client: Client, connector_id: str) -> None:
        self._client = client
        self._id = connector_id

    async def read(self) -> dict[str, str]:
        async with open_control(self._client) as log:
            return {subject: each.text for subject, each in log.state.notices[self._id].items()}

    async def write(self, subject: str, text: str | None) -> None:
        notice = None if text is None else Notice(text, self._client.clock.now_ms())
        async with open_control(self._client) as log:
            await log.write({subject_key("notice", self._id, subject): notice})

    async def copy_requests(self) -> dict[str, CopyRequest]:
        """Return the requests of `streamctl connect recopy`, by the topic of their table."""
        async with open_control(self._client) as log:
            return log.state.copy_requests[self._id]

    async def remove_copy_requests(self, topics: Iterable[str]) -> None:
        async with open_control(self._client) as log:
            await log.write({subject_key("recopy", self._id, topic): None for topic in topics})
