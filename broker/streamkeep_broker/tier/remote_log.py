"""The part of a partition's log that is in the bucket: its manifest, and reads and lookups in its objects.

A reader gets whole blocks, and some in advance, if it is fast or the broker has room to hold them for it.
Otherwise only the part of a block that it has asked for is downloaded. A *scattered* read, such as a work
queue's for one job, gets only the section of the block that has its offset, and nothing in advance.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import TypeVar

from streamkeep_broker.log.leader_epochs import EpochEnd
from streamkeep_broker.log.lookup import FoundOffset
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.read import LogSlice
from streamkeep_broker.tier.blocks import Block, Place, may_be_later, sections_of
from streamkeep_broker.tier.downloads import HELD_S, Downloads, NotReadyError, Wake, Wanted
from streamkeep_broker.tier.store import Store
from streamkeep_common.errors import OffsetNotAvailableError
from streamkeep_common.limits import KIB, MIB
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
FAST_BYTES, PAUSE_S = 16 * MIB, 1.0
"""A reader is fast once it has read this much, which is more than it buffers, without such a pause."""
MAX_BOOKMARKS = 32
SCATTERED_BYTES = 512 * KIB
"""A reader is scattered until it has asked for more than this in a row."""
DENSE_SECTIONS = 4
"""With this many sections of a block in the cache, one request for the whole block saves time."""


@dataclass(slots=True)
class _Bookmark:
    """What is known about the reader that will ask for a certain offset."""

    place: Place | None = None
    part: Wanted | None = None
    """The part of a block that has the offset, if one was requested."""
    previous: Wanted | None = None
    """The download that ends here. A Kafka response may have had no room for all that was read from it."""
    after_section: Place | None = None
    """The place, if the reader has got here by sections. It uses it if there is no room for the block."""
    read_bytes: int = 0
    streak_bytes: int = 0
    streak_until_s: float = 0.0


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
        self._bookmarks: dict[tuple[str, int], _Bookmark] = {}
        """By the name of an object and an offset in it, oldest first."""
        self._passed_to = -1
        """The end of the block that the latest small read got whole. One in the next block is skimming."""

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

    @property
    def last_manifest(self) -> TierManifest:
        """What `manifest` has last returned, which may have been for an earlier pointer."""
        return self._covered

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
        number = self._entry_number(manifest, offset)
        entry = manifest.objects[number]
        index: TierIndex = self._downloads.take(self._index(entry), wake)
        described = index.blocks[block_number(index, offset)]
        mark = self._bookmark(entry, offset)
        if mark.previous is not None:
            self._downloads.finished_with(mark.previous.key)
            mark.previous = None
        is_small = mark.read_bytes + max_bytes <= SCATTERED_BYTES
        is_scattered = is_small and described.base_offset != self._passed_to
        section = self._section(entry, described, offset, mark) if is_scattered else None
        try:
            if section is None:
                wanted, block = self._take(entry, described, offset, max_bytes, wake)
            else:
                wanted, block = section, self._downloads.take(section, wake)
        except DamagedObjectError:
            self._downloads.finished_with(self.key(entry.name))
            raise
        finally:
            if not is_scattered:
                self._read_ahead(manifest, described.end_offset, mark)
        if is_small:
            self._passed_to = described.end_offset if section is None else -1
        piece = block.slice(offset, max_bytes=max_bytes, end_offset=min(end_offset, entry.end_offset))
        if not piece.data and end_offset > entry.end_offset:
            raise DamagedObjectError.of(self.key(entry.name), f"its batch at offset {offset} has been cut")
        if piece.next_offset >= entry.end_offset:
            self._downloads.finished_with(self.key(entry.name))
        if piece.data:
            following = self._bookmark_after(manifest, number, piece.next_offset, wanted, block)
            if section is not None:
                self._left_section(section, following)
            following.read_bytes = mark.read_bytes + len(piece.data)
            following.streak_bytes = self._streak_bytes(mark) + len(piece.data)
            following.streak_until_s = self._downloads.clock.monotonic() + PAUSE_S
        return piece, aborted_between(index, offset, piece.next_offset)

    def _entry_number(self, manifest: TierManifest, offset: int) -> int:
        number = entry_number(manifest, offset)
        if number == len(manifest.objects) or manifest.objects[number].base_offset > offset:
            raise DamagedObjectError.of(
                self.key(self.pointer.manifest), f"it has no object for offset {offset}"
            )
        return number

    def _read_ahead(self, manifest: TierManifest, offset: int, mark: _Bookmark) -> None:
        for ahead in islice(self._blocks_from(manifest, offset), BLOCKS_AHEAD):
            self._downloads.read_ahead(ahead, is_due_soon=self._streak_bytes(mark) >= FAST_BYTES)

    def _section(self, entry: TierEntry, described: TierBlock, offset: int, mark: _Bookmark) -> Wanted | None:
        """Return the section for a scattered read, or None if the block serves it better."""
        downloads, key = self._downloads, self.key(entry.name)
        if not described.section_offsets or self._block(entry, described).key in downloads:
            return None
        sections = sections_of(described)
        base_offset, span = sections[bisect_right(sections, offset, key=lambda it: it.base_offset) - 1]
        cached = [each.span for each in sections if (key, each.span) in downloads]
        if span not in cached and len(cached) >= DENSE_SECTIONS and downloads.has_spare(described.size_bytes):
            return None
        return self._part(entry, described, span, base_offset)._replace(is_held=mark.read_bytes > 0)

    def _left_section(self, section: Wanted, following: _Bookmark) -> None:
        """Let the reader go on with whole blocks, and keep the section only briefly if it may not return."""
        following.after_section, following.place, following.part = following.place, None, None
        if not section.is_held:
            self._downloads.finished_with(section.key)

    def _take(
        self, entry: TierEntry, described: TierBlock, offset: int, max_bytes: int, wake: Wake
    ) -> tuple[Wanted, Block]:
        """Return the block that has `offset`, or a part of it that does."""
        downloads, whole = self._downloads, self._block(entry, described)
        while whole.key not in downloads:
            known = (at for (name, at), it in self._bookmarks.items() if name == entry.name and it.place)
            start = max((at for at in known if described.base_offset <= at <= offset), default=offset)
            mark = self._bookmark(entry, start)
            first = Place(described.position) if offset == described.base_offset else mark.after_section
            if mark.part is None or mark.part.key not in downloads:
                is_fast = self._streak_bytes(mark) >= FAST_BYTES
                if first and (is_fast or downloads.has_spare(whole.size_bytes)):
                    break
                mark.place = mark.place or first
                if mark.place is None:
                    break
                span = mark.place.part(described, min(max_bytes, downloads.share_bytes))
                mark.part = self._part(entry, described, span, start)
            block: Block = downloads.take(mark.part, wake)
            if offset < block.end_offset:
                return mark.part, block
            downloads.finished_with(mark.part.key)
            if block.end_offset > start or start < offset:  # The bookmark was another reader's.
                break
            mark.place, mark.part = block.place_of(offset), None  # The header has given the frame's size.
        return whole, downloads.take(whole, wake)

    def _bookmark_after(
        self, manifest: TierManifest, number: int, offset: int, wanted: Wanted, block: Block
    ) -> _Bookmark:
        """Prepare for the next read of one who has read `block`, of the object `number`, up to `offset`."""
        entry = manifest.objects[number]
        if offset < entry.end_offset:
            mark = self._bookmark(entry, offset)
            mark.place = block.place_of(offset)
        else:
            mark = self._bookmark(manifest.objects[min(number + 1, len(manifest.objects) - 1)], offset)
        if offset < min(block.end_offset, entry.end_offset):
            mark.part = wanted
        else:
            mark.previous = wanted
            self._downloads.finished_with(wanted.key, kept_s=HELD_S)
        return mark

    def _bookmark(self, entry: TierEntry, offset: int) -> _Bookmark:
        key = entry.name, offset
        self._bookmarks[key] = mark = self._bookmarks.pop(key, None) or _Bookmark()
        if len(self._bookmarks) > MAX_BOOKMARKS:
            del self._bookmarks[next(iter(self._bookmarks))]
        return mark

    def _streak_bytes(self, mark: _Bookmark) -> int:
        return mark.streak_bytes if self._downloads.clock.monotonic() < mark.streak_until_s else 0

    def _blocks_from(self, manifest: TierManifest, offset: int) -> Iterator[Wanted]:
        """Yield the blocks from `offset` up to the local log, as far as their indexes have arrived."""
        for number in range(entry_number(manifest, offset), len(manifest.objects)):
            entry = manifest.objects[number]
            if entry.base_offset >= self._log.log_start_offset:
                return
            if number + 1 < len(manifest.objects) and entry.end_offset < self._log.log_start_offset:
                self._downloads.read_ahead(self._index(manifest.objects[number + 1]), is_due_soon=True)
            if (index := self._downloads.read_ahead(self._index(entry), is_due_soon=True)) is None:
                return
            yield from (self._block(entry, each) for each in index.blocks[block_number(index, offset) :])

    def _index(self, entry: TierEntry, *, is_held: bool = True) -> Wanted:
        key = self.key(entry.name)

        async def load() -> TierIndex:
            return decode_index(
                entry, await self._store.get(key, (entry.frames_bytes, entry.size_bytes)), key
            )

        return Wanted(key, entry.size_bytes - entry.frames_bytes, load, is_held)

    def _block(self, entry: TierEntry, block: TierBlock, *, is_held: bool = True) -> Wanted:
        key = self.key(entry.name)

        async def load() -> Block:
            data = await self._store.get(key, (block.position, block.position + block.size_bytes))
            return await self._log.run(partial(Block.whole, block, data, key))

        return Wanted((key, block.position), block.size_bytes, load, is_held)

    def _part(self, entry: TierEntry, block: TierBlock, span: range, offset: int) -> Wanted:
        key = self.key(entry.name)

        async def load() -> Block:
            data = await self._store.get(key, (span.start, span.stop))
            return await self._log.run(partial(Block.part, block, data, key, span, offset))

        return Wanted((key, span), len(span), load, is_held=True)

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
        index: TierIndex = await self.wait_for(
            partial(self._downloads.take, self._index(entry, is_held=False))
        )
        return index

    async def _wait_block(self, entry: TierEntry, described: TierBlock) -> Block:
        block: Block = await self.wait_for(
            partial(self._downloads.take, self._block(entry, described, is_held=False))
        )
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
