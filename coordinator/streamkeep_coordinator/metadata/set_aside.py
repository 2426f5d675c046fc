"""Commands that set a broker aside and take it back, and the operator's switch for that."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from streamkeep_common.errors import InvalidRequestError, UnknownBrokerError
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.features import SET_ASIDE_FEATURE_LEVEL
from streamkeep_common.image.set_aside import sets_aside
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.elections import NO_BROKERS
from streamkeep_coordinator.metadata.leadership.reelection import reelect_partitions_of
from streamkeep_coordinator.metadata.limits import MAX_BROKERS
from streamkeep_coordinator.metadata.upgrade import check_level
from streamkeep_proto.v1.coordinator_pb2 import AlterSetAsideRequest, AlterSetAsideResponse
from streamkeep_proto.v1.metadata_pb2 import BrokerRecord, MetadataRecord, SetAside, SetAsideSwitchRecord


def mark_broker(
    image: ClusterImage, broker_id: int, mark: SetAside | None, *, leaving: Collection[int] = NO_BROKERS
) -> Decision[bool]:
    """Set a broker aside, or take it back if `mark` is None. The result is True if anything changed."""
    draft = Draft(image)
    broker = image.brokers.get(broker_id)
    if broker is None or broker.set_aside == mark or not sets_aside(image):
        return draft.decide(False)
    _write_mark(draft, broker_id, mark)
    draft.write(*reelect_partitions_of(draft.image, broker_id, leaving=leaving))
    return draft.decide(True)


def stand_in(
    image: ClusterImage, broker_id: int, others: Sequence[int], *, leaving: Collection[int] = NO_BROKERS
) -> Decision[bool]:
    """Say for which stopping brokers this one stands in, if it is still set aside."""
    broker = image.brokers.get(broker_id)
    if broker is None or broker.set_aside is None:
        return Draft(image).decide(False)
    mark = SetAside()
    mark.CopyFrom(broker.set_aside)
    mark.stands_in_for[:] = others
    return mark_broker(image, broker_id, mark, leaving=leaving)


def alter_set_aside(image: ClusterImage, request: AlterSetAsideRequest) -> Decision[AlterSetAsideResponse]:
    """Switch setting brokers aside on or off, and take brokers back. Switching it off takes all back.

    Raises UnsupportedFeatureError, UnknownBrokerError or InvalidRequestError.
    """
    check_level(image, SET_ASIDE_FEATURE_LEVEL, "setting brokers aside")
    if len(request.take_back) > MAX_BROKERS:
        raise InvalidRequestError(f"the request names more than {MAX_BROKERS} brokers")
    if unknown := [each for each in request.take_back if each not in image.brokers]:
        raise UnknownBrokerError(f"there is no broker {unknown[0]}")
    disabled = request.disabled if request.HasField("disabled") else image.set_aside_disabled
    draft = Draft(image)
    if disabled != image.set_aside_disabled:
        draft.write(MetadataRecord(set_aside_switch=SetAsideSwitchRecord(disabled=disabled)))
    machines = {image.brokers[each].machine for each in request.take_back}
    taken_back = [
        key
        for key, each in image.brokers.items()
        if each.set_aside is not None and (disabled or each.machine in machines)
    ]
    for broker_id in taken_back:  # no election follows, because only leaders add replicas to an ISR
        _write_mark(draft, broker_id, None)
    answer = AlterSetAsideResponse(disabled=disabled, taken_back=taken_back)
    return draft.decide(answer, validate_only=request.validate_only)


def _write_mark(draft: Draft, broker_id: int, mark: SetAside | None) -> None:
    registration = BrokerRecord()
    registration.CopyFrom(draft.image.brokers[broker_id].registration)
    registration.ClearField("set_aside")
    if mark is not None:
        registration.set_aside.CopyFrom(mark)
    draft.write(MetadataRecord(broker=registration))
