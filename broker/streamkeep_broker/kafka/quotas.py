"""Translates client quotas to and from Kafka's entities and keys (KIP-546). This module performs no I/O.

The functions raise ValueError for a request that cannot be served.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from streamkeep_broker.kafka.wire import quotas as wire
from streamkeep_common.authorization.quotas import CONNECTIONS, FETCH_BYTES, PRODUCE_BYTES, REQUESTS
from streamkeep_common.authorization.terms import USER_PREFIX, WILDCARD
from streamkeep_common.authorization.validation import MAX_QUOTA_LIMIT, check_quota_entity
from streamkeep_proto.v1.metadata_pb2 import QuotaRecord

USER, CLIENT_ID, IP = "user", "client-id", "ip"

LIMITS: Final = {
    "producer_byte_rate": PRODUCE_BYTES,
    "consumer_byte_rate": FETCH_BYTES,
    "streamkeep_request_rate": REQUESTS,
    "streamkeep_connections": CONNECTIONS,
}
"""Streamkeep's limits by their keys in Kafka's protocol."""
_NOT_ENFORCED: Final = ("request_percentage", "controller_mutation_rate")
"""Kafka's limits that Streamkeep lacks. Setting one is refused, so that nobody relies on it."""


def to_record(change: wire.QuotaAlteration) -> QuotaRecord:
    """Convert a change to the native form, in which a limit of 0 is removed and an absent one stays."""
    names = {each.entity_type: _native_name(each) for each in change.entity}
    if len(names) < len(change.entity) or len({each.key for each in change.ops}) < len(change.ops):
        raise ValueError("an entity type or a quota key is listed more than once")
    principal = USER_PREFIX + names[USER] if USER in names else ""
    check_quota_entity(principal, names.get(CLIENT_ID, ""))
    record = QuotaRecord(principal=principal, client_id=names.get(CLIENT_ID, ""))
    for each in change.ops:
        if each.key in LIMITS:
            setattr(record, LIMITS[each.key], 0 if each.remove else _limit(each))
        elif not (each.remove and each.key in _NOT_ENFORCED):
            raise ValueError(f"Streamkeep has no quota {each.key[:80]}, only {', '.join(LIMITS)}")
    return record


def _native_name(entity: wire.QuotaEntity) -> str:
    if entity.entity_type not in (USER, CLIENT_ID):
        raise ValueError(f"quotas apply to users and client ids, not to {entity.entity_type[:80]!r}")
    if entity.entity_name in ("", WILDCARD):
        raise ValueError(f"the name of a {entity.entity_type} must not be empty or *; use the default entity")
    return entity.entity_name or WILDCARD


def _limit(operation: wire.QuotaOperation) -> int:
    if not (1 <= operation.value <= MAX_QUOTA_LIMIT and operation.value == int(operation.value)):
        raise ValueError(f"{operation.key} must be a whole number from 1 to {MAX_QUOTA_LIMIT}")
    return int(operation.value)


def to_entry(record: QuotaRecord) -> wire.QuotaEntry:
    """Convert a stored quota to Kafka's form."""
    names = {USER: record.principal.removeprefix(USER_PREFIX), CLIENT_ID: record.client_id}
    return wire.QuotaEntry(
        entity=[
            wire.QuotaEntity(entity_type=kind, entity_name=None if name == WILDCARD else name)
            for kind, name in names.items()
            if name
        ],
        values=[
            wire.QuotaValue(key=key, value=float(value))
            for key, limit in LIMITS.items()
            if (value := getattr(record, limit))
        ],
    )


def check_filter(components: Sequence[wire.QuotaComponent]) -> None:
    """Validate the filter of a DescribeClientQuotas request."""
    kinds = {each.entity_type for each in components}
    if len(kinds) < len(components) or not (kinds <= {USER, CLIENT_ID} or kinds == {IP}):
        raise ValueError("a filter may name user and client-id once each, or only ip")
    for each in components:
        if each.match_type not in (wire.MATCH_EXACT, wire.MATCH_DEFAULT, wire.MATCH_ANY):
            raise ValueError(f"unknown match type {each.match_type}")
        if (each.match_type == wire.MATCH_EXACT) == (each.match is None):
            raise ValueError("an exact match needs a name, and other matches must not have one")


def matches(request: wire.DescribeClientQuotasRequest, entry: wire.QuotaEntry) -> bool:
    """Return whether a valid filter selects the quota."""
    names = {each.entity_type: each.entity_name for each in entry.entity}
    if request.strict and len(names) != len(request.components):
        return False
    return all(
        each.entity_type in names
        and (each.match_type == wire.MATCH_ANY or names[each.entity_type] == each.match)
        for each in request.components
    )
