"""Chooses the backup or the manifests to restore from, when topics were deleted or names reused."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple
from uuid import UUID

from streamkeep.backup import findings, stored
from streamkeep.backup.archive import Archive, Backup, ListedBackup
from streamkeep.backup.lineage import ClusterBackups, Lineage, describe_choices, lineage_of
from streamkeep.backup.reports import BackupError, NoBackupError
from streamkeep.backup.uploads import uploads_as_backup
from streamkeep.backup.verdicts import Verdict
from streamkeep_common.findings import Finding, listed
from streamkeep_common.mirroring import RESTORE_LINK_PREFIX
from streamkeep_common.tier.names import LONGEST_TOPIC, parse_topic_folder, topic_folder_name
from streamkeep_proto.v1.coordinator_pb2 import DescribeTierResponse, TopicInfo

_CHECK_NAME = (
    "Check the name, and add the cluster's folder to the URL if several share the bucket. A deleted topic "
    "stays there only if it had tier=on, and only for the delete delay."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    """The options of `restore_backup` that say what to restore. Raises ValueError if they conflict."""

    name: str | None
    at_ms: int | None
    topics: Collection[str]
    topic_id: bytes | None
    from_manifests: bool
    skip_missing: bool

    def __post_init__(self) -> None:
        if self.topic_id is not None and len(self.topics) != 1:
            raise ValueError("a topic id needs exactly one topic")
        if self.from_manifests and not self.allows_manifests:
            raise ValueError("from_manifests needs topics, and neither a backup's name nor a time")

    @property
    def allows_manifests(self) -> bool:
        return bool(self.topics) and self.name is None and self.at_ms is None

    def is_in(self, backup: Backup) -> bool:
        ids = backup.topic_ids
        return all(each in ids and self.topic_id in (None, ids[each]) for each in self.topics)


async def choose_backup(
    archive: Archive, choice: Choice, successors: Mapping[str, TopicInfo], cluster: DescribeTierResponse
) -> Backup:
    """Return what to restore, with findings about the other topics that had the same names.

    `successors` has the topics of `cluster` that the chosen ones would replace. Raises BackupError.
    """
    backup = await _usual_backup(archive, choice)
    if backup is None:
        lineage = await _lineage_with(archive, choice.topics, cluster)
        folders, rivals = lineage.folders, lineage.rivals
    else:
        folders = _continued(backup.lineage, cluster) if choice.allows_manifests else backup.lineage
        rivals = [] if backup.folder == folders[0] and choice.is_in(backup) else backup.rivals
    _refuse_own_rehearsal(archive, folders, cluster.cluster_id)
    refuse_a_rehearsal(archive, rivals, cluster)
    history = _History(archive, folders)
    await history.read_uploads(choice.topics if choice.topics or backup is None else backup.info.topics)
    if backup is None or not choice.is_in(backup):
        await history.read_backups()
        if backup is not None and not choice.allows_manifests and (choice.name or not choice.topic_id):
            raise await history.refusal(f"backup {backup.info.name} does not have {_lacking(backup, choice)}")
        backup = await _search(history, choice, successors)
    backup.findings += await history.namesakes_of(backup)
    return backup


def refuse_a_rehearsal(
    archive: Archive, rivals: Sequence[ClusterBackups], cluster: DescribeTierResponse
) -> None:
    """Raise BackupError if the last rival may be a rehearsal, unless `cluster` is or continues it."""
    if not rivals:
        return
    last = rivals[-1]
    is_continued = any(each.folder == last.name for each in cluster.predecessors)
    if last.newest.cluster_id != cluster.cluster_id and not is_continued:
        raise BackupError(
            f"{archive.bucket.url} has backups of several clusters, and the one in {last.folder} may be "
            "only a rehearsal, because it was restored less than a week before its last backup",
            advice=f"Add the real cluster's folder to the URL: {describe_choices(rivals)}.",
        )


def _refuse_own_rehearsal(archive: Archive, folders: list[str], cluster_id: str) -> None:
    """Raise BackupError if the history says that the cluster has been replaced, although it answers."""
    own = [each for each in folders if each.startswith(cluster_id)]
    if own and own[-1] != folders[-1]:
        raise BackupError(
            f"{archive.bucket.url} has backups of several clusters: this one's in {own[-1]}, and in "
            f"{folders[-1]} those of one that was restored from it, as in a rehearsal",
            advice="Add one cluster's folder to the URL, or name a backup.",
        )


def _continued(folders: list[str], cluster: DescribeTierResponse) -> list[str]:
    """Add the cluster's own folder to its predecessor's. It may have uploads before it has a backup."""
    is_successor = bool(cluster.predecessors) and folders[-1:] == [f"{cluster.predecessors[-1].folder}/"]
    return [*folders, f"{cluster.store.folder or cluster.cluster_id}/"] if is_successor else folders


async def _usual_backup(archive: Archive, choice: Choice) -> Backup | None:
    if choice.from_manifests:
        return None
    try:
        return await archive.find(choice.name, at_ms=choice.at_ms, topics=choice.topics)
    except NoBackupError as error:
        if choice.allows_manifests:
            return None
        if choice.name is None and choice.at_ms is None and (uploaded := await _uploaded_topics(archive)):
            error.advice = (
                f"It has uploads of {', '.join(uploaded)}, whose records come back without settings and "
                "groups if you name each topic with --topic."
            )
        raise


async def _uploaded_topics(archive: Archive) -> list[str]:
    folders = [each for it in await archive.cluster_folders() for each in await archive.folders_in(it)]
    return sorted({name for name, _ in filter(None, map(parse_topic_folder, folders))})


def _lacking(backup: Backup, choice: Choice) -> str:
    return listed(set(choice.topics).difference(backup.topic_ids)) or "the topic with that id"


async def _lineage_with(archive: Archive, topics: Collection[str], cluster: DescribeTierResponse) -> Lineage:
    """Return the folders to which any of the topics has uploaded, which must be of one history."""
    folders = [
        each
        for each in await archive.cluster_folders()
        if any((await _uploaded_ids(archive, each, topics)).values())
    ]
    if not folders:
        raise BackupError(
            f"{archive.bucket.url} has no backup to use, and no uploads of {listed(topics)}",
            advice=_CHECK_NAME,
        )
    if len(folders) == 1:
        return Lineage(folders)
    lineage = lineage_of(await archive.clusters()) or Lineage([])
    history = _continued(lineage.folders, cluster)
    if not set(folders) <= set(history):
        raise BackupError(
            f"{archive.bucket.url} has {listed(topics)} of several clusters: {' '.join(folders)}",
            advice="Add one cluster's folder to the URL.",
        )
    return Lineage(history, rivals=lineage.rivals)


async def _uploaded_ids(archive: Archive, folder: str, topics: Collection[str]) -> dict[str, set[bytes]]:
    ids: dict[str, set[bytes]] = {}
    for name, topic_id in filter(None, map(parse_topic_folder, await archive.folders_in(folder))):
        ids.setdefault(name, set()).add(topic_id)
    return {each: set(ids.get(each[:LONGEST_TOPIC], ())) for each in topics}


async def _search(history: _History, choice: Choice, successors: Mapping[str, TopicInfo]) -> Backup:
    """Return the newest backup that has the topics, or their uploads if no backup has any of them."""
    ids = {
        each: await history.identify(each, choice.topic_id, successors.get(each)) for each in choice.topics
    }
    backups = [] if choice.from_manifests else history.backups
    for each in (it for it in backups if choice.at_ms is None or it.time_ms <= choice.at_ms):
        if each.problem:
            raise BackupError(each.problem, advice="Choose a backup with --name, or add --from-manifests.")
        if ids.items() <= each.ids.items():
            backup = await history.archive.open(each.listed)
            backup.findings += (findings.EARLIER_BACKUP(topic=it, item=backup.info.name) for it in ids)
            return backup
    if not choice.allows_manifests:
        raise await history.refusal(f"no backup as old as that has {listed(ids)} with that id")
    if any(ids.items() & each.ids.items() for each in backups):
        raise await history.refusal(f"no backup has all of {listed(ids)}, so restore them separately")
    if len(folders := {history.folder_of[each] for each in ids.values()}) > 1:
        raise await history.refusal(f"different clusters uploaded {listed(ids)}, so restore them separately")
    return await uploads_as_backup(
        history.archive, folders.pop(), ids, successors, skip_missing=choice.skip_missing
    )


class _Contents(NamedTuple):
    """The ids that a backup has for the names in question, or why it cannot be read."""

    listed: ListedBackup
    time_ms: int
    ids: Mapping[str, bytes]
    problem: str = ""


@dataclass(slots=True)
class _History:
    """All topics that have had certain names in a cluster and its predecessors, and their `backups`.

    `folders` is oldest first, and `backups` newest first.
    """

    archive: Archive
    folders: list[str]
    ids: dict[str, set[bytes]] = field(default_factory=dict)
    folder_of: dict[bytes, str] = field(default_factory=dict)
    backups: list[_Contents] = field(default_factory=list)
    _origins: dict[bytes, bytes] = field(default_factory=dict)
    """The origin id of each topic that is in a backup. A restored topic has a new id, but keeps that one."""

    async def read_uploads(self, topics: Collection[str]) -> None:
        for folder in self.folders:
            for topic, ids in (await _uploaded_ids(self.archive, folder, topics)).items():
                self.ids.setdefault(topic, set()).update(ids)
                self.folder_of |= dict.fromkeys(ids, folder)

    async def read_backups(self) -> None:
        if self.backups:
            return
        by_folder = {each: await self.archive.backups_in(each) for each in self.folders}
        by_name = {each.name: each for own in by_folder.values() for each in own}
        async for info, verdict, backup in self.archive.judged(by_folder):
            if backup is None:
                self.backups.append(_Contents(by_name[info.name], info.time_ms + 999, {}, info.problem))
            elif verdict is not Verdict.BEFORE_RESTORE:
                self._add(by_name[info.name], backup)

    def _add(self, each: ListedBackup, backup: Backup) -> None:
        ids = {topic: topic_id for topic, topic_id in backup.topic_ids.items() if topic in self.ids}
        self.backups.append(_Contents(each, backup.info.time_ms, ids))
        for point, saved in zip(backup.stored.point.topics, backup.stored.topics, strict=True):
            if point.topic in ids:
                self.ids[point.topic].add(point.topic_id)
                self.folder_of[point.topic_id] = each.folder
                self._origins[point.topic_id] = saved.origin_id

    def _continues(self, later: bytes, earlier: bytes) -> bool:
        """Return whether the topic `later` is the topic `earlier`, restored into a successor."""
        if not {later, earlier} <= self._origins.keys() or self._origins[later] != self._origins[earlier]:
            return False
        return self.folders.index(self.folder_of[earlier]) < self.folders.index(self.folder_of[later])

    async def identify(self, topic: str, chosen_id: bytes | None, successor: TopicInfo | None) -> bytes:
        """Return the id of the topic that is meant. Raises BackupError unless exactly one can be."""
        ids, url = self.ids[topic], f"{self.archive.bucket.url}/{self.folders[-1]}".removesuffix("/")
        if not ids:
            raise BackupError(f"{topic} is in no backup, and {url} has no uploads of it", advice=_CHECK_NAME)
        if chosen_id is not None:
            if chosen_id not in ids:
                raise await self.refusal(f"{url} has no topic {topic} with the id {UUID(bytes=chosen_id)}")
            return chosen_id
        mirror = (successor or TopicInfo()).mirror
        if mirror.link.startswith(RESTORE_LINK_PREFIX) and mirror.peer_topic_id in ids:
            return mirror.peer_topic_id  # An earlier run has chosen, and has uploaded under the same name.
        ids = {each for each in ids if not any(self._continues(other, each) for other in ids)}
        if len(ids) > 1:
            raise await self.refusal(f"several topics had the name {topic}")
        if len(topic) >= LONGEST_TOPIC:
            raise await self.refusal(f"the bucket's folders have only the beginning of the name {topic}")
        return next(iter(ids))

    async def namesakes_of(self, backup: Backup) -> list[Finding]:
        """Describe every topic that shares its name with one that is restored."""
        found, chosen = [], backup.topic_ids
        for topic in sorted(name for name, ids in self.ids.items() if ids - {chosen[name]}):
            await self.read_backups()
            own = chosen[topic]
            others = sorted(
                each
                for each in self.ids[topic] - {own}
                if not (self._continues(own, each) or self._continues(each, own))
            )
            for topic_id in [own, *others] if others else ():
                kind = findings.NAME_REUSED if topic_id == own else findings.NAMESAKE
                found.append(
                    kind(topic=topic, item=UUID(bytes=topic_id), what=await self._about(topic, topic_id))
                )
        return found

    async def refusal(self, why: str) -> BackupError:
        """Return an error whose advice lists what can be restored."""
        options = [
            f"--topic {topic} --topic-id {UUID(bytes=topic_id)} ({await self._about(topic, topic_id)})"
            for topic, ids in sorted(self.ids.items())
            for topic_id in sorted(ids)
        ]
        advice = f"Choose one of these instead: {'; '.join(options)}." if options else _CHECK_NAME
        return BackupError(why, advice=advice)

    async def _about(self, topic: str, topic_id: bytes) -> str:
        newest = next((it.listed.name for it in self.backups if it.ids.get(topic) == topic_id), None)
        where = "in no backup" if newest is None else f"last in backup {newest}"
        folder = self.folder_of.get(topic_id, self.folders[-1]) + topic_folder_name(topic, topic_id)
        if not (objects := await self.archive.objects_in(folder)):
            return f"no uploads, {where}"
        written = stored.time_text(max(each.modified_ms for each in objects))
        return f"{sum(each.size for each in objects):,} bytes uploaded until {written}, {where}"
