"""Handles replica reports from brokers: damage, and log end offsets for unclean recovery.

A damaged replica leaves the ISR and ELR if other replicas have its data. It is then copied again under a new
leader epoch, so that its old acknowledgements no longer count.

The last replica in the ISR and ELR stays even if damaged, because partial data is better than none. If it has
lost all its data or the end of its log, though, the others would copy the loss unnoticed. The replica with
the longest log is then elected instead, which counts as an unclean election.
"""

from __future__ import annotations

from streamkeep_common.errors import (
    ElectionNotNeededError,
    ReplicaNotAvailableError,
    StalePartitionEpochError,
    StreamkeepError,
    to_proto,
)
from streamkeep_common.image import ClusterImage, LeaderAndIsr
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.elections import elect
from streamkeep_coordinator.metadata.find import Found, current_broker, find_partition
from streamkeep_coordinator.metadata.partition_changes import Change, PartitionChanges
from streamkeep_coordinator.metadata.topic_settings import is_unclean_allowed, min_insync_replicas
from streamkeep_proto.v1.coordinator_pb2 import (
    ReplicaReport,
    ReportedReplica,
    ReportReplicasRequest,
    ReportReplicasResponse,
)


def report_replicas(image: ClusterImage, request: ReportReplicasRequest) -> Decision[ReportReplicasResponse]:
    """Handle a broker's reports about its replicas, and take damaged replicas out of the ISR and ELR.

    An outcome without an error means that the report was accepted. Reports of log end offsets are only
    validated here, and the caller stores the accepted ones. Raises UnknownBrokerError or
    StaleBrokerEpochError unless the request comes from the broker's current incarnation.
    """
    current_broker(image, request.broker_id, request.broker_epoch)
    changes = PartitionChanges()
    outcomes = [_outcome(image, request.broker_id, report, changes) for report in request.replicas]
    draft = Draft(image)
    draft.write(*changes.records())
    return draft.decide(ReportReplicasResponse(outcomes=outcomes))


def _outcome(
    image: ClusterImage, broker_id: int, report: ReplicaReport, changes: PartitionChanges
) -> ReportedReplica:
    outcome = ReportedReplica(topic_id=report.topic_id, partition=report.partition)
    try:
        found = find_partition(image, report.topic_id, report.partition)
        _check(found, broker_id, report)
    except StreamkeepError as error:
        outcome.error.CopyFrom(to_proto(error))
        return outcome
    if report.damaged:
        leader_and_isr = _without(image, found, broker_id)
        if leader_and_isr is None and (report.may_lack_end or not report.log_end_offset):
            leader_and_isr = _unclean_recovery(found, broker_id, may_lack_end=report.may_lack_end)
        outcome.may_copy_anew = leader_and_isr is not None
        if leader_and_isr is not None and found.partition not in changes:
            changes.add(Change(found.partition, leader_and_isr, new_leader_epoch=True))
    return outcome


def _check(found: Found, broker_id: int, report: ReplicaReport) -> None:
    partition = found.partition
    if broker_id not in partition.replicas:
        raise ReplicaNotAvailableError(f"broker {broker_id} has no replica of {found.name}")
    if report.partition_epoch != partition.partition_epoch:
        raise StalePartitionEpochError(
            f"{found.name} is at partition epoch {partition.partition_epoch}, but the report names another"
        )
    if not report.damaged and (partition.leader or broker_id in partition.isr + partition.elr):
        raise ElectionNotNeededError(
            f"{found.name} is not waiting for broker {broker_id} to report its log end offset"
        )


def _without(image: ClusterImage, found: Found, broker_id: int) -> LeaderAndIsr | None:
    """Return the partition's leader and ISR after removing the damaged replica on `broker_id`.

    Returns None if no other replica has the data.
    """
    isr = tuple(each for each in found.partition.isr if each != broker_id)
    elr = tuple(each for each in found.partition.elr if each != broker_id)
    if not isr and not elr:
        return None
    leader_and_isr = elect(
        image,
        found.partition._replace(isr=isr, elr=elr),
        min_insync_replicas=min_insync_replicas(found.topic),
        unclean=is_unclean_allowed(found.topic),
    )
    if leader_and_isr.leader == broker_id:  # an unclean election found no other live replica
        return None
    return leader_and_isr if leader_and_isr.isr or leader_and_isr.elr else None


def _unclean_recovery(found: Found, broker_id: int, *, may_lack_end: bool) -> LeaderAndIsr | None:
    """Return a leaderless state in which the partition waits for all replicas to report their log ends.

    This is for when the replica on `broker_id` has lost records and was the only one in the ISR and ELR.
    Returns None, for no change, if that replica was not their only member, or if the partition has no other
    replica.

    A topic that allows unclean elections waits for no other replica. One that may lack its end is elected
    again, so that the possible loss is reported.
    """
    partition = found.partition
    if partition.isr + partition.elr != (broker_id,) or len(partition.replicas) == 1:
        return None
    if is_unclean_allowed(found.topic):
        return LeaderAndIsr((), (), 0, (broker_id,)) if may_lack_end else None
    return LeaderAndIsr((), (), 0, partition.replicas)
