"""Lists the logs in a log directory without opening or changing them. Blocking."""

from __future__ import annotations

from pathlib import Path

from streamkeep_broker.log.directories.identity import DirectoryRefusedError, read_identity
from streamkeep_broker.log.directories.name_note import read_topic_name
from streamkeep_broker.log.directories.origin_note import read_origin
from streamkeep_broker.log.directories.partition_name import ORPHANED_SUFFIX, parse_directory_name
from streamkeep_broker.log.directories.position_file import POSITION_NAME, read_position
from streamkeep_broker.log.directories.tier_note import read_tier_note
from streamkeep_broker.log.leader_epochs import BrokenEpochsError, LeaderEpochs
from streamkeep_broker.log.recovery.checkpoints import BEGINNING, read_checkpoints
from streamkeep_broker.log.sealed_text import BrokenSealError
from streamkeep_broker.log.segment.files import CUT_EPOCH_NAME, LEADER_EPOCHS_NAME, LOG_SUFFIX, offset_of
from streamkeep_common.inventory import Inventory, InventoryLog
from streamkeep_common.seams import Disk


def take_inventory(disk: Disk, path: Path) -> Inventory:
    """Return the directory's owner and logs, without the logs that were deleted or set aside.

    Raises DirectoryRefusedError if it is not a log directory of a cluster, or OSError.
    """
    identity = read_identity(disk, path)
    if identity is None or not identity.cluster_id:
        raise DirectoryRefusedError(f"{path} is not a log directory of a broker that has joined a cluster.")
    names = sorted(disk.list_directory(path))
    # Every version with tiered storage has written a position.
    may_lack_notes = not identity.has_tier_notes and POSITION_NAME in names
    trimmed = _trimmed(disk, path, names) if may_lack_notes else set()
    logs = [
        InventoryLog(
            read_topic_name(disk, path / name) or parsed.topic,
            parsed.topic_id,
            parsed.partition,
            _leader_epoch(disk, path / name),
            read_tier_note(disk, path / name),
            may_be_tiered=name in trimmed,
            was_mirror=disk.exists(path / name / CUT_EPOCH_NAME),
            origin_id=read_origin(disk, path / name),
        )
        for name in names
        if (parsed := parse_directory_name(name)) is not None
    ]
    return Inventory(
        path=str(path),
        cluster_id=identity.cluster_id,
        cluster_epoch=max(identity.cluster_epoch, read_position(disk, path).cluster_epoch),
        broker_id=identity.broker_id,
        directory_id=identity.directory_id,
        logs=tuple(logs),
        orphaned=sum(name.endswith(ORPHANED_SUFFIX) for name in names),
        may_lack_notes=may_lack_notes,
    )


def _trimmed(disk: Disk, path: Path, names: list[str]) -> set[str]:
    """Return the names of the logs that no longer start at offset 0."""
    try:
        checkpoints = read_checkpoints(disk, path)
    except BrokenSealError:  # a broker would start each log at its first segment
        checkpoints = {}
    return {
        name
        for name in filter(parse_directory_name, names)
        if checkpoints.get(name, BEGINNING).log_start_offset
        or all(offset_of(each, LOG_SUFFIX) != 0 for each in disk.list_directory(path / name))
    }


def _leader_epoch(disk: Disk, log_path: Path) -> int:
    """Return the log's latest leader epoch, or 0 if only a scan of the log would tell."""
    try:
        return LeaderEpochs.decode(disk.read_file(log_path / LEADER_EPOCHS_NAME)).latest
    except (FileNotFoundError, BrokenEpochsError):
        return 0
