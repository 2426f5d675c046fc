"""Commands that decommission a broker: draining it, and removing it once it is empty."""

from __future__ import annotations

from streamkeep_common.errors import BrokerNotEmptyError, UnknownBrokerError
from streamkeep_common.image import BrokerImage, ClusterImage
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_proto.v1.coordinator_pb2 import (
    DrainBrokerRequest,
    DrainBrokerResponse,
    RemoveBrokerRequest,
    RemoveBrokerResponse,
)
from streamkeep_proto.v1.metadata_pb2 import BrokerRecord, BrokerRemovedRecord, MetadataRecord


def drain_broker(image: ClusterImage, request: DrainBrokerRequest) -> Decision[DrainBrokerResponse]:
    """Set whether a broker is drained. A drained broker gets no new replicas but keeps its existing ones.

    The broker epoch does not change, and the broker stays drained after a restart. Raises UnknownBrokerError
    if the broker is not registered.
    """
    broker = _known(image, request.broker_id)
    draft = Draft(image)
    if broker.draining != request.draining:
        registration = BrokerRecord()
        registration.CopyFrom(broker.registration)
        registration.draining = request.draining
        draft.write(MetadataRecord(broker=registration))
    answer = DrainBrokerResponse(replicas=image.replica_counts.get(request.broker_id, 0))
    return draft.decide(answer, validate_only=request.validate_only)


def remove_broker(image: ClusterImage, request: RemoveBrokerRequest) -> Decision[RemoveBrokerResponse]:
    """Remove a broker from the cluster, which frees its id for reuse.

    Raises UnknownBrokerError, or BrokerNotEmptyError if the broker is running or still has replicas.
    """
    broker = _known(image, request.broker_id)
    replicas = image.replica_counts.get(request.broker_id, 0)
    if replicas:
        raise BrokerNotEmptyError(f"broker {request.broker_id} still has {replicas} replicas")
    if not broker.fenced:
        raise BrokerNotEmptyError(f"broker {request.broker_id} is still running")
    draft = Draft(image)
    draft.write(MetadataRecord(broker_removed=BrokerRemovedRecord(broker_id=request.broker_id)))
    return draft.decide(RemoveBrokerResponse(), validate_only=request.validate_only)


def _known(image: ClusterImage, broker_id: int) -> BrokerImage:
    broker = image.brokers.get(broker_id)
    if broker is None:
        raise UnknownBrokerError(f"there is no broker {broker_id}")
    return broker
