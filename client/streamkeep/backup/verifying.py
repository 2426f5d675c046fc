"""Reads a whole backup, to check it or to copy it to another bucket."""

from __future__ import annotations

from contextlib import nullcontext

from streamkeep.backup import stored
from streamkeep.backup.archive import Archive, Backup, Meter, in_parallel
from streamkeep.backup.claims import claimed
from streamkeep.backup.earlier import other_clusters_with_records
from streamkeep.backup.findings import COPY_READABLE, EMPTY_NOT_COPIED
from streamkeep.backup.pieces import Piece
from streamkeep.backup.reports import BackupError, Progress, UnreadableObjectError, Verification, no_progress
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.bucket_urls import folder_of
from streamkeep_common.seams.real.folder_modes import is_as_private
from streamkeep_proto.v1.backup_pb2 import StoredBackup


async def verify_backup(
    archive: Archive, name: str | None = None, *, progress: Progress = no_progress
) -> Verification:
    """Read every record of a backup (default: the newest), and return what is missing or damaged."""
    backup = await archive.find(name)
    pieces: list[Piece] = []
    problems: list[str] = []
    meter = Meter(backup.stored.size_bytes, progress)

    async def list_pieces(partition: TopicPartition) -> None:
        try:
            pieces.extend(await backup.pieces(partition))
        except UnreadableObjectError as error:
            problems.append(error.message)

    async def check(piece: Piece) -> None:
        try:
            await backup.read(piece)
        except UnreadableObjectError as error:
            problems.append(error.message)
        meter.add(piece.size_bytes)

    await in_parallel(list_pieces, backup.partitions)
    await in_parallel(check, pieces)
    return Verification(backup.info, len(pieces), sorted(problems), list(backup.findings))


async def copy_backup(
    archive: Archive,
    destination: Archive,
    name: str | None = None,
    *,
    recheck: bool = True,
    progress: Progress = no_progress,
) -> Verification:
    """Copy a backup (default: the newest whole one) with all its objects, which are verified on the way.

    The copy is listed only once it is complete. Objects of an earlier copy are checked and kept. In a
    cluster's own bucket, this only puts back the objects of a backup that is still listed there.
    Without `recheck`, only the last byte is read of those that the destination lists with the right size.
    Raises BackupError if an object is missing or damaged.

    An empty backup is copied beside another cluster's records only if it is named. Otherwise the result has
    the finding `empty-not-copied`.
    """
    backup = await archive.find(name, topics=())
    copy = await _copy_of(backup, destination)
    if name is None and backup.info.is_empty and await other_clusters_with_records(destination, copy.folder):
        return Verification(backup.info, 0, [], [EMPTY_NOT_COPIED(item=backup.info.name)])
    pieces: dict[TopicPartition, list[Piece]] = {}
    manifests: list[str] = []

    async def survey(partition: TopicPartition) -> None:
        pieces[partition] = await backup.pieces(partition)
        manifests.extend(await backup.manifest_keys(partition))

    async def copy_manifest(key: str) -> None:
        await copy.put(key, await backup.get(key))

    await in_parallel(survey, backup.partitions)
    objects = [each.name for own in pieces.values() for each in own]
    keys = [stored.key_of(copy.info.name), *manifests, *objects]
    is_in_own_folder = copy.info.expires_ms is not None  # which is never pruned
    async with nullcontext() if is_in_own_folder else claimed(destination, copy.folder, copy.info.name, keys):
        await in_parallel(copy_manifest, manifests)
        await _copy_objects(backup, copy, pieces, recheck=recheck, progress=progress)
        await copy.store()
    details = list(backup.findings)
    if (folder := folder_of(copy.url)) and not await is_as_private(folder_of(backup.url), folder):
        details.append(COPY_READABLE(item=folder))
    return Verification(copy.info, len(objects), [], details)


async def _copy_objects(
    backup: Backup,
    copy: Backup,
    pieces: dict[TopicPartition, list[Piece]],
    *,
    recheck: bool,
    progress: Progress,
) -> None:
    due: list[Piece] = []
    listed: list[Piece] = []

    async def select(partition: TopicPartition) -> None:
        own = pieces[partition]
        lacking = {each.name for each in (own if recheck else await copy.unlisted(partition, own))}
        for piece in own:
            (due if piece.name in lacking else listed).append(piece)

    async def probe(piece: Piece) -> None:
        """A listing may still show what a prune has deleted, but a read does not."""
        try:
            await copy.check_present([piece], sizes={})
        except UnreadableObjectError:
            due.append(piece)

    async def copy_piece(piece: Piece) -> None:
        try:
            await copy.read(piece)
        except UnreadableObjectError:
            await copy.put(piece.name, (await backup.read(piece)).data)
        meter.add(piece.size_bytes)

    async def confirm(partition: TopicPartition) -> None:
        for absence in await copy.absences(partition, pieces[partition]):
            raise BackupError(f"an object was deleted during the copy: {absence}", advice="Run it again.")

    await in_parallel(select, pieces)
    await in_parallel(probe, listed)
    meter = Meter(sum(each.size_bytes for each in due), progress)
    await in_parallel(copy_piece, due)
    await in_parallel(confirm, pieces)


async def _copy_of(backup: Backup, destination: Archive) -> Backup:
    """Return the backup as the destination will have it. Raises BackupError if it may not go there."""
    content, name = StoredBackup(), backup.info.name
    content.CopyFrom(backup.stored)
    content.ClearField("expires_ms")
    cluster_id, last_part = content.point.cluster_id, destination.bucket.url.rpartition("/")[2]
    folder = f"{backup.folder_name}/"
    if last_part.startswith(cluster_id) and await destination.is_in_use(""):
        folder = ""
    copy = Backup(destination, folder, name, content)
    if (copy.url + "/").startswith(backup.url + "/"):
        raise BackupError(f"the copy would be inside {backup.url}", advice="Choose another destination.")
    if folder and not await destination.is_in_use(folder):
        return copy
    try:
        return Backup(destination, folder, name, stored.decode(await copy.get(stored.key_of(name))))
    except (UnreadableObjectError, ValueError):
        raise BackupError(
            f"{copy.url} is a cluster's own folder and no longer has backup {name}, so its brokers would "
            "delete the copy",
            advice="Choose another destination, or restore from the copy where it is.",
        ) from None
