"""The messages that describe and alter client quotas."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import (
    Api,
    Float64,
    Int8,
    Int16,
    Int32,
    message,
)

# How a component of a filter matches the name of an entity.
MATCH_EXACT: Final = 0
MATCH_DEFAULT: Final = 1
MATCH_ANY: Final = 2


@message
class QuotaComponent:
    entity_type: str
    match_type: Int8
    match: str | None = None


@message
class DescribeClientQuotasRequest:
    components: Sequence[QuotaComponent] = ()
    strict: bool = False


@message
class QuotaEntity:
    entity_type: str
    entity_name: str | None
    """None stands for the default of this type."""


@message
class QuotaValue:
    key: str
    value: Float64


@message
class QuotaEntry:
    entity: Sequence[QuotaEntity]
    values: Sequence[QuotaValue]


@message
class DescribeClientQuotasResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    entries: Sequence[QuotaEntry] | None = None


DESCRIBE_CLIENT_QUOTAS: Final = Api(
    key=48,
    name="DescribeClientQuotas",
    min_version=0,
    max_version=1,
    flexible_since=1,
    request=DescribeClientQuotasRequest,
    response=DescribeClientQuotasResponse,
)


@message
class QuotaOperation:
    key: str
    value: Float64 = 0.0
    remove: bool = False


@message
class QuotaAlteration:
    entity: Sequence[QuotaEntity]
    ops: Sequence[QuotaOperation]


@message
class AlterClientQuotasRequest:
    entries: Sequence[QuotaAlteration]
    validate_only: bool = False


@message
class QuotaAlterationResult:
    error_code: Int16 = 0
    error_message: str | None = None
    entity: Sequence[QuotaEntity]


@message
class AlterClientQuotasResponse:
    throttle_time_ms: Int32 = 0
    entries: Sequence[QuotaAlterationResult]


ALTER_CLIENT_QUOTAS: Final = Api(
    key=49,
    name="AlterClientQuotas",
    min_version=0,
    max_version=1,
    flexible_since=1,
    request=AlterClientQuotasRequest,
    response=AlterClientQuotasResponse,
)
