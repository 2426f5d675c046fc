"""Removes old copies of backups, and the objects that no other copy needs."""

from __future__ import annotations

from collections.abc import Collection, Container, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from streamkeep.backup import findings, stored
from streamkeep.backup.archive import Archive, ListedBackup, Meter, in_parallel
from streamkeep.backup.claims import ABANDONED_MS, leased, read_claims
from streamkeep.backup.pieces import Piece
from streamkeep.backup.reports import (
    BackupError,
    BackupInfo,
    Progress,
    PruneReport,
    UnreadableObjectError,
    no_progress,
)
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import CorruptLogError
from streamkeep_common.findings import listed
from streamkeep_common.seams.bucket import StoredObject
from streamkeep_common.tier.manifests import decode_manifest
from streamkeep_common.tier.names import generation_of, parse_manifest_name, parse_topic_folder

_COPY_FIRST = "Nothing was deleted. First make a newer one with `streamctl backup copy`."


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

    The newest whole copy always stays, and so does what a running `copy_backup` needs. With `plan`, the
    result of a dry run, only copies that it lists are removed. Raises BackupError, and deletes nothing, in a
    cluster's own folder, if a manifest is unreadable, or if that copy turns out to be damaged. An
    interrupted call can be repeated.
    """
    rule = _Rule(keep, older_than_ms, names, plan)
    if (folder := await archive.backups_folder()) is None:
        return PruneReport(removed=rule.select([], 0))
    if await archive.is_in_use(folder):
        raise _own_folder(archive, folder)
    survey = _Survey(archive, folder, rule)
    if dry_run:
        return await survey.plan(archive.clock.now_ms())
    async with leased(archive, folder) as lease:
        report = await survey.plan(lease.taken_ms)
        await survey.verify_successor(report, progress)
        meter = Meter(report.size_bytes, progress)

        async def delete(key: str) -> None:
            await lease.delete(folder + key)
            meter.add(survey.sizes.get(key, 0))

        # In this order, an interruption leaves no listed copy without its objects.
        await in_parallel(delete, [stored.key_of(each.name) for each in report.removed])
        await in_parallel(delete, survey.unneeded)
    return report


@dataclass(frozen=True, slots=True)
class _Rule:
    """Which copies the caller wants removed."""

    keep: int | None
    older_than_ms: int | None
    names: Collection[str]
    plan: PruneReport | None

    def __post_init__(self) -> None:
        if isinstance(self.names, str):
            raise TypeError("names must be a collection of names, not one string")
        if self.keep is None and self.older_than_ms is None and not self.names:
            raise ValueError("say which copies to remove, with keep, older_than_ms or names")
        if (self.keep is not None and self.keep < 1) or (self.older_than_ms or 0) < 0:
            raise ValueError("keep must be at least 1, and older_than_ms at least 0")

    def select(self, copies: Sequence[BackupInfo], now_ms: int) -> list[BackupInfo]:
        """Return those of the `copies`, which are oldest first, to remove. Raises BackupError."""
        if unknown := set(self.names).difference(each.name for each in copies):
            raise BackupError(f"there is no copy named {listed(unknown)}")
        complete = _of_all_topics(copies)
        whole = [each for each in complete if not each.problem]
        if whole and whole[-1].name in self.names:
            raise BackupError(f"{whole[-1].name} is the newest whole copy", advice=_COPY_FIRST)
        before_ms = 0
        if copies and (self.keep, self.older_than_ms) != (None, None):
            if not whole:
                raise BackupError(f"no copy is whole: {complete[-1].problem}", advice=_COPY_FIRST)
            times_ms = [each.time_ms for each in whole if each.name not in self.names]
            before_ms = min(times_ms[-(self.keep or 1) :])
            if self.older_than_ms is not None:
                before_ms = min(before_ms, now_ms - self.older_than_ms)
        allowed = {each.name for each in (copies if self.plan is None else self.plan.removed)}
        return [
            it for it in copies if it.name in allowed and (it.name in self.names or it.time_ms < before_ms)
        ]


@dataclass(slots=True)
class _Survey:
    """Finds out which copies need which objects. Keys are relative to `folder`."""

    archive: Archive
    folder: str
    rule: _Rule
    sizes: dict[str, int] = field(default_factory=dict)
    unneeded: list[str] = field(default_factory=list)
    _users: dict[str, int] = field(default_factory=dict)
    """The copies that need each key, as a bit for each. Most keys are shared, so sets would be too large."""
    _bits: dict[str, int] = field(default_factory=dict)
    _topics: dict[tuple[str, bytes], int] = field(default_factory=dict)
    """Likewise, the copies that have each topic."""

    async def plan(self, now_ms: int) -> PruneReport:
        """Fill `unneeded`, and return what deleting them and the removed copies will do."""
        claimed, left_behind = await read_claims(self.archive, self.folder, now_ms)
        backups, objects = await self.archive.backups_in(self.folder), await self._objects()
        self.sizes = {key: each.size for key, each in objects.items()}
        copies = sorted([await self._read(each) for each in backups], key=lambda it: (it.time_ms, it.name))
        selected = self.rule.select(copies, self.archive.clock.now_ms())
        removed = [each for each in selected if stored.key_of(each.name) not in claimed]
        kept = [each for each in copies if each not in removed]
        keeping = sum(self._bits[each.name] for each in kept)
        unused = {key for key in objects if not self._users.get(key, 0) & keeping}
        recent = {it for it in unused - self._users.keys() if objects[it].modified_ms > now_ms - ABANDONED_MS}
        spared = unused & (claimed | await self._with_listed(recent, objects))
        doomed = sorted(unused - spared)
        self.unneeded = doomed + left_behind
        details = [findings.COPY_DAMAGED(item=each.name, why=each.problem) for each in kept if each.problem]
        details += (
            findings.LAST_COPY(topic=it[0]) for it, bits in self._topics.items() if not bits & keeping
        )
        details += (findings.COPY_RUNNING(item=each.name) for each in selected if each not in removed)
        details += [findings.OBJECTS_SPARED(total=f"{len(spared):,}")] if spared else []
        return PruneReport(removed, kept, len(doomed), sum(self.sizes[each] for each in doomed), details)

    async def verify_successor(self, plan: PruneReport, progress: Progress) -> None:
        """Raise BackupError if the newest whole copy has damage that a removed copy may not have.

        Objects that all of them share are not read, so a regular prune reads only what is new.
        """
        whole = [each for each in _of_all_topics(plan.kept) if not each.problem]
        if not (whole and plan.removed):
            return
        backup = await self.archive.find(whole[-1].name)
        removed = sum(self._bits[each.name] for each in plan.removed)
        pieces = [piece for each in backup.partitions for piece in await backup.pieces(each)]
        unshared = [each for each in pieces if removed & ~self._users[each.name]]
        meter = Meter(sum(each.size_bytes for each in unshared), progress)

        async def read(piece: Piece) -> None:
            try:
                await backup.read(piece)
            except UnreadableObjectError as error:
                message = f"the copy {backup.info.name} is damaged: {error.message}"
                raise BackupError(message, advice=_COPY_FIRST) from None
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
        for topic in backup.topic_ids.items():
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
        if copy.name not in self.rule.names:
            raise BackupError(
                f"it is unknown which objects the copy {copy.name} needs: {error.message}",
                advice=f"Nothing was deleted. Copy that backup again, or remove it with --name {copy.name}.",
            ) from None
        return error.message

    async def _with_listed(self, keys: set[str], existing: Container[str]) -> set[str]:
        """Add what the manifests among `keys` list. Earlier releases copy these first, and make no claim."""
        found, due = set(keys), sorted(each for each in keys if parse_manifest_name(each.rpartition("/")[2]))
        while due:
            key = due.pop()
            try:
                data = await self.archive.request(partial(self.archive.bucket.get, self.folder + key))
                manifest = decode_manifest(data, self.folder + key)
            except UnreadableObjectError:
                continue  # The listing still shows what an earlier prune has deleted.
            except CorruptLogError as error:
                advice = "Nothing was deleted. No finished copy needs this manifest, so you can delete it."
                raise BackupError(error.message, advice=advice) from None
            prefix = key.removesuffix(manifest.name)
            found.update(prefix + each.name for each in manifest.objects)
            if (base := prefix + manifest.base) in existing and base not in found:
                found.add(base)
                due.append(base)
        return found


def _of_all_topics(copies: Sequence[BackupInfo]) -> Sequence[BackupInfo]:
    """Leave out the partial copies, unless there are no others."""
    return [each for each in copies if not each.is_partial and each.cluster_id] or copies


def _own_folder(archive: Archive, folder: str) -> BackupError:
    return BackupError(
        f"{archive.bucket.url}/{folder} is a cluster's own folder, whose objects its brokers need",
        advice="Nothing was deleted. Its backups expire by themselves; prune the destination of a copy.",
    )
