"""Finds backups in a bucket, and reads their objects. Nothing that is read is trusted."""

from __future__ import annotations

import random
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple, Self, TypeVar

from streamkeep.backup import findings, stored
from streamkeep.backup.lineage import ClusterBackups, Lineage, describe_choices, lineage_of
from streamkeep.backup.pieces import Piece, chunks_in, pieces_of, salvaged_pieces
from streamkeep.backup.reports import BackupError, BackupInfo, NoBackupError, Progress, UnreadableObjectError
from streamkeep.backup.verdicts import Judged, Verdict, verdict_of
from streamkeep.mirror.logs.frames import Chunk
from streamkeep.mirror.progress.points import partitions_of
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import CorruptDataError, CorruptLogError
from streamkeep_common.findings import Finding
from streamkeep_common.findings import listed as listed_names
from streamkeep_common.progress import ProgressDeadline
from streamkeep_common.records.decode import decode_batch
from streamkeep_common.retry import RetryPolicy, call_with_retries
from streamkeep_common.seams.bucket import (
    Bucket,
    BucketError,
    BucketUnavailableError,
    ObjectDamagedError,
    ObjectMissingError,
    StoredObject,
    is_object_name,
)
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.tasks import run_together
from streamkeep_common.tier import salvage
from streamkeep_common.tier.manifests import Loaded, covered_by, load_manifest
from streamkeep_common.tier.names import (
    BACKUPS_FOLDER,
    is_marker_name,
    parse_delay_name,
    parse_manifest_name,
    parse_topic_folder,
    partition_folder,
)
from streamkeep_common.tier.sealing import unseal
from streamkeep_proto.v1.backup_pb2 import StoredBackup
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.records_pb2 import LogSegment
from streamkeep_proto.v1.tier_pb2 import TierManifest, TierMarker

AT_ONCE: Final = 4
"""How many objects are in memory at a time. Each takes up to three times its size of 64 MiB."""

_FIRST_RETRY: Final = RetryPolicy(first_wait_ms=100, max_wait_ms=1_000, budget_ms=5_000)
_PARTITION: Final = re.compile(r"[0-9]{1,5}")

T = TypeVar("T")


class Archive:
    """The backups in `bucket`, which is the place that `tier enable` named, a cluster's folder in it, or a
    copy. Use it with `async with`, which closes the bucket.

    A request is repeated while the bucket is unavailable, until `retry_ms` after its first failure. Failures
    raise BackupError.
    """

    def __init__(
        self,
        bucket: Bucket,
        *,
        retry_ms: int = 60_000,
        clock: Clock | None = None,
        rng: random.Random | None = None,
    ) -> None:
        self.bucket = bucket
        self.clock, self.rng = clock or RealClock(), rng or random.Random()  # noqa: S311 - for jitter
        self._retry_s = retry_ms / 1_000

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.bucket.close()

    async def request(self, call: Callable[[], Awaitable[T]], *, is_first: bool = False) -> T:
        """Make one request to the bucket, with retries. The first gives up sooner: the URL may be wrong."""
        try:
            if is_first:
                return await call_with_retries(
                    call, clock=self.clock, rng=self.rng, policy=_FIRST_RETRY, retriable=_is_outage
                )
            return await ProgressDeadline(self._retry_s, self.clock).retry(call, self.rng, _is_outage)
        except (ObjectMissingError, ObjectDamagedError) as error:
            raise UnreadableObjectError(str(error)) from None
        except BucketError as error:
            raise BackupError(str(error), advice="Check the bucket's URL, options and keys.") from None

    async def find(
        self, name: str | None = None, *, at_ms: int | None = None, topics: Collection[str] | None = None
    ) -> Backup:
        """Return the backup `name`, or the newest one up to `at_ms`. A damaged one is never passed over.

        With `topics`, partial backups are passed over for one that has them all; none stands for all topics.
        A restored cluster's backups continue those of its predecessor.
        """
        if name is not None and at_ms is not None:
            raise ValueError("choose a backup either by its name or by a time")
        listed = [each for each in await self._listing() if name in (None, each.name)]
        lineage = await self._lineage(listed, "Add one cluster's folder to the URL, or name a backup")
        async with aclosing(self._candidates(lineage, listed, at_ms)) as backups:
            backup = await _first_with(topics, backups)
        if backup is None:
            which = f" named {name}" if name is not None else "" if at_ms is None else " as old as that"
            raise NoBackupError(f"{self.bucket.url} has no backup{which}")
        backup.lineage, backup.rivals = lineage.folders, lineage.rivals
        newer = (each for each in lineage.empty if each.newest.time_ms > backup.info.time_ms)
        backup.findings += (findings.EMPTY_PASSED_OVER(item=each.folder) for each in newer)
        return backup

    async def lineage(self) -> Lineage:
        """Return the folders that have backups. Raises BackupError unless these form one history."""
        return await self._lineage(await self._listing(), "Add one cluster's folder to the URL")

    async def backups_folder(self) -> str | None:
        """Return the folder that has the newest backups, if any. Raises BackupError like `lineage`."""
        return next(reversed((await self.lineage()).folders), None)

    async def _lineage(self, listed: list[ListedBackup], advice: str) -> Lineage:
        if len(folders := sorted({each.folder for each in listed})) <= 1:
            return Lineage(folders)
        clusters = await self._clusters(listed)
        if (lineage := lineage_of(clusters)) is None:
            raise BackupError(
                f"{self.bucket.url} has backups of several clusters: {' '.join(folders)}",
                advice=f"{advice}: {describe_choices(clusters)}.",
            )
        return lineage

    async def clusters(self) -> list[ClusterBackups]:
        """Describe each cluster that has backups here."""
        return await self._clusters(await self._listing())

    async def _clusters(self, listed: list[ListedBackup]) -> list[ClusterBackups]:
        folders = sorted({each.folder for each in listed})
        clusters = [await self._cluster(it, [each for each in listed if each.folder == it]) for it in folders]
        replaced = {each.folder for cluster in clusters for each in cluster.predecessors}
        return [
            replace(each, uploaded_ms=await self._last_upload_ms(each.folder))
            if each.name in replaced and each.newest.expires_ms is not None  # Nothing uploads to a copy.
            else each
            for each in clusters
        ]

    async def _last_upload_ms(self, folder: str) -> int:
        """Return when a cluster last uploaded, by its own clock. The bucket's times change if it is moved."""
        listing = [
            it for it in await self.objects_in(folder) if parse_manifest_name(it.name.rpartition("/")[2])
        ]
        for each in sorted(listing, key=lambda it: it.modified_ms, reverse=True):
            with suppress(UnreadableObjectError):  # the one before it may tell as much
                if objects := (await self.manifest(each.name)).manifest.objects:
                    return max(entry.upload_time_ms for entry in objects)
        return 0

    async def _cluster(self, folder: str, listed: list[ListedBackup]) -> ClusterBackups:
        """Read a folder's backups, down to the newest that is not empty. A damaged one may have records."""
        seen: list[BackupInfo] = []
        async with aclosing(self.read_leniently(listed)) as backups:
            async for backup in backups:
                seen.append(backup.info if isinstance(backup, Backup) else backup)
                if isinstance(backup, Backup) and not backup.info.is_empty:
                    name, predecessors = backup.folder_name, backup.stored.predecessors
                    return ClusterBackups(folder, name, seen[0], is_empty=False, predecessors=predecessors)
        is_empty = all(each.is_empty for each in seen)
        return ClusterBackups(folder, folder.removesuffix("/"), seen[0], is_empty=is_empty)

    async def read_leniently(self, listed: list[ListedBackup]) -> AsyncGenerator[Backup | BackupInfo, None]:
        """Yield a folder's backups, newest first. A damaged one is yielded as its name, time and problem."""
        for second_ms in sorted({each.second_ms for each in listed}, reverse=True):
            backups = []
            for each in (it for it in listed if it.second_ms == second_ms):
                try:
                    backups.append(await self.open(each))
                except UnreadableObjectError as error:
                    yield BackupInfo(each.name, each.second_ms, problem=error.message)
            for backup in sorted(backups, key=lambda each: -each.info.time_ms):
                yield backup

    async def judged(self, listed: Mapping[str, list[ListedBackup]]) -> AsyncGenerator[Reading, None]:
        """Yield the backups of one history with their verdicts, newest first, reading no more than is taken.

        `listed` has the backups of each folder, with the oldest folder first.
        """
        newer: list[Judged] = []
        for rank, own in reversed(list(enumerate(listed.values()))):
            async with aclosing(self.read_leniently(own)) as backups:
                async for each in backups:
                    info, backup = (each.info, each) if isinstance(each, Backup) else (each, None)
                    verdict = verdict_of(info, newer, follows_another=rank > 0)
                    newer.append(Judged(info, verdict))
                    yield Reading(info, verdict, backup)

    async def _candidates(
        self, lineage: Lineage, listed: list[ListedBackup], at_ms: int | None
    ) -> AsyncGenerator[tuple[Backup, Verdict], None]:
        """Yield the backups up to `at_ms` that may be chosen, newest first. An unreadable one is an error."""
        due = [each for each in listed if at_ms is None or each.second_ms <= at_ms]
        by_folder = {folder: [it for it in due if it.folder == folder] for folder in lineage.folders}
        async with aclosing(self.judged(by_folder)) as readings:
            async for info, verdict, backup in readings:
                if backup is None:
                    raise UnreadableObjectError(info.problem)
                if verdict is not Verdict.BEFORE_RESTORE and (at_ms is None or info.time_ms <= at_ms):
                    yield backup, verdict

    async def has_whole_backup(self, folder: str) -> bool:
        """Return whether a cluster's folder has a whole backup."""
        listed = await self.backups_in(folder + "/")
        async with aclosing(self._candidates(Lineage([folder + "/"]), listed, None)) as backups:
            async for _, verdict in backups:
                if verdict is Verdict.WHOLE:
                    return True
        return False

    async def is_in_use(self, folder: str) -> bool:
        """Return whether brokers keep their objects in this folder."""
        listing = await self.request(
            partial(self.bucket.list_objects, folder.removesuffix("/")), is_first=True
        )
        return any(is_marker_name(each.name.removeprefix(folder)) for each in listing)

    async def owner_of(self, folder: str) -> str:
        """Return the id of the cluster that keeps its objects in this folder. Raises BackupError."""
        for each in await self.objects_in(folder):
            if is_marker_name(each.name.removeprefix(folder)):
                with suppress(UnreadableObjectError, CorruptLogError):  # another may have replaced it
                    data = await self.request(partial(self.bucket.get, each.name))
                    return unseal(TierMarker, data, each.name).cluster_id
        raise BackupError(
            f"{self.bucket.url}/{folder} has no marker of a cluster, so its manifests may be incomplete",
            advice="Restore one of its backups, or use the URL that `streamctl tier status` shows.",
        )

    async def objects_in(self, folder: str) -> list[StoredObject]:
        return await self.request(partial(self.bucket.list_objects, folder.removesuffix("/")))

    async def folders_in(self, folder: str) -> list[str]:
        return await self.request(partial(self.bucket.list_folders, folder.removesuffix("/")))

    async def cluster_folders(self) -> list[str]:
        """Return the folders that may be a cluster's, or only "" if the bucket's URL names one."""
        folders = await self.request(self.bucket.list_folders, is_first=True)
        if any(map(parse_topic_folder, folders)):
            return [""]
        return [each + "/" for each in filter(is_object_name, folders)]

    async def count_partitions(self, topic_folder: str) -> int:
        """Return the number of a topic's partitions up to the last one that has uploaded."""
        names = await self.folders_in(topic_folder)
        return max((int(each) + 1 for each in names if _PARTITION.fullmatch(each)), default=0)

    async def manifest(self, key: str) -> Loaded:
        """Read a manifest and its bases. Raises UnreadableObjectError."""
        url = f"{self.bucket.url}/"
        try:
            return await load_manifest(
                lambda it: self.request(partial(self.bucket.get, it.removeprefix(url))), url + key
            )
        except CorruptLogError as error:
            raise UnreadableObjectError(error.message) from None

    async def forget(self, folder: str, *, before_ms: int) -> None:
        """Delete a folder's backups that are older than `before_ms`. Their records are the brokers'."""
        for each in await self.backups_in(folder + "/"):
            if each.second_ms + 1_000 <= before_ms:
                await self.request(partial(self.bucket.delete, each.folder + stored.key_of(each.name)))

    async def _listing(self) -> list[ListedBackup]:
        folders = await self.request(self.bucket.list_folders, is_first=True)
        if BACKUPS_FOLDER in folders and (found := await self.backups_in("")):
            return found
        return [it for each in filter(is_object_name, folders) for it in await self.backups_in(each + "/")]

    async def backups_in(self, folder: str) -> list[ListedBackup]:
        """Return the backups in a cluster's folder, without reading them."""
        found, listing = [], await self.objects_in(folder + BACKUPS_FOLDER)
        notes = filter(None, (parse_delay_name(each.name.rpartition("/")[2]) for each in listing))
        changed_ms, delay_ms = max(notes, default=(-1, 0))
        for each in listing:
            name = each.name.rpartition("/")[2].removesuffix(stored.SUFFIX)
            if each.name == folder + stored.key_of(name) and (second_ms := stored.time_in(name)) is not None:
                found.append(
                    ListedBackup(folder, name, second_ms, delay_ms if second_ms <= changed_ms else None)
                )
        return found

    async def open(self, listed: ListedBackup) -> Backup:
        """Read a backup's own object. Raises UnreadableObjectError."""
        key = listed.folder + stored.key_of(listed.name)
        try:
            backup = stored.decode(await self.request(partial(self.bucket.get, key)))
        except ValueError as error:
            raise UnreadableObjectError(f"object {self.bucket.url}/{key} cannot be used: {error}") from None
        if listed.delay_ms is not None:
            backup.expires_ms = min(backup.expires_ms, backup.point.time_ms + listed.delay_ms)
        return Backup(self, listed.folder, listed.name, backup)

    async def list_backups(self) -> list[BackupInfo]:
        """Return all backups, oldest first.

        One that lacks a manifest or an object has a `problem`. No checksums of records are checked.
        """
        found, listed = [], await self._listing()
        for folder in sorted({each.folder for each in listed}):
            found += await self._describe(folder, [each for each in listed if each.folder == folder])
        return sorted(found, key=lambda each: (each.time_ms, each.name))

    async def _describe(self, folder: str, listed: list[ListedBackup]) -> list[BackupInfo]:
        """A cluster's own backups are many and share their objects, so those between the oldest and the
        newest have their manifests read only if one of these two has a problem.
        """
        sizes = {each.name.removeprefix(folder): each.size for each in await self.objects_in(folder)}
        outer, found = (listed[0].second_ms, listed[-1].second_ms), list[BackupInfo]()

        async def describe(each: ListedBackup, *, is_suspect: bool) -> None:
            try:
                backup = await self.open(each)
            except UnreadableObjectError as error:
                found.append(BackupInfo(each.name, each.second_ms, problem=error.message))
                return
            problem = await backup.loss(sizes, checks_objects=is_suspect or not backup.info.expires_ms)
            found.append(replace(backup.info, problem=problem))

        await in_parallel(partial(describe, is_suspect=True), [it for it in listed if it.second_ms in outer])
        inner = [each for each in listed if each.second_ms not in outer]
        await in_parallel(partial(describe, is_suspect=any(each.problem for each in found)), inner)
        return found


def _is_outage(error: BaseException) -> bool:
    return isinstance(error, BucketUnavailableError)


async def _first_with(
    topics: Collection[str] | None, backups: AsyncGenerator[tuple[Backup, Verdict], None]
) -> Backup | None:
    """Return the first backup that is whole or has the `topics`, or else the first of all."""
    partial_ones: list[Backup] = []
    async for backup, verdict in backups:
        if verdict is Verdict.EXPIRED and partial_ones:
            break
        if topics is None or verdict is Verdict.WHOLE or (topics and set(topics) <= set(backup.info.topics)):
            backup.findings += (findings.PASSED_OVER(item=it.info.name) for it in partial_ones)
            if topics is not None and not topics and not backup.stored.HasField("scope"):
                await _compare_with_next(backup, backups)
            return backup
        partial_ones.append(backup)
    if not partial_ones:
        return None
    newest = partial_ones[0]
    lacking = listed_names(newest.stored.scope.left_out) or "topics that ACLs hid"
    newest.findings.append(findings.PARTIAL(item=newest.info.name, lacking=lacking))
    return newest


async def _compare_with_next(backup: Backup, older: AsyncGenerator[tuple[Backup, Verdict], None]) -> None:
    """Look for a sign that a backup of an earlier release is partial."""
    with suppress(UnreadableObjectError):  # that one is not needed
        before = await anext(older, None)
        if before is not None and (lacking := set(before[0].info.topics).difference(backup.info.topics)):
            backup.findings.append(
                findings.MAY_BE_PARTIAL(item=backup.info.name, lacking=listed_names(lacking))
            )


class ListedBackup(NamedTuple):
    """What a listing shows of a backup."""

    folder: str
    name: str
    second_ms: int
    delay_ms: int | None
    """The cluster's delete delay, if that has changed since."""


class Reading(NamedTuple):
    """A backup of a history with its verdict. `backup` is None if it is unreadable."""

    info: BackupInfo
    verdict: Verdict
    backup: Backup | None


class Content(NamedTuple):
    """A verified object, and those of its frames that belong to the backup."""

    data: bytes
    chunks: list[Chunk]


class Backup:
    """One backup. Keys are relative to the cluster's `folder`, which is empty or ends with a slash."""

    def __init__(self, archive: Archive, folder: str, name: str, backup: StoredBackup) -> None:
        self.stored = backup
        self.info = stored.info_of(name, backup)
        self.url = f"{archive.bucket.url}/{folder}".removesuffix("/")
        self.partitions = dict(partitions_of(backup.point))
        self.findings: list[Finding] = []
        """What to know about why `Archive.find` has chosen it."""
        self.folder = folder
        self.lineage = [folder]
        """The folders of the history in which `Archive.find` has found it, oldest first."""
        self.topic_ids = {each.topic: each.topic_id for each in backup.point.topics}
        self.rivals: list[ClusterBackups] = []
        """As in the Lineage in which `Archive.find` has found it."""
        self.is_stored = True
        self.is_continued = False
        """Whether it has been given the records that were uploaded after it."""
        self.unsaved_topics: set[str] = set()
        """The topics that come from their uploads alone."""
        self._archive = archive
        self._topics = {
            it.topic: (it.topic_id, saved)
            for it, saved in zip(backup.point.topics, backup.topics, strict=True)
        }

    @property
    def folder_name(self) -> str:
        """The name that its cluster gave its folder, which copies keep, and by which successors know it."""
        cluster_id, own = self.info.cluster_id, self.url.rpartition("/")[2]
        return own if own.startswith(cluster_id) and is_object_name(own) else cluster_id

    async def get(self, key: str) -> bytes:
        return await self._archive.request(partial(self._archive.bucket.get, self.folder + key))

    async def put(self, key: str, data: bytes) -> None:
        await self._archive.request(partial(self._archive.bucket.put, self.folder + key, data))

    async def store(self) -> None:
        """Write the backup's own object, which makes it visible."""
        await self.put(stored.key_of(self.info.name), stored.encode(self.stored))

    def pointer_of(self, partition: TopicPartition) -> TierRecord:
        """Return the partition's pointer, which is empty if the backup has no records of it."""
        pointers = self._topics[partition.topic][1].pointers
        return pointers[partition.partition] if partition.partition < len(pointers) else TierRecord()

    def manifest_name(self, partition: TopicPartition) -> str:
        """Return the key of the partition's manifest, or "" if the backup has no records of it."""
        name = self.pointer_of(partition).manifest
        return name and f"{self.folder_of(partition)}/{name}"

    async def loss(self, sizes: Mapping[str, int], *, checks_objects: bool) -> str:
        """Say if a manifest is gone or, with `checks_objects`, an object. `sizes` is a listing."""

        async def check(partition: TopicPartition) -> None:
            if checks_objects or self.manifest_name(partition) not in sizes:
                await self.check_present(await self.pieces(partition), sizes)

        try:
            await in_parallel(check, self.partitions)
        except UnreadableObjectError as error:
            why = "has expired or is damaged" if self.info.expires_ms else "is damaged"
            return f"backup {self.info.name} {why}: {error.message}"
        return ""

    async def check_present(self, pieces: Iterable[Piece], sizes: Mapping[str, int]) -> None:
        """Raise UnreadableObjectError for an object that is missing or short. `sizes` is a listing."""
        for piece in (each for each in pieces if sizes.get(each.name, 0) < each.size_bytes):
            last_byte = self.folder + piece.name, piece.size_bytes - 1, piece.size_bytes
            try:  # The listing may lag.
                await self._archive.request(partial(self._archive.bucket.get_range, *last_byte))
            except UnreadableObjectError as error:
                raise piece.error(error.message) from None

    async def pieces(self, partition: TopicPartition, *, may_lack_manifest: bool = False) -> list[Piece]:
        """Return the objects with the partition's records, in order. Raises BackupError if they do not match
        the restore point.

        With `may_lack_manifest`, the objects of an unreadable manifest are found by reading them all.
        """
        point, key = self.partitions[partition], self.manifest_name(partition)
        if not key:
            return []
        pointer = self.pointer_of(partition)
        try:
            manifest = covered_by((await self._manifest(key)).manifest, pointer)
        except UnreadableObjectError as error:
            if may_lack_manifest:
                found = await self._salvage(partition, pointer)
                return salvaged_pieces(partition, self.folder_of(partition), found, point, error.message)
            failure = Piece(partition, key, None, point.log_start_offset, point.end_offset).error(
                error.message
            )
            failure.advice = "Put the manifest back, or restore with --skip-missing, which finds the objects."
            if self.info.expires_ms:
                failure.advice += " If the backup has expired, try --topic with --from-manifests."
            raise failure from None
        return pieces_of(partition, self.folder_of(partition), manifest, point)

    async def _salvage(self, partition: TopicPartition, pointer: TierRecord) -> TierManifest:
        archive, folder, found = self._archive, self.folder_of(partition), []
        listing = await archive.request(partial(archive.bucket.list_objects, self.folder + folder))
        for name in salvage.candidates((each.name.rpartition("/")[2] for each in listing), pointer):
            with suppress(UnreadableObjectError, CorruptLogError):  # its offsets are then a gap
                found.append(salvage.examine(await self.get(f"{folder}/{name}"), name, 0))
        return salvage.salvaged(found, pointer)

    async def manifest_keys(self, partition: TopicPartition) -> list[str]:
        """Return the keys of the partition's manifest and of its bases."""
        key, folder = self.manifest_name(partition), self.folder_of(partition)
        return [f"{folder}/{each.name}" for each in (await self._manifest(key)).parts] if key else []

    async def rows(self, topic: str) -> dict[bytes, bytes]:
        """Return the latest value of each key in a small topic's first partition, as far as it is intact."""
        rows: dict[bytes | None, bytes | None] = {}
        with suppress(UnreadableObjectError, CorruptDataError):  # a restore reports that when it gets there
            for piece in await self.pieces(TopicPartition(topic, 0)) if topic in self._topics else ():
                frames = b"".join(each.frames for each in (await self.read(piece)).chunks)
                for batch in (each for each in LogSegment.FromString(frames).batches if each.record_count):
                    columns = decode_batch(batch)
                    rows.update(zip(columns.keys or (), columns.values, strict=False))
        return {key: value for key, value in rows.items() if key is not None and value is not None}

    async def unlisted(self, partition: TopicPartition, pieces: list[Piece]) -> list[Piece]:
        """Return the pieces whose object the bucket does not list with the right size."""
        if not pieces:
            return []
        archive, folder = self._archive, self.folder + self.folder_of(partition)
        sizes = {
            it.name: it.size for it in await archive.request(partial(archive.bucket.list_objects, folder))
        }
        return [each for each in pieces if sizes.get(self.folder + each.name) != each.size_bytes]

    async def absences(self, partition: TopicPartition, pieces: list[Piece]) -> dict[str, Piece]:
        """Return the pieces whose object is missing or has the wrong size, each by a message."""
        found = {}
        for piece in await self.unlisted(partition, pieces):
            try:
                await self.read(piece)  # The listing may lag.
            except UnreadableObjectError as error:
                found[error.message] = piece
        return found

    async def read(self, piece: Piece) -> Content:
        """Read and verify an object. Raises UnreadableObjectError, which names its offsets."""
        if piece.entry is None:
            raise piece.error(piece.problem)
        try:
            data = await self.get(piece.name)
            return Content(data, chunks_in(piece, piece.entry, data, f"{self.url}/{piece.name}"))
        except (UnreadableObjectError, CorruptLogError) as error:
            raise piece.error(error.message) from None

    async def _manifest(self, key: str) -> Loaded:
        return await self._archive.manifest(self.folder + key)

    def folder_of(self, partition: TopicPartition) -> str:
        """Return the folder of the partition's objects, relative to the cluster's."""
        topic_id = self._topics[partition.topic][0]
        return partition_folder("", partition.topic, topic_id, partition.partition).removeprefix("/")


class Meter:
    """Adds up the work that has been done, and reports it."""

    def __init__(self, total: int, progress: Progress) -> None:
        self._done, self._total, self._progress = 0, total, progress
        progress(0, total)

    def add(self, amount: int) -> None:
        self._done += amount
        self._progress(min(self._done, self._total), self._total)


async def in_parallel(step: Callable[[T], Awaitable[None]], items: Iterable[T]) -> None:
    """Run `step` for each item, AT_ONCE at a time. The first failure cancels the others."""
    remaining = iter(items)

    async def work() -> None:
        for item in remaining:
            await step(item)

    await run_together(*(work() for _ in range(AT_ONCE)))
