"""Forced recovery, which makes a stopped coordinator the only voter of its cluster by editing its files.

Use it when a majority of the voters is permanently lost. All entries in the coordinator's log are treated as
committed, although the log may lack the latest changes and may contain entries that were never committed. The
cluster keeps its id and gets a new epoch, so that former coordinators are rejected if they return.

If the recovery is interrupted, run it again. The new epoch is saved first, so the other coordinators reject a
coordinator whose recovery is unfinished.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import NamedTuple

from streamkeep_common.image import MAX_FEATURE_LEVEL, MIN_FEATURE_LEVEL, ClusterImage, SnapshotBuilder, apply
from streamkeep_common.image.apply import LOST_PRODUCER_IDS
from streamkeep_common.image.outdated import new_topic_names, upgrade_records
from streamkeep_common.minimum_level import is_outdated
from streamkeep_common.mirroring import first_own_producer_id
from streamkeep_common.seams import Disk
from streamkeep_common.tier.names import new_token
from streamkeep_common.tier.recovery import Choice, choose
from streamkeep_coordinator.storage.directory import IDENTITY, DataDirectory
from streamkeep_coordinator.storage.errors import CannotRecoverError, CorruptFileError
from streamkeep_coordinator.storage.identity import (
    BadIdentityError,
    Identity,
    UnknownFormatError,
    unpack_identity,
)
from streamkeep_coordinator.storage.storage import Recovered, Storage
from streamkeep_proto.v1.metadata_pb2 import (
    BUCKET_UNDECIDED,
    HOLD_RECOVERY,
    DeletionHold,
    DeletionHoldRecord,
    MetadataEntry,
    MetadataRecord,
    ProducerIdsRecord,
    QuorumMember,
    QuorumRecord,
    TierStoreRecord,
)
from streamkeep_proto.v1.raft_pb2 import RaftEntry

MAX_SKIPPED_EPOCHS = 16
"""How many cluster epochs one recovery may skip. Each uses up a large range of producer ids."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForcedRecovery:
    """The result of a forced recovery or of its dry run. `former` lists the replaced quorum's members."""

    cluster_id: str
    cluster_epoch: int
    coordinator_id: int
    address: str
    term: int
    last_index: int
    committed_index: int
    former: list[QuorumMember]
    uncommitted: int
    """The number of log entries that the recovery keeps although they were not known to be committed."""
    store: TierStoreRecord | None = None
    """The cluster's bucket after the recovery, if it has one."""
    raises_feature_level: bool = False
    """Whether the log is that of an older release, so that the recovery raises it to the minimum level."""
    renamed_topics: dict[str, str] = field(default_factory=dict)
    """The new names that raising the level gives to topics whose names are reserved."""


class _Known(NamedTuple):
    """What a log says about its latest quorum, and the producer ids that may be in use."""

    quorum: QuorumRecord
    next_producer_id: int
    feature_level: int
    store: TierStoreRecord | None


def recover_by_force(
    disk: Disk,
    path: Path,
    rng: Random,
    *,
    now_ms: int,
    address: str = "",
    after_epoch: int = 0,
    bucket: Choice = BUCKET_UNDECIDED,
    dry_run: bool = False,
) -> ForcedRecovery:
    """Make the coordinator that owns this data directory the only voter, in a new cluster epoch.

    `address` is the coordinator's new address, or empty to keep the old one. The new epoch is above
    `after_epoch`, for a backup from before other recoveries. `bucket` says what the cluster does with its
    bucket, if it has one. Raises CannotRecoverError if the directory is unsuitable, CorruptFileError if it is
    damaged, or DataDirectoryError if it is in use.
    """
    coordinator_id = _coordinator_id(disk, path)
    directory = DataDirectory(disk, path, rng)
    storage = Storage(disk, path)
    try:
        identity = directory.open(coordinator_id)
        found = storage.examine()
        known = _summarize(identity, found, path)
        planned = _plan(identity, found, known.quorum, address, after_epoch)
        upgrade: list[MetadataRecord] = []
        if is_outdated(known.feature_level):
            image = _replayed(storage.examine())  # A snapshot's chunks can be iterated only once.
            upgrade = list(upgrade_records(image))
            planned = replace(
                planned,
                last_index=planned.last_index + 1,
                raises_feature_level=True,
                renamed_topics=new_topic_names(image),
            )
        if known.store is not None:
            choose(known.store, bucket, cluster_id=identity.cluster_id, token=new_token(rng))
            planned = replace(planned, store=known.store)
        if not dry_run:
            storage.recover()
            directory.begin_epoch(planned.cluster_epoch)
            hard_state = (planned.term, planned.coordinator_id, planned.committed_index)
            # The upgrade comes first, because the level at a quorum record decides what the recovery does.
            batches = [*([upgrade] if upgrade else []), *_new_epochs(planned, known, identity, rng)]
            storage.write(hard_state=hard_state, entries=_entries(batches, planned, now_ms))
        return planned
    finally:
        storage.close()
        directory.close()


def _coordinator_id(disk: Disk, path: Path) -> int:
    """Read the coordinator id from a data directory that belongs to a cluster, without creating any file."""
    file = path / IDENTITY
    if not disk.exists(file):
        raise CannotRecoverError(f"{path} is not a coordinator's data directory: it has no {IDENTITY}")
    try:
        identity = unpack_identity(disk.read_file(file))
    except BadIdentityError as error:
        raise CorruptFileError(file, 0, str(error)) from None
    except UnknownFormatError as error:
        raise CannotRecoverError(f"{file} was written by another version: {error}") from None
    if not identity.cluster_id:
        raise CannotRecoverError(f"{path} belongs to no cluster: there is nothing in it to recover")
    return identity.coordinator_id


def _plan(
    identity: Identity, found: Recovered, former: QuorumRecord, address: str, after_epoch: int
) -> ForcedRecovery:
    own = (identity.coordinator_id, identity.directory_id)
    before = [each for each in former.members if (each.coordinator_id, each.directory_id) == own]
    if not before:
        raise CannotRecoverError(
            f"this data directory of coordinator {identity.coordinator_id} is not a member of the latest "
            "quorum: run the recovery on another coordinator"
        )
    if after_epoch > former.cluster_epoch + MAX_SKIPPED_EPOCHS:
        raise CannotRecoverError(
            f"the log is at cluster epoch {former.cluster_epoch}, and one recovery can skip at most "
            f"{MAX_SKIPPED_EPOCHS} epochs: check the epoch {after_epoch}"
        )
    last_index, last_term = _last(found)
    cluster_epoch = max(identity.cluster_epoch, former.cluster_epoch, after_epoch) + 1
    committed_index = max(found.hard_state.committed_index, found.snapshot.index if found.snapshot else 0)
    return ForcedRecovery(
        cluster_id=identity.cluster_id,
        cluster_epoch=cluster_epoch,
        coordinator_id=identity.coordinator_id,
        address=address or before[0].address,
        term=max(found.hard_state.term, last_term) + 1,
        last_index=last_index + cluster_epoch - former.cluster_epoch,
        committed_index=committed_index,
        former=list(former.members),
        uncommitted=last_index - committed_index,
    )


def _new_epochs(
    planned: ForcedRecovery, known: _Known, identity: Identity, rng: Random
) -> Iterator[list[MetadataRecord]]:
    """Yield an entry's records for each new cluster epoch. Each skips what one lost epoch may have issued."""
    member = sole_member(identity, planned.address)
    next_id = max(known.next_producer_id, first_own_producer_id(planned.cluster_id))
    first_epoch = known.quorum.cluster_epoch + 1
    for epoch in range(first_epoch, planned.cluster_epoch + 1):
        next_id = skip_producer_ids(next_id, rng, is_final=epoch == planned.cluster_epoch)
        records = [
            MetadataRecord(quorum=QuorumRecord(cluster_epoch=epoch, members=[member])),
            MetadataRecord(producer_ids=ProducerIdsRecord(next_producer_id=next_id)),
        ]
        if epoch == first_epoch:  # no broker may see the new epoch without them
            records += _safeguards(planned)
        yield records


def _safeguards(planned: ForcedRecovery) -> Iterator[MetadataRecord]:
    if planned.store is not None:
        yield MetadataRecord(tier_store=planned.store)
    # Nothing in one log shows that it has the latest settings.
    yield MetadataRecord(deletion_hold=DeletionHoldRecord(hold=DeletionHold(cause=HOLD_RECOVERY)))


def _entries(batches: list[list[MetadataRecord]], planned: ForcedRecovery, now_ms: int) -> list[RaftEntry]:
    """Return a log entry for each batch of records. The last one gets the planned last index."""
    entries = []
    for index, records in enumerate(batches, start=planned.last_index - len(batches) + 1):
        quorum = next((each.quorum for each in records if each.HasField("quorum")), None)
        data = MetadataEntry(index=index, term=planned.term, time_ms=now_ms, records=records)
        entries.append(
            RaftEntry(index=index, term=planned.term, data=data.SerializeToString(), quorum=quorum)
        )
    return entries


def skip_producer_ids(next_id: int, rng: Random, *, is_final: bool) -> int:
    """Return the first producer id of a new cluster epoch, or a bound on that of an epoch that was lost.

    The distance is random because one backup may be restored twice, with nothing left to tell of the first
    time but the producers that are still running.
    """
    return next_id + LOST_PRODUCER_IDS + (rng.randrange(LOST_PRODUCER_IDS) if is_final else LOST_PRODUCER_IDS)


def sole_member(identity: Identity, address: str) -> QuorumMember:
    """Return the quorum member of a coordinator that becomes the only voter."""
    return QuorumMember(
        coordinator_id=identity.coordinator_id,
        directory_id=identity.directory_id,
        address=address,
        voter=True,
        min_feature_level=MIN_FEATURE_LEVEL,
        max_feature_level=MAX_FEATURE_LEVEL,
    )


def _summarize(identity: Identity, found: Recovered, path: Path) -> _Known:
    quorum, next_producer_id, level, store = None, 1, 0, None
    for record in _records(found):
        if record.HasField("quorum"):
            if quorum is not None and record.quorum.cluster_epoch > quorum.cluster_epoch:
                next_producer_id += LOST_PRODUCER_IDS
            quorum = record.quorum
        elif record.HasField("producer_ids"):
            next_producer_id = max(next_producer_id, record.producer_ids.next_producer_id)
        elif record.HasField("feature_level"):
            level = record.feature_level.level
        elif record.HasField("tier_store"):
            store = TierStoreRecord()
            store.CopyFrom(record.tier_store)
        elif record.HasField("cluster") and record.cluster.cluster_id != identity.cluster_id:
            raise CannotRecoverError(
                f"the log in {path} belongs to cluster {record.cluster.cluster_id}, but the directory "
                f"belongs to cluster {identity.cluster_id}"
            )
    if quorum is None:
        raise CannotRecoverError(
            f"the log in {path} has no quorum record: it is empty, or was written at feature level 1"
        )
    return _Known(quorum, next_producer_id, level, store)


def _replayed(found: Recovered) -> ClusterImage:
    """Return the metadata with all of the log's entries applied, whether or not they were committed."""
    image = ClusterImage()
    if found.snapshot is not None:
        builder = SnapshotBuilder()
        for chunk in found.snapshot_chunks:
            builder.add(chunk.records)
        image = builder.finish(found.snapshot.index)
    for entry in found.entries:
        image, _ = apply(image, MetadataEntry.FromString(entry.data).records, entry.index)
    return image


def _records(found: Recovered) -> Iterator[MetadataRecord]:
    for chunk in found.snapshot_chunks:
        yield from chunk.records
    for entry in found.entries:
        yield from MetadataEntry.FromString(entry.data).records


def _last(found: Recovered) -> tuple[int, int]:
    if found.entries:
        return found.entries[-1].index, found.entries[-1].term
    assert found.snapshot is not None, "the log has neither entries nor a snapshot"
    return found.snapshot.index, found.snapshot.term
