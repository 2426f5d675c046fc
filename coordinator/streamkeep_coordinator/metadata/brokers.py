"""Commands for registered brokers: fencing, log directory reports, controlled shutdown and producer ids.

Each command checks the broker epoch, so a command that was issued before the broker restarted has no effect.
"""

from __future__ import annotations

from collections.abc import Collection

from streamkeep_common.image import ClusterImage
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.elections import NO_BROKERS
from streamkeep_coordinator.metadata.find import current_broker
from streamkeep_coordinator.metadata.leadership.reelection import reelect_partitions_of
from streamkeep_coordinator.metadata.limits import MAX_SKIPPED_PRODUCER_IDS, PRODUCER_ID_BLOCK
from streamkeep_coordinator.metadata.mirrors import separate_producer_ids
from streamkeep_proto.v1.coordinator_pb2 import AllocateProducerIdsResponse
from streamkeep_proto.v1.metadata_pb2 import (
    BrokerFencedRecord,
    BrokerRecord,
    MetadataRecord,
    ProducerIdsRecord,
)


def fence_broker(image: ClusterImage, broker_id: int, broker_epoch: int) -> Decision[bool]:
    """Fence a broker and elect new leaders for its partitions. The result is True if anything changed."""
    return _set_fenced(image, broker_id, broker_epoch, fenced=True)


def reelect_before_fencing(
    image: ClusterImage, broker_id: int, broker_epoch: int, *, topic_ids: Collection[bytes]
) -> Decision[None]:
    """Move leadership of these topics off a broker that is about to be fenced, and remove it from their ISRs.

    This is done a few topics at a time, because changing all topics in one command could block the
    coordinators for longer than a Raft election timeout. Partitions that no other replica can lead are left
    unchanged, because the broker may return before it is fenced.
    """
    draft = Draft(image)
    broker = image.brokers.get(broker_id)
    if broker is not None and broker.broker_epoch == broker_epoch and not broker.fenced:
        fenced = Draft(image)
        record = BrokerFencedRecord(broker_id=broker_id, broker_epoch=broker_epoch, fenced=True)
        fenced.write(MetadataRecord(broker_fenced=record))
        draft.write(*reelect_partitions_of(fenced.image, broker_id, topic_ids=topic_ids, only_led=True))
    return draft.decide(None)


def unfence_broker(image: ClusterImage, broker_id: int, broker_epoch: int) -> Decision[bool]:
    """Unfence a broker that has caught up with the metadata. The result is True if anything changed."""
    return _set_fenced(image, broker_id, broker_epoch, fenced=False)


def report_directories(
    image: ClusterImage,
    broker_id: int,
    broker_epoch: int,
    *,
    offline: Collection[bytes],
    stalled: Collection[bytes],
    full: Collection[bytes],
    leaving: Collection[int] = NO_BROKERS,
) -> Decision[bool]:
    """Record the state of a broker's log directories, and update leaders and ISRs accordingly.

    `offline`, `stalled` and `full` each list all directories in that state, not just the changes. A failed
    directory stays offline until the broker registers again. The result is True if anything changed.
    """
    draft = Draft(image)
    registration = changed_registration(
        image, broker_id, broker_epoch, offline=offline, stalled=stalled, full=full
    )
    if registration is None:
        return draft.decide(False)
    draft.write(MetadataRecord(broker=registration))
    draft.write(*reelect_partitions_of(draft.image, broker_id, leaving=leaving))
    return draft.decide(True)


def changed_registration(
    image: ClusterImage,
    broker_id: int,
    broker_epoch: int,
    *,
    offline: Collection[bytes],
    stalled: Collection[bytes],
    full: Collection[bytes],
) -> BrokerRecord | None:
    """Return the broker's registration, updated with the given offline, stalled and full log directories.

    Returns None if the registration would not change.
    """
    broker = current_broker(image, broker_id, broker_epoch)
    registration = _with_directories(broker.registration, offline)
    present = registration.directory_ids
    registration.stalled_directory_ids.extend(each for each in present if each in stalled)
    registration.full_directory_ids.extend(each for each in present if each in full)
    return None if registration == broker.registration else registration


def release_replicas(
    image: ClusterImage,
    broker_id: int,
    broker_epoch: int,
    *,
    topic_ids: Collection[bytes],
    leaving: Collection[int] = NO_BROKERS,
) -> Decision[None]:
    """Move leadership of these topics off a stopping broker, and remove that broker from ISRs where possible.

    `leaving` contains all brokers that are shutting down.
    """
    current_broker(image, broker_id, broker_epoch)
    draft = Draft(image)
    draft.write(*reelect_partitions_of(image, broker_id, topic_ids=topic_ids, leaving={broker_id, *leaving}))
    return draft.decide(None)


def allocate_producer_ids(
    image: ClusterImage, broker_id: int, broker_epoch: int
) -> Decision[AllocateProducerIdsResponse]:
    """Allocate a block of unique producer ids to a broker.

    A term's first block follows a gap that depends on when the term began. A cluster that was set back to
    snapshots of all its disks would otherwise issue the ids of producers that are still running.
    """
    current_broker(image, broker_id, broker_epoch)
    draft = Draft(image)
    draft.write(*separate_producer_ids(image))
    first = draft.image.next_producer_id
    if image.terms and image.terms[-1].next_producer_id == image.next_producer_id:
        first += image.terms[-1].time_ms % MAX_SKIPPED_PRODUCER_IDS
    draft.write(MetadataRecord(producer_ids=ProducerIdsRecord(next_producer_id=first + PRODUCER_ID_BLOCK)))
    return draft.decide(AllocateProducerIdsResponse(first_producer_id=first, count=PRODUCER_ID_BLOCK))


def _set_fenced(image: ClusterImage, broker_id: int, broker_epoch: int, *, fenced: bool) -> Decision[bool]:
    broker = image.brokers.get(broker_id)
    draft = Draft(image)
    if broker is None or broker.broker_epoch != broker_epoch or broker.fenced == fenced:
        return draft.decide(False)
    record = BrokerFencedRecord(broker_id=broker_id, broker_epoch=broker_epoch, fenced=fenced)
    draft.write(MetadataRecord(broker_fenced=record))
    draft.write(*reelect_partitions_of(draft.image, broker_id))
    return draft.decide(True)


def _with_directories(registration: BrokerRecord, offline: Collection[bytes]) -> BrokerRecord:
    """Copy a broker's registration, dropping the `offline` log directories and all stalled or full marks."""
    changed = BrokerRecord()
    changed.CopyFrom(registration)
    left = [each for each in registration.directory_ids if each not in offline]
    for ids in (changed.directory_ids, changed.stalled_directory_ids, changed.full_directory_ids):
        del ids[:]
    changed.directory_ids.extend(left)
    return changed
