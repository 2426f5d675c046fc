"""Decides which objects hold the records of a restore point, and verifies them. Performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from streamkeep.backup.reports import BackupError, UnreadableObjectError
from streamkeep.mirror.logs.frames import Chunk, chunks_of
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import CorruptBatchError
from streamkeep_common.tier.manifests import epoch_at
from streamkeep_common.tier.objects import check_object
from streamkeep_common.tier.salvage import gaps
from streamkeep_common.tier.sealing import DamagedObjectError, parsed
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint
from streamkeep_proto.v1.tier_pb2 import TierEntry, TierManifest, TierObject


class Piece(NamedTuple):
    """The offsets from `start_offset` up to `stop_offset` in the object `name`.

    Without an `entry`, it stands for the records of a manifest that cannot be read, and `problem` says why.
    """

    partition: TopicPartition
    name: str
    entry: TierEntry | None
    start_offset: int
    stop_offset: int
    problem: str = ""

    @property
    def size_bytes(self) -> int:
        return 0 if self.entry is None else self.entry.size_bytes

    def error(self, why: str) -> UnreadableObjectError:
        offsets = f"offsets {self.start_offset} to {self.stop_offset - 1} of {self.partition}"
        return UnreadableObjectError(f"{offsets} cannot be read: {why}")


class MismatchError(UnreadableObjectError):
    """Raised if a manifest does not hold a partition as it was at the restore point."""


def mismatch(manifest: TierManifest, point: PartitionPoint) -> str:
    """Return why a manifest does not hold the partition as it was at `point`, or ""."""
    if manifest.start_offset > point.log_start_offset:
        return f"its records before offset {manifest.start_offset} have been deleted"
    if manifest.end_offset < point.end_offset:
        return f"it ends at offset {manifest.end_offset}, before offset {point.end_offset}"
    if manifest.compacted_end > point.stable_offset:
        return f"it has been compacted beyond offset {point.stable_offset}"
    return _other_epoch(manifest, point)


def pieces_of(
    partition: TopicPartition, folder: str, manifest: TierManifest, point: PartitionPoint
) -> list[Piece]:
    """Return the objects that hold the partition as it was at `point`. Raises MismatchError."""
    if why := mismatch(manifest, point):
        raise MismatchError(
            f"manifest {folder}/{manifest.name} does not match the backup of {partition}: {why}"
        )
    return listed_pieces(partition, folder, manifest, point)


def salvaged_pieces(
    partition: TopicPartition, folder: str, salvaged: TierManifest, point: PartitionPoint, problem: str
) -> list[Piece]:
    """Like `pieces_of`, for what was found without the manifest. Each gap is a piece with this `problem`."""
    offsets = range(point.log_start_offset, point.end_offset)
    lost = [
        Piece(partition, folder, None, it.start, it.stop, problem) for it in gaps(salvaged.objects, offsets)
    ]
    return sorted(
        listed_pieces(partition, folder, salvaged, point) + lost, key=lambda each: each.start_offset
    )


def listed_pieces(
    partition: TopicPartition, folder: str, manifest: TierManifest, point: PartitionPoint
) -> list[Piece]:
    """Like `pieces_of`, without comparing the manifest with `point`."""
    return [
        Piece(
            partition, f"{folder}/{each.name}", each, each.base_offset, min(each.end_offset, point.end_offset)
        )
        for each in manifest.objects
        if each.end_offset > point.log_start_offset and each.base_offset < point.end_offset
    ]


def later_pieces(
    partition: TopicPartition, folder: str, manifests: Iterable[TierManifest], point: PartitionPoint
) -> list[Piece]:
    """Return the objects of `manifests`, oldest first, that continue the partition after `point`."""
    pieces, end = [], point.end_offset
    for manifest in manifests:
        if why := _other_epoch(manifest, point):
            raise BackupError(
                f"manifest {folder}/{manifest.name} does not continue the backup of {partition}: {why}",
                advice="Restore only the backup, by giving it to --name without --latest.",
            )
        for each in (each for each in manifest.objects if each.end_offset > end):
            if each.base_offset > end:
                pieces.append(
                    Piece(partition, folder, None, end, each.base_offset, f"{folder} no longer has them")
                )
            pieces.append(
                Piece(partition, f"{folder}/{each.name}", each, max(end, each.base_offset), each.end_offset)
            )
            end = each.end_offset
    return pieces


def chunks_in(piece: Piece, entry: TierEntry, data: bytes, key: str) -> list[Chunk]:
    """Verify an object, and return its frames up to the piece's end. Raises DamagedObjectError."""
    check_object(entry, data, key)
    batches = (each for each in parsed(TierObject, data, key).batches if each.base_offset < piece.stop_offset)
    try:
        chunks = chunks_of(batches, entry.base_offset, is_first=True)
    except CorruptBatchError as error:
        raise DamagedObjectError.of(key, error.message) from None
    if not chunks or chunks[-1].next_offset != piece.stop_offset:
        raise DamagedObjectError.of(key, f"none of its batches ends before offset {piece.stop_offset}")
    return chunks


def _other_epoch(manifest: TierManifest, point: PartitionPoint) -> str:
    epoch = epoch_at(manifest, point.end_offset - 1) if manifest.start_offset < point.end_offset else 0
    if 0 in (epoch, point.last_epoch) or epoch == point.last_epoch:
        return ""
    return f"another leader has replaced the record at offset {point.end_offset - 1}"
