"""Backs up an application's committed offsets in the compacted topic `<app>.offsets`.

A consumer group's offsets expire if it has no members for long enough. Without a backup, an application that
was stopped for that long would process everything again. A backup is used only for a partition that has no
committed offset.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping

import msgspec

from streamkeep.client import Client
from streamkeep.compacted import load
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.streams.engine.context import Write
from streamkeep.streams.errors import StateError
from streamkeep.topic_partition import TopicPartition

# Small segments and a short tombstone retention keep the topic small: the active segment is never compacted,
# and each commit leaves a transaction marker that is retained for as long as a tombstone.
SETTINGS = {"cleanup_policy": "compact", "segment_bytes": "1MiB", "delete_retention_ms": "60s"}


def offsets_topic(app: str) -> str:
    return f"{app}.offsets"


class _Copy(msgspec.Struct):
    topic_id: bytes
    offset: int
    metadata: str


class OffsetCopies:
    """Reads and writes backup copies of the group's committed offsets.

    Each copy records its topic's origin id (the topic id that a mirror shares with its source). It is
    therefore valid for a mirror of that topic, but is ignored if the topic was deleted and recreated.
    """

    def __init__(self, client: Client, app: str) -> None:
        self._client = client
        self._log = TopicPartition(offsets_topic(app), 0)
        self._origin_ids: dict[TopicPartition, bytes] = {}
        self._recent: dict[bytes, bytes] | None = None
        self._loading = asyncio.Lock()

    async def fill(
        self, committed: Mapping[TopicPartition, CommittedOffset | None]
    ) -> dict[TopicPartition, CommittedOffset]:
        """Return the offsets in `committed`, using the backup from `<app>.offsets` for each partition that
        has none. A partition without a backup is left out.

        This must be called for a partition before a new backup of its offset is written.
        """
        for each in committed:
            topic = await self._client.metadata.topic(each.topic, timeout_s=self._client.request_timeout_s)
            self._origin_ids[each] = topic.origin_id
        found = {each: at for each, at in committed.items() if at is not None}
        missing = committed.keys() - found.keys()
        return found | await self.read(missing) if missing else found

    def as_write(self, offsets: Mapping[TopicPartition, CommittedOffset]) -> Write:
        copies = (_Copy(self._origin_ids[each], at.offset, at.metadata) for each, at in offsets.items())
        values = list(map(msgspec.json.encode, copies))
        return Write(self._log.topic, list(map(_key, offsets)), values, partition=self._log.partition)

    async def read(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, CommittedOffset]:
        """Return the copies of these offsets, for which `fill` has been called."""
        return self._decode(await load(self._client, self._log), partitions)

    async def glance(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, CommittedOffset]:
        """Like `read`, but the copies may be old: it waits for nothing, and reads once until `expire`."""
        async with self._loading:
            if self._recent is None:
                self._recent = await load(self._client, self._log, wait=False)
            return self._decode(self._recent, partitions)

    def expire(self) -> None:
        self._recent = None

    def _decode(
        self, rows: Mapping[bytes, bytes], partitions: Iterable[TopicPartition]
    ) -> dict[TopicPartition, CommittedOffset]:
        try:
            copies = {
                each: msgspec.json.decode(rows[_key(each)], type=_Copy)
                for each in partitions
                if _key(each) in rows
            }
        except msgspec.DecodeError as error:
            raise StateError(
                f"topic '{self._log.topic}' cannot be read: {error}",
                advice="Only the application may write this topic. Start over: streamctl streams reset",
            ) from error
        return {
            each: CommittedOffset(copy.offset, copy.metadata)
            for each, copy in copies.items()
            if copy.topic_id == self._origin_ids[each]
        }


def _key(partition: TopicPartition) -> bytes:
    return str(partition).encode()
