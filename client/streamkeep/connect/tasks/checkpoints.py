"""Backs up a sink's committed offsets in Connect's offsets topic, in case its consumer group's offsets
expire.
"""
# Backups are not fenced. So that a zombie task cannot overwrite a newer backup, each start of a task writes
# under its own key, and readers take the highest offset.

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

import msgspec

from streamkeep.connect.control.offsets import OffsetKey, OffsetStore
from streamkeep.connect.records import Partition
from streamkeep.connect.tasks.sink_consumer import SinkMetadata
from streamkeep.producer.delivery import Deliveries
from streamkeep.producer.producer import Producer

_PREFIX = "checkpoints"
_EARLIER_DEFAULTS = ("earlier-defaults",)


class Checkpoint(NamedTuple):
    offset: int
    metadata: SinkMetadata


class Checkpoints:
    """Reads and writes the backups of one sink's committed offsets."""

    def __init__(self, store: OffsetStore, run_id: str = "") -> None:
        self._store = store
        self._run_id = run_id
        self._found: defaultdict[Partition, dict[OffsetKey, Checkpoint]] = defaultdict(dict)

    async def read(self) -> dict[Partition, Checkpoint]:
        self._found.clear()
        for key, value in (await self._store.read(isolation="read_uncommitted")).items():
            if key[0] == _PREFIX:
                _, topic, number, topic_id, _ = key
                self._found[Partition(topic, int(number), topic_id)][key] = msgspec.convert(value, Checkpoint)
        return {
            partition: max(found.values(), key=lambda each: (each.offset, each.metadata.until or 0))
            for partition, found in self._found.items()
        }

    async def keeps_earlier_defaults(self) -> bool:
        """Return whether an earlier release has run the sink. The answer is stored before the first backup
        of this release, so backups without it are of an earlier one.
        """
        stored = await self._store.read(isolation="read_uncommitted")
        if _EARLIER_DEFAULTS not in stored:
            stored[_EARLIER_DEFAULTS] = any(key[0] == _PREFIX for key in stored)
            await self._store.write({_EARLIER_DEFAULTS: stored[_EARLIER_DEFAULTS]})
        return bool(stored[_EARLIER_DEFAULTS])

    async def send(self, producer: Producer, partition: Partition, checkpoint: Checkpoint) -> Deliveries:
        """Back up `checkpoint`, the sink's committed offset for `partition`, and delete the older backups
        that `read` found for that partition.
        """
        key = (_PREFIX, *map(str, partition), self._run_id)
        replaced = dict.fromkeys(self._found.pop(partition, {}).keys() - {key})
        return await self._store.send(producer, {key: msgspec.to_builtins(checkpoint), **replaced})
