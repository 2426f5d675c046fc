"""Serves the group resources of Kafka's config requests, which any broker passes on to the group's host."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final, TypeVar

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.groups.shares import calls
from streamkeep_broker.groups.shares.configs import BOOLEANS, BROKER_DEFAULTS, GROUP_CONFIGS, default_configs
from streamkeep_broker.kafka.broker_configs import Configs
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.configs import described_config
from streamkeep_broker.kafka.forwarding import DEFAULT_TIMEOUT_MS, SUCCESS, Failure
from streamkeep_broker.kafka.handlers.groups import CoordinatorHandlers, check_group, group_error
from streamkeep_broker.kafka.wire.configs import (
    ConfigOperation,
    ConfigSource,
    DescribeConfigsResourceResult,
    DescribeConfigsSynonym,
    IncrementalResource,
)
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common import methods
from streamkeep_common.authorization.terms import ALTER_CONFIGS, DESCRIBE_CONFIGS, GROUP
from streamkeep_common.errors import StreamkeepError, raise_if_error
from streamkeep_common.retry import RetryPolicy, call_with_retries
from streamkeep_common.security.server_calls import forwarding_headers
from streamkeep_common.settings.kafka_names import ConfigType
from streamkeep_common.topics import OFFSETS_TOPIC
from streamkeep_proto.v1.groups_pb2 import AlterGroupConfigsRequest

T = TypeVar("T")

_RETRIES: Final = RetryPolicy(max_wait_ms=200, budget_ms=DEFAULT_TIMEOUT_MS)
_TYPES: Final = dict.fromkeys(BOOLEANS, ConfigType.BOOLEAN) | dict.fromkeys(BROKER_DEFAULTS, ConfigType.INT)


class GroupConfigs:
    """Lists, describes and alters group configs. It retries while a host moves, because clients do not."""

    def __init__(self, broker: BrokerServices) -> None:
        self._broker = broker
        self._peers = broker.hosts.peers

    async def names(self, call: Call) -> list[str] | Failure:
        """Return the names whose configs are set, and which the client may describe."""
        names = await self._retry(partial(calls.list_configured, self._peers))
        if isinstance(names, Failure):
            return names
        return [each for each in names if call.may(DESCRIBE_CONFIGS, GROUP, each)]

    async def describe(self, name: str, call: Call) -> Configs | Failure:
        if failure := self._check(call, DESCRIBE_CONFIGS, name):
            return failure
        has_hosts = self._broker.image().topic(OFFSETS_TOPIC) is not None
        stored = await self._retry(partial(calls.read_configs, self._peers, name)) if has_hosts else {}
        if isinstance(stored, Failure):
            return stored
        return [
            _described(key, stored.get(key), default)
            for key, default in default_configs(self._broker.settings).items()
        ]

    async def alter(
        self, resource: IncrementalResource, call: Call, *, validate_only: bool, resets_others: bool
    ) -> Failure:
        name = resource.resource_name
        if failure := self._check(call, ALTER_CONFIGS, name):
            return failure
        if len({each.name for each in resource.configs}) < len(resource.configs):
            return Failure(ErrorCode.INVALID_REQUEST, "A config is listed more than once.")
        request = AlterGroupConfigsRequest(group=name, replaces=resets_others, validate_only=validate_only)
        for each in resource.configs:
            if each.config_operation == ConfigOperation.DELETE:
                request.reset.append(each.name)
            elif each.value is None:
                return Failure(ErrorCode.INVALID_REQUEST, "Only the operation DELETE takes a null value.")
            elif each.config_operation == ConfigOperation.SET:
                request.configs[each.name] = each.value
            else:
                return Failure(ErrorCode.INVALID_CONFIG, "A group config can only be set or deleted.")
        if self._broker.image().topic(OFFSETS_TOPIC) is None:
            await CoordinatorHandlers(self._broker).create_internal_topic(OFFSETS_TOPIC, name, call)
        return await self._retry(partial(self._forward, request, call)) or SUCCESS

    async def _forward(self, request: AlterGroupConfigsRequest, call: Call) -> None:
        """Make the change under the client's principal, so that the audit log names it."""
        host, method = calls.host_of(self._broker.image(), request.group), methods.ALTER_GROUP_CONFIGS
        if host == self._broker.settings.id:
            response = await call.rpc(method, request)
        else:
            response = await self._peers.call(
                host, replace(method, headers=forwarding_headers(call.info)), request
            )
        raise_if_error(response.error)

    def _check(self, call: Call, operation: str, name: str) -> Failure | None:
        code = check_group(call, operation, name)
        if code == ErrorCode.INVALID_GROUP_ID:
            return Failure(ErrorCode.INVALID_REQUEST, "A group name must have 1 to 249 printable characters.")
        if code:
            return Failure(code, "Authorization failed.")
        return None

    async def _retry(self, attempt: Callable[[], Awaitable[T]]) -> T | Failure:
        try:
            return await call_with_retries(
                attempt, clock=self._broker.clock, rng=self._broker.rng, policy=_RETRIES
            )
        except StreamkeepError as error:
            return Failure(
                ErrorCode.REQUEST_TIMED_OUT if error.retriable else group_error(error), error.message
            )


def _described(name: str, value: str | None, default: str) -> DescribeConfigsResourceResult:
    config = GROUP_CONFIGS[name]
    source = ConfigSource.DEFAULT if default == config.default else ConfigSource.STATIC_BROKER
    synonyms = [DescribeConfigsSynonym(name=name, value=default, source=source)]
    if value is not None:
        synonyms.insert(0, DescribeConfigsSynonym(name=name, value=value, source=ConfigSource.GROUP))
    return described_config(_TYPES.get(name, ConfigType.STRING), synonyms, config.doc)
