"""Reads a whole backup, to check it or to copy it to another bucket."""

from __future__ import annotations

from streamkeep.backup.archive import Archive, Backup, Meter, in_parallel
from streamkeep.backup.pieces import Piece
from streamkeep.backup.reports import BackupError, Progress, UnreadableObjectError, Verification, no_progress
from streamkeep.topic_partition import TopicPartition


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
    return Verification(backup.info, len(pieces), sorted(problems))


async def copy_backup(
    archive: Archive, destination: Archive, name: str | None = None, *, progress: Progress = no_progress
) -> Verification:
    """Copy a backup (default: the newest) with all its objects, which are verified on the way.

    The copy is listed only once it is complete. Objects of an earlier copy are checked and kept.
    Raises BackupError if an object is missing or damaged.
    """
    backup = await archive.find(name)
    backup.stored.ClearField("expires_ms")
    copy = Backup(destination, backup.stored.point.cluster_id + "/", backup.info.name, backup.stored)
    if (copy.url + "/").startswith(backup.url + "/"):
        raise BackupError(f"the copy would be inside {backup.url}", advice="Choose another destination.")
    pieces: list[Piece] = []
    meter = Meter(backup.stored.size_bytes, progress)

    async def copy_manifest(partition: TopicPartition) -> None:
        pieces.extend(await backup.pieces(partition))
        if manifest := backup.manifest_name(partition):
            await copy.put(manifest, await backup.get(manifest))

    async def copy_piece(piece: Piece) -> None:
        try:
            await copy.read(piece)
        except UnreadableObjectError:
            await copy.put(piece.name, (await backup.read(piece)).data)
        meter.add(piece.size_bytes)

    await in_parallel(copy_manifest, backup.partitions)
    await in_parallel(copy_piece, pieces)
    await copy.store()
    return Verification(copy.info, len(pieces), [])
