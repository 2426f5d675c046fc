"""The requests to Kafka that librdkafka cannot make reliably, sent through kafka-python.

confluent-kafka returns an offset's metadata with whatever follows it in memory, and aborts the process if
many of its group requests time out. It also hides groups of newer types, and the codec of a batch.
"""

from __future__ import annotations

import logging
import threading
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

from kafka import errors
from kafka.net.compat import KafkaNetClient
from kafka.protocol.admin import ListGroupsRequest
from kafka.protocol.consumer import FetchRequest, OffsetFetchRequest
from kafka.protocol.metadata import FindCoordinatorRequest, MetadataRequest

from streamkeep.mirror.config import KAFKA_SCHEME, Endpoint
from streamkeep.mirror.sources.kafka.security import security_settings
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import UnavailableError
from streamkeep_common.limits import KIB, MIB
from streamkeep_common.topics import OFFSETS_TOPIC

GROUPS_PER_REQUEST = 200
SAMPLE_BYTES = 256 * KIB

_CONNECT_TIMEOUT_MS = 5_000
_REQUEST_TIMEOUT_MS = 30_000
_POLL_MS = 100
_GRACE_POLLS = 30
"""How long an interrupted call may continue. kafka-python leaks a socket that is closed while it connects."""
_MAX_RESPONSE_BYTES = 128 * MIB
_LOOKUPS = 2
_DESCRIBE = 8
"""The number of that ACL operation."""
_IDLE_STATES = ("Empty", "Dead")

# The link reports each failure once, in its own log and status.
logging.getLogger("kafka").addHandler(logging.NullHandler())


class KafkaGroup(NamedTuple):
    is_active: bool
    """Whether it has members, or Kafka is too old to say."""
    is_share_group: bool


class GroupOffsets(NamedTuple):
    committed: dict[str, dict[TopicPartition, tuple[int, str]]]
    """Each group's offsets with their metadata."""
    unread: dict[str, str]
    """The groups that could not be read, each with the reason."""


class KafkaRequests:
    """A blocking client that has one request in flight, and is used by one thread at a time.

    Its methods raise UnavailableError, or UnsupportedFeatureError if it cannot use the link's credentials.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._client: Any = None
        self._coordinators: dict[str, int] = {}
        self._hides_offsets = False
        self._is_interrupted = threading.Event()

    def interrupt(self) -> None:
        """Make the current call and all later ones fail soon. Any thread may call this."""
        self._is_interrupted.set()

    def close(self) -> None:
        client, self._client = self._client, None
        self._coordinators.clear()
        if client is not None:
            client.close()

    def groups(self) -> dict[str, KafkaGroup]:
        """Return all groups that the link's principal may see."""
        groups = {}
        with self._connected():
            if not (brokers := self._metadata([]).brokers):
                raise errors.BrokerNotAvailableError("no broker is listed")
            for broker in brokers:
                response = self._call(broker.node_id, ListGroupsRequest(states_filter=[], types_filter=[]))
                _check(response.error_code)
                for each in response.groups:
                    is_active = each.group_state not in _IDLE_STATES
                    groups[each.group_id] = KafkaGroup(is_active, each.protocol_type == "share")
        return groups

    def unhosted_partitions(self) -> list[int]:
        """Return the partitions of Kafka's offsets topic that have no leader, if the principal may see it.

        Each broker lists only the groups that it hosts, so `groups` lacks theirs without any error.
        """
        if self._hides_offsets:
            return []
        wanted = [MetadataRequest.MetadataRequestTopic(name=OFFSETS_TOPIC)]
        with self._connected():
            (topic,) = self._call(
                None, MetadataRequest(topics=wanted, allow_auto_topic_creation=False)
            ).topics
        # Asking again would only add a denial to Kafka's log for each restore point.
        self._hides_offsets = topic.error_code == errors.TopicAuthorizationFailedError.errno
        return sorted(each.partition_index for each in topic.partitions if each.leader_id < 0)

    def may_describe_cluster(self) -> bool:
        """Return whether the link's principal has Describe on the cluster."""
        with self._connected():
            request = MetadataRequest(topics=[], include_cluster_authorized_operations=True, max_version=10)
            return _DESCRIBE in (self._call(None, request).authorized_operations or ())

    def group_offsets(self, groups: Collection[str]) -> GroupOffsets:
        """Return the committed offsets of these groups."""
        found, wanted = GroupOffsets({}, {}), list(groups)
        self._coordinators = {each: self._coordinators[each] for each in wanted if each in self._coordinators}
        with self._connected():
            for _ in range(_LOOKUPS):  # A group may have moved since its coordinator was looked up.
                found.unread.clear()
                for node_id, names in self._by_coordinator(wanted, found.unread).items():
                    for part in self._parts(names, OffsetFetchRequest, batched_from=8):
                        self._fetch_offsets(node_id, part, found)
                wanted = list(found.unread)
                for group in wanted:
                    self._coordinators.pop(group, None)
        return found

    def batches_at(self, partition: TopicPartition, offset: int) -> bytes:
        """Return some of a partition's record batches from `offset` on, as Kafka stores them."""
        with self._connected():
            (topic,) = self._metadata([partition.topic]).topics
            _check(topic.error_code)
            leaders = {each.partition_index: each.leader_id for each in topic.partitions}
            wanted = FetchRequest.FetchTopic.FetchPartition(
                partition=partition.partition, fetch_offset=offset, partition_max_bytes=SAMPLE_BYTES
            )
            topics = [FetchRequest.FetchTopic(topic=partition.topic, partitions=[wanted])]
            request = FetchRequest(
                max_wait_ms=0,
                min_bytes=0,
                max_bytes=SAMPLE_BYTES,
                topics=topics,
                min_version=4,
                max_version=12,
            )
            response = self._call(leaders.get(partition.partition, -1), request)
            _check(response.error_code)
            _check((fetched := response.responses[0].partitions[0]).error_code)
            return bytes(fetched.records or b"")

    def _by_coordinator(self, groups: Sequence[str], unread: dict[str, str]) -> dict[int, list[str]]:
        unknown = [each for each in groups if each not in self._coordinators]
        for part in self._parts(unknown, FindCoordinatorRequest, batched_from=4):
            response = self._call(
                None, FindCoordinatorRequest(key=part[0], key_type=0, coordinator_keys=part)
            )
            is_batched = response.API_VERSION >= 4
            answers = (
                {each.key: each for each in response.coordinators} if is_batched else {part[0]: response}
            )
            for group, answer in answers.items():
                if answer.error_code:
                    unread[group] = _reason(answer.error_code)
                else:
                    self._coordinators[group] = answer.node_id
        by_coordinator = defaultdict(list)
        for group in (each for each in groups if each not in unread):
            by_coordinator[self._coordinators[group]].append(group)
        return by_coordinator

    def _fetch_offsets(self, node_id: int, groups: Sequence[str], found: GroupOffsets) -> None:
        batched = [OffsetFetchRequest.OffsetFetchRequestGroup(group_id=each, topics=None) for each in groups]
        request = OffsetFetchRequest(
            group_id=groups[0], topics=None, groups=batched, min_version=2, max_version=8
        )
        response = self._call(node_id, request)
        is_batched = response.API_VERSION >= 8
        answers = {each.group_id: each for each in response.groups} if is_batched else {groups[0]: response}
        for group in groups:
            partitions = [(topic.name, each) for topic in answers[group].topics for each in topic.partitions]
            codes = [answers[group].error_code, *(each.error_code for _, each in partitions)]
            if code := next(filter(None, codes), 0):
                found.unread[group] = _reason(code)
                continue
            found.committed[group] = {
                TopicPartition(topic, each.partition_index): (each.committed_offset, each.metadata or "")
                for topic, each in partitions
                if each.committed_offset >= 0
            }

    def _parts(self, groups: Sequence[str], api: type, *, batched_from: int) -> Iterator[Sequence[str]]:
        """Split the groups into as many as one request can name."""
        size = GROUPS_PER_REQUEST if self._client.api_version(api, batched_from) == batched_from else 1
        return (groups[start : start + size] for start in range(0, len(groups), size))

    def _metadata(self, topics: Sequence[str]) -> Any:
        wanted = [MetadataRequest.MetadataRequestTopic(name=each) for each in topics]
        response = self._call(None, MetadataRequest(topics=wanted, allow_auto_topic_creation=False))
        self._client.cluster.update_metadata(response)
        return response

    def _call(self, node_id: int | None, request: object) -> Any:
        """Send a request to a broker, or to any if `node_id` is None, and return the response."""
        if self._is_interrupted.is_set():
            raise errors.Cancelled("the link is stopping")
        future = self._client.send(node_id, request)
        polls_left = _GRACE_POLLS
        while not future.is_done:
            polls_left -= self._is_interrupted.is_set()
            if polls_left < 0:
                raise errors.Cancelled("the link is stopping")
            self._client.poll(timeout_ms=_POLL_MS, future=future)
        if future.failed():
            raise future.exception
        return future.value

    @contextmanager
    def _connected(self) -> Iterator[None]:
        """Connect if necessary. After a failure, the next call starts with new connections."""
        try:
            if self._client is None:
                self._client = KafkaNetClient(
                    bootstrap_servers=self._endpoint.bootstrap.removeprefix(KAFKA_SCHEME),
                    client_id=self._endpoint.kafka.get("client.id", "streamkeep-mirror"),
                    request_timeout_ms=_REQUEST_TIMEOUT_MS,
                    receive_message_max_bytes=_MAX_RESPONSE_BYTES,
                    **security_settings(self._endpoint.kafka),
                )
                self._client.check_version(timeout_ms=_CONNECT_TIMEOUT_MS)
            yield
        except (errors.KafkaError, OSError, ValueError, LookupError) as error:
            self.close()
            raise UnavailableError(f"Kafka: {error!s:.300}") from error


def _check(code: int) -> None:
    if code:
        raise errors.for_code(code)


def _reason(code: int) -> str:
    return f"Kafka answered {errors.for_code(code).message}"
