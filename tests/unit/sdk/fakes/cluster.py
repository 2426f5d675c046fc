"""The SDK's test double: one coordinator and some brokers over one store, on any network.

It keeps the rules that a client can see (leaders and epochs, the idempotence window, credit, checksums) and
nothing else: no disk, no replication, every append is readable at once. Tests tell it what goes wrong.
"""

from __future__ import annotations

from collections import deque
from functools import partial

from streamkeep_common.errors import StreamkeepError, UnknownPartitionError, UnknownTopicError, to_proto
from streamkeep_common.methods import (
    ADMIN_SERVICE,
    BROKER_SERVICE,
    COMMIT_OFFSETS,
    DELETE_RECORDS,
    FETCH,
    FETCH_OFFSETS,
    FIND_GROUP_HOSTS,
    GET_METADATA,
    GROUP_SERVICE,
    INIT_PRODUCER,
    LIST_OFFSETS,
    MEMBER_SESSION,
    METADATA_SERVICE,
    PRODUCE,
)
from streamkeep_common.minimum_level import MIN_FEATURE_LEVEL
from streamkeep_common.seams.network import CallInfo, Network, Service
from streamkeep_proto.v1.broker_pb2 import InitProducerRequest, InitProducerResponse
from streamkeep_proto.v1.coordinator_pb2 import (
    BrokerInfo,
    CoordinatorInfo,
    GetMetadataRequest,
    GetMetadataResponse,
    PartitionInfo,
    TopicInfo,
)
from streamkeep_proto.v1.errors_pb2 import LeaderHint
from tests.unit.sdk.fakes.broker import FakeBroker
from tests.unit.sdk.fakes.groups import FakeGroups
from tests.unit.sdk.fakes.partition import FakePartition


class FakeCluster:
    """The store, and what the tests change in it."""

    def __init__(self) -> None:
        self.addresses: dict[int, str] = {}
        self.coordinator_address = ""
        self.topics: dict[str, list[FakePartition]] = {}
        self.metadata_index = 1
        self.cluster_epoch = 1
        """Raise it, and the cluster was recovered by force."""
        self.metadata_calls = 0
        self.produce_errors: deque[StreamkeepError] = deque()
        """Answers to the next batches, instead of storing them."""
        self.refused_times_ms: set[int] = set()
        """Batches with such a timestamp are refused."""
        self.refuses_missing_keys = False
        self.offset_errors: deque[StreamkeepError] = deque()
        """Answers to the next questions for offsets."""
        self.swallow_results = 0
        """So many results are stored but never answered; the stream then ends."""
        self.produce_requests: list[int] = []
        """Number of batches in each produce request."""
        self.racks: dict[str, int] = {}
        """Broker that follows every partition and is read by clients of a rack."""
        self.fetch_starts: list[tuple[int, str, bool]] = []
        """Of every subscription: the broker, the reader's rack, and whether it was sent there."""
        self.follower_errors: deque[StreamkeepError] = deque()
        """Answers of followers to the next subscriptions."""
        self.max_slice_bytes = 1 << 20
        self.unconfirmed = False
        self.groups = FakeGroups(self)
        self._last_producer_id = 0

    async def serve_coordinator(self, network: Network, address: str) -> None:
        listener = await network.serve(
            address,
            [
                Service(METADATA_SERVICE, {GET_METADATA: self._get_metadata}, {}),
                Service(ADMIN_SERVICE, {FIND_GROUP_HOSTS: self.groups.find_hosts}, {}),
            ],
        )
        self.coordinator_address = listener.address

    async def serve_broker(self, network: Network, broker_id: int, address: str) -> None:
        broker = FakeBroker(self, broker_id)
        service = Service(
            BROKER_SERVICE,
            {
                INIT_PRODUCER: self._init_producer,
                LIST_OFFSETS: broker.list_offsets,
                DELETE_RECORDS: broker.delete_records,
            },
            {PRODUCE: broker.produce, FETCH: broker.fetch},
        )
        groups = Service(
            GROUP_SERVICE,
            {COMMIT_OFFSETS: self.groups.commit_offsets, FETCH_OFFSETS: self.groups.fetch_offsets},
            {MEMBER_SESSION: partial(self.groups.session, broker_id)},
        )
        listener = await network.serve(address, [service, groups])
        self.addresses[broker_id] = listener.address

    def create_topic(self, name: str, partitions: int = 1) -> list[FakePartition]:
        """Leaders are spread over the brokers that serve."""
        self.metadata_index += 1
        topic_id = name.encode()[:8].ljust(8, b"\0") + self.metadata_index.to_bytes(8)
        brokers = list(self.addresses)
        self.topics[name] = [
            FakePartition(topic_id, number, brokers[number % len(brokers)]) for number in range(partitions)
        ]
        return self.topics[name]

    def add_partition(self, name: str) -> FakePartition:
        self.metadata_index += 1
        partitions = self.topics[name]
        partitions.append(FakePartition(partitions[0].topic_id, len(partitions), partitions[0].leader))
        return partitions[-1]

    def delete_topic(self, name: str) -> None:
        self.metadata_index += 1
        del self.topics[name]

    def move_leader(self, name: str, number: int, broker_id: int) -> None:
        """0 = no leader."""
        self.metadata_index += 1
        partition = self.topics[name][number]
        partition.leader = broker_id
        partition.leader_epoch += 1
        partition.notify()

    def find(self, topic_id: bytes, number: int) -> FakePartition:
        for partitions in self.topics.values():
            if partitions[0].topic_id == topic_id:
                if number >= len(partitions):
                    raise UnknownPartitionError
                return partitions[number]
        raise UnknownTopicError

    def hint(self, partition: FakePartition) -> LeaderHint:
        return LeaderHint(
            broker_id=partition.leader,
            address=self.addresses.get(partition.leader, ""),
            leader_epoch=partition.leader_epoch,
        )

    async def _get_metadata(self, request: GetMetadataRequest, _info: CallInfo) -> GetMetadataResponse:
        assert len(request.names) <= 1_000, "the coordinators refuse more"
        self.metadata_calls += 1
        return GetMetadataResponse(
            feature_level=MIN_FEATURE_LEVEL,
            cluster_id="fake",
            cluster_epoch=self.cluster_epoch,
            metadata_index=self.metadata_index,
            coordinators=[CoordinatorInfo(coordinator_id=1, address=self.coordinator_address, active=True)],
            brokers=[BrokerInfo(broker_id=number, address=at) for number, at in self.addresses.items()],
            topics=[self._topic_info(name) for name in request.names],
        )

    def _topic_info(self, name: str) -> TopicInfo:
        partitions = self.topics.get(name)
        if partitions is None:
            return TopicInfo(name=name, error=to_proto(UnknownTopicError()))
        return TopicInfo(
            name=name,
            topic_id=partitions[0].topic_id,
            partitions=[
                PartitionInfo(
                    partition=partition.number,
                    leader=partition.leader,
                    leader_epoch=partition.leader_epoch,
                    partition_epoch=partition.leader_epoch,
                )
                for partition in partitions
            ],
        )

    async def _init_producer(self, _request: InitProducerRequest, _info: CallInfo) -> InitProducerResponse:
        self._last_producer_id += 1
        return InitProducerResponse(producer_id=self._last_producer_id)
