"""Creates and deletes topics and adds partitions, by forwarding to the active coordinator."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from typing import Final, TypeVar

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.configs import describe_topic, setting_changes
from streamkeep_broker.kafka.forwarding import Failure, Forwarder, bounded_timeout_ms
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire.configs import IncrementalConfig
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.schema import NO_UUID
from streamkeep_broker.kafka.wire.topics import (
    CLUSTER_DEFAULT,
    CREATE_PARTITIONS,
    CREATE_TOPICS,
    DELETE_TOPICS,
    CreatableTopic,
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreatePartitionsTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)
from streamkeep_common import methods
from streamkeep_common.authorization.terms import ALTER, CREATE, DELETE, DESCRIBE, DESCRIBE_CONFIGS, TOPIC
from streamkeep_common.errors import InvalidTopicNameError, StreamkeepError
from streamkeep_common.image import TopicImage
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.topics import INTERNAL_TOPICS, check_topic_name
from streamkeep_proto.v1 import coordinator_pb2 as native
from streamkeep_proto.v1.coordinator_pb2 import NewTopic, PartitionCount, ReplicaAssignment, TopicOutcome

T = TypeVar("T")

AUTO_CREATE_TIMEOUT_MS: Final = 1_000
"""How long to wait for a topic to be created automatically.

It is short because the wait delays the connection's other requests. After a timeout, the client asks again.
"""

_DUPLICATE: Final = Failure(ErrorCode.INVALID_REQUEST, "The topic is listed more than once.")

_logger = logging.getLogger(__name__)


class TopicHandlers(Handlers):
    """Handles CreateTopics, DeleteTopics and CreatePartitions.

    Each topic in a request is validated and authorized on the broker, so that errors match Kafka's. The
    topics that pass are forwarded to the active coordinator.
    """

    def __init__(self, broker: BrokerServices) -> None:
        super().__init__(broker)
        self._forwarder = Forwarder(broker)

    # --- CreateTopics ---

    @handles(CREATE_TOPICS, access=Access([(CREATE, TOPIC)], "`create` on the cluster also suffices."))
    async def create_topics(self, request: CreateTopicsRequest, call: Call) -> CreateTopicsResponse:
        topics, duplicates = distinct((topic.name, topic) for topic in request.topics)
        items = [_DUPLICATE if each.name in duplicates else self._new_topic(each, call) for each in topics]
        results = await self._forwarder.change_topics(
            methods.CREATE_TOPICS,
            lambda some: native.CreateTopicsRequest(topics=some, validate_only=request.validate_only),
            items,
            call.info,
            timeout_ms=bounded_timeout_ms(request.timeout_ms),
        )
        return CreateTopicsResponse(
            topics=[self._created(*each, call) for each in zip(topics, items, results, strict=True)]
        )

    def _new_topic(self, topic: CreatableTopic, call: Call) -> NewTopic | Failure:
        if failure := denial(call, CREATE, topic.name) or invalid_name(topic.name) or _invalid_layout(topic):
            return failure
        assigned = sorted(topic.assignments, key=lambda each: each.partition_index)
        values = {each.name: each.value for each in topic.configs}  # As in Kafka, the last value counts.
        configs = [IncrementalConfig(name=name, value=value) for name, value in values.items()]
        try:
            changes = setting_changes(configs, None, defaults=self.broker.image().defaults.cluster)
        except StreamkeepError as error:
            return Failure.of(error)
        changes.add_timestamp_limits(None)
        log_ignored(topic.name, changes.ignored)
        return NewTopic(
            name=topic.name,
            partitions=len(assigned) or max(topic.num_partitions, 0),
            replication_factor=len(assigned[0].broker_ids) if assigned else max(topic.replication_factor, 0),
            assignments=[ReplicaAssignment(replicas=each.broker_ids) for each in assigned],
            settings=changes.set,
            kafka_configs=changes.configs,
            topic_id=self.broker.rng.randbytes(ID_BYTES),
        )

    def _created(
        self, topic: CreatableTopic, item: NewTopic | Failure, result: TopicOutcome | Failure, call: Call
    ) -> CreatableTopicResult:
        if isinstance(result, Failure):
            exists = result.code == ErrorCode.TOPIC_ALREADY_EXISTS  # Scripts match Kafka's message.
            message = f"Topic '{topic.name}' already exists." if exists else result.message
            return CreatableTopicResult(name=topic.name, error_code=result.code, error_message=message)
        assert isinstance(item, NewTopic)
        if not call.may(DESCRIBE_CONFIGS, TOPIC, topic.name):
            return CreatableTopicResult(
                name=topic.name,
                topic_id=result.topic_id or NO_UUID,
                topic_config_error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED,
            )
        image = self.broker.image()
        planned = TopicImage(b"", item.name, overrides=item.settings, kafka_configs=item.kafka_configs)
        stored = image.topics.get(result.topic_id) or planned
        return CreatableTopicResult(
            name=topic.name,
            topic_id=result.topic_id or NO_UUID,
            num_partitions=result.partitions,
            replication_factor=result.replication_factor,
            configs=[
                CreatableTopicConfigs(
                    name=each.name,
                    value=each.value,
                    read_only=each.read_only,
                    config_source=each.config_source,
                )
                for each in describe_topic(image, stored, result.replication_factor)
            ],
        )

    # --- DeleteTopics ---

    @handles(DELETE_TOPICS, access=Access([(DELETE, TOPIC)]))
    async def delete_topics(self, request: DeleteTopicsRequest, call: Call) -> DeleteTopicsResponse:
        listed = [*request.topics, *(DeleteTopicState(name=name) for name in request.topic_names)]
        topics, duplicates = distinct(((each.name, each.topic_id), each) for each in listed)
        topics.sort(key=lambda each: each.name is None)  # The coordinator answers names before ids.
        items = [
            _DUPLICATE if (each.name, each.topic_id) in duplicates else self._deletable(each, call)
            for each in topics
        ]
        timeout_ms = bounded_timeout_ms(request.timeout_ms)
        results = await self._forwarder.change_topics(
            methods.DELETE_TOPICS,
            lambda some: native.DeleteTopicsRequest(
                names=[each for each in some if isinstance(each, str)],
                topic_ids=[each for each in some if isinstance(each, bytes)],
                wait_ms=timeout_ms * 4 // 5,  # so that the client still learns what its deletion waits for
            ),
            items,
            call.info,
            timeout_ms=timeout_ms,
        )
        return DeleteTopicsResponse(responses=[_deleted(*each) for each in zip(topics, results, strict=True)])

    def _deletable(self, topic: DeleteTopicState, call: Call) -> str | bytes | Failure:
        if (topic.name is None) == (topic.topic_id == NO_UUID):
            return Failure(ErrorCode.INVALID_REQUEST, "Give either the name or the id of a topic.")
        if topic.name is not None:
            return denial(call, DELETE, topic.name) or impossible_topic(topic.name) or topic.name
        known = self.broker.image().topics.get(topic.topic_id)
        return (None if known is None else denial(call, DELETE, known.name)) or topic.topic_id

    # --- CreatePartitions ---

    @handles(CREATE_PARTITIONS, access=Access([(ALTER, TOPIC)]))
    async def create_partitions(
        self, request: CreatePartitionsRequest, call: Call
    ) -> CreatePartitionsResponse:
        topics, duplicates = distinct((topic.name, topic) for topic in request.topics)
        results = await self._forwarder.change_topics(
            methods.ADD_PARTITIONS,
            lambda some: native.AddPartitionsRequest(topics=some, validate_only=request.validate_only),
            [_DUPLICATE if each.name in duplicates else self._partition_count(each, call) for each in topics],
            call.info,
            timeout_ms=bounded_timeout_ms(request.timeout_ms),
        )
        return CreatePartitionsResponse(
            results=[
                CreatePartitionsTopicResult(name=topic.name, error_code=each.code, error_message=each.message)
                if isinstance(each, Failure)
                else CreatePartitionsTopicResult(name=topic.name)
                for topic, each in zip(topics, results, strict=True)
            ]
        )

    def _partition_count(self, topic: CreatePartitionsTopic, call: Call) -> PartitionCount | Failure:
        if failure := denial(call, ALTER, topic.name) or impossible_topic(topic.name):
            return failure
        known = self.broker.image().topic(topic.name)
        if known is not None and topic.count == len(known.partitions):  # Kafka treats this as an error.
            return Failure(ErrorCode.INVALID_PARTITIONS, f"Topic already has {topic.count} partition(s).")
        assignments = [ReplicaAssignment(replicas=each.broker_ids) for each in topic.assignments or ()]
        return PartitionCount(name=topic.name, partitions=max(topic.count, 0), assignments=assignments)


async def create_missing_topics(
    broker: BrokerServices, names: Iterable[str], call: Call
) -> dict[str, ErrorCode]:
    """Auto-create the missing topics that a Metadata request names, with the cluster's default settings.

    Returns, for each topic, the error code to report if the topic still does not exist afterwards.
    """
    image = broker.image()
    missing = [
        name
        for name in dict.fromkeys(names)
        if image.topic(name) is None
        and name not in INTERNAL_TOPICS
        and invalid_name(name) is None
        and call.may(DESCRIBE, TOPIC, name)
    ]
    if not missing:
        return {}
    results = await Forwarder(broker).change_topics(
        methods.CREATE_TOPICS,
        lambda some: native.CreateTopicsRequest(topics=some),
        [
            denial(call, CREATE, name) or NewTopic(name=name, topic_id=broker.rng.randbytes(ID_BYTES))
            for name in missing
        ],
        call.info,
        timeout_ms=AUTO_CREATE_TIMEOUT_MS if broker.session.is_open else 0,
    )
    return dict(zip(missing, map(_auto_creation_error, results), strict=True))


def _auto_creation_error(result: TopicOutcome | Failure) -> ErrorCode:
    transient = (ErrorCode.TOPIC_ALREADY_EXISTS, ErrorCode.REQUEST_TIMED_OUT)
    if isinstance(result, Failure) and result.code not in transient:
        return result.code
    return ErrorCode.LEADER_NOT_AVAILABLE


def distinct(keyed: Iterable[tuple[Hashable, T]]) -> tuple[list[T], set[Hashable]]:
    """Return one item for each key, and the keys that occur more than once."""
    pairs = list(keyed)
    counts = Counter(key for key, _ in pairs)
    return list(dict(pairs).values()), {key for key, count in counts.items() if count > 1}


def denial(call: Call, operation: str, topic: str) -> Failure | None:
    """Return the authorization failure for an operation on a topic, or None if it is allowed.

    This is checked on the broker because the coordinator would report an unauthorized topic as missing
    instead.
    """
    error = call.check(operation, TOPIC, topic)
    return Failure(error, "Authorization failed.") if error else None


def invalid_name(topic: str) -> Failure | None:
    """Return an INVALID_TOPIC_EXCEPTION failure if the topic name is not valid, or else None."""
    try:
        check_topic_name(topic)
    except InvalidTopicNameError as error:
        return Failure.of(error)
    return None


def impossible_topic(topic: str) -> Failure | None:
    """Return an unknown-topic failure if the name is invalid, or else None.

    Such a name is not forwarded, because a very long one would fail the whole call to the coordinator.
    """
    failure = invalid_name(topic)
    return failure and Failure(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, failure.message)


def log_ignored(topic: str, configs: Sequence[str]) -> None:
    """Log the Kafka topic configs that a client has set but that have no effect in Streamkeep."""
    if configs:
        _logger.info("topic %s: these Kafka configs have no effect: %s", topic, ", ".join(configs))


def _invalid_layout(topic: CreatableTopic) -> Failure | None:
    if topic.assignments:
        return _invalid_assignments(topic)
    if topic.replication_factor < 1 and topic.replication_factor != CLUSTER_DEFAULT:
        return Failure(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            "The replication factor must be at least 1, or -1 for the cluster's default.",
        )
    if topic.num_partitions < 1 and topic.num_partitions != CLUSTER_DEFAULT:
        return Failure(
            ErrorCode.INVALID_PARTITIONS,
            "The number of partitions must be at least 1, or -1 for the cluster's default.",
        )
    return None


def _invalid_assignments(topic: CreatableTopic) -> Failure | None:
    if (topic.num_partitions, topic.replication_factor) != (CLUSTER_DEFAULT, CLUSTER_DEFAULT):
        return Failure(
            ErrorCode.INVALID_REQUEST,
            "With a replica assignment, the number of partitions and the replication factor must be -1.",
        )
    if sorted(each.partition_index for each in topic.assignments) != list(range(len(topic.assignments))):
        return Failure(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT, "The assignment must list each partition once, from 0 on."
        )
    return None


def _deleted(topic: DeleteTopicState, result: TopicOutcome | Failure) -> DeletableTopicResult:
    if not isinstance(result, Failure):
        return DeletableTopicResult(name=result.name, topic_id=result.topic_id)
    is_unknown_id = topic.name is None and result.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return DeletableTopicResult(
        name=topic.name,
        topic_id=topic.topic_id,
        error_code=ErrorCode.UNKNOWN_TOPIC_ID if is_unknown_id else result.code,
        error_message=result.message,
    )
