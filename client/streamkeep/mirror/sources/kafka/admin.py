"""The calls that a mirror link makes to a Kafka cluster, as coroutines that raise Streamkeep's errors."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from concurrent.futures import Future
from typing import Any, NamedTuple, TypeVar

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import (  # type: ignore[attr-defined]  # documented, but not re-exported
    AclOperation,
    AdminClient,
    ConfigResource,
    ConfigSource,
    OffsetSpec,
    ResourceType,
)

from streamkeep.mirror.config import KAFKA_SCHEME, Endpoint, LinkFileError
from streamkeep.mirror.sources.kafka.converting import KafkaConfig
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    AuthenticationFailedError,
    AuthorizationFailedError,
    StreamkeepError,
    UnavailableError,
    UnknownTopicError,
)
from streamkeep_common.topics import OFFSETS_TOPIC

K = TypeVar("K")

TIMEOUT_S = 30.0
_REACH_TIMEOUT_S = 5.0
"""The limit for the first call of each round, after which Kafka is reported as unreachable."""

FIXED_PROPERTIES = {
    "enable.auto.commit": "false",
    "enable.partition.eof": "true",
    "auto.offset.reset": "error",
    "isolation.level": "read_committed",
    "check.crcs": "true",
    "allow.auto.create.topics": "false",
}
"""The consumer properties on which an exact copy depends. A link file cannot set them."""

UNREACHED = (KafkaError._TIMED_OUT, KafkaError._TRANSPORT)
"""A client that fails so is replaced. After a response that lists no broker, as when all of them are fenced,
librdkafka may never connect again.
"""

_EARLIEST, _LATEST = OffsetSpec.earliest(), OffsetSpec.latest()  # type: ignore[no-untyped-call]
_RESERVED = (*FIXED_PROPERTIES, "bootstrap.servers", "metadata.broker.list")
_REFUSALS = (KafkaError._AUTHENTICATION, KafkaError._SSL, KafkaError.SASL_AUTHENTICATION_FAILED)
_FORBIDDEN = (
    KafkaError.TOPIC_AUTHORIZATION_FAILED,
    KafkaError.GROUP_AUTHORIZATION_FAILED,
    KafkaError.CLUSTER_AUTHORIZATION_FAILED,
)
_UNKNOWN_TOPIC = (KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._UNKNOWN_TOPIC, KafkaError.UNKNOWN_TOPIC_ID)


def client_properties(endpoint: Endpoint) -> dict[str, Any]:
    """Return the librdkafka properties for a Kafka source. Raises LinkFileError for a reserved property."""
    for name in (each for each in _RESERVED if each in endpoint.kafka):
        raise LinkFileError(f"the link sets the Kafka property {name} itself: remove it from the link file")
    defaults = {"client.id": "streamkeep-mirror", "log_level": 0, "allow.auto.create.topics": "false"}
    return {**defaults, **endpoint.kafka, "bootstrap.servers": endpoint.bootstrap.removeprefix(KAFKA_SCHEME)}


def invalid_properties(error: KafkaException) -> LinkFileError:
    """Convert librdkafka's rejection of the client properties into a LinkFileError."""
    return LinkFileError(f"the Kafka properties are invalid: {error.args[0].str()}")


def error_of(error: KafkaError) -> StreamkeepError:
    """Convert a librdkafka error to a StreamkeepError. Any error that is not known to be permanent counts as
    retriable.
    """
    message = f"Kafka: {error.str()}"
    if error.code() in _REFUSALS:
        return AuthenticationFailedError(message, advice="Check the `kafka` table of the link file.")
    if error.code() in _FORBIDDEN:
        return AuthorizationFailedError(message, advice="Check the ACLs of the link's principal in Kafka.")
    return UnknownTopicError(message) if error.code() in _UNKNOWN_TOPIC else UnavailableError(message)


class KafkaTopic(NamedTuple):
    topic_id: bytes
    """Empty if Kafka is older than 2.8."""
    partitions: int
    problem: str
    """Why the topic cannot be read now, or ""."""
    replicas: int


class KafkaAdmin:
    """Describes a Kafka cluster's topics and offsets. It never changes anything."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._connection_error: KafkaError | None = None
        self._any_topic = OFFSETS_TOPIC
        self._properties: dict[str, Any] = {**client_properties(endpoint), "error_cb": self._on_error}
        try:
            self._client = AdminClient(self._properties)
        except KafkaException as error:
            raise invalid_properties(error) from None

    async def cluster_id(self) -> str:
        """Ask for any one topic, and return the cluster id of that answer."""
        # `describe_cluster` aborts the process if Kafka lists no broker, as when all of them are fenced.
        client, asked = self._client, kafka.TopicCollection([self._any_topic])
        futures = client.describe_topics(asked, request_timeout=_REACH_TIMEOUT_S)
        await self._results(futures, skip=(UnknownTopicError, AuthorizationFailedError))
        try:
            return str(client.cluster_id(timeout=0))
        except KafkaException as error:
            raise self._failure(client, error) from None

    async def topic_names(self) -> list[str]:
        client = self._client
        try:
            return sorted((await asyncio.to_thread(client.list_topics, timeout=TIMEOUT_S)).topics)
        except KafkaException as error:
            raise self._failure(client, error) from None

    async def topics(self, names: Collection[str]) -> dict[str, KafkaTopic]:
        """Describe those of the topics that exist and are not internal to Kafka."""
        if not names:
            return {}
        futures = self._client.describe_topics(
            kafka.TopicCollection(list(names)), include_authorized_operations=True, request_timeout=TIMEOUT_S
        )
        found = await self._results(futures, skip=(UnknownTopicError,))
        self._any_topic = next(iter(found), self._any_topic)
        return {
            name: KafkaTopic(
                _id_bytes(each.topic_id),
                len(each.partitions),
                _problem_of(each),
                min((len(it.replicas) for it in each.partitions), default=0),
            )
            for name, each in found.items()
            if not each.is_internal
        }

    async def configs(self, names: Collection[str]) -> dict[str, list[KafkaConfig]]:
        """Return the configs of those topics that exist and whose configs the link may describe."""
        if not names:
            return {}
        resources = [ConfigResource(ResourceType.TOPIC, name) for name in names]
        futures = self._client.describe_configs(resources, request_timeout=TIMEOUT_S)
        own = ConfigSource.DYNAMIC_TOPIC_CONFIG
        found = await self._results(futures, skip=(UnknownTopicError, AuthorizationFailedError))
        return {
            resource.name: [
                KafkaConfig(each.name, each.value, each.source in (own, own.value))
                for each in entries.values()
                if each.value is not None
            ]
            for resource, entries in found.items()
        }

    async def log_starts(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        return await self._offsets(partitions, _EARLIEST, kafka.IsolationLevel.READ_UNCOMMITTED)

    async def offset_at(self, partition: TopicPartition, time_ms: int) -> int:
        """Return the offset of the first record at or after a time, or -1 if there is none."""
        spec = OffsetSpec.for_timestamp(time_ms)
        return (await self._offsets([partition], spec, kafka.IsolationLevel.READ_UNCOMMITTED))[partition]

    async def stable_offsets(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        return await self._offsets(partitions, _LATEST, kafka.IsolationLevel.READ_COMMITTED)

    async def high_watermarks(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        return await self._offsets(partitions, _LATEST, kafka.IsolationLevel.READ_UNCOMMITTED)

    async def _offsets(
        self, partitions: Collection[TopicPartition], spec: OffsetSpec, isolation: kafka.IsolationLevel
    ) -> dict[TopicPartition, int]:
        if not partitions:
            return {}
        request = {kafka.TopicPartition(*each): spec for each in partitions}
        futures = self._client.list_offsets(request, isolation_level=isolation, request_timeout=TIMEOUT_S)
        found = await self._results(futures)
        return {TopicPartition(each.topic, each.partition): info.offset for each, info in found.items()}

    async def _result(self, future: Future[Any]) -> Any:
        return (await self._results({None: future}))[None]

    async def _results(
        self, futures: Mapping[K, Future[Any]], *, skip: tuple[type[StreamkeepError], ...] = ()
    ) -> dict[K, Any]:
        client = self._client  # It must outlive its calls, even if another call's failure replaces it.
        outcomes = await asyncio.gather(*map(asyncio.wrap_future, futures.values()), return_exceptions=True)
        results = {}
        for key, outcome in zip(futures, outcomes, strict=True):
            if isinstance(outcome, KafkaException):
                error = self._failure(client, outcome)
                if isinstance(key, kafka.TopicPartition):
                    error = type(error)(f"{key.topic}-{key.partition}: {error.message}", advice=error.advice)
                if not isinstance(error, skip):
                    raise error
            elif isinstance(outcome, BaseException):
                raise UnavailableError(f"Kafka's response could not be read: {outcome}")
            else:
                results[key] = outcome
        client.poll(0)  # Delivers the queued connection errors, which are now out of date.
        self._connection_error = None
        return results

    def _failure(self, client: AdminClient, failure: KafkaException) -> StreamkeepError:
        """Convert a failed call's error to a StreamkeepError. For a timeout or transport error, the last
        connection error is reported instead, if there is one, and later calls use a new client.
        """
        client.poll(0)
        error: KafkaError = failure.args[0]
        is_unreached = error.code() in UNREACHED
        if is_unreached and client is self._client:
            self._client = AdminClient(self._properties)
        return error_of(
            self._connection_error if is_unreached and self._connection_error is not None else error
        )

    def _on_error(self, error: KafkaError) -> None:
        if error.code() != KafkaError._ALL_BROKERS_DOWN:
            self._connection_error = error


def _problem_of(topic: Any) -> str:
    # Kafka before 2.3 lists no operations. The fetch then shows a refusal.
    if topic.authorized_operations and AclOperation.READ not in topic.authorized_operations:
        return "Kafka's ACLs do not let the link read it"
    offline = [each.id for each in topic.partitions if each.leader is None or each.leader.id < 0]
    return f"partition {min(offline)} has no leader in Kafka" if offline else ""


def _id_bytes(uuid: Any) -> bytes:
    halves = (uuid.get_most_significant_bits(), uuid.get_least_significant_bits()) if uuid is not None else ()
    return b"".join(each.to_bytes(8, "big", signed=True) for each in halves) if any(halves) else b""
