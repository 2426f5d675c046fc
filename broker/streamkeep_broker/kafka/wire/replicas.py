"""The messages that move replicas and leaders: reassignments and ElectLeaders."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import (
    Api,
    Int8,
    Int16,
    Int32,
    field,
    message,
)

PREFERRED_ELECTION: Final = 0
UNCLEAN_ELECTION: Final = 1


@message
class ReassignablePartition:
    partition_index: Int32
    replicas: Sequence[Int32] | None


@message
class ReassignableTopic:
    name: str
    partitions: Sequence[ReassignablePartition]


@message
class AlterPartitionReassignmentsRequest:
    timeout_ms: Int32 = 60_000
    allow_replication_factor_change: bool = field(since=1, default=True)
    topics: Sequence[ReassignableTopic]


@message
class ReassignablePartitionResponse:
    partition_index: Int32
    error_code: Int16 = 0
    error_message: str | None = None


@message
class ReassignableTopicResponse:
    name: str
    partitions: Sequence[ReassignablePartitionResponse]


@message
class AlterPartitionReassignmentsResponse:
    throttle_time_ms: Int32 = 0
    allow_replication_factor_change: bool = field(since=1, default=True)
    error_code: Int16 = 0
    error_message: str | None = None
    responses: Sequence[ReassignableTopicResponse] = ()


ALTER_PARTITION_REASSIGNMENTS: Final = Api(
    key=45,
    name="AlterPartitionReassignments",
    min_version=0,
    max_version=1,
    flexible_since=0,
    request=AlterPartitionReassignmentsRequest,
    response=AlterPartitionReassignmentsResponse,
)


@message
class ListPartitionReassignmentsTopic:
    name: str
    partition_indexes: Sequence[Int32]


@message
class ListPartitionReassignmentsRequest:
    timeout_ms: Int32 = 60_000
    topics: Sequence[ListPartitionReassignmentsTopic] | None = None


@message
class OngoingPartitionReassignment:
    partition_index: Int32
    replicas: Sequence[Int32]
    adding_replicas: Sequence[Int32]
    removing_replicas: Sequence[Int32]


@message
class OngoingTopicReassignment:
    name: str
    partitions: Sequence[OngoingPartitionReassignment]


@message
class ListPartitionReassignmentsResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    topics: Sequence[OngoingTopicReassignment] = ()


LIST_PARTITION_REASSIGNMENTS: Final = Api(
    key=46,
    name="ListPartitionReassignments",
    min_version=0,
    max_version=0,
    flexible_since=0,
    request=ListPartitionReassignmentsRequest,
    response=ListPartitionReassignmentsResponse,
)


@message
class ElectableTopic:
    topic: str
    partitions: Sequence[Int32]


@message
class ElectLeadersRequest:
    election_type: Int8 = field(since=1, default=PREFERRED_ELECTION)
    topic_partitions: Sequence[ElectableTopic] | None
    timeout_ms: Int32 = 60_000


@message
class ElectionPartitionResult:
    partition_id: Int32
    error_code: Int16 = 0
    error_message: str | None = None


@message
class ReplicaElectionResult:
    topic: str
    partition_result: Sequence[ElectionPartitionResult]


@message
class ElectLeadersResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = field(since=1, default=0)
    replica_election_results: Sequence[ReplicaElectionResult] = ()


ELECT_LEADERS: Final = Api(
    key=43,
    name="ElectLeaders",
    min_version=0,
    max_version=2,
    flexible_since=2,
    request=ElectLeadersRequest,
    response=ElectLeadersResponse,
)
