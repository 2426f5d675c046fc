"""Writes rebuilt metadata to an empty data directory, whose coordinator becomes the cluster's only voter."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from random import Random

from streamkeep_common.image import MAX_FEATURE_LEVEL
from streamkeep_common.image.apply import LOST_PRODUCER_IDS
from streamkeep_common.mirroring import first_own_producer_id
from streamkeep_common.seams import Disk
from streamkeep_coordinator.storage.directory import DataDirectory
from streamkeep_coordinator.storage.errors import CannotRecoverError
from streamkeep_coordinator.storage.force import skip_producer_ids, sole_member
from streamkeep_coordinator.storage.snapshots import ReceivedSnapshot, SnapshotId
from streamkeep_coordinator.storage.storage import Storage
from streamkeep_proto.v1.metadata_pb2 import (
    ClusterRecord,
    FeatureLevelRecord,
    MetadataEntry,
    MetadataRecord,
    MetadataSnapshot,
    ProducerIdsRecord,
    QuorumRecord,
)
from streamkeep_proto.v1.raft_pb2 import RaftEntry

RECORDS_PER_ENTRY = 1_000
TERM = 1
INDEXES_PER_EPOCH = 1 << 32
"""A rebuilt log starts at its cluster epoch times this, which is beyond every index of the lost log.

A topic id contains the index at which the topic was created, and brokers and clients compare that with the
current index to tell a new topic from an old or deleted one.
"""


def write_rebuilt(
    disk: Disk,
    path: Path,
    rng: Random,
    records: Iterator[MetadataRecord],
    *,
    cluster_id: str,
    cluster_epoch: int,
    coordinator_id: int,
    address: str,
    now_ms: int,
) -> None:
    """Create a snapshot of an empty cluster, and a log with `records` after it.

    The directory is formatted last, so an interrupted run leaves no usable cluster. Raises CannotRecoverError
    if the directory is not empty, or DataDirectoryError if it cannot be used.
    """
    if disk.exists(path) and set(disk.list_directory(path)) - {"lost+found"}:
        raise CannotRecoverError(
            f"{path} is not empty: choose an empty directory or, if this one has a coordinator's log, keep "
            "the cluster's settings and users with `streamctl coordinator recover`"
        )
    directory, storage = DataDirectory(disk, path, rng), Storage(disk, path)
    try:
        member = sole_member(directory.open(coordinator_id), address)
        quorum = QuorumRecord(cluster_epoch=cluster_epoch, members=[member])
        start = SnapshotId(cluster_epoch * INDEXES_PER_EPOCH, TERM)
        entries: list[RaftEntry] = []
        while chunk := list(islice(records, RECORDS_PER_ENTRY)):
            entries.append(_entry(start.index + len(entries) + 1, chunk, now_ms))
        storage.recover()
        storage.write(hard_state=(TERM, 0, 0))
        storage.install(_snapshot(disk, path, start, _first_records(cluster_id, quorum, rng)))
        storage.write(hard_state=(TERM, 0, start.index), entries=entries)
        directory.format(cluster_id, cluster_epoch)
    finally:
        storage.close()
        directory.close()


def _first_records(cluster_id: str, quorum: QuorumRecord, rng: Random) -> list[MetadataRecord]:
    # Each earlier recovery skipped fewer than twice LOST_PRODUCER_IDS.
    lost_id = first_own_producer_id(cluster_id) + (quorum.cluster_epoch - 2) * 2 * LOST_PRODUCER_IDS
    next_id = skip_producer_ids(lost_id, rng, is_final=True)
    return [
        MetadataRecord(cluster=ClusterRecord(cluster_id=cluster_id)),
        MetadataRecord(feature_level=FeatureLevelRecord(level=MAX_FEATURE_LEVEL)),
        MetadataRecord(quorum=quorum),
        MetadataRecord(producer_ids=ProducerIdsRecord(next_producer_id=next_id)),
    ]


def _snapshot(disk: Disk, path: Path, at: SnapshotId, records: list[MetadataRecord]) -> ReceivedSnapshot:
    snapshot = ReceivedSnapshot(disk, path, at)
    snapshot.add(MetadataSnapshot(index=at.index, term=at.term, records=records).SerializeToString())
    snapshot.finish()
    return snapshot


def _entry(index: int, records: list[MetadataRecord], now_ms: int) -> RaftEntry:
    data = MetadataEntry(index=index, term=TERM, time_ms=now_ms, records=records)
    return RaftEntry(index=index, term=TERM, data=data.SerializeToString())
