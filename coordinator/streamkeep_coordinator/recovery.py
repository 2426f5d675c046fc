"""Recovers a coordinator's identity, metadata snapshot and log from its data directory at startup.

A damaged directory is never repaired by guessing. Its files are quarantined: moved to a subdirectory for the
operator to inspect. The coordinator then starts empty, with a new directory id, and waits for the other
members to add it to the quorum again.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from pathlib import Path

from streamkeep_common.errors import UnsupportedFeatureError
from streamkeep_common.image import ClusterImage, SnapshotBuilder
from streamkeep_common.seams import Disk
from streamkeep_coordinator.raft import HardState, RaftLog
from streamkeep_coordinator.storage.directory import IDENTITY, DataDirectory
from streamkeep_coordinator.storage.errors import CorruptFileError, DataDirectoryError
from streamkeep_coordinator.storage.identity import BadIdentityError, Identity, unpack_identity
from streamkeep_coordinator.storage.storage import Recovered, Storage
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry

_DAMAGED = "damaged-"

_logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Found:
    """The state recovered from the data directory.

    `image` and `image_term` reflect only the snapshot, because the log entries after it may be uncommitted.
    `trouble` describes any damage that was found.
    """

    identity: Identity
    storage: Storage
    image: ClusterImage
    image_term: int
    log: RaftLog
    hard_state: HardState
    trouble: str = ""


def recover(disk: Disk, directory: DataDirectory, coordinator_id: int) -> Found:
    """Return the state stored in the data directory, or an empty state after moving damaged files aside.

    Raises DataDirectoryError if the directory cannot be used at all, or UnsupportedFeatureError if its
    feature level is one that this version does not support.
    """
    try:
        return _read(disk, directory.path, directory.open(coordinator_id))
    except CorruptFileError as error:
        identity = directory.quarantine(str(error))
        trouble = (
            f"{error}. The files were moved to {_DAMAGED}* in {directory.path}, and this coordinator starts "
            "empty"
        )
        _logger.error("the data of coordinator %d is damaged: %s", coordinator_id, trouble)
        return _read(disk, directory.path, identity, trouble)


def may_create_cluster(disk: Disk, path: Path) -> bool:
    """Return whether a coordinator with this data directory may create a new cluster automatically.

    It may not if the directory holds damaged files that were moved aside and may have belonged to a cluster,
    because that cluster may still exist.
    """
    damaged = [name for name in disk.list_directory(path) if name.startswith(_DAMAGED)]
    return all(_was_unformatted(disk, path / name / IDENTITY) for name in damaged)


def _was_unformatted(disk: Disk, path: Path) -> bool:
    if not disk.exists(path):
        return False
    try:
        return not unpack_identity(disk.read_file(path)).cluster_id
    except BadIdentityError:
        return False


def _read(disk: Disk, path: Path, identity: Identity, trouble: str = "") -> Found:
    storage = Storage(disk, path)
    found = storage.recover()
    hard_state = HardState(*found.hard_state)
    image, term = _image(found)
    _check_cluster(identity, image, found, path)
    log = RaftLog(image.index, term, image.quorum, found.entries)
    if log.quorum is None and hard_state.vote == identity.coordinator_id:
        raise UnsupportedFeatureError(
            f"the log in {path} has no quorum record, so it is at feature level 1, which no release has used",
            advice="First run `streamctl cluster upgrade` with release 0.1.0.",
        )
    return Found(
        identity=identity,
        storage=storage,
        image=image,
        image_term=term,
        log=log,
        hard_state=hard_state,
        trouble=trouble,
    )


def _image(found: Recovered) -> tuple[ClusterImage, int]:
    if found.snapshot is None:
        return ClusterImage(), 0
    builder = SnapshotBuilder()
    for chunk in found.snapshot_chunks:
        builder.add_terms(chunk)
        builder.add(chunk.records)
    return builder.finish(found.snapshot.index), found.snapshot.term


def _check_cluster(identity: Identity, image: ClusterImage, found: Recovered, path: Path) -> None:
    """Raise DataDirectoryError if the log and the identity file belong to different clusters.

    Both have passed their checksums by now, so a mismatch means that files from two directories were mixed.
    """
    cluster_id = image.cluster_id
    if not cluster_id and found.entries and found.entries[0].index == 1:  # the first entry names the cluster
        records = MetadataEntry.FromString(found.entries[0].data).records
        cluster_id = next((each.cluster.cluster_id for each in records if each.HasField("cluster")), "")
    if cluster_id not in ("", identity.cluster_id):
        raise DataDirectoryError(
            f"the log in {path} belongs to cluster {cluster_id}, but its {IDENTITY} belongs to cluster "
            f"{identity.cluster_id}: restore the matching files, or choose an empty data_dir"
        )
