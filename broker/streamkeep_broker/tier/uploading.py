"""Writes the objects and the manifest of one upload. They are orphans until a pointer names the manifest."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from dataclasses import asdict
from functools import partial
from random import Random
from typing import Protocol

from streamkeep_broker.log.background.heavy_work import Fields, HeavyWork
from streamkeep_broker.log.background.indexing import IndexTask
from streamkeep_broker.log.background.tasks import DAMAGED, INDEX
from streamkeep_broker.log.compaction.segment_frames import file_of
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.producers.aborted_index import AbortedIndex
from streamkeep_broker.log.segment.file_cache import FileClosedError
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.tier.plan import Plan
from streamkeep_broker.tier.remote_log import RemoteLog
from streamkeep_broker.tier.retries import Retries
from streamkeep_broker.tier.store import Store
from streamkeep_common.errors import CorruptLogError, StorageFailedError, UnavailableError
from streamkeep_common.limits import MIB
from streamkeep_common.seams import Clock
from streamkeep_common.tier.manifests import Loaded, Part, epoch_at, pointer_to, to_store
from streamkeep_common.tier.names import NO_PARENT, ManifestName, new_token, object_name, parse_manifest_name
from streamkeep_common.tier.objects import BLOCK_BYTES, OBJECT_BYTES, check_object, encode_index
from streamkeep_common.tier.sealing import DamagedObjectError, seal
from streamkeep_proto.v1.metadata_pb2 import TierOutcome, TierRecord
from streamkeep_proto.v1.tier_pb2 import TierBlock, TierEntry, TierIndex, TierManifest

SMALL_BYTES = 4 * MIB
"""Segments of this total size are verified on a thread, since starting a process would cost more."""


class UploadedTier(Protocol):
    """The parts of a `PartitionTier` that an upload uses."""

    log: PartitionLog
    remote: RemoteLog
    partition_count: int

    @property
    def pointer(self) -> TierRecord: ...

    @property
    def next_parent(self) -> TierRecord: ...

    def leading(self) -> object:
        """Return the same object for as long as the replica leads in one epoch."""
        ...


class Upload:
    """Writes the next generation of a partition's tier, under names of its own.

    It copies what it needs from the log's state when it is created, because the log keeps changing. After a
    failure, it continues with the object that failed. Its manifest need not list again what `parts` do.
    """

    def __init__(
        self,
        tier: UploadedTier,
        covered: TierManifest,
        plan: Plan,
        parts: Sequence[Part] = (),
        *,
        store: Store,
        clock: Clock,
        rng: Random,
    ) -> None:
        self._tier, self._log, self._leading = tier, tier.log, tier.leading()
        self._plan, self._parts = plan, parts
        self._store, self._clock, self._retries = store, clock, Retries(clock, rng)
        self._destination, self._token = store.destination, new_token(rng)
        pointer, log = tier.pointer, tier.log
        self._follows = _position(pointer)
        self.starts_over, self.is_abandoned = plan.starts_over, False
        self.removed_records = log.cleaning.removed_records
        """How many records compaction had removed from the log that is uploaded."""
        self.generation = pointer.generation + 1
        self._cluster_folder = store.folder
        self._folder = tier.remote.folder_in(store.folder)
        parent = parse_manifest_name(tier.next_parent.manifest)
        name = ManifestName(
            self.generation,
            self._token,
            parent.token if parent else NO_PARENT,
            tier.next_parent.committed_at_ms,
        )
        self.manifest = TierManifest(
            start_offset=plan.from_offset, end_offset=plan.from_offset, is_backup_only=pointer.is_backup_only
        )
        if not plan.starts_over:
            self.manifest.CopyFrom(covered)
        self.manifest.name, self.manifest.partition_count = str(name), tier.partition_count
        self._aborted = AbortedIndex(log.transactions.aborted.since(plan.from_offset))
        self._segments = {each.base_offset: each for each in plan.segments}
        if plan.segments:
            self._add_epochs(plan.segments[-1].next_offset)
            self.manifest.markers_end = max(self.manifest.markers_end, log.transactions.markers_end)
            if log.compacted.compacted_end > plan.from_offset:
                self.manifest.compacted_end = max(self.manifest.compacted_end, log.compacted.compacted_end)

    def _add_epochs(self, end_offset: int) -> None:
        manifest, epochs = self.manifest, self._log.leader_epochs
        latest = epoch_at(manifest, manifest.end_offset - 1)
        first = (epochs.at(manifest.end_offset), manifest.end_offset)
        for epoch, start_offset in (first, *epochs.starts):
            if epoch > latest and manifest.end_offset <= start_offset < end_offset:
                manifest.epochs.add(leader_epoch=epoch, start_offset=start_offset)
                latest = epoch

    @property
    def can_continue(self) -> bool:
        """Whether what has been written still counts, and the log still has the rest."""
        return self._is_wanted and self._log.still_has(self._remaining())

    @property
    def is_next(self) -> bool:
        """Whether the partition's pointer is still the one that this upload continues or replaces."""
        return self._follows == _position(self._tier.pointer)

    @property
    def _is_wanted(self) -> bool:
        is_leader = self._tier.leading() is self._leading
        return is_leader and not self.is_abandoned and self._store.destination == self._destination

    def _remaining(self) -> list[Segment]:
        return [each for each in self._plan.segments if each.next_offset > self.manifest.end_offset]

    async def write(self, in_process: HeavyWork, on_thread: HeavyWork) -> Loaded:
        """Write the objects, and then the manifest. Raises BucketError, StreamkeepError or OSError."""
        await self.write_objects(in_process, on_thread)
        stored, loaded = to_store(self.manifest, self._parts)
        await self._retries.of(self._put)(stored.name, seal(stored))
        await self._retries.of(self._store.confirm_marker)()
        self._check_wanted()
        return loaded

    async def write_objects(self, in_process: HeavyWork, on_thread: HeavyWork) -> None:
        """Write the objects that `manifest` does not list yet. Raises like `write`."""
        await self._retries.of(self._store.confirm_marker)()
        if segments := self._remaining():
            is_small = sum(each.size for each in segments) <= SMALL_BYTES
            async with aclosing(self._index(on_thread if is_small else in_process, segments)) as results:
                async for result in results:
                    await self._write_object(result)

    async def _put(self, name: str, data: bytes) -> None:
        self._check_wanted()
        await self._store.put(f"{self._folder}/{name}", data)

    def _check_wanted(self) -> None:
        if not self._is_wanted:
            changed = f"the leader, the settings or the bucket of {self._log.name} changed during its upload"
            raise UnavailableError(self._store.problem or changed, advice="The upload is tried again.")

    def pointer(self) -> TierRecord:
        """Return the pointer to what has been written."""
        pointer = pointer_to(self.manifest, self.generation)
        pointer.folder = self._cluster_folder
        return pointer

    def _index(self, work: HeavyWork, segments: Sequence[Segment]) -> AsyncGenerator[Fields, None]:
        task = IndexTask(
            directory=str(self._log.path),
            segments=[file_of(each) for each in segments],
            from_offset=self.manifest.end_offset,
            open_transactions=[
                (it.producer_id, it.producer_epoch, it.first_offset) for it in self.manifest.outcomes
            ],
            object_bytes=OBJECT_BYTES,
            block_bytes=BLOCK_BYTES,
        )
        return work.do({"kind": INDEX, "task": asdict(task), "rate_bytes": -1})

    async def _write_object(self, result: Fields) -> None:
        if DAMAGED in result:
            self._check_unchanged(*self._plan.segments)
            self._log.owner.log_damaged(result[DAMAGED])
            raise CorruptLogError(f"{self._log.name} is damaged, and is not uploaded: {result[DAMAGED]}")
        index = TierIndex(blocks=[TierBlock(**each) for each in result["blocks"]])
        first, last, manifest = index.blocks[0], index.blocks[-1], self.manifest
        if manifest.objects and first.base_offset != manifest.end_offset:
            raise StorageFailedError(f"no batch of {self._log.name} begins at offset {manifest.end_offset}")
        for producer_id, first_offset, marker_offset in self._aborted.overlapping(
            first.base_offset, last.end_offset
        ):
            index.aborted.add(producer_id=producer_id, first_offset=first_offset, marker_offset=marker_offset)
        trailer = encode_index(index)
        entry = TierEntry(
            name=object_name(first.base_offset, self.generation, self._token),
            base_offset=first.base_offset,
            end_offset=last.end_offset,
            frames_bytes=last.position + last.size_bytes,
            size_bytes=last.position + last.size_bytes + len(trailer),
            largest_timestamp_ms=max(each.largest_timestamp_ms for each in index.blocks),
            upload_time_ms=self._clock.now_ms(),
            arrival_ms=result["arrival_ms"],
        )
        data = await self._read(self._segments[result["segment"]], result["position"], entry, trailer)
        await self._retries.of(self._put)(entry.name, data)
        manifest.objects.append(entry)
        manifest.end_offset = entry.end_offset
        aborted = {each.producer_id for each in index.aborted if each.marker_offset >= entry.end_offset}
        del manifest.outcomes[:]
        manifest.outcomes.extend(
            TierOutcome(
                producer_id=producer,
                producer_epoch=epoch,
                first_offset=offset,
                is_aborted=producer in aborted,
            )
            for producer, epoch, offset in result["open"]
        )

    async def _read(self, segment: Segment, position: int, entry: TierEntry, trailer: bytes) -> bytes:
        """Return the whole object, having checked that its frames are those that were verified."""
        self._check_unchanged(segment)
        try:
            data = await self._log.run(partial(_read_object, segment, position, entry, trailer))
        except (DamagedObjectError, FileClosedError) as error:
            raise StorageFailedError(f"{segment.path} changed during its upload") from error
        self._check_unchanged(segment)
        return data

    def _check_unchanged(self, *segments: Segment) -> None:
        if not self._log.still_has(segments):
            raise StorageFailedError(f"{self._log.name} changed during its upload")


def _position(pointer: TierRecord) -> tuple[int, int, bool]:
    return pointer.generation, pointer.end_offset, pointer.is_backup_only


def _read_object(segment: Segment, position: int, entry: TierEntry, trailer: bytes) -> bytes:
    data = b"".join((segment.file.read(position, entry.frames_bytes), trailer))  # `+` would hold the GIL
    check_object(entry, data, entry.name)
    return data
