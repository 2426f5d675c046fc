"""Authorizes calls that may name a share group's queue, which has the ACLs of that group.

Brokers may use share groups and their queues without any ACL, because they check their clients themselves.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep_broker.groups.group import Group, GroupKind
from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.groups.shares.letters import Destination
from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.access.rules import require
from streamkeep_common.authorization.terms import GROUP, READ, TOPIC, WRITE
from streamkeep_common.errors import AuthorizationFailedError, StreamkeepError, UnknownGroupError, to_proto
from streamkeep_common.share_groups import possible_owners
from streamkeep_proto.v1.errors_pb2 import Error


def hosted_group(host: GroupHost, name: str) -> Group:
    """Return the group, or an empty one if this broker does not have it."""
    try:
        return host.find(name).store.existing_or_empty(name)
    except StreamkeepError:  # The handler hits the same error and reports it.
        return Group(name)


def check_group(host: GroupHost, operation: str, caller: Caller, name: str) -> Refusal:
    """Authorize an operation on a group or queue.

    If the name could be that of a queue which the caller may use, but this broker does not have it, the
    result is not a denial but the error that says so.
    """
    try:
        group = host.find(name).store.existing(name)
    except StreamkeepError as error:
        owners = possible_owners(name)
        if caller.may(operation, GROUP, name):
            # A queue that is loading could otherwise reach the handler under its own name's ACLs.
            is_told = bool(owners) and not isinstance(error, UnknownGroupError)
        else:
            is_told = caller.info.is_broker or any(caller.may(operation, GROUP, each) for each in owners)
        return error if is_told else caller.check(operation, GROUP, name)
    if caller.info.is_broker and (group.share_group or group.kind is GroupKind.SHARE):
        return None
    return caller.check(operation, GROUP, group.share_group or name)


def check_setter(caller: Caller, destination: Destination, sources: Iterable[str]) -> Refusal:
    """Authorize setting a group's dead-letter configs. Brokers check these rights again at each write."""
    if destination.topic and (refusal := caller.check(WRITE, TOPIC, destination.topic)):
        return refusal
    for topic in sorted(sources) if destination.copies else ():
        if (refusal := caller.check(READ, TOPIC, topic)) and not caller.sees_topic(topic):
            return AuthorizationFailedError(f"{caller.principal} has no read access to a topic of the group")
        if refusal:
            return refusal
    return None


def require_access(refusal: Refusal) -> Error | None:
    """Fail the whole call for a denial, and return any other error for the response."""
    if isinstance(refusal, AuthorizationFailedError):
        require(refusal)
    return None if refusal is None else to_proto(refusal)
