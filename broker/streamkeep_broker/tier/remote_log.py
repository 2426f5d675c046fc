"""The part of a partition's log that is in the bucket: its manifest, and reads and lookups in its objects."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import TypeVar

from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_broker.log.lookup import FoundOffset
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.read import LogSlice
from streamkeep_broker.tier.blocks import Block, may_be_later
from streamkeep_broker.tier.downloads import Downloads, NotReadyError, Wake, Wanted
from streamkeep_broker.tier.store import Store
from streamkeep_common.errors import OffsetNotAvailableError
from streamkeep_common.records.markers import AbortedRanges
from streamkeep_common.tier.manifests import Loaded, covered_by, entry_number, load_manifest
from streamkeep_common.tier.names import partition_folder
from streamkeep_common.tier.objects import aborted_between, block_number, decode_index
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import TierBlock, TierEntry, TierIndex, TierManifest

T = TypeVar("T")

BLOCKS_AHEAD = 2
LOOKUP_TIMEOUT_S = 5.0
"""How long a lookup waits for one download. It holds up a Kafka client's whole connection."""


class RemoteLog:
    """Reads one partition's objects. Methods that take `wake` raise NotReadyError instead of waiting.

    All of them may raise DamagedObjectError.
    """

    def __init__(self, log: PartitionLog, cluster_id: str, store: Store, downloads: Downloads) -> None:
        self.pointer = TierRecord()
        """The partition's pointer in this broker's image, which is empty if there is none."""
        self._log = log
        self._cluster_id = cluster_id
        self._store = store
        self._downloads = downloads
        self._stored = Loaded(TierManifest())
        self._covered = TierManifest()
        self._covered_for: TierRecord | None = None

    @property
    def folder(self) -> str:
        """The folder of the pointer's manifest."""
        return self.folder_in(self.pointer.folder)

    def folder_in(self, cluster_folder: str) -> str:
        """Return the partition's folder in one of the cluster's, which is named as in the metadata."""
        log = self._log
        return partition_folder(cluster_folder or self._cluster_id, log.topic, log.topic_id, log.partition)

    def key(self, name: str) -> str:
        return f"{self.folder}/{name}"

    def remember(self, loaded: Loaded) -> None:
        """Keep a manifest that this broker has committed, to save downloading it."""
        self._stored = loaded

    def stored(self, wake: Wake) -> Loaded:
        """Return the pointer's manifest as it is in the bucket."""
        if not self.pointer.manifest:
            return Loaded(TierManifest())
        if self._stored.manifest.name != self.pointer.manifest:
            key = self.key(self.pointer.manifest)
            load = partial(load_manifest, self._store.get, key)
            self._stored = self._downloads.take(Wanted(key, 0, load), wake)
        return self._stored

    def manifest(self, wake: Wake) -> TierManifest:
        """Return the part of the manifest that the pointer covers."""
        pointer = self.pointer
        if self._covered_for is not pointer:
            is_empty = pointer.start_offset == pointer.end_offset
            self._covered = covered_by(TierManifest() if is_empty else self.stored(wake).manifest, pointer)
            self._covered_for = pointer
        return self._covered

    def read(
        self, offset: int, *, max_bytes: int, end_offset: int, wake: Wake
    ) -> tuple[LogSlice, AbortedRanges]:
        """Like `PartitionLog.read_with_aborted`, for an offset that the pointer covers."""
        manifest = self.manifest(wake)
        number = entry_number(manifest, offset)
        if number == len(manifest.objects) or manifest.objects[number].base_offset > offset:
            raise DamagedObjectError.of(
                self.key(self.pointer.manifest), f"it has no object for offset {offset}"
            )
        entry = manifest.objects[number]
        index: TierIndex = self._downloads.take(self._index(entry), wake)
        described = index.blocks[block_number(index, offset)]
        wanted = self._block(entry, described)
        try:
            block: Block = self._downloads.take(wanted, wake)
        finally:
            for ahead in islice(self._blocks_from(manifest, described.end_offset), BLOCKS_AHEAD):
                self._downloads.read_ahead(ahead)
        piece = block.slice(offset, max_bytes=max_bytes, end_offset=min(end_offset, entry.end_offset))
        if not piece.data and end_offset > entry.end_offset:
            raise DamagedObjectError.of(self.key(entry.name), f"its batch at offset {offset} has been cut")
        if piece.next_offset >= min(described.end_offset, entry.end_offset):
            self._downloads.finished_with(wanted.key)
        return piece, aborted_between(index, offset, piece.next_offset)

    def _blocks_from(self, manifest: TierManifest, offset: int) -> Iterator[Wanted]:
        """Yield the blocks from `offset` up to the local log, as far as their indexes have arrived."""
        for number in range(entry_number(manifest, offset), len(manifest.objects)):
            entry = manifest.objects[number]
            if entry.base_offset >= self._log.log_start_offset:
                return
            if number + 1 < len(manifest.objects) and entry.end_offset < self._log.log_start_offset:
                self._downloads.read_ahead(self._index(manifest.objects[number + 1]))
            if (index := self._downloads.read_ahead(self._index(entry))) is None:
                return
            yield from (self._block(entry, each) for each in index.blocks[block_number(index, offset) :])

    def _index(self, entry: TierEntry) -> Wanted:
        key = self.key(entry.name)

        async def load() -> TierIndex:
            return decode_index(
                entry, await self._store.get(key, (entry.frames_bytes, entry.size_bytes)), key
            )

        return Wanted(key, entry.size_bytes - entry.frames_bytes, load)

    def _block(self, entry: TierEntry, block: TierBlock) -> Wanted:
        key = self.key(entry.name)

        async def load() -> Block:
            data = await self._store.get(key, (block.position, block.position + block.size_bytes))
            return await self._log.run(partial(Block, block, data, key))

        return Wanted((key, block.position), block.size_bytes, load)

    # --- lookups, which raise OffsetNotAvailableError while the bucket is away ---

    async def wait_for(self, attempt: Callable[[Wake], T]) -> T:
        """Call `attempt` until the downloads that it needs have arrived."""
        woken = asyncio.Event()
        try:
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                while True:
                    woken.clear()
                    try:
                        return attempt(woken.set)
                    except NotReadyError:
                        await woken.wait()
        except TimeoutError:
            why = self._downloads.outage or "the bucket is slow"
            raise OffsetNotAvailableError(
                f"the uploaded records of {self._log.name} cannot be read now: {why}",
                advice="Try again, and see `streamctl tier status`.",
            ) from None

    async def find_timestamp(self, timestamp_ms: int, offsets: range) -> FoundOffset | None:
        """Return the first record among `offsets` that has this timestamp or a later one."""
        for entry in (await self.wait_for(self.manifest)).objects:
            if entry.largest_timestamp_ms < timestamp_ms or not (within := _overlap(entry, offsets)):
                continue
            for described in (await self._wait_index(entry)).blocks:
                if described.largest_timestamp_ms >= timestamp_ms and _overlap(described, within):
                    block = await self._wait_block(entry, described)
                    if found := await self._log.run(partial(block.first_from, timestamp_ms, within)):
                        return found
        return None

    async def find_max_timestamp(self, offsets: range) -> FoundOffset | None:
        """Return the first record among `offsets` that has the greatest timestamp."""
        best = None
        for entry in sorted((await self.wait_for(self.manifest)).objects, key=_latest_first):
            if not (within := _overlap(entry, offsets)) or not _may_be_later(entry, best):
                continue
            for described in sorted((await self._wait_index(entry)).blocks, key=_latest_first):
                if _overlap(described, within) and _may_be_later(described, best):
                    block = await self._wait_block(entry, described)
                    found = await self._log.run(partial(block.latest, within))
                    if found is not None and may_be_later(found.timestamp_ms, found.offset, best):
                        best = found
        return best

    async def _wait_index(self, entry: TierEntry) -> TierIndex:
        index: TierIndex = await self.wait_for(partial(self._downloads.take, self._index(entry)))
        return index

    async def _wait_block(self, entry: TierEntry, described: TierBlock) -> Block:
        block: Block = await self.wait_for(partial(self._downloads.take, self._block(entry, described)))
        return block


def epoch_end(manifest: TierManifest, log: PartitionLog, leader_epoch: int) -> EpochEnd:
    """Like `PartitionLog.epoch_end`, but also know the epochs of the records that are only in the bucket."""
    local = log.epoch_end(leader_epoch)
    if local.epoch or not manifest.epochs:
        return local
    found = 0
    for each in manifest.epochs:
        if each.leader_epoch > leader_epoch:
            return EpochEnd(found, max(each.start_offset, manifest.start_offset))
        found = each.leader_epoch
    return EpochEnd(found, local.end_offset)


def _overlap(part: TierEntry | TierBlock, offsets: range) -> range:
    return range(max(part.base_offset, offsets.start), min(part.end_offset, offsets.stop))


def _latest_first(part: TierEntry | TierBlock) -> int:
    return -part.largest_timestamp_ms


def _may_be_later(part: TierEntry | TierBlock, best: FoundOffset | None) -> bool:
    return may_be_later(part.largest_timestamp_ms, part.base_offset, best)
