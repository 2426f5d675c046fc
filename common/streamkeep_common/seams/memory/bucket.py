"""An in-memory bucket that never fails, and lasts as long as the object. Servers may share one."""

from __future__ import annotations

import asyncio

from streamkeep_common.seams.bucket import (
    StoredObject,
    check_name,
    check_put,
    check_range,
    folder_prefix,
    missing_object,
    short_object,
)
from streamkeep_common.seams.clock import Clock


class MemoryBucket:
    """Implements `seams.bucket.Bucket`. Tests may read and change `objects`."""

    def __init__(self, clock: Clock, url: str = "s3://memory") -> None:
        self.url = url
        self.objects: dict[str, bytes] = {}
        self._clock = clock
        self._modified_ms: dict[str, int] = {}

    async def put(self, name: str, data: bytes) -> None:
        check_put(name, data)
        await asyncio.sleep(0)
        self.objects[name] = bytes(data)
        self._modified_ms[name] = self._clock.now_ms()

    async def get(self, name: str) -> bytes:
        check_name(name)
        await asyncio.sleep(0)
        if name not in self.objects:
            raise missing_object(self.url, name)
        return self.objects[name]

    async def get_range(self, name: str, start: int, end: int) -> bytes:
        check_range(name, start, end)
        data = await self.get(name)
        if len(data) < end:
            raise short_object(self.url, name, end)
        return data[start:end]

    async def list_objects(self, folder: str = "") -> list[StoredObject]:
        prefix = folder_prefix(folder)
        await asyncio.sleep(0)
        return [
            StoredObject(name, len(data), self._modified_ms.get(name, 0))
            for name, data in sorted(self.objects.items())
            if name.startswith(prefix)
        ]

    async def list_folders(self, folder: str = "") -> list[str]:
        return folders_of(await self.list_objects(folder), folder)

    async def delete(self, name: str) -> None:
        check_name(name)
        await asyncio.sleep(0)
        self.objects.pop(name, None)
        self._modified_ms.pop(name, None)

    async def close(self) -> None:
        """Do nothing, so that a restarted server finds its objects."""


def folders_of(objects: list[StoredObject], folder: str) -> list[str]:
    """Return the folders directly in `folder`, given the objects below it."""
    below = (each.name.removeprefix(folder_prefix(folder)) for each in objects)
    return sorted({name.partition("/")[0] for name in below if "/" in name})
