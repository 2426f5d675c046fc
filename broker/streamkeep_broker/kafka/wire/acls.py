"""The messages that list, create and delete ACLs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire.schema import Api, Int8, Int16, Int32, field, message

LITERAL: Final = 3
"""The pattern type of an ACL that names one resource. Version 0 knows no other."""


@message
class AclFilter:
    """Selects ACLs. It is the whole DescribeAcls request, and one item of a DeleteAcls request."""

    resource_type_filter: Int8
    resource_name_filter: str | None
    pattern_type_filter: Int8 = field(since=1, default=LITERAL)
    principal_filter: str | None
    host_filter: str | None
    operation: Int8
    permission_type: Int8


@message
class AclDescription:
    principal: str
    host: str
    operation: Int8
    permission_type: Int8


@message
class DescribeAclsResource:
    resource_type: Int8
    resource_name: str
    pattern_type: Int8 = field(since=1, default=LITERAL)
    acls: Sequence[AclDescription]


@message
class DescribeAclsResponse:
    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    resources: Sequence[DescribeAclsResource] = ()


DESCRIBE_ACLS: Final = Api(
    key=29,
    name="DescribeAcls",
    min_version=0,
    max_version=3,
    flexible_since=2,
    request=AclFilter,
    response=DescribeAclsResponse,
)


@message
class AclCreation:
    resource_type: Int8
    resource_name: str
    resource_pattern_type: Int8 = field(since=1, default=LITERAL)
    principal: str
    host: str
    operation: Int8
    permission_type: Int8


@message
class CreateAclsRequest:
    creations: Sequence[AclCreation]


@message
class AclCreationResult:
    error_code: Int16 = 0
    error_message: str | None = None


@message
class CreateAclsResponse:
    throttle_time_ms: Int32 = 0
    results: Sequence[AclCreationResult]


CREATE_ACLS: Final = Api(
    key=30,
    name="CreateAcls",
    min_version=0,
    max_version=3,
    flexible_since=2,
    request=CreateAclsRequest,
    response=CreateAclsResponse,
)


@message
class DeleteAclsRequest:
    filters: Sequence[AclFilter]


@message
class DeleteAclsMatchingAcl:
    error_code: Int16 = 0
    error_message: str | None = None
    resource_type: Int8
    resource_name: str
    pattern_type: Int8 = field(since=1, default=LITERAL)
    principal: str
    host: str
    operation: Int8
    permission_type: Int8


@message
class DeleteAclsFilterResult:
    error_code: Int16 = 0
    error_message: str | None = None
    matching_acls: Sequence[DeleteAclsMatchingAcl] = ()


@message
class DeleteAclsResponse:
    throttle_time_ms: Int32 = 0
    filter_results: Sequence[DeleteAclsFilterResult]


DELETE_ACLS: Final = Api(
    key=31,
    name="DeleteAcls",
    min_version=0,
    max_version=3,
    flexible_since=2,
    request=DeleteAclsRequest,
    response=DeleteAclsResponse,
)
