"""Compares a bucket with the pointers that the cluster has committed. It only reads."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple, TypeVar

from streamkeep_common.errors import UnavailableError
from streamkeep_common.retry import RetryPolicy
from streamkeep_common.seams.bucket import (
    Bucket,
    BucketDeniedError,
    BucketUnavailableError,
    ObjectArchivedError,
    ObjectDamagedError,
    ObjectMissingError,
)
from streamkeep_common.seams.clock import Clock
from streamkeep_common.tasks import start_task
from streamkeep_common.tier.manifests import covered_by, first_to_be_archived, load_manifest
from streamkeep_common.tier.names import BACKUPS_FOLDER, partition_folder, topic_folder_name
from streamkeep_common.tier.objects import check_object
from streamkeep_common.tier.sealing import DamagedObjectError, unseal
from streamkeep_proto.v1.coordinator_pb2 import DescribeTierResponse, TopicTier
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import TierEntry, TierMarker

T = TypeVar("T")

_AT_A_TIME: Final = 4
_RETRY: Final = RetryPolicy(first_wait_ms=800, max_wait_ms=3_000)
_RETRIES: Final = 3
"""A count and not a time budget, which one request that times out would use up."""
_ROUNDS: Final = 3
_FAULTS: Final = (ObjectMissingError, ObjectDamagedError, ObjectArchivedError, DamagedObjectError)


class ObjectFault(NamedTuple):
    """A missing or damaged object, and the offsets that depend on it. The marker belongs to no partition."""

    name: str
    problem: str
    topic: str | None = None
    partition: int | None = None
    start_offset: int | None = None
    end_offset: int | None = None


@dataclass(slots=True)
class TierVerification:
    """The result of `Admin.verify_tier`. The bucket is intact if `faults` is empty.

    Unreferenced objects are earlier manifests, expired records and failed uploads, which brokers remove after
    the delete delay. `unknown_folders` belong to no topic that the cluster knows, and are never removed.
    """

    url: str
    deep: bool
    partitions: int = 0
    objects: int = 0
    size_bytes: int = 0
    unreferenced_objects: int = 0
    unreferenced_bytes: int = 0
    unknown_folders: list[str] = field(default_factory=list)
    faults: list[ObjectFault] = field(default_factory=list)


class Verifier:
    """One verification. `current` returns a topic's pointers as they are now, or None if it was deleted."""

    def __init__(
        self,
        bucket: Bucket,
        described: DescribeTierResponse,
        current: Callable[[TopicTier], Awaitable[TopicTier | None]],
        *,
        clock: Clock,
        rng: random.Random,
        deep: bool,
        on_progress: Callable[[int, int], None],
    ) -> None:
        self._bucket = bucket
        self._described = described
        self._current = current
        self._clock = clock
        self._rng = rng
        self._on_progress = on_progress
        self._folder = described.store.folder or described.cluster_id
        self._result = TierVerification(bucket.url, deep)
        self._total_bytes = sum(each.size_bytes for topic in described.topics for each in topic.pointers)
        self._done_bytes = 0

    async def run(self, *, is_whole_cluster: bool) -> TierVerification:
        """Raises UnavailableError if the bucket fails or refuses, since that says nothing about objects."""
        await self._check_marker()
        work = ((topic, pointer) for topic in self._described.topics for pointer in topic.pointers)
        tasks = [start_task(self._check_partitions(work)) for _ in range(_AT_A_TIME)]
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        if is_whole_cluster:
            await self._find_unknown_folders()
        self._result.faults.sort(key=lambda each: (each.topic or "", each.partition or 0, each.name))
        return self._result

    async def _check_marker(self) -> None:
        marker = self._described.store.marker
        if not marker:
            raise UnavailableError("no broker has written to the bucket yet; see `streamctl tier status`")
        key = f"{self._folder}/{marker}"
        try:
            unseal(TierMarker, await self._ask(partial(self._bucket.get, key)), key)
        except _FAULTS as error:
            advice = "; this may not be the bucket that the brokers use"
            self._result.faults.append(ObjectFault(key, _problem(error) + advice))

    async def _check_partitions(self, work: Iterable[tuple[TopicTier, TierRecord]]) -> None:
        for topic, pointer in work:
            found = await self._settled(topic, pointer)
            self._result.partitions += found.partitions
            self._result.objects += found.objects
            self._result.size_bytes += found.size_bytes
            self._result.unreferenced_objects += found.unreferenced_objects
            self._result.unreferenced_bytes += found.unreferenced_bytes
            self._result.faults += found.faults

    async def _settled(self, topic: TopicTier, pointer: TierRecord) -> TierVerification:
        """Check a partition, and again if objects were missing that may have expired during the check."""
        intact: set[str] = set()
        for _ in range(_ROUNDS):
            found = await self._check(topic, pointer, intact)
            if not found.faults:
                break
            now = await self._current(topic)
            if now is None:
                return TierVerification(found.url, found.deep)
            latest = next((each for each in now.pointers if each.partition == pointer.partition), pointer)
            if latest == pointer:
                break
            pointer = latest
        return found

    async def _check(self, topic: TopicTier, pointer: TierRecord, intact: set[str]) -> TierVerification:
        cluster_folder = pointer.folder or self._described.cluster_id
        folder = partition_folder(cluster_folder, topic.name, topic.topic_id, pointer.partition)
        found = TierVerification(self._result.url, self._result.deep, partitions=1)
        sizes = {each.name: each.size for each in await self._ask(partial(self._bucket.list_objects, folder))}

        def fault(key: str, error: Exception, start: int, end: int) -> None:
            start = max(start, pointer.start_offset)
            found.faults.append(ObjectFault(key, _problem(error), topic.name, pointer.partition, start, end))

        key = f"{folder}/{pointer.manifest}"
        try:
            entries = await self._entries(key, pointer, sizes) if pointer.manifest else []
        except _FAULTS as error:
            if pointer.start_offset < pointer.end_offset:
                fault(key, error, pointer.start_offset, pointer.end_offset)
            return found
        probed = {each.name for each in first_to_be_archived(entries)}
        for entry in entries:
            key = f"{folder}/{entry.name}"
            listed_size = sizes.pop(key, None)
            found.objects += 1
            found.size_bytes += entry.size_bytes
            try:
                if key not in intact:
                    is_doubted = entry.name in probed or bool(found.faults)
                    await self._check_object(key, entry, listed_size, is_doubted=is_doubted)
                    intact.add(key)
            except _FAULTS as error:
                fault(key, error, entry.base_offset, entry.end_offset)
        found.unreferenced_objects, found.unreferenced_bytes = len(sizes), sum(sizes.values())
        return found

    async def _entries(self, key: str, pointer: TierRecord, unreferenced: dict[str, int]) -> list[TierEntry]:
        async def get(part: str) -> bytes:
            unreferenced.pop(part, None)
            return await self._ask(partial(self._bucket.get, part))

        return list(covered_by((await load_manifest(get, key)).manifest, pointer).objects)

    async def _check_object(
        self, key: str, entry: TierEntry, listed_size: int | None, *, is_doubted: bool
    ) -> None:
        if listed_size not in (None, entry.size_bytes):
            raise DamagedObjectError.of(key, f"it has {listed_size} bytes instead of {entry.size_bytes}")
        if self._result.deep:
            check_object(entry, await self._ask(partial(self._bucket.get, key)), key)
        elif listed_size is None or is_doubted:  # A listing may lag, and also shows archived objects.
            await self._ask(partial(self._bucket.get_range, key, entry.size_bytes - 1, entry.size_bytes))
        self._done_bytes = min(self._done_bytes + entry.size_bytes, self._total_bytes)
        self._on_progress(self._done_bytes, self._total_bytes)

    async def _find_unknown_folders(self) -> None:
        described = self._described
        known = {BACKUPS_FOLDER, *(each.folder for each in described.deleted_folders)}
        known.update(topic_folder_name(each.name, each.topic_id) for each in described.topics)
        folders = await self._ask(partial(self._bucket.list_folders, self._folder))
        self._result.unknown_folders = [f"{self._folder}/{each}" for each in folders if each not in known]

    async def _ask(self, request: Callable[[], Awaitable[T]]) -> T:
        waits_s = (_RETRY.wait_s(failures, self._rng) for failures in range(_RETRIES))
        while True:
            try:
                return await request()
            except ObjectArchivedError:
                raise
            except (BucketUnavailableError, BucketDeniedError) as error:
                if isinstance(error, BucketDeniedError) or (wait_s := next(waits_s, None)) is None:
                    raise UnavailableError(f"the bucket could not be verified: {error}") from None
            await self._clock.sleep(wait_s)


def _problem(error: Exception) -> str:
    if isinstance(error, ObjectMissingError):
        return "missing"
    if isinstance(error, ObjectArchivedError):
        return "archived: restore it to an online storage class"
    text = error.message if isinstance(error, DamagedObjectError) else str(error)
    return "damaged: " + text.rpartition(" is damaged: ")[2]
