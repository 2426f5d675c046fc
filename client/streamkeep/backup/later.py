"""Continues a backup with what its cluster has uploaded since.

Each partition uploads by itself, so those records do not end at one moment as a backup's do. That does no
harm to plain records, which their groups simply read again. Where it could, the operator has to choose.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from streamkeep._topics.applications import CONNECT_OFFSETS_TOPIC, find_applications
from streamkeep.backup import findings, uploads
from streamkeep.backup.archive import Archive, Backup, in_parallel
from streamkeep.backup.pieces import Piece, later_pieces, listed_pieces
from streamkeep.backup.plans import is_local
from streamkeep.backup.reports import BackupError, UnreadableObjectError
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.findings import Finding, listed
from streamkeep_common.limits import TOPIC_ID_PREFIX_BYTES
from streamkeep_common.tier.names import LONGEST_TOPIC, parse_topic_folder, topic_folder_name
from streamkeep_common.tier.sweep import manifests_in
from streamkeep_common.topics import SCHEMAS_TOPIC, application_names
from streamkeep_proto.v1.backup_pb2 import StoredBackup
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint
from streamkeep_proto.v1.tier_pb2 import TierManifest


class Continued(Backup):
    """A backup with its later uploads, which may include partitions and topics that it did not have."""

    def __init__(self, archive: Archive, backup: Backup, found: _Search) -> None:
        super().__init__(archive, backup.folder, backup.info.name, found.content)
        self.findings, self.lineage = [*backup.findings, *found.findings], backup.lineage
        self.unsaved_topics = found.new_topics
        self.is_continued = True
        self._later = found.pieces

    async def pieces(self, partition: TopicPartition, *, may_lack_manifest: bool = False) -> list[Piece]:
        own = await super().pieces(partition, may_lack_manifest=may_lack_manifest)
        return own + self._later.get(partition, [])


async def with_later_uploads(
    archive: Archive,
    backup: Backup,
    names: Mapping[str, str],
    existing: Mapping[str, TopicInfo],
    *,
    latest: bool,
    skip_missing: bool,
) -> Backup:
    """Return the backup with what was uploaded after it, or the backup itself if nothing was.

    `names` has the chosen topics by their new names, and is empty for all, including those created since.
    `existing` has the topics of the cluster that gets them. Without `latest`, this raises BackupError if the
    uploads may contradict each other.
    """
    is_copy = backup.info.expires_ms is None  # Nothing uploads there, and a copy may be unfinished.
    if not backup.is_stored or (is_copy and not latest):
        return backup
    search = _Search(archive, backup, skip_missing)
    search.content.CopyFrom(backup.stored)
    await search.continue_topics(names or {each: each for each in backup.info.topics})
    if not names and not is_copy:
        await search.add_new_topics(existing)
    if (doubts := search.doubts()) and not latest:
        raise BackupError(
            f"records were uploaded after backup {backup.info.name}, but {'; and '.join(doubts)}",
            advice="Nothing was changed. Either add --latest, to get them anyway, or go back to the moment "
            f"of the backup with --name {backup.info.name}.",
        )
    search.findings += (findings.LATEST(why=each) for each in doubts)
    if not search.pieces:
        backup.findings += search.findings
        return backup
    search.findings += (findings.LATER_UPLOADS(topic=it) for it in sorted({at.topic for at in search.pieces}))
    return Continued(archive, backup, search)


@dataclass(slots=True)
class _Search:
    """Collects the uploads since one backup. `content` grows by the partitions and topics that it lacks."""

    archive: Archive
    backup: Backup
    skip_missing: bool
    content: StoredBackup = field(default_factory=StoredBackup)
    pieces: dict[TopicPartition, list[Piece]] = field(default_factory=dict)
    new_topics: set[str] = field(default_factory=set)
    findings: list[Finding] = field(default_factory=list)
    _entangled: set[str] = field(default_factory=set)
    """The topics whose later records belong together with those of other partitions."""
    _ambiguous: set[str] = field(default_factory=set)
    """The names that another topic has had since, or may have had."""

    def doubts(self) -> list[str]:
        """Say why the uploads may not be what the cluster had at any moment."""
        doubts = []
        if self._entangled:
            doubts.append(
                f"those of {listed(self._entangled)} may include only parts of transactions, or progress "
                "whose results were not uploaded"
            )
        if self._ambiguous:
            doubts.append(
                f"those under the names {listed(self._ambiguous)} are of other topics, which only --topic "
                "with --topic-id restores"
            )
        return doubts

    async def continue_topics(self, names: Mapping[str, str]) -> None:
        """Find the later records of the backup's own topics."""
        same = {new for new, old in names.items() if new == old}
        wanted = set(names.values())
        # An application's group goes back to the backup, from where it computes its results again.
        for application in await find_applications(self.backup.info.topics, self.backup.rows):
            if application.state <= same:
                wanted -= (application.state | application.outputs) & same
        numbers = [at for at, each in enumerate(self.content.point.topics) if each.topic in wanted]
        await in_parallel(self._add_partitions, numbers)
        points = {
            TopicPartition(topic.topic, number): each
            for topic in (self.content.point.topics[at] for at in numbers)
            for number, each in enumerate(topic.partitions)
        }
        await in_parallel(lambda each: self._continue(each, points[each]), points)

    async def _add_partitions(self, number: int) -> None:
        """Give a topic, as empty ones, the partitions that it got after the backup."""
        point, saved = self.content.point.topics[number], self.content.topics[number]
        folder = self.backup.folder + topic_folder_name(point.topic, point.topic_id)
        if (count := await self.archive.count_partitions(folder)) > len(point.partitions):
            self.findings.append(findings.GROWN(topic=point.topic, total=count))
        while len(point.partitions) < count:
            point.partitions.add()
            saved.pointers.add()

    async def _continue(self, partition: TopicPartition, point: PartitionPoint) -> None:
        manifests = await self._manifests_since(partition, point)
        if pieces := later_pieces(partition, self.backup.folder_of(partition), manifests, point):
            self._add(partition, pieces, manifests, point.end_offset)

    async def _manifests_since(self, partition: TopicPartition, point: PartitionPoint) -> list[TierManifest]:
        """Return the newest manifest, after those of its ancestors that are needed to reach `point`."""
        folder = self.backup.folder + self.backup.folder_of(partition)
        names = manifests_in(each.name.rpartition("/")[2] for each in await self.archive.objects_in(folder))
        by_token, newest_first = {each.token: each for each in names}, []
        own = self.backup.pointer_of(partition)
        name = by_token.pop(names[0].token) if names else None
        while name is not None and name.generation >= own.generation:
            try:
                newest_first.append(manifest := (await self.archive.manifest(f"{folder}/{name}")).manifest)
            except UnreadableObjectError as error:
                if str(name) != own.manifest:  # The restore reports that one as the backup's.
                    self._skip(partition, error)
            else:
                # A compacted topic's newest manifest may lack tombstones that an earlier one has.
                if max(manifest.start_offset, manifest.compacted_end) <= point.end_offset:
                    break
            name = by_token.pop(name.parent, None)
        return newest_first[::-1]

    def _skip(self, partition: TopicPartition, error: UnreadableObjectError) -> None:
        if not self.skip_missing:
            raise BackupError(
                f"what {partition} has uploaded after the backup cannot be read: {error.message}",
                advice="Put the manifest back, add --skip-missing to use an earlier one, or restore only the "
                f"backup with --name {self.backup.info.name}.",
            )
        self.findings.append(findings.OBJECTS_UNLISTED(topic=partition.topic, partition=partition.partition))

    def _add(
        self, partition: TopicPartition, pieces: list[Piece], manifests: Collection[TierManifest], start: int
    ) -> None:
        self.pieces[partition] = pieces
        has_transactions = any(each.markers_end > start or each.outcomes for each in manifests)
        if _is_entangled(partition.topic, has_transactions=has_transactions):
            self._entangled.add(partition.topic)

    async def add_new_topics(self, existing: Mapping[str, TopicInfo]) -> None:
        """Find the topics that have begun to upload since the backup."""
        backup, alive = self.backup, {each.topic_id for each in existing.values()}
        known = {name[:LONGEST_TOPIC]: topic_id for name, topic_id in backup.topic_ids.items()}
        scope, own = backup.stored.scope, set(backup.topic_ids.values())
        omitted = {each[:LONGEST_TOPIC] for each in (*scope.left_out, *scope.mirrors)}
        folders = filter(None, map(parse_topic_folder, await self.archive.folders_in(backup.folder)))
        newest = dict(sorted(folders, key=lambda each: _creation_order(each[1])))
        for name, topic_id in sorted(newest.items()):
            if topic_id in own or topic_id in alive or name in omitted or is_local(name):
                continue
            folder = backup.folder + topic_folder_name(name, topic_id)
            found = await uploads.read_topic(self.archive, folder, skip_missing=self.skip_missing)
            times = [entry.upload_time_ms for each in found for entry in each.manifest.objects]
            if max(times, default=0) <= backup.info.time_ms:
                continue  # It was deleted, or set to tier=off, before the backup.
            if name in known or len(name) >= LONGEST_TOPIC:
                self._ambiguous.add(name)
            else:
                self._add_topic(name, topic_id, found, existing.get(name, TopicInfo()))

    def _add_topic(
        self, name: str, topic_id: bytes, found: list[uploads.Upload], successor: TopicInfo
    ) -> None:
        found = uploads.add_topic(self.content, name, topic_id, found, successor)
        self.new_topics.add(name)
        self.findings += uploads.findings_about(name, found)
        for number, point in enumerate(self.content.point.topics[-1].partitions):
            self.content.topics[-1].pointers.add()
            partition, manifest = TopicPartition(name, number), found[number].manifest
            folder = f"{topic_folder_name(name, topic_id)}/{number}"
            if pieces := listed_pieces(partition, folder, manifest, point):
                self._add(partition, pieces, [manifest], manifest.start_offset)


def _is_entangled(topic: str, *, has_transactions: bool) -> bool:
    """The registry's transactions write a single record. Connect's offsets and an application's description
    speak for the contents of other topics, with or without transactions.
    """
    if topic == CONNECT_OFFSETS_TOPIC or application_names([topic]):
        return True
    return has_transactions and topic != SCHEMAS_TOPIC


def _creation_order(topic_id: bytes) -> bytes:
    """An id ends with the index of the metadata entry that created its topic."""
    return topic_id[TOPIC_ID_PREFIX_BYTES:]
