"""Functions that read and update a mirror partition's checkpoint, the saved progress from which a link
resumes copying. This module performs no I/O.

A checkpoint (MirrorCheckpoint in mirror_state.proto) records where each of the source's leader epochs begins,
because the copied batches carry the destination's epochs instead. It also records any pending truncation
("cut"). Functions return a new checkpoint rather than change the one that they are given.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Iterable

from google.protobuf.message import DecodeError

from streamkeep.mirror.logs.frames import Chunk
from streamkeep_proto.v1.metadata_pb2 import CUT_RESTART, MirrorCut, MirrorRecord
from streamkeep_proto.v1.mirror_state_pb2 import CopyStart, EpochSeed, MirrorCheckpoint, SourceEpoch

MAX_EPOCHS = 100
# Progress is saved as committed offset metadata. This limit and MAX_EPOCHS keep it within 4,096 bytes.
MAX_ERROR_BYTES = 500
"""The longest error text that is saved with a partition's copy progress."""

UNKNOWN_EPOCH = 0


def encode(checkpoint: MirrorCheckpoint) -> str:
    """Return the checkpoint as the metadata of a committed offset."""
    return b64encode(checkpoint.SerializeToString()).decode()


def decode(metadata: str) -> MirrorCheckpoint:
    """Return the checkpoint in an offset's metadata, or an empty checkpoint if the metadata is not one."""
    try:
        return MirrorCheckpoint.FromString(b64decode(metadata, validate=True))
    except (ValueError, DecodeError):
        return MirrorCheckpoint()


def epoch_at(checkpoint: MirrorCheckpoint, offset: int) -> int:
    """Return the leader epoch that the mirrored record at `offset` had in the source cluster, or 0 if
    `checkpoint` does not list it.
    """
    runs = reversed(checkpoint.epochs)
    return next((each.epoch for each in runs if each.start_offset <= offset), UNKNOWN_EPOCH)


def has_records(checkpoint: MirrorCheckpoint) -> bool:
    """Return whether any of the source's batches have been copied. Offsets that were only skipped do not
    count.
    """
    return any(each.epoch != UNKNOWN_EPOCH for each in checkpoint.epochs)


def seeded(checkpoint: MirrorCheckpoint, seed: EpochSeed, partition: int) -> MirrorCheckpoint:
    """Return the copy progress that a mirror partition resumes from: `checkpoint`, or a new one built from
    `seed` if that is more recent.

    `seed` is written when a writable topic becomes a mirror. It has the leader epoch of each partition's last
    record.
    """
    if seed.mirror_version <= checkpoint.seed_version:
        return checkpoint
    epochs = seed.partitions[partition : partition + 1]
    return MirrorCheckpoint(epochs=epochs, seed_version=seed.mirror_version)


def ending_at(checkpoint: MirrorCheckpoint, end_offset: int) -> MirrorCheckpoint:
    """Return a mirror partition's saved copy progress without the leader epochs that start at or after
    `end_offset`.
    """
    # An epoch is saved before its batches are appended, so the log may lack those batches.
    return with_epochs(checkpoint, (each for each in checkpoint.epochs if each.start_offset < end_offset))


def with_epochs(checkpoint: MirrorCheckpoint, epochs: Iterable[SourceEpoch]) -> MirrorCheckpoint:
    """Return a copy of `checkpoint` whose list of the source's leader epochs is replaced by the last
    MAX_EPOCHS of `epochs`.
    """
    changed = _copy(checkpoint)
    del changed.epochs[:]
    changed.epochs.extend(list(epochs)[-MAX_EPOCHS:])
    return changed


def with_error(checkpoint: MirrorCheckpoint, error: str) -> MirrorCheckpoint:
    """Return a copy of `checkpoint` that stores `error`, the reason why copying the partition has stopped. An
    empty `error` clears the reason.
    """
    changed = _copy(checkpoint)
    changed.error = error.encode(errors="replace")[:MAX_ERROR_BYTES].decode(errors="ignore")
    return changed


def before_append(
    checkpoint: MirrorCheckpoint, chunk: Chunk, end_offset: int, *, compacted_end: int, start: CopyStart
) -> MirrorCheckpoint:
    """Return the checkpoint to save before appending `chunk` to a mirror that ends at `end_offset`. Returns
    `checkpoint` itself if there is nothing new to save.

    `compacted_end` is the offset up to which the source is compacted, and must be read after the fetch.
    `start` has the time, and the source partition's leader epoch and compaction progress, from before the
    fetch.
    """
    epochs = []
    if chunk.base_offset > end_offset:
        epochs.append(SourceEpoch(epoch=UNKNOWN_EPOCH, start_offset=end_offset))
    if chunk.frames and (epochs or epoch_at(checkpoint, end_offset) != chunk.epoch):
        epochs.append(SourceEpoch(epoch=chunk.epoch, start_offset=max(chunk.base_offset, end_offset)))
    if not epochs and compacted_end <= checkpoint.compacted_end:
        return checkpoint
    changed = with_epochs(checkpoint, [*checkpoint.epochs, *epochs])
    changed.compacted_end = max(checkpoint.compacted_end, compacted_end)
    if not has_records(checkpoint):
        changed.copy_start.CopyFrom(start)
    elif (lost := chunk.base_offset - max(end_offset, checkpoint.intact_from)) > 0:
        changed.holes += 1
        changed.lost_offsets += lost
    if chunk.base_offset > end_offset:
        changed.intact_from = max(checkpoint.intact_from, chunk.base_offset)
    return changed


def is_about_record(error: str, offset: int) -> bool:
    """Return whether an error says that the record at `offset` cannot be copied."""
    return f"the record at offset {offset} cannot be copied" in error


def with_skip(checkpoint: MirrorCheckpoint, end_offset: int, next_offset: int) -> MirrorCheckpoint:
    """Return the checkpoint to save before leaving out the offsets from `end_offset` up to `next_offset`."""
    gap = SourceEpoch(epoch=UNKNOWN_EPOCH, start_offset=end_offset)
    changed = with_error(with_epochs(checkpoint, [*checkpoint.epochs, gap]), "")
    changed.skipped_offsets += next_offset - end_offset
    return changed


def may_have_missed_tombstones(
    checkpoint: MirrorCheckpoint, now: CopyStart, retention_ms: int, *, lag_ms: int | None
) -> bool:
    """Return whether the source may have removed a tombstone or transaction marker before it was copied.

    `now` is the source partition's current state, `retention_ms` is how long it keeps tombstones, and
    `lag_ms` is the mirror's lag.
    """
    # Called when a fetched batch reports dropped tombstones. Nothing was missed if the lag is below the
    # retention. Nor was it if the whole copy came from one leader, and either copying began within the
    # retention or compaction has not advanced since.
    if not has_records(checkpoint) or (lag_ms is not None and 0 <= lag_ms < retention_ms):
        return False
    start = checkpoint.copy_start
    is_recent = 0 <= now.time_ms - start.time_ms < retention_ms
    return now.leader_epoch != start.leader_epoch or not (
        is_recent or now.compacted_end == start.compacted_end
    )


def common_end(checkpoint: MirrorCheckpoint, end_offset: int, source_epoch: int, source_end: int) -> int:
    """Return the offset to truncate a mirror to, given the source's OffsetForLeaderEpoch response
    (`source_epoch`, `source_end`). `end_offset` is the mirror's log end.
    """
    # If the logs diverge even earlier, the next fetch detects that.
    later = [each.start_offset for each in checkpoint.epochs if each.epoch > source_epoch]
    return min(end_offset, source_end, *(later if source_epoch != UNKNOWN_EPOCH else ()))


def with_cut(checkpoint: MirrorCheckpoint, cut: MirrorCut) -> MirrorCheckpoint:
    """Return a copy of `checkpoint` that lists `cut` as a truncation still to be carried out."""
    # Restarting at a later offset only skips records that the source deleted, so it is not counted.
    changed = _copy(checkpoint)
    changed.pending_cut.CopyFrom(cut)
    changed.cuts += not (cut.kind == CUT_RESTART and cut.offset > 0)
    return changed


def is_applied(cut: MirrorCut, mirror: MirrorRecord) -> bool:
    """Return whether the planned truncation `cut` has been carried out, according to the topic's metadata in
    `mirror`.
    """
    # Truncating raises the leader epoch, so look for a truncation with a later epoch than the plan's.
    return any(
        each.partition == cut.partition and each.leader_epoch > cut.leader_epoch for each in mirror.cuts
    )


def after_cut(checkpoint: MirrorCheckpoint, end_offset: int, *, is_empty: bool) -> MirrorCheckpoint:
    """Return `checkpoint`, a mirror partition's saved copy progress, updated for a finished truncation.
    `end_offset` is the new log end, and `is_empty` means that no records remain.
    """
    is_restart = is_empty or checkpoint.pending_cut.kind == CUT_RESTART
    changed = with_epochs(checkpoint, ()) if is_restart else ending_at(checkpoint, end_offset)
    changed.ClearField("pending_cut")
    changed.intact_from = end_offset if is_restart else min(checkpoint.intact_from, end_offset)
    changed.compacted_end = 0 if is_restart else checkpoint.compacted_end
    return changed


def _copy(checkpoint: MirrorCheckpoint) -> MirrorCheckpoint:
    copy = MirrorCheckpoint()
    copy.CopyFrom(checkpoint)
    return copy
