"""Assembles a broker's tiered storage, and runs its background tasks once the cluster has a bucket."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from random import Random

from streamkeep_broker.log.background.heavy_work import HeavyWork
from streamkeep_broker.log.directories.damage_notes import IN_BUCKET, read_damage_note, write_damage_note
from streamkeep_broker.log.directories.tier_note import read_tier_note, write_tier_note
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import Key
from streamkeep_broker.tier.audit import Auditor
from streamkeep_broker.tier.commits import Commits, Coordinator
from streamkeep_broker.tier.downloads import Downloads
from streamkeep_broker.tier.fresh_uploads import FreshUploads
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_broker.tier.pointers import Pointers
from streamkeep_broker.tier.releasing import Releaser
from streamkeep_broker.tier.remote_log import RemoteLog
from streamkeep_broker.tier.replica import Replica
from streamkeep_broker.tier.retries import Retries
from streamkeep_broker.tier.state import SETTLED
from streamkeep_broker.tier.store import Store
from streamkeep_broker.tier.sweeper import Sweeper
from streamkeep_broker.tier.uploader import Uploader
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import ClusterImage
from streamkeep_common.inventory import TierNote
from streamkeep_common.seams import Clock
from streamkeep_common.seams.bucket import BucketError, BucketOpener
from streamkeep_common.settings import BrokerSettings
from streamkeep_common.tasks import AutoResetEvent, cancel_and_wait, run_watched
from streamkeep_common.tier.names import marker_name, new_token
from streamkeep_common.tier.recovery import may_have_lost_pointers
from streamkeep_proto.v1.coordinator_pb2 import AlterTiersRequest

TICK_S = 0.5
"""How often the tiered partitions are looked at. A wake-up brings that forward."""
PAUSE_S = 0.02
PARTITIONS_PER_TURN = 100
MARKER_CHECK_S = 30.0
MARKER_RETRY_S = 1.0
UPLOADS_AT_ONCE = 2
NOTE_RETRY_S = 10.0

_logger = logging.getLogger(__name__)


@dataclass(kw_only=True)
class Tiers:
    """The tiers of this broker's replicas. `on_thread` verifies uploads that are too small for a process."""

    settings: BrokerSettings
    logs: LogManager
    coordinator: Coordinator
    image: Callable[[], ClusterImage]
    open_bucket: BucketOpener
    on_thread: HeavyWork
    clock: Clock
    rng: Random
    on_failure: Callable[[Exception], None]

    def __post_init__(self) -> None:
        settings, clock, expiry = self.settings, self.clock, self.logs.retention_clock
        self._tiers: dict[Key, PartitionTier] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._is_stopped = False
        self._next_image = asyncio.Event()
        self._look, self._propose, self._check = AutoResetEvent(), AutoResetEvent(), AutoResetEvent()
        self._clear = AutoResetEvent()
        self.store = Store(self.open_bucket, self.image, clock, rate_bytes=settings.tier_upload_rate_bytes)
        self.downloads = Downloads(clock, limit_bytes=settings.tier_cache_bytes, on_failure=self.on_failure)
        commits = self._commits = Commits(self.coordinator, settings.id, self._wait_for_image)
        self._pointers = Pointers(
            commits=commits,
            clock=clock,
            retention_clock=expiry,
            retention_check_s=settings.retention_check_ms / 1000,
            update_progress=self.logs.update_progress,
            is_bucket_broken=lambda: bool(self.store.problem or self.downloads.outage),
        )
        retries = Retries(clock, self.rng)
        self.sweeper = Sweeper(
            store=self.store,
            retries=retries,
            commits=commits,
            image=self.image,
            clock=clock,
            retention_clock=expiry,
            rng=self.rng,
        )
        self._auditor = Auditor(store=self.store, clock=clock)
        self._releaser = Releaser(store=self.store, retries=retries, clock=clock, retention_clock=expiry)
        self._uploader = self._make_uploader()

    def _make_uploader(self) -> Uploader:
        return Uploader(
            store=self.store,
            commits=self._commits,
            fresh_uploads=FreshUploads(
                store=self.store, logs=self.logs, on_thread=self.on_thread, clock=self.clock, rng=self.rng
            ),
            logs=self.logs,
            on_thread=self.on_thread,
            image=self.image,
            clock=self.clock,
            rng=self.rng,
        )

    def __iter__(self) -> Iterator[PartitionTier]:
        return iter(list(self._tiers.values()))

    def update(self, replica: Replica, image: ClusterImage) -> PartitionTier | None:
        """Apply the metadata to a replica's tier, and return the tier if it has one."""
        log = replica.log
        tier = self._tiers.get(log.key)
        if tier is None or tier.replica is not replica:
            topic = image.topics[log.topic_id]
            may_have_note = topic.is_tiered or may_have_lost_pointers(image, topic)
            note = read_tier_note(self.logs.disk, log.path) if may_have_note else None
            if not topic.is_tiered and note is None:
                return None
            remote = RemoteLog(log, image.cluster_id, self.store, self.downloads)
            tier = self._tiers[log.key] = PartitionTier(replica, remote, self.logs, on_wanted=self.wake)
            tier.note, tier.noted_damages = note, read_damage_note(self.logs.disk, log.path / IN_BUCKET)
            tier.damages = dict(tier.noted_damages)
        tier.apply(image, self.clock.now_ms())
        return tier

    def forget(self, key: Key) -> None:
        """Forget a replica that this broker no longer hosts."""
        if (tier := self._tiers.pop(key, None)) is not None:
            tier.leading()  # fails its deletions

    def wake(self) -> None:
        self._look.set()
        self._propose.set()
        self._clear.set()

    def image_changed(self, before: ClusterImage, after: ClusterImage) -> None:
        """Call this after the replicas have applied a change of the metadata."""
        if after.tier_store is None:
            return
        self._next_image.set()
        self._next_image.clear()
        if after.tier_store is not before.tier_store:
            self._check.set()
            for tier in self:
                self.update(tier.replica, after)
        if not self._tasks and not self._is_stopped:
            loops = [self._watch_partitions(), self._commit_pointers(), self._watch_marker(), self._sweep()]
            loops += [self._clear_for_release(), self._audit(), self._write_notes()]
            loops += [self._uploader.work() for _ in range(UPLOADS_AT_ONCE)]
            loops += [self._uploader.fresh_uploads.work() for _ in range(UPLOADS_AT_ONCE)]
            self._tasks = [run_watched(each, self.on_failure) for each in loops]

    async def stop(self) -> None:
        self._is_stopped = True
        await cancel_and_wait(*self._tasks)
        await self.downloads.stop()
        await self.on_thread.close()
        await self.store.close()

    async def _wait_for_image(self, index: int) -> None:
        while self.image().index < index:
            await self._next_image.wait()

    async def _watch_partitions(self) -> None:
        while True:
            for number, tier in enumerate(self, start=1):
                if self._tiers.get(tier.log.key) is tier:
                    tier.apply(self.image(), self.clock.now_ms())  # leases expire, and followers catch up
                    tier.roll_if_uploaded()
                    tier.recheck_damage(self.clock.monotonic())
                    if (leading := tier.leading()) is not None:
                        self._uploader.look_at(tier, leading)
                if number % PARTITIONS_PER_TURN == 0:
                    await asyncio.sleep(0)
            await self._rest(self._look.wait)

    async def _commit_pointers(self) -> None:
        while True:
            await self._pointers.commit_due(self)
            await self._rest(self._propose.wait)

    async def _clear_for_release(self) -> None:
        while True:
            await self._releaser.clear_due(self)
            await self._rest(self._clear.wait)

    async def _audit(self) -> None:
        while True:
            await self.clock.sleep(await self._auditor.audit_one(self))

    async def _write_notes(self) -> None:
        while True:
            failure = None
            for tier in self:
                try:
                    if self._tiers.get(tier.log.key) is tier:
                        await self._write_notes_of(tier)
                except OSError as error:
                    failure = error
            if failure is not None:
                _logger.warning("could not record the bucket beside a log, will retry: %s", failure)
            await self.clock.sleep(TICK_S / 2 + len(self._tiers) / 2_000 if failure is None else NOTE_RETRY_S)

    async def _write_notes_of(self, tier: PartitionTier) -> None:
        """Record where the log's bucket is, for a recovery that loses the metadata, and the damage there."""
        log, disk = tier.log, self.logs.disk
        if (note := _due_note(tier, self.image())) is not None:
            await log.run(partial(write_tier_note, disk, log.path, note))
            tier.note = note
        elif tier.damages != tier.noted_damages:
            damages = dict(tier.damages)
            await log.run(partial(write_damage_note, disk, log.path / IN_BUCKET, damages))
            tier.noted_damages = damages

    async def _rest(self, wait: Callable[[float], Awaitable[bool]]) -> None:
        """Wait for the next round. Rounds over many partitions are rarer."""
        await self.clock.sleep(PAUSE_S + len(self._tiers) / 2_000)
        await wait(TICK_S)

    async def _watch_marker(self) -> None:
        name = ""  # It is kept for all attempts to write one marker, or each failure would be logged as new.
        while True:
            store = self.image().tier_store
            if store is not None and not store.marker and self._is_first_broker():
                name = name or marker_name(new_token(self.rng))
                with suppress(BucketError, StreamkeepError):  # the store reports its problem
                    self._commits.check_open()
                    await self.store.write_marker(store.url, name)
                    await self._commits.send(
                        AlterTiersRequest(url=store.url, folder=store.folder, marker=name)
                    )
            elif store is not None:
                name, was_unusable = "", bool(self.store.problem)
                await self.store.check_marker()
                if was_unusable and not self.store.problem:
                    self.downloads.end_outage()
                await self.store.publish_delay()
            for _ in range(round(MARKER_CHECK_S / MARKER_RETRY_S)):  # another request may find a problem
                if await self._check.wait(MARKER_RETRY_S) or self.store.problem:
                    break

    async def _sweep(self) -> None:
        while True:
            await self.sweeper.sweep_due(self)
            await self.sweeper.empty_deleted(is_responsible=self._is_first_broker())
            store = self.image().tier_store
            await self.clock.sleep(
                1.0 if store is None else min(max(store.delete_delay_ms / 10_000, 0.5), 10.0)
            )

    def _is_first_broker(self) -> bool:
        image = self.image()
        return next(filter(image.is_live, image.brokers), None) == self.settings.id


def _due_note(tier: PartitionTier, image: ClusterImage) -> TierNote | None:
    """Return what the log's directory should record, unless it does."""
    store, pointer = image.tier_store, tier.pointer
    if store is None or not store.marker or tier.state not in SETTLED:
        return None
    if tier.note is not None and tier.gap:
        return None  # The old note tells another recovery that the missing records were not deleted.
    folder = pointer.folder if pointer.manifest else None
    note = TierNote(store.url, store.folder, store.marker, store.delete_delay_ms, tier.is_on, folder)
    if tier.note is not None and tier.note._replace(cluster_epoch=0, metadata_index=0) == note:
        return None
    return note._replace(cluster_epoch=image.cluster_epoch, metadata_index=image.index)
