"""Handles Kafka's requests that describe and alter configs. Of a broker's, only throttles can change."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.configs import describe_topic, read_only_config, setting_changes
from streamkeep_broker.kafka.forwarding import SUCCESS, Failure, Forwarder
from streamkeep_broker.kafka.handlers.topics import (
    denial,
    distinct,
    impossible_topic,
    invalid_name,
    log_ignored,
)
from streamkeep_broker.kafka.ignored_configs import IGNORED_CONFIGS
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.throttles import REPLICA_LISTS, broker_rates, rate_changes
from streamkeep_broker.kafka.wire.configs import (
    ALTER_CONFIGS,
    DESCRIBE_CONFIGS,
    INCREMENTAL_ALTER_CONFIGS,
    AlterConfigsRequest,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
    ConfigOperation,
    ConfigSource,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    IncrementalAlterConfigsRequest,
    IncrementalConfig,
    IncrementalResource,
    ResourceType,
)
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common import methods
from streamkeep_common.authorization.terms import ALTER, CLUSTER, DESCRIBE, TOPIC
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.limits import MAX_BATCH_BYTES
from streamkeep_common.settings import TOPIC_SETTINGS, BrokerSettings, TopicSettings
from streamkeep_common.settings.kafka_names import ConfigType
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings, AlterTopicSettingsRequest
from streamkeep_proto.v1.settings_pb2 import DescribeProcessSettingsRequest

Configs = list[DescribeConfigsResourceResult]

PROTOCOL_VERSION: Final = "3.9"
"""The value reported as `inter.broker.protocol.version`, from which admin UIs decide what features to offer.

It is the Kafka release whose APIs are closest to those that this broker serves.
"""

_RESOURCES_PER_TURN: Final = 50
"""The number of resources that DescribeConfigs describes before it lets other tasks run."""

_COORDINATOR_CONFIGS: Final = {
    "num.partitions": "default_partitions",
    "default.replication.factor": "default_replication_factor",
    "min.insync.replicas": "default_min_insync_replicas",
}
"""Kafka's broker configs that correspond to coordinator settings in Streamkeep."""

_UNSUPPORTED: Final = Failure(ErrorCode.INVALID_REQUEST, "Only topics and brokers have configs.")
_DUPLICATE: Final = Failure(ErrorCode.INVALID_REQUEST, "The resource is listed more than once.")
_READ_ONLY: Final = Failure(
    ErrorCode.INVALID_REQUEST,
    "Only topic configs and replication throttles can be changed. A broker reads its settings at start.",
)


class ConfigHandlers(Handlers):
    """Reads topic settings from the broker's own metadata, and forwards changes to the active coordinator."""

    def __init__(self, broker: BrokerServices) -> None:
        super().__init__(broker)
        self._forwarder = Forwarder(broker)

    # --- describing ---

    @handles(DESCRIBE_CONFIGS, access=Access([(DESCRIBE, TOPIC)], "For a broker, `describe` on the cluster."))
    async def describe_configs(self, request: DescribeConfigsRequest, call: Call) -> DescribeConfigsResponse:
        resources, _ = distinct(
            ((each.resource_type, each.resource_name), each) for each in request.resources
        )
        results = []
        for resource in resources:
            if resource.resource_type == ResourceType.TOPIC:
                found = self._topic_configs(resource.resource_name, call)
            elif resource.resource_type == ResourceType.BROKER:
                found = await self._broker_configs(resource, call)
            else:
                found = _UNSUPPORTED
            results.append(_described(resource, found, request))
            if len(results) % _RESOURCES_PER_TURN == 0:
                await asyncio.sleep(0)
        return DescribeConfigsResponse(results=results)

    def _topic_configs(self, name: str, call: Call) -> Configs | Failure:
        if failure := denial(call, DESCRIBE, name) or invalid_name(name):
            return failure
        topic = self.broker.image().topic(name)
        if topic is None:
            return Failure(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Topic {name} does not exist.")
        return describe_topic(topic.settings, topic.kafka_configs, topic.replication_factor)

    async def _broker_configs(self, resource: DescribeConfigsResource, call: Call) -> Configs | Failure:
        settings, keys = self.broker.settings, resource.configuration_keys
        if error := call.check(DESCRIBE, CLUSTER):
            return Failure(error, "Authorization failed.")
        if not resource.resource_name:  # This asks for cluster-wide dynamic defaults, which do not exist.
            return []
        if resource.resource_name != str(settings.id):
            return Failure(ErrorCode.INVALID_REQUEST, f"Broker {settings.id} describes only its own configs.")
        values = _listener_values(self.broker, call.listener) + _broker_values(settings)
        if not keys or not _COORDINATOR_CONFIGS.keys().isdisjoint(keys):
            try:
                values += await self._topic_defaults(call)
            except StreamkeepError as failed:
                return Failure.of(failed)
        return [read_only_config(*each, ConfigSource.STATIC_BROKER) for each in values] + [
            replace(
                read_only_config(name, rate, ConfigType.LONG, ConfigSource.DYNAMIC_BROKER), read_only=False
            )
            for name, rate in broker_rates(self.broker.image(), settings.id).items()
        ]

    async def _topic_defaults(self, call: Call) -> list[tuple[str, str | None, ConfigType]]:
        """Ask the coordinator for the default settings of new topics.

        The replication factor and min ISR are capped at the number of brokers, because some clients copy
        these defaults into a CreateTopics request, which would otherwise fail.
        """
        request = DescribeProcessSettingsRequest()
        described = await self._forwarder.call(methods.DESCRIBE_PROCESS_SETTINGS, request, call.info)
        texts = {each.name: each.value for each in described.settings}
        values = {name: int(texts[setting]) for name, setting in _COORDINATOR_CONFIGS.items()}
        replicas = min(values["default.replication.factor"], len(self.broker.image().brokers))
        values["default.replication.factor"] = replicas
        values["min.insync.replicas"] = min(values["min.insync.replicas"], replicas)
        return [(name, str(value), ConfigType.INT) for name, value in values.items()]

    # --- changing ---

    @handles(ALTER_CONFIGS, access=Access([(ALTER, TOPIC)]))
    async def alter_configs(self, request: AlterConfigsRequest, call: Call) -> AlterConfigsResponse:
        """Replace all of a topic's configs. Those that are not listed, or are null, return to the default."""
        resources = [
            IncrementalResource(
                resource_type=resource.resource_type,
                resource_name=resource.resource_name,
                configs=[
                    IncrementalConfig(name=each.name, value=each.value)
                    for each in resource.configs
                    if each.value is not None
                ],
            )
            for resource in request.resources
        ]
        return await self._alter(resources, call, validate_only=request.validate_only, resets_others=True)

    @handles(INCREMENTAL_ALTER_CONFIGS, access=Access([(ALTER, TOPIC)]))
    async def incremental_alter_configs(
        self, request: IncrementalAlterConfigsRequest, call: Call
    ) -> AlterConfigsResponse:
        return await self._alter(
            request.resources, call, validate_only=request.validate_only, resets_others=False
        )

    async def _alter(
        self, listed: Sequence[IncrementalResource], call: Call, *, validate_only: bool, resets_others: bool
    ) -> AlterConfigsResponse:
        resources, duplicates = distinct(((each.resource_type, each.resource_name), each) for each in listed)
        results = await self._forwarder.change_topics(
            methods.ALTER_TOPIC_SETTINGS,
            lambda some: AlterTopicSettingsRequest(topics=some, validate_only=validate_only),
            [
                _DUPLICATE
                if (each.resource_type, each.resource_name) in duplicates
                else self._change(each, call, resets_others=resets_others)
                if each.resource_type == ResourceType.TOPIC
                else await self._alter_broker(
                    each, call, validate_only=validate_only, resets_others=resets_others
                )
                for each in resources
            ],
            call.info,
        )
        responses = [
            AlterConfigsResourceResponse(resource_type=each.resource_type, resource_name=each.resource_name)
            for each in resources
        ]
        for response, result in zip(responses, results, strict=True):
            if isinstance(result, Failure):
                response.error_code, response.error_message = result.code, result.message
        return AlterConfigsResponse(responses=responses)

    async def _alter_broker(
        self, resource: IncrementalResource, call: Call, *, validate_only: bool, resets_others: bool
    ) -> Failure:
        """Change a broker's replication throttles. It has no other dynamic config to set or to delete."""
        if resource.resource_type != ResourceType.BROKER:
            return _UNSUPPORTED
        if error := call.check(ALTER, CLUSTER):
            return Failure(error, "Authorization failed.")
        names = {each.name for each in resource.configs if each.config_operation != ConfigOperation.DELETE}
        if not re.fullmatch("[0-9]{1,9}", resource.resource_name) or names - REPLICA_LISTS.keys():
            return _READ_ONLY if names else SUCCESS
        if names and (failure := self._forwarder.check_level("a replication throttle")):
            return failure
        configs = [each for each in resource.configs if each.name in REPLICA_LISTS] + [
            IncrementalConfig(name=name, value=None, config_operation=ConfigOperation.DELETE)
            for name in REPLICA_LISTS
            if resets_others and name not in names
        ]
        try:
            image = await self._forwarder.current_image(call.info)
            changes = rate_changes(image, int(resource.resource_name), configs)
        except StreamkeepError as failed:
            return Failure.of_cluster(failed)
        results = await self._forwarder.change_topics(
            methods.ALTER_TOPIC_SETTINGS,
            lambda some: AlterTopicSettingsRequest(topics=some, validate_only=validate_only),
            changes,
            call.info,
        )
        return next((each for each in results if isinstance(each, Failure)), SUCCESS)

    def _change(
        self, resource: IncrementalResource, call: Call, *, resets_others: bool
    ) -> AlterTopicSettings | Failure:
        name = resource.resource_name
        if failure := denial(call, ALTER, name) or impossible_topic(name):
            return failure
        if any(
            each.value is None and each.config_operation != ConfigOperation.DELETE
            for each in resource.configs
        ):
            return Failure(ErrorCode.INVALID_REQUEST, "Only the operation DELETE takes a null value.")
        topic = None if resets_others else self.broker.image().topic(name)
        try:
            changes = setting_changes(resource.configs, topic)
        except StreamkeepError as error:
            return Failure.of(error)
        log_ignored(name, changes.ignored)
        if resets_others:
            changes.unset = [each.name for each in TOPIC_SETTINGS if each.name not in changes.set]
            changes.unset_configs = list(IGNORED_CONFIGS)
        return AlterTopicSettings(
            name=name,
            set=changes.set,
            unset=changes.unset,
            kafka_configs=changes.configs,
            unset_kafka_configs=changes.unset_configs,
        )


def _listener_values(broker: BrokerServices, listener: str) -> list[tuple[str, str | None, ConfigType]]:
    """Return the broker's address on the client's listener, which is the only one that it need know."""
    registered = broker.image().brokers.get(broker.settings.id)
    listeners = () if registered is None else registered.registration.listeners
    addresses = [f"{each.name.upper()}://{each.address}" for each in listeners if each.name == listener]
    return [("advertised.listeners", ",".join(addresses), ConfigType.LIST)]


def _broker_values(settings: BrokerSettings) -> list[tuple[str, str | None, ConfigType]]:
    """Return the name, value and type of each broker config that is reported to Kafka's admin tools."""
    topic_defaults = TopicSettings.of()
    auto_creates = settings.kafka_auto_create_topics == "on"
    return [
        ("auto.create.topics.enable", "true" if auto_creates else "false", ConfigType.BOOLEAN),
        ("broker.id", str(settings.id), ConfigType.INT),
        ("broker.rack", settings.rack or None, ConfigType.STRING),
        ("delete.topic.enable", "true", ConfigType.BOOLEAN),
        ("inter.broker.protocol.version", PROTOCOL_VERSION, ConfigType.STRING),
        ("log.cleanup.policy", topic_defaults.cleanup_policy, ConfigType.LIST),
        ("log.dirs", ",".join(map(str, settings.data_dirs)), ConfigType.LIST),
        ("log.retention.bytes", str(topic_defaults.retention_bytes), ConfigType.LONG),
        ("log.retention.ms", str(topic_defaults.retention_ms), ConfigType.LONG),
        ("message.max.bytes", str(MAX_BATCH_BYTES), ConfigType.INT),
        ("node.id", str(settings.id), ConfigType.INT),
        ("offsets.retention.minutes", str(settings.offset_retention_ms // 60_000), ConfigType.INT),
        ("transaction.max.timeout.ms", str(settings.transaction_max_timeout_ms), ConfigType.INT),
    ]


def _described(
    resource: DescribeConfigsResource, found: Configs | Failure, request: DescribeConfigsRequest
) -> DescribeConfigsResult:
    """Build the DescribeConfigs result for one resource, with only the requested configs and details."""
    result = DescribeConfigsResult(resource_type=resource.resource_type, resource_name=resource.resource_name)
    if isinstance(found, Failure):
        return replace(result, error_code=found.code, error_message=found.message)
    keys = set(resource.configuration_keys or ())
    result.configs = [each for each in found if not keys or each.name in keys]
    for config in result.configs:
        config.synonyms = config.synonyms if request.include_synonyms else ()
        config.documentation = config.documentation if request.include_documentation else None
    return result
