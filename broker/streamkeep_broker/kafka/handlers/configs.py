"""Handles Kafka's requests that describe and alter the configs of topics, groups, brokers and the cluster."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.kafka.broker_configs import (
    COORDINATOR_CONFIGS,
    Configs,
    changeable_names,
    cluster_changes,
    describe_broker,
    describe_cluster_configs,
)
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.configs import (
    check_stays_retained,
    check_stays_tiered,
    describe_topic,
    setting_changes,
)
from streamkeep_broker.kafka.forwarding import Failure, Forwarder
from streamkeep_broker.kafka.handlers.group_configs import GroupConfigs
from streamkeep_broker.kafka.handlers.topics import (
    denial,
    distinct,
    impossible_topic,
    invalid_name,
    log_ignored,
)
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.throttles import new_rates, topic_changes
from streamkeep_broker.kafka.wire.configs import (
    ALTER_CONFIGS,
    DESCRIBE_CONFIGS,
    INCREMENTAL_ALTER_CONFIGS,
    LIST_CONFIG_RESOURCES,
    AlterConfigsRequest,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
    ConfigOperation,
    ConfigResource,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    IncrementalAlterConfigsRequest,
    IncrementalConfig,
    IncrementalResource,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
    ResourceType,
)
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common import methods
from streamkeep_common.access.rules import select
from streamkeep_common.authorization import terms
from streamkeep_common.authorization.terms import ALTER, CLUSTER, DESCRIBE, TOPIC
from streamkeep_common.errors import InvalidSettingError, StreamkeepError
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings, AlterTopicSettingsRequest
from streamkeep_proto.v1.settings_pb2 import DescribeProcessSettingsRequest

_RESOURCES_PER_TURN: Final = 50
"""The number of resources that DescribeConfigs describes before it lets other tasks run."""

_ALTER_ACCESS: Final = Access(
    [(ALTER, TOPIC)], "For a broker, on the cluster. `alter-configs` is enough, and a group needs it."
)
_UNSUPPORTED: Final = Failure(ErrorCode.INVALID_REQUEST, "Only topics, groups and brokers have configs.")
_DUPLICATE: Final = Failure(ErrorCode.INVALID_REQUEST, "The resource is listed more than once.")


class ConfigHandlers(Handlers):
    """Reads topic settings from the broker's own metadata, and forwards changes to the active coordinator."""

    def __init__(self, broker: BrokerServices) -> None:
        super().__init__(broker)
        self._forwarder = Forwarder(broker)
        self._groups = GroupConfigs(broker)

    # --- describing ---

    @handles(
        DESCRIBE_CONFIGS,
        access=Access(
            [(DESCRIBE, TOPIC)],
            "For a broker, on the cluster; for a group, on it. `describe-configs` is enough.",
        ),
    )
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
            elif resource.resource_type == ResourceType.GROUP:
                found = await self._groups.describe(resource.resource_name, call)
            else:
                found = _UNSUPPORTED
            results.append(_described(resource, found, request))
            if len(results) % _RESOURCES_PER_TURN == 0:
                await asyncio.sleep(0)
        return DescribeConfigsResponse(results=results)

    def _topic_configs(self, name: str, call: Call) -> Configs | Failure:
        if failure := denial(call, terms.DESCRIBE_CONFIGS, name) or invalid_name(name):
            return failure
        image = self.broker.image()
        if (topic := image.topic(name)) is None:
            return Failure(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Topic {name} does not exist.")
        return describe_topic(image, topic, topic.replication_factor)

    async def _broker_configs(self, resource: DescribeConfigsResource, call: Call) -> Configs | Failure:
        settings, keys = self.broker.settings, resource.configuration_keys
        if error := call.check(terms.DESCRIBE_CONFIGS, CLUSTER):
            return Failure(error, "Authorization failed.")
        if not resource.resource_name:
            return describe_cluster_configs(self.broker.image())
        if resource.resource_name != str(settings.id):
            return Failure(ErrorCode.INVALID_REQUEST, f"Broker {settings.id} describes only its own configs.")
        coordinator = {}
        if not keys or not COORDINATOR_CONFIGS.keys().isdisjoint(keys):
            request = DescribeProcessSettingsRequest()
            try:
                described = await self._forwarder.call(methods.DESCRIBE_PROCESS_SETTINGS, request, call.info)
            except StreamkeepError as failed:
                return Failure.of(failed)
            coordinator = {each.name: each.value for each in described.settings}
        return describe_broker(self.broker.image(), settings, call.listener, coordinator)

    @handles(
        LIST_CONFIG_RESOURCES,
        access=Access(
            [(DESCRIBE, CLUSTER)], "`describe-configs` is enough. Omits topics and groups without `describe`."
        ),
    )
    async def list_config_resources(
        self, request: ListConfigResourcesRequest, call: Call
    ) -> ListConfigResourcesResponse:
        if error := call.check(terms.DESCRIBE_CONFIGS, CLUSTER):
            return ListConfigResourcesResponse(error_code=error)
        image, kinds = self.broker.image(), set(request.resource_types) or set(ResourceType)
        if not kinds <= set(ResourceType):
            return ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
        groups = await self._groups.names(call) if ResourceType.GROUP in kinds else []
        if isinstance(groups, Failure):
            return ListConfigResourcesResponse(error_code=groups.code)
        names = {
            ResourceType.TOPIC: await select(image.topic_ids, lambda name: call.may(DESCRIBE, TOPIC, name)),
            ResourceType.BROKER: [str(each) for each in image.brokers],
            ResourceType.GROUP: groups,
        }
        return ListConfigResourcesResponse(
            config_resources=[
                ConfigResource(resource_name=name, resource_type=kind)
                for kind, listed in names.items()
                if kind in kinds
                for name in listed
            ]
        )

    # --- changing ---

    @handles(ALTER_CONFIGS, access=_ALTER_ACCESS)
    async def alter_configs(self, request: AlterConfigsRequest, call: Call) -> AlterConfigsResponse:
        """Replace all of a resource's configs. Those that are null or not listed return to the default."""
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

    @handles(INCREMENTAL_ALTER_CONFIGS, access=_ALTER_ACCESS)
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
                else await (
                    self._groups.alter if each.resource_type == ResourceType.GROUP else self._alter_broker
                )(each, call, validate_only=validate_only, resets_others=resets_others)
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
        """Change one broker's replication throttles or, under the empty name, the cluster's defaults."""
        if resource.resource_type != ResourceType.BROKER:
            return _UNSUPPORTED
        if error := call.check(terms.ALTER_CONFIGS, CLUSTER):
            return Failure(error, "Authorization failed.")
        if not re.fullmatch("[0-9]{0,9}", resource.resource_name):
            return Failure(ErrorCode.INVALID_REQUEST, "A broker's name is its id.")
        broker_id = int(resource.resource_name) if resource.resource_name else None
        listed = {each.name for each in resource.configs}
        resets = [
            IncrementalConfig(name=name, config_operation=ConfigOperation.DELETE)
            for name in changeable_names(broker_id)
            if resets_others and name not in listed
        ]
        try:
            return await self._store(
                broker_id, [*resource.configs, *resets], call, validate_only=validate_only
            )
        except InvalidSettingError as invalid:  # Kafka keeps INVALID_CONFIG for topics.
            return Failure(ErrorCode.INVALID_REQUEST, invalid.message)
        except StreamkeepError as failed:
            return Failure.of_cluster(failed)

    async def _store(
        self, broker_id: int | None, configs: Sequence[IncrementalConfig], call: Call, *, validate_only: bool
    ) -> Failure:
        forwarder = self._forwarder
        image = await forwarder.current_image(call.info)
        request = cluster_changes(image, broker_id, configs)
        if broker_id is not None:
            results = await forwarder.change_topics(
                methods.ALTER_TOPIC_SETTINGS,
                lambda some: AlterTopicSettingsRequest(topics=some, validate_only=validate_only),
                topic_changes(image, broker_id, new_rates(configs)),
                call.info,
            )
            if failure := next((each for each in results if isinstance(each, Failure)), None):
                return failure
        request.validate_only = validate_only
        (outcome,) = await forwarder.call_each(methods.ALTER_TOPIC_DEFAULTS, [request], call.info)
        return outcome

    def _change(
        self, resource: IncrementalResource, call: Call, *, resets_others: bool
    ) -> AlterTopicSettings | Failure:
        name = resource.resource_name
        if failure := denial(call, terms.ALTER_CONFIGS, name) or impossible_topic(name):
            return failure
        if any(
            each.value is None and each.config_operation != ConfigOperation.DELETE
            for each in resource.configs
        ):
            return Failure(ErrorCode.INVALID_REQUEST, "Only the operation DELETE takes a null value.")
        image = self.broker.image()
        topic = image.topic(name)
        try:
            changes = setting_changes(
                resource.configs, None if resets_others else topic, defaults=image.defaults.cluster
            )
            if resets_others:
                changes.unset_others(topic)
            if topic is not None:
                check_stays_tiered(image, topic, changes)
                check_stays_retained(topic, changes)
        except StreamkeepError as error:
            return Failure.of(error)
        log_ignored(name, changes.ignored)
        changes.add_timestamp_limits(topic)
        return AlterTopicSettings(
            name=name,
            set=changes.set,
            unset=changes.unset,
            kafka_configs=changes.configs,
            unset_kafka_configs=changes.unset_configs,
            keeps_hold=True,  # The caller may be a tool that reconciles topics unattended.
        )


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
