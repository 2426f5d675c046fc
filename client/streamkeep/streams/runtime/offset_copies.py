"""Backs up an application's committed offsets in the compacted topic `<app>.offsets`.

A stopped application's group may be deleted, by hand or among too many idle ones. Without a backup, the
application would then process everything again. A backup is used only for a partition that has no committed
offset.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping

import msgspec

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import load
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.offset_metadata import metadata_of
from streamkeep.streams.errors import StateError
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.topics import offsets_topic

# Small segments and a short tombstone retention keep the topic small: the active segment is never compacted,
# and each commit leaves a transaction marker that is retained for as long as a tombstone.
SETTINGS = {"cleanup_policy": "compact", "segment_bytes": "1MiB", "delete_retention_ms": "60s"}


Sent = dict[str, tuple[str, dict[int, int]]]
"""The identity of each repartition topic, and the ends of its partitions."""


class Copy(msgspec.Struct, omit_defaults=True):
    topic_id: bytes
    offset: int
    metadata: str
    sent: Sent | None = None
    """One copy of each commit has its marks, and the others have none. Earlier releases leave this out."""
    lead_in_offset: int | None = None
    """The committed offset during the lead-in of a reset, when `offset` is the lead-in's end. Releases before
    0.7.0 would take the lead-in for new records. They refuse a group whose offset differs from `offset`, and
    continue from there if the group is deleted.
    """

    @property
    def committed(self) -> CommittedOffset:
        offset = self.offset if self.lead_in_offset is None else self.lead_in_offset
        return CommittedOffset(offset, self.metadata)


class OffsetCopies:
    """Reads and writes backup copies of the group's committed offsets.

    Each copy records its topic's origin id (the topic id that a mirror shares with its source). It is
    therefore valid for a mirror of that topic, but is ignored if the topic was deleted and recreated.
    """

    def __init__(self, client: Client, app: str) -> None:
        self._client = client
        self._app = app
        self._log = TopicPartition(offsets_topic(app), 0)
        self._origin_ids: dict[TopicPartition, bytes] = {}
        self._recent: dict[bytes, Copy] | None = None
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

    def as_write(self, offsets: Mapping[TopicPartition, CommittedOffset], sent: Sent | None = None) -> Write:
        copies = [_copy_of(self._origin_ids[each], at) for each, at in offsets.items()]
        copies[0].sent = sent or {}
        values = list(map(msgspec.json.encode, copies))
        return Write(self._log.topic, list(map(copy_key, offsets)), values, partition=self._log.partition)

    async def read(
        self, partitions: Iterable[TopicPartition], *, wait: bool = True
    ) -> dict[TopicPartition, CommittedOffset]:
        """Return the copies of these offsets, for which `fill` has been called. `wait` is as in `all`."""
        copies = await self.all(wait=wait)
        return {
            each: copy.committed
            for each in partitions
            if (copy := copies.get(copy_key(each))) and copy.topic_id == self._origin_ids[each]
        }

    async def all(self, *, wait: bool) -> Mapping[bytes, Copy]:
        """Return all copies by key. Without `wait` they may be old: the call then waits for no transaction,
        and reads only once until `expire`."""
        if wait:
            return await self._load(wait=True)
        async with self._loading:
            if self._recent is None:
                self._recent = await self._load(wait=False)
            return self._recent

    def expire(self) -> None:
        self._recent = None

    async def _load(self, *, wait: bool) -> dict[bytes, Copy]:
        rows = await load(self._client, self._log, wait=wait)
        try:
            return {key: msgspec.json.decode(value, type=Copy) for key, value in rows.items()}
        except msgspec.DecodeError as error:
            raise StateError(
                f"topic '{self._log.topic}' cannot be read: {error}",
                advice="Only the application may write this topic. "
                f"Start over: streamctl streams reset {self._app}",
            ) from error


def _copy_of(topic_id: bytes, at: CommittedOffset) -> Copy:
    if at.offset < (end := metadata_of(at).lead_in_end):
        return Copy(topic_id, end, at.metadata, {}, lead_in_offset=at.offset)
    return Copy(topic_id, at.offset, at.metadata, {})


def copy_key(partition: TopicPartition) -> bytes:
    return str(partition).encode()
