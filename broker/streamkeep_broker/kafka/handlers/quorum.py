"""Describes the coordinators' quorum as Kafka's controller quorum."""

from __future__ import annotations

from typing import Final

from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.forwarding import Failure, Forwarder, cluster_denial
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import quorum as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.schema import NO_UUID
from streamkeep_common import methods
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1 import raft_pb2 as native

LISTENER_NAME: Final = "COORDINATOR"


class QuorumHandlers(Handlers):
    """Handles DescribeQuorum. The metadata log counts from 1, so its last index is Kafka's end offset."""

    @handles(wire.DESCRIBE_QUORUM, access=Access([(DESCRIBE, CLUSTER)]))
    async def describe_quorum(
        self, request: wire.DescribeQuorumRequest, call: Call
    ) -> wire.DescribeQuorumResponse:
        quorum = cluster_denial(call, DESCRIBE) or await self._ask(call)
        if isinstance(quorum, Failure):
            return wire.DescribeQuorumResponse(error_code=quorum.code, error_message=quorum.message)
        topics = [
            wire.QuorumTopicResult(
                topic_name=topic.topic_name,
                partitions=[
                    _partition(quorum)
                    if (topic.topic_name, number) == (wire.METADATA_TOPIC, 0)
                    else wire.QuorumPartitionResult(
                        partition_index=number, error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                    )
                    for number in dict.fromkeys(each.partition_index for each in topic.partitions)
                ],
            )
            for topic in {each.topic_name: each for each in request.topics}.values()
        ]
        return wire.DescribeQuorumResponse(topics=topics, nodes=[_node(each) for each in quorum.members])

    async def _ask(self, call: Call) -> native.DescribeQuorumResponse | Failure:
        try:
            quorum = await Forwarder(self.broker).call(
                methods.DESCRIBE_QUORUM, native.DescribeQuorumRequest(), call.info
            )
        except StreamkeepError as error:
            return Failure.of_cluster(error)
        if quorum.stale or not quorum.active_id:
            return Failure(ErrorCode.REQUEST_TIMED_OUT, "the coordinators have no quorum")
        return quorum


def _partition(quorum: native.DescribeQuorumResponse) -> wire.QuorumPartitionResult:
    return wire.QuorumPartitionResult(
        partition_index=0,
        leader_id=quorum.active_id,
        leader_epoch=quorum.term,
        high_watermark=quorum.committed_index,
        current_voters=[_replica(each) for each in quorum.members if each.voter],
        observers=[_replica(each) for each in quorum.members if not each.voter],
    )


def _replica(member: native.MemberStatus) -> wire.ReplicaState:
    return wire.ReplicaState(
        replica_id=member.coordinator_id,
        replica_directory_id=member.directory_id or NO_UUID,
        log_end_offset=member.last_index or -1,
    )


def _node(member: native.MemberStatus) -> wire.QuorumNode:
    host, _, port = member.address.rpartition(":")
    listener = wire.QuorumListener(name=LISTENER_NAME, host=host.strip("[]"), port=int(port))
    return wire.QuorumNode(node_id=member.coordinator_id, listeners=[listener])
