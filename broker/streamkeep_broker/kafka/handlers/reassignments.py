"""Starts, cancels and lists partition reassignments (KIP-455), through the active coordinator."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.forwarding import SUCCESS, Failure, Forwarder, bounded_timeout_ms
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import replicas as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common import methods
from streamkeep_common.authorization.terms import ALTER, CLUSTER, DESCRIBE, TOPIC
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.image import ClusterImage, PartitionImage
from streamkeep_common.limits import MAX_MOVES_PER_REQUEST
from streamkeep_proto.v1.coordinator_pb2 import ReassignPartitionsRequest

NamedPartition = tuple[str, int]
_Targets = Mapping[NamedPartition, Sequence[int] | None]
"""The replicas that each partition should have, or None to cancel its reassignment."""


class ReassignmentHandlers(Handlers):
    """Handles AlterPartitionReassignments and ListPartitionReassignments."""

    @handles(wire.ALTER_PARTITION_REASSIGNMENTS, access=Access([(ALTER, CLUSTER)]))
    async def alter(
        self, request: wire.AlterPartitionReassignmentsRequest, call: Call
    ) -> wire.AlterPartitionReassignmentsResponse:
        response = wire.AlterPartitionReassignmentsResponse(
            allow_replication_factor_change=request.allow_replication_factor_change
        )
        image = await Forwarder(self.broker).image_for(call, ALTER)
        if isinstance(image, Failure):
            response.error_code, response.error_message = image.code, image.message
            return response
        targets = {
            (topic.name, it.partition_index): it.replicas
            for topic in request.topics
            for it in topic.partitions
        }
        may_resize = request.allow_replication_factor_change
        failures = {
            key: failure
            for key, replicas in targets.items()
            if (failure := unknown_partition(image, key))
            or (not may_resize and (failure := _resizes(image, key, replicas)))
        }
        valid = {key: replicas for key, replicas in targets.items() if key not in failures}
        failures |= await self._reassign(valid, call, bounded_timeout_ms(request.timeout_ms))
        response.responses = [_results(topic, failures) for topic in request.topics]
        return response

    async def _reassign(
        self, targets: _Targets, call: Call, timeout_ms: int
    ) -> dict[NamedPartition, Failure]:
        """Carry out the changes, and return those that failed.

        As in Kafka, a new target replaces that of a reassignment in progress. The coordinator reports such a
        reassignment only if the new target is valid, so none is cancelled for a mistaken request.
        """
        cancellations = {key: None for key, replicas in targets.items() if replicas is None}
        moves = {key: replicas for key, replicas in targets.items() if replicas is not None}
        failures = await self._forward(cancellations, call, timeout_ms)
        failures |= await self._forward(moves, call, timeout_ms)
        busy = [
            key for key, failure in failures.items() if failure.code == ErrorCode.REASSIGNMENT_IN_PROGRESS
        ]
        kept = await self._forward(dict.fromkeys(busy), call, timeout_ms)
        for key in busy:
            if key in kept and kept[key].code != ErrorCode.NO_REASSIGNMENT_IN_PROGRESS:
                failures[key] = kept[key]
            else:
                del failures[key]
        failures |= await self._forward(
            {key: moves[key] for key in busy if key not in failures}, call, timeout_ms
        )
        if len(failures) < len(targets):
            await Forwarder(self.broker).catch_up(call.info)
        return failures

    async def _forward(self, targets: _Targets, call: Call, timeout_ms: int) -> dict[NamedPartition, Failure]:
        """Forward changes that are either all cancellations or all moves, and return those that failed."""
        keys = list(targets)
        failures: dict[NamedPartition, Failure] = {}
        for start in range(0, len(keys), MAX_MOVES_PER_REQUEST):
            request = ReassignPartitionsRequest()
            for topic, number in keys[start : start + MAX_MOVES_PER_REQUEST]:
                if (replicas := targets[topic, number]) is None:
                    request.cancel.partitions.add(topic=topic, partition=number)
                else:
                    request.explicit.partitions.add(topic=topic, partition=number, replicas=replicas)
            try:
                response = await Forwarder(self.broker).call(
                    methods.REASSIGN_PARTITIONS, request, call.info, timeout_ms=timeout_ms
                )
            except StreamkeepError as error:
                return failures | dict.fromkeys(keys[start:], Failure.of_cluster(error))
            for each in response.outcomes:
                if each.HasField("error"):
                    failures[each.topic, each.partition] = Failure.of(each.error)
        return failures

    @handles(
        wire.LIST_PARTITION_REASSIGNMENTS,
        access=Access([(DESCRIBE, CLUSTER)], "Omits topics without `describe`."),
    )
    async def list_reassignments(
        self, request: wire.ListPartitionReassignmentsRequest, call: Call
    ) -> wire.ListPartitionReassignmentsResponse:
        image = await Forwarder(self.broker).image_for(call, DESCRIBE)
        if isinstance(image, Failure):
            return wire.ListPartitionReassignmentsResponse(error_code=image.code, error_message=image.message)
        wanted = None
        if request.topics is not None:
            wanted = {(each.name, number) for each in request.topics for number in each.partition_indexes}
        return wire.ListPartitionReassignmentsResponse(
            topics=[
                wire.OngoingTopicReassignment(name=topic.name, partitions=moving)
                for topic in image.topics.values()
                if (moving := _ongoing(topic.name, topic.partitions, wanted))
                and call.may(DESCRIBE, TOPIC, topic.name)
            ]
        )


def unknown_partition(image: ClusterImage, key: NamedPartition) -> Failure | None:
    """Return a failure if the partition does not exist, or else None."""
    topic = image.topic(key[0])
    if topic is not None and 0 <= key[1] < len(topic.partitions):
        return None
    return Failure(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "There is no such topic or partition.")


def _resizes(image: ClusterImage, key: NamedPartition, replicas: Sequence[int] | None) -> Failure | None:
    topic = image.topic(key[0])
    assert topic is not None, "the partition is known"
    count = len(topic.partitions[key[1]].target_replicas)
    if replicas is None or len(replicas) == count:
        return None
    return Failure(
        ErrorCode.INVALID_REPLICATION_FACTOR,
        f"The replication factor would change from {count} to {len(replicas)}, which the request forbids.",
    )


def _results(
    topic: wire.ReassignableTopic, failures: Mapping[NamedPartition, Failure]
) -> wire.ReassignableTopicResponse:
    outcomes = {
        it.partition_index: failures.get((topic.name, it.partition_index), SUCCESS) for it in topic.partitions
    }
    partitions = [
        wire.ReassignablePartitionResponse(
            partition_index=number, error_code=it.code, error_message=it.message
        )
        for number, it in outcomes.items()
    ]
    return wire.ReassignableTopicResponse(name=topic.name, partitions=partitions)


def _ongoing(
    topic: str, partitions: Iterable[PartitionImage], wanted: Collection[NamedPartition] | None
) -> list[wire.OngoingPartitionReassignment]:
    return [
        wire.OngoingPartitionReassignment(
            partition_index=each.partition,
            replicas=each.replicas,
            adding_replicas=each.adding_replicas,
            removing_replicas=each.removing_replicas,
        )
        for each in partitions
        if each.is_moving and (wanted is None or (topic, each.partition) in wanted)
    ]
