"""Serves ElectLeaders by forwarding it to the active coordinator."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.forwarding import (
    SUCCESS,
    TOPICS_PER_CALL,
    Failure,
    Forwarder,
    bounded_timeout_ms,
)
from streamkeep_broker.kafka.handlers.reassignments import NamedPartition, unknown_partition
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import replicas as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common import methods
from streamkeep_common.authorization.terms import ALTER, CLUSTER
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import ClusterImage
from streamkeep_proto.v1 import coordinator_pb2 as native

_KINDS: Final = {wire.PREFERRED_ELECTION: native.PREFERRED, wire.UNCLEAN_ELECTION: native.UNCLEAN}
_UNKNOWN_KIND: Final = Failure(ErrorCode.INVALID_REQUEST, "The election type must be preferred or unclean.")


class ElectionHandlers(Handlers):
    """Holds preferred and unclean leader elections."""

    @handles(wire.ELECT_LEADERS, access=Access([(ALTER, CLUSTER)]))
    async def elect_leaders(self, request: wire.ElectLeadersRequest, call: Call) -> wire.ElectLeadersResponse:
        """Elect the leaders of the listed partitions, or else of all those that need an election."""
        listed = [
            (each.topic, number) for each in request.topic_partitions or () for number in each.partitions
        ]
        image = await Forwarder(self.broker).image_for(call, ALTER)
        if isinstance(image, Failure) or request.election_type not in _KINDS:
            failure = image if isinstance(image, Failure) else _UNKNOWN_KIND
            return _response(dict.fromkeys(listed, failure), failure.code)
        if request.topic_partitions is None:
            results = await self._elect(_in_need(image, request.election_type), request, call)
            return _response(
                {key: it for key, it in results.items() if it.code != ErrorCode.ELECTION_NOT_NEEDED}
            )
        results = {key: unknown_partition(image, key) or SUCCESS for key in listed}
        known = [key for key, each in results.items() if each is SUCCESS]
        return _response(results | await self._elect(known, request, call))

    async def _elect(
        self, keys: Sequence[NamedPartition], request: wire.ElectLeadersRequest, call: Call
    ) -> dict[NamedPartition, Failure]:
        forwarder, kind = Forwarder(self.broker), _KINDS[request.election_type]
        results: dict[NamedPartition, Failure] = {}
        for start in range(0, len(keys), TOPICS_PER_CALL):
            some = native.ElectLeadersRequest(kind=kind)
            for topic, number in keys[start : start + TOPICS_PER_CALL]:
                some.partitions.add(topic=topic, partition=number)
            try:
                response = await forwarder.call(
                    methods.ELECT_LEADERS, some, call.info, timeout_ms=bounded_timeout_ms(request.timeout_ms)
                )
            except StreamkeepError as error:
                return results | dict.fromkeys(keys[start:], Failure.of_cluster(error))
            for each in response.outcomes:
                result = Failure.of(each.error) if each.HasField("error") else SUCCESS
                if kind == native.PREFERRED and result.code == ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE:
                    result = Failure(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, result.message)
                results[each.topic, each.partition] = result
        if SUCCESS in results.values():
            await forwarder.catch_up(call.info)
        return results


def _in_need(image: ClusterImage, election_type: int) -> list[NamedPartition]:
    return [
        (topic.name, each.partition)
        for topic in image.topics.values()
        for each in topic.partitions
        if not each.leader or (election_type == wire.PREFERRED_ELECTION and each.leader != each.replicas[0])
    ]


def _response(
    results: dict[NamedPartition, Failure], code: ErrorCode = ErrorCode.NONE
) -> wire.ElectLeadersResponse:
    topics: dict[str, list[wire.ElectionPartitionResult]] = {}
    for (topic, number), each in results.items():
        result = wire.ElectionPartitionResult(
            partition_id=number, error_code=each.code, error_message=each.message
        )
        topics.setdefault(topic, []).append(result)
    return wire.ElectLeadersResponse(
        error_code=code,
        replica_election_results=[
            wire.ReplicaElectionResult(topic=topic, partition_result=found) for topic, found in topics.items()
        ],
    )
