"""Members of the group `g`."""

from __future__ import annotations

import asyncio
from typing import Any

from streamkeep import Client, Consumer


def member(client: Client, **options: Any) -> Consumer[bytes, bytes]:
    return Consumer(client, group="g", **options)


class Reading:
    """A member that reads on, and what it got."""

    def __init__(self, consumer: Consumer[bytes, bytes]) -> None:
        self.consumer = consumer
        self.got: list[tuple[int, int]] = []
        """Partition and offset."""
        self.task = asyncio.ensure_future(self._read())

    async def _read(self) -> None:
        async for record in self.consumer:
            self.got.append((record.partition, record.offset))

    async def stop(self) -> None:
        self.task.cancel()
        await asyncio.gather(self.task, return_exceptions=True)
