"""Presents what topics have uploaded as a backup, so that they can be restored from their manifests alone."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from hashlib import sha256
from typing import NamedTuple

from streamkeep.admin.settings import overrides_in
from streamkeep.backup import findings, stored
from streamkeep.backup.archive import Archive, Backup, in_parallel
from streamkeep.backup.pieces import Piece, listed_pieces
from streamkeep.backup.reports import BackupError, UnreadableObjectError
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.findings import Finding
from streamkeep_common.settings.topic import COMPACT, DELETE, LOCAL_SETTINGS, TIER_SETTINGS
from streamkeep_common.tier.names import is_object_name, topic_folder_name
from streamkeep_common.tier.sweep import manifests_in
from streamkeep_common.topics import KEEP_EVERYTHING
from streamkeep_proto.v1.backup_pb2 import StoredBackup
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.tier_pb2 import TierManifest


class Upload(NamedTuple):
    """A partition's newest manifest, which is empty if it has none."""

    manifest: TierManifest
    has_later_objects: bool = False


class _Uploads(Backup):
    """A backup that is not stored, and in which each partition ends with its newest manifest."""

    def __init__(
        self, archive: Archive, folder: str, content: StoredBackup, uploads: Mapping[TopicPartition, Upload]
    ) -> None:
        # The same manifests give the same name, by which a repeated restore recognizes its topics.
        digest = sha256("".join(sorted(each.manifest.name for each in uploads.values())).encode()).digest()
        super().__init__(archive, folder, stored.name_of(content.point.time_ms, digest[:8]), content)
        self.is_stored = False
        self.unsaved_topics = set(self.topic_ids)
        self._uploads = uploads

    async def pieces(self, partition: TopicPartition, *, may_lack_manifest: bool = False) -> list[Piece]:  # noqa: ARG002
        manifest = self._uploads[partition].manifest
        return listed_pieces(partition, self.folder_of(partition), manifest, self.partitions[partition])


async def uploads_as_backup(
    archive: Archive,
    folder: str,
    ids: Mapping[str, bytes],
    successors: Mapping[str, TopicInfo],
    *,
    skip_missing: bool,
) -> Backup:
    """Read the newest manifests of the topics with these `ids`. Raises BackupError.

    A topic takes its settings and further partitions from its successor, which the restore would replace.
    """
    content = StoredBackup(version=stored.VERSION)
    content.point.cluster_id = await archive.owner_of(folder)
    uploads: dict[TopicPartition, Upload] = {}
    found: list[Finding] = []
    for topic, topic_id in sorted(ids.items()):
        topic_folder = folder + topic_folder_name(topic, topic_id)
        own = await read_topic(archive, topic_folder, skip_missing=skip_missing)
        if not any(each.manifest.objects for each in own):
            raise BackupError(
                f"the newest manifests in {archive.bucket.url}/{topic_folder} list no records",
                advice="None had been uploaded, or they were deleted. Only a backup or a mirror may have "
                "them.",
            )
        own = add_topic(content, topic, topic_id, own, successors.get(topic, TopicInfo()))
        uploads |= {TopicPartition(topic, number): each for number, each in enumerate(own)}
        found += findings_about(topic, own)
    entries = [entry for each in uploads.values() for entry in each.manifest.objects]
    content.size_bytes = sum(each.size_bytes for each in entries)
    content.point.time_ms = max((each.upload_time_ms for each in entries), default=0)
    backup = _Uploads(archive, folder, content, uploads)
    backup.findings += found
    return backup


async def read_topic(archive: Archive, folder: str, *, skip_missing: bool) -> list[Upload]:
    """Read the newest manifest of each partition in a topic's folder."""
    uploads = [Upload(TierManifest())] * await archive.count_partitions(folder)

    async def read(number: int) -> None:
        uploads[number] = await _read_partition(archive, f"{folder}/{number}", skip_missing=skip_missing)

    await in_parallel(read, range(len(uploads)))
    return uploads


async def _read_partition(archive: Archive, folder: str, *, skip_missing: bool) -> Upload:
    """Take the longest manifest of the last generation. It may never have been committed, but its records
    were.
    """
    names = [each.name.rpartition("/")[2] for each in await archive.objects_in(folder)]
    attempts, generation = [], 0
    for name in manifests_in(names):
        if name.generation < generation:
            break
        try:
            attempts.append((await archive.manifest(f"{folder}/{name}")).manifest)
            generation = name.generation
        except UnreadableObjectError as error:
            if not skip_missing:
                error.advice = "Put the manifest back, or add --skip-missing to use an earlier one."
                raise
    manifest = max(attempts, key=lambda each: each.end_offset, default=TierManifest())
    base_offsets = (int(each.partition("-")[0]) for each in names if is_object_name(each))
    return Upload(manifest, any(each >= manifest.end_offset for each in base_offsets))


def add_topic(
    content: StoredBackup, topic: str, topic_id: bytes, uploads: list[Upload], successor: TopicInfo
) -> list[Upload]:
    """Add a topic that has these `uploads` to `content`, and return them for all its partitions."""
    count = len(successor.partitions) or _recorded_partition_count(uploads)
    uploads = uploads + [Upload(TierManifest())] * (count - len(uploads))
    manifests, overrides = [each.manifest for each in uploads], overrides_in(successor)
    point = content.point.topics.add(topic=topic, topic_id=topic_id)
    for each in manifests:
        stable_offset = min((it.first_offset for it in each.outcomes), default=each.end_offset)
        point.partitions.add(
            log_start_offset=each.start_offset, stable_offset=stable_offset, end_offset=each.end_offset
        )
    settings = {"tier": "on", "cleanup_policy": COMPACT, **KEEP_EVERYTHING}
    settings |= {name: it for name, it in overrides.items() if name not in LOCAL_SETTINGS - TIER_SETTINGS}
    if not all(each.is_backup_only for each in manifests if each.objects):
        settings["cleanup_policy"] = DELETE  # The hold would not keep compaction from removing records.
    content.topics.add(origin_id=topic_id, settings=settings)
    return uploads


def _recorded_partition_count(uploads: list[Upload]) -> int:
    """Return 0 if only an earlier release has uploaded."""
    return max((each.manifest.partition_count for each in uploads), default=0)


def findings_about(topic: str, uploads: list[Upload]) -> Iterator[Finding]:
    """Say what a topic lacks that is restored from these `uploads`."""
    yield findings.FROM_MANIFESTS(topic=topic)
    yield findings.SETTINGS_LOST(topic=topic)
    if not _recorded_partition_count(uploads):
        yield findings.PARTITIONS_UNKNOWN(topic=topic, total=len(uploads))
    for number, (manifest, has_later_objects) in enumerate(uploads):
        if not manifest.name:
            yield findings.NOT_UPLOADED(topic=topic, partition=number)
        if has_later_objects:
            yield findings.OBJECTS_UNLISTED(topic=topic, partition=number)
        if firsts := [each.first_offset for each in manifest.outcomes if not each.is_aborted]:
            offsets = range(min(firsts), manifest.end_offset)
            yield findings.COMMIT_NOT_UPLOADED(topic=topic, partition=number, offsets=offsets)
