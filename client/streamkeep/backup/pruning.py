"""Removes old copies of backups, and the objects that no other copy needs."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from streamkeep.backup import findings, stored
from streamkeep.backup.archive import Archive, ListedBackup, Meter, in_parallel
from streamkeep.backup.claims import ABANDONED_MS, Lease, leased, read_claims
from streamkeep.backup.pieces import Piece
from streamkeep.backup.prune_rules import COPY_FIRST, Rule, newest_whole, newest_whole_of_each
from streamkeep.backup.reports import (
    BackupError,
    BackupInfo,
    Progress,
    PruneReport,
    UnreadableObjectError,
    no_progress,
)
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.findings import Finding
from streamkeep_common.seams.bucket import StoredObject
from streamkeep_common.tier.names import generation_of, parse_topic_folder


async def prune_copies(
    archive: Archive,
    *,
    keep: int | None = None,
    older_than_ms: int | None = None,
    names: Collection[str] = (),
    plan: PruneReport | None = None,
    dry_run: bool = False,
    progress: Progress = no_progress,
) -> PruneReport:
    """Remove the copies before the newest `keep` whole ones, or those of backups that are `older_than_ms`.
    With both, a copy must meet both conditions. Those in `names` are removed even if they are unreadable.

    The newest whole copy always stays, and so does what a running `copy_backup` needs. The copies of a
    restored cluster and of its predecessor are counted separately, so a rehearsal displaces none. The last
    copy of a topic that has become a mirror stays too, unless it is in `names`.

    With `plan`, the result of a dry run, only copies that it lists are removed. Raises BackupError, and
    deletes nothing, in a cluster's own folder, if a manifest is unreadable, or if the newest whole copy turns
    out to be damaged. An interrupted call can be repeated.
    """
    rule = Rule(keep, older_than_ms, names, plan)
    folders = await _folders_of_copies(archive)
    surveys = [_Survey(archive, each, names) for each in folders]
    if dry_run:
        for survey in surveys:
            await survey.read(archive.clock.now_ms())
        return await _plan(surveys, rule, archive.clock.now_ms())
    async with AsyncExitStack() as stack:
        leases = [await stack.enter_async_context(leased(archive, each)) for each in folders]
        for survey, lease in zip(surveys, leases, strict=True):
            await survey.read(lease.taken_ms)
        # A copy that has ended meanwhile may show that a predecessor is alive.
        if len(folders) > 1 and await _folders_of_copies(archive) != folders:
            raise BackupError(
                f"the clusters in {archive.bucket.url} have changed during the prune",
                advice="Nothing was deleted. Run it again.",
            )
        report = await _plan(surveys, rule, archive.clock.now_ms())
        await _verify_successors(surveys, progress)
        meter = Meter(report.size_bytes, progress)
        for survey, lease in zip(surveys, leases, strict=True):
            await survey.delete(lease, meter)
    return report


async def _folders_of_copies(archive: Archive) -> list[str]:
    """Return the folders of one history, oldest first, and then those of empty clusters.

    Raises BackupError if there are several histories, or if one of the folders is a cluster's own.
    """
    lineage = await archive.lineage()
    folders = [*lineage.folders, *(each.folder for each in lineage.empty)]
    for folder in folders:
        if await archive.is_in_use(folder):
            raise _own_folder(archive, folder)
    return [*await _emptied_folders(archive, folders), *folders]


async def _emptied_folders(archive: Archive, folders: Collection[str]) -> list[str]:
    """Return the predecessors' folders without copies, in which an earlier prune may have left objects."""
    if not any(folders):
        return []  # The URL has no copies, or names one cluster's folder.
    others = {f"{each}/" for each in await archive.folders_in("")}.difference(folders)
    clusters = await archive.clusters() if others else []
    replaced = {f"{each.folder}/" for cluster in clusters for each in cluster.predecessors}
    emptied = (others & replaced).difference(each.folder for each in clusters)
    return [each for each in sorted(emptied) if not await archive.is_in_use(each)]


async def _plan(surveys: Sequence[_Survey], rule: Rule, now_ms: int) -> PruneReport:
    """Decide what goes in each folder, and return what deleting it will do."""
    clusters = [each.copies for each in surveys]
    unwanted = rule.select(clusters, now_ms)
    mirrored = {name for each in surveys for name in rule.last_with_mirrors(each.copies, each.mirrors)}
    selected = [each for each in unwanted if each.name not in mirrored]
    spared = sum([await each.choose(selected) for each in surveys])
    removed = sorted((it for each in surveys for it in each.removed), key=_oldest_first)
    kept = sorted((it for each in surveys for it in each.kept), key=_oldest_first)
    details = [
        *_risks(surveys, kept),
        *_still_needed(selected, removed),
        *_kept_for_predecessors(surveys),
        *_kept_for_mirrors(unwanted, mirrored),
    ]
    if spared:
        details.append(findings.OBJECTS_SPARED(total=f"{spared:,}"))
    sizes = [each.sizes[key] for each in surveys for key in each.unneeded]
    return PruneReport(removed, kept, len(sizes), sum(sizes), details)


def _risks(surveys: Sequence[_Survey], kept: Sequence[BackupInfo]) -> Iterator[Finding]:
    """Say what the remaining copies cannot restore."""
    for copy in kept:
        if copy.problem:
            yield findings.COPY_DAMAGED(item=copy.name, why=copy.problem)
    for topic in _lost_topics(surveys):
        yield findings.LAST_COPY(topic=topic)


def _still_needed(selected: Sequence[BackupInfo], removed: Sequence[BackupInfo]) -> Iterator[Finding]:
    """Name the copies that were selected but stay, because a running `copy_backup` needs them."""
    return (findings.COPY_RUNNING(item=each.name) for each in selected if each not in removed)


def _kept_for_predecessors(surveys: Sequence[_Survey]) -> Iterator[Finding]:
    """Name the copies that no newer one will displace, because their cluster seems to have been replaced."""
    restored = [at for at, each in enumerate(surveys) if any(it.predecessor for it in each.kept)]
    for survey in surveys[: max(restored, default=0)]:
        yield from (findings.PREDECESSOR_KEPT(item=each.name) for each in survey.kept)


def _kept_for_mirrors(unwanted: Sequence[BackupInfo], mirrored: Collection[str]) -> Iterator[Finding]:
    """Name the old copies that stay as the last of a topic that has become a mirror."""
    return (findings.MIRRORED_KEPT(item=each.name) for each in unwanted if each.name in mirrored)


def _oldest_first(copy: BackupInfo) -> tuple[int, str]:
    return copy.time_ms, copy.name


def _lost_topics(surveys: Sequence[_Survey]) -> Iterator[str]:
    """Yield the topics that only removed copies have. A restored topic lives on in its successor's copies."""
    for position, survey in enumerate(surveys):
        continued = {it.origin_id for later in surveys[position + 1 :] for it in later.topics_in(later.kept)}
        lost = survey.topics_in(survey.removed) - survey.topics_in(survey.kept)
        yield from sorted(each.name for each in lost if each.origin_id not in continued)


async def _verify_successors(surveys: Sequence[_Survey], progress: Progress) -> None:
    """Raise BackupError if a copy that takes the place of removed ones has damage that they may not have."""
    clusters = [each.copies for each in surveys]
    newest_of_all, needs_other_cluster = newest_whole(clusters), False
    for survey, newest in zip(surveys, newest_whole_of_each(clusters), strict=True):
        if not survey.removed:
            continue
        if newest is not None and newest in survey.kept:
            await survey.verify(newest, progress, is_shared_trusted=True)
        else:
            needs_other_cluster = True
    for survey in surveys:
        if needs_other_cluster and newest_of_all is not None and newest_of_all in survey.kept:
            await survey.verify(newest_of_all, progress, is_shared_trusted=False)


class _Topic(NamedTuple):
    name: str
    topic_id: bytes
    origin_id: bytes


@dataclass(slots=True)
class _Survey:
    """Finds out which copies in one cluster's folder need which objects. Keys are relative to `folder`."""

    archive: Archive
    folder: str
    named: Collection[str]
    """The copies that may be unreadable, because the caller has named them."""
    copies: list[BackupInfo] = field(default_factory=list)
    removed: list[BackupInfo] = field(default_factory=list)
    kept: list[BackupInfo] = field(default_factory=list)
    sizes: dict[str, int] = field(default_factory=dict)
    unneeded: list[str] = field(default_factory=list)
    mirrors: dict[str, frozenset[str] | None] = field(default_factory=dict)
    """The mirrors that each copy leaves out, if they are known."""
    _claimed: set[str] = field(default_factory=set)
    _left_behind: list[str] = field(default_factory=list)
    _recent: set[str] = field(default_factory=set)
    _users: dict[str, int] = field(default_factory=dict)
    """The copies that need each key, as a bit for each. Most keys are shared, so sets would be too large."""
    _bits: dict[str, int] = field(default_factory=dict)
    _topics: dict[_Topic, int] = field(default_factory=dict)
    """Likewise, the copies that have each topic."""

    async def read(self, now_ms: int) -> None:
        """Fill `copies`, oldest first, `mirrors` and `sizes`."""
        self._claimed, self._left_behind = await read_claims(self.archive, self.folder, now_ms)
        backups, objects = await self.archive.backups_in(self.folder), await self._objects()
        self.sizes = {key: each.size for key, each in objects.items()}
        self._recent = {key for key, each in objects.items() if each.modified_ms > now_ms - ABANDONED_MS}
        self.copies = sorted([await self._read(each) for each in backups], key=_oldest_first)

    async def choose(self, selected: Collection[BackupInfo]) -> int:
        """Fill `removed`, `kept` and `unneeded`. Returns how many objects stay only for unfinished copies."""
        self.removed = [
            each for each in self.copies if each in selected and stored.key_of(each.name) not in self._claimed
        ]
        self.kept = [each for each in self.copies if each not in self.removed]
        keeping = self._bits_of(self.kept)
        unused = {key for key in self.sizes if not self._users.get(key, 0) & keeping}
        recent = (unused - self._users.keys()) & self._recent
        spared = unused & (self._claimed | recent)
        self.unneeded = sorted(unused - spared)
        return len(spared)

    def topics_in(self, copies: Collection[BackupInfo]) -> set[_Topic]:
        wanted = self._bits_of(copies)
        return {topic for topic, bits in self._topics.items() if bits & wanted}

    def _bits_of(self, copies: Collection[BackupInfo]) -> int:
        return sum(self._bits[each.name] for each in copies)

    async def delete(self, lease: Lease, meter: Meter) -> None:
        async def delete(key: str) -> None:
            await lease.delete(self.folder + key)
            meter.add(self.sizes.get(key, 0))

        # In this order, an interruption leaves no listed copy without its objects.
        await in_parallel(delete, [stored.key_of(each.name) for each in self.removed])
        await in_parallel(delete, [*self.unneeded, *self._left_behind])

    async def verify(self, copy: BackupInfo, progress: Progress, *, is_shared_trusted: bool) -> None:
        """Read a copy's objects, and raise BackupError if one is damaged.

        With `is_shared_trusted`, those that all removed copies have too are not read, so a regular prune
        reads only what is new.
        """
        backup, removed = await self.archive.find(copy.name), self._bits_of(self.removed)
        pieces = [piece for each in backup.partitions for piece in await backup.pieces(each)]
        unshared = [each for each in pieces if not is_shared_trusted or removed & ~self._users[each.name]]
        meter = Meter(sum(each.size_bytes for each in unshared), progress)

        async def read(piece: Piece) -> None:
            try:
                await backup.read(piece)
            except UnreadableObjectError as error:
                message = f"the copy {backup.info.name} is damaged: {error.message}"
                raise BackupError(message, advice=COPY_FIRST) from None
            meter.add(piece.size_bytes)

        await in_parallel(read, unshared)

    async def _objects(self) -> dict[str, StoredObject]:
        """Return the partitions' objects and manifests. Whatever else the folder has is left alone."""
        found = {}
        for each in await self.archive.objects_in(self.folder):
            parts = (key := each.name.removeprefix(self.folder)).split("/")
            if len(parts) == 3 and parse_topic_folder(parts[0]) and generation_of(parts[2]) is not None:
                found[key] = each
        return found

    async def _read(self, copy: ListedBackup) -> BackupInfo:
        """Note what a copy needs, and return it with its problem."""
        bit = self._bits[copy.name] = 1 << len(self._bits)
        try:
            backup = await self.archive.open(copy)
        except UnreadableObjectError as error:
            return BackupInfo(copy.name, copy.second_ms, problem=self._tolerated(copy, error))
        if backup.info.expires_ms:
            raise _own_folder(self.archive, self.folder)
        self.mirrors[copy.name] = stored.omitted_mirrors(backup.stored)
        for point, saved in zip(backup.stored.point.topics, backup.stored.topics, strict=True):
            topic = _Topic(point.topic, point.topic_id, saved.origin_id)
            self._topics[topic] = self._topics.get(topic, 0) | bit
        problems = []

        async def note(partition: TopicPartition) -> None:
            try:
                pieces, manifests = await backup.pieces(partition), await backup.manifest_keys(partition)
            except UnreadableObjectError as error:
                problems.append(self._tolerated(copy, error))
                pieces, manifests = [], [backup.manifest_name(partition)]
            for key in (*manifests, *(each.name for each in pieces)):
                self._users[key] = self._users.get(key, 0) | bit
            try:
                await backup.check_present(pieces, self.sizes)
            except UnreadableObjectError as error:
                problems.append(error.message)

        await in_parallel(note, backup.partitions)
        return replace(backup.info, problem=min(problems, default=""))

    def _tolerated(self, copy: ListedBackup, error: UnreadableObjectError) -> str:
        """Return the problem of an unreadable copy that the caller has named, and raise that of any other."""
        if copy.name not in self.named:
            raise BackupError(
                f"it is unknown which objects the copy {copy.name} needs: {error.message}",
                advice=f"Nothing was deleted. Copy that backup again, or remove it with --name {copy.name}.",
            ) from None
        return error.message


def _own_folder(archive: Archive, folder: str) -> BackupError:
    return BackupError(
        f"{archive.bucket.url}/{folder} is a cluster's own folder, whose objects its brokers need",
        advice="Nothing was deleted. Prune the destination of a copy instead. A running cluster removes its "
        "own expired backups. A lost one's folder stays until you delete it, which loses its backups and "
        "whatever was not restored from it.",
    )
