"""Translates between Kafka's ACL bindings and Streamkeep's ACLs, and evaluates Kafka's ACL filters.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from streamkeep_broker.kafka.wire.acls import LITERAL, AclCreation, AclFilter
from streamkeep_common.authorization import terms
from streamkeep_common.authorization.validation import check_acl
from streamkeep_common.image import Acl

ANY: Final = 1
"""In a filter, matches every resource type, pattern type, operation or permission."""
MATCH: Final = 2
"""In a filter, matches every ACL that applies to the named resource, including wildcards and prefixes."""
PREFIXED: Final = 4
DENY: Final = 2
ALLOW: Final = 3
CLUSTER_NAME: Final = "kafka-cluster"

RESOURCE_TYPES: Final = {2: terms.TOPIC, 3: terms.GROUP, 4: terms.CLUSTER, 5: terms.TRANSACTIONAL_ID}
OPERATIONS: Final = {
    2: terms.ALL,
    3: terms.READ,
    4: terms.WRITE,
    5: terms.CREATE,
    6: terms.DELETE,
    7: terms.ALTER,
    8: terms.DESCRIBE,
    9: terms.CLUSTER_ACTION,
    10: terms.DESCRIBE_CONFIGS,
    11: terms.ALTER_CONFIGS,
    12: terms.IDEMPOTENT_WRITE,
}
_RESOURCE_TYPE_CODES: Final = {name: code for code, name in RESOURCE_TYPES.items()}
OPERATION_CODES: Final = {name: code for code, name in OPERATIONS.items()}


def to_acl(binding: AclCreation) -> Acl:
    """Convert a Kafka ACL binding to a Streamkeep ACL. Raises ValueError if it has no valid equivalent."""
    resource_type = _look_up("resource type", RESOURCE_TYPES, binding.resource_type)
    if binding.resource_pattern_type not in (LITERAL, PREFIXED):
        raise ValueError("the pattern type must be literal or prefixed")
    if binding.permission_type not in (ALLOW, DENY):
        raise ValueError("the permission type must be allow or deny")
    if resource_type == terms.CLUSTER and binding.resource_name != CLUSTER_NAME:
        raise ValueError(f"the cluster's resource name must be {CLUSTER_NAME}")
    acl = Acl(
        binding.principal,
        _look_up("operation", OPERATIONS, binding.operation),
        resource_type,
        "" if resource_type == terms.CLUSTER else binding.resource_name,
        prefix=binding.resource_pattern_type == PREFIXED,
        deny=binding.permission_type == DENY,
        host=binding.host,
    )
    check_acl(acl)
    return acl


def to_binding(acl: Acl) -> AclCreation:
    """Convert a Streamkeep ACL to a Kafka ACL binding."""
    return AclCreation(
        resource_type=_RESOURCE_TYPE_CODES[acl.resource_type],
        resource_name=acl.name or CLUSTER_NAME,
        resource_pattern_type=PREFIXED if acl.prefix else LITERAL,
        principal=acl.principal,
        host=acl.host,
        operation=OPERATION_CODES[acl.operation],
        permission_type=DENY if acl.deny else ALLOW,
    )


def check_filter(wanted: AclFilter) -> None:
    """Raise ValueError if a filter has a code that Kafka's protocol does not define."""
    for what, code, last in (
        ("resource type", wanted.resource_type_filter, 7),
        ("pattern type", wanted.pattern_type_filter, PREFIXED),
        ("operation", wanted.operation, 15),
        ("permission type", wanted.permission_type, ALLOW),
    ):
        if not ANY <= code <= last:
            raise ValueError(f"the filter has the unknown {what} {code}")


def matches(wanted: AclFilter, binding: AclCreation) -> bool:
    """Return whether an ACL filter selects a binding. A null name, principal or host matches any value."""
    return (
        wanted.principal_filter in (None, binding.principal)
        and wanted.resource_type_filter in (ANY, binding.resource_type)
        and wanted.host_filter in (None, binding.host)
        and wanted.operation in (ANY, binding.operation)
        and wanted.permission_type in (ANY, binding.permission_type)
        and wanted.pattern_type_filter in (ANY, MATCH, binding.resource_pattern_type)
        and _matches_name(wanted, binding)
    )


def _matches_name(wanted: AclFilter, binding: AclCreation) -> bool:
    name = wanted.resource_name_filter
    if name is None or wanted.pattern_type_filter != MATCH:
        return name in (None, binding.resource_name)
    if binding.resource_pattern_type == PREFIXED:
        return name.startswith(binding.resource_name)
    return binding.resource_name in (name, terms.WILDCARD)


def _look_up(what: str, names: Mapping[int, str], code: int) -> str:
    if code not in names:
        raise ValueError(f"the {what} must be one of {', '.join(names.values())}, not Kafka's code {code}")
    return names[code]
