"""Commands that set a broker aside and take it back, and the operator's switch for that."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from streamkeep_common.errors import InvalidRequestError, UnknownBrokerError
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.set_aside import is_manual, is_minority, sets_aside
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.elections import NO_BROKERS
from streamkeep_coordinator.metadata.leadership.reelection import reelect_partitions_of
from streamkeep_coordinator.metadata.limits import MAX_BROKERS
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
    if is_manual(broker.set_aside) and not is_manual(mark):  # the operator was quicker than this verdict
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


def alter_set_aside(
    image: ClusterImage, request: AlterSetAsideRequest, *, now_ms: int, leaving: Collection[int] = NO_BROKERS
) -> Decision[AlterSetAsideResponse]:
    """Take brokers back, set others aside, or switch that on or off. Switching it off takes all back.

    Raises UnknownBrokerError or InvalidRequestError.
    """
    if len(request.take_back) + len(request.set_aside) > MAX_BROKERS:
        raise InvalidRequestError(f"the request names more than {MAX_BROKERS} brokers")
    if unknown := [each for each in (*request.take_back, *request.set_aside) if each not in image.brokers]:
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
    if request.set_aside:
        if both := [each for each in request.set_aside if image.brokers[each].machine in machines]:
            raise InvalidRequestError(
                f"the machine of broker {both[0]} cannot be both set aside and taken back",
                advice="Name it only once.",
            )
        answer.set_aside[:] = _set_aside_by_hand(draft, request.set_aside, now_ms, leaving)
        answer.still_led = sum(draft.image.leader_counts.get(each, 0) for each in answer.set_aside)
    return draft.decide(answer, validate_only=request.validate_only)


def _set_aside_by_hand(
    draft: Draft, named: Sequence[int], now_ms: int, leaving: Collection[int]
) -> list[int]:
    """Mark all brokers on the machines of those named, and return them."""
    image = draft.image
    if image.set_aside_disabled:
        raise InvalidRequestError(
            "setting brokers aside is switched off", advice="Run `streamctl cluster set-aside on` first."
        )
    machines = {image.brokers[each].machine for each in named}
    shards = sorted(key for key, each in image.brokers.items() if each.machine in machines)
    new = [each for each in shards if not is_manual(image.brokers[each].set_aside)]
    if new:
        _check_minority(image, machines, leaving)
    for broker_id in new:  # all of them before any election, so that no shard takes over from another
        mark = SetAside(
            manual=True, reason="an operator asked for it, and must take it back", since_ms=now_ms
        )
        if (earlier := image.brokers[broker_id].set_aside) is not None:
            mark.stands_in_for[:] = earlier.stands_in_for
        _write_mark(draft, broker_id, mark)
    for broker_id in new:
        draft.write(*reelect_partitions_of(draft.image, broker_id, leaving=leaving))
    return shards


def _check_minority(image: ClusterImage, machines: set[tuple[str, int]], leaving: Collection[int]) -> None:
    aside = machines | {each.machine for each in image.brokers.values() if each.set_aside is not None}
    running = {each.machine for key, each in image.brokers.items() if not each.fenced and key not in leaving}
    if not is_minority(aside, running | aside):
        raise InvalidRequestError(
            f"more machines must stay in service than are set aside, but this would leave "
            f"{len(running - aside)} in service and {len(aside)} aside",
            advice="Start or take back another broker first.",
        )


def _write_mark(draft: Draft, broker_id: int, mark: SetAside | None) -> None:
    registration = BrokerRecord()
    registration.CopyFrom(draft.image.brokers[broker_id].registration)
    registration.ClearField("set_aside")
    if mark is not None:
        registration.set_aside.CopyFrom(mark)
    draft.write(MetadataRecord(broker=registration))
