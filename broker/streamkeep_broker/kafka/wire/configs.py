"""The messages about settings: describing and altering configs, and listing the resources that have them."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Final

from streamkeep_broker.kafka.wire.schema import Api, Int8, Int16, Int32, field, message


class ResourceType(IntEnum):
    """Kafka's kinds of resources with configs. Only topics and brokers have any here."""

    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    CLIENT_METRICS = 16
    GROUP = 32


class ConfigSource(IntEnum):
    """Kafka's codes for the source of a config's value."""

    TOPIC = 1
    DYNAMIC_BROKER = 2
    DYNAMIC_DEFAULT_BROKER = 3
    STATIC_BROKER = 4
    DEFAULT = 5
    GROUP = 8


class ConfigOperation(IntEnum):
    """What IncrementalAlterConfigs does with a value."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


@message
class DescribeConfigsResource:
    resource_type: Int8
    resource_name: str
    configuration_keys: Sequence[str] | None = None


@message
class DescribeConfigsRequest:
    resources: Sequence[DescribeConfigsResource]
    include_synonyms: bool = field(since=1, default=False)
    include_documentation: bool = field(since=3, default=False)


@message
class DescribeConfigsSynonym:
    name: str
    value: str | None
    source: Int8


@message
class DescribeConfigsResourceResult:
    name: str
    value: str | None
    read_only: bool
    is_default: bool = field(until=0, default=False)
    config_source: Int8 = field(since=1, default=-1)
    is_sensitive: bool = False
    synonyms: Sequence[DescribeConfigsSynonym] = field(since=1, default=())
    config_type: Int8 = field(since=3, default=0)
    documentation: str | None = field(since=3, default=None)


@message
class DescribeConfigsResult:
    error_code: Int16 = 0
    error_message: str | None = None
    resource_type: Int8
    resource_name: str
    configs: Sequence[DescribeConfigsResourceResult] = ()


@message
class DescribeConfigsResponse:
    throttle_time_ms: Int32 = 0
    results: Sequence[DescribeConfigsResult]


DESCRIBE_CONFIGS: Final = Api(
    key=32,
    name="DescribeConfigs",
    min_version=0,
    max_version=4,
    flexible_since=4,
    request=DescribeConfigsRequest,
    response=DescribeConfigsResponse,
)


@message
class AlterableConfig:
    name: str
    value: str | None


@message
class AlterConfigsResource:
    resource_type: Int8
    resource_name: str
    configs: Sequence[AlterableConfig]


@message
class AlterConfigsRequest:
    resources: Sequence[AlterConfigsResource]
    validate_only: bool = False


@message
class AlterConfigsResourceResponse:
    error_code: Int16 = 0
    error_message: str | None = None
    resource_type: Int8
    resource_name: str


@message
class AlterConfigsResponse:
    throttle_time_ms: Int32 = 0
    responses: Sequence[AlterConfigsResourceResponse]


ALTER_CONFIGS: Final = Api(
    key=33,
    name="AlterConfigs",
    min_version=0,
    max_version=2,
    flexible_since=2,
    request=AlterConfigsRequest,
    response=AlterConfigsResponse,
)


@message
class IncrementalConfig:
    name: str
    config_operation: Int8 = ConfigOperation.SET
    value: str | None = None


@message
class IncrementalResource:
    resource_type: Int8
    resource_name: str
    configs: Sequence[IncrementalConfig]


@message
class IncrementalAlterConfigsRequest:
    resources: Sequence[IncrementalResource]
    validate_only: bool = False


INCREMENTAL_ALTER_CONFIGS: Final = Api(
    key=44,
    name="IncrementalAlterConfigs",
    min_version=0,
    max_version=1,
    flexible_since=1,
    request=IncrementalAlterConfigsRequest,
    response=AlterConfigsResponse,
)


@message
class ListConfigResourcesRequest:
    resource_types: Sequence[Int8] = field(since=1, default=(ResourceType.CLIENT_METRICS,))


@message
class ConfigResource:
    resource_name: str
    resource_type: Int8 = field(since=1, default=ResourceType.CLIENT_METRICS)


@message
class ListConfigResourcesResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    config_resources: Sequence[ConfigResource] = ()


LIST_CONFIG_RESOURCES: Final = Api(
    key=74,
    name="ListConfigResources",
    min_version=0,
    max_version=1,
    flexible_since=0,
    request=ListConfigResourcesRequest,
    response=ListConfigResourcesResponse,
)
