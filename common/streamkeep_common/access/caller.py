"""Checks what the caller of one call or stream may do, always against the latest ACLs."""

from __future__ import annotations

from collections.abc import Callable, Collection

from streamkeep_common.access.audit import AuditLog
from streamkeep_common.authorization.authorizer import Authorizer, Decision
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE, MAX_RESOURCE_NAME, TOPIC, USER_PREFIX
from streamkeep_common.errors import (
    AuthorizationFailedError,
    StreamkeepError,
    UnavailableError,
    UnknownTopicError,
)
from streamkeep_common.image import AccessImage, ClusterImage
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.seams import CallInfo

Refusal = StreamkeepError | None


class Policy:
    """Provides the authorizer for a server's current ACLs.

    `image` returns the cluster metadata. Its ACLs may be outdated while the server is starting, so only
    `super_users` are allowed until `is_loaded` returns true.
    """

    def __init__(
        self, image: Callable[[], ClusterImage], is_loaded: Callable[[], bool], super_users: Collection[str]
    ) -> None:
        self.image = image
        self.is_loaded = is_loaded
        self.super_users = super_users
        self._source: AccessImage | None = None
        self._authorizer = Authorizer({}, super_users)

    def authorizer(self) -> Authorizer:
        """Return the current authorizer. It is the same object until a user, ACL or quota changes."""
        access = self.image().access
        if access is not self._source and self.is_loaded():
            self._source = access
            self._authorizer = Authorizer(access.acls, self.super_users, access.wide_stars)
        return self._authorizer


class Caller:
    """Checks the permissions of the client that made one call or opened one stream.

    `may` has no side effects, and is used to filter listings. `check` is for attempted operations: if one is
    denied, it writes an audit event and returns the error without raising it.
    """

    def __init__(self, policy: Policy, audit: AuditLog, info: CallInfo, path: str) -> None:
        self.policy = policy
        self.info = info
        self.principal = info.principal
        self.host = info.host
        self.grants: dict[Decision, None] = {}
        """The ACL decisions that have allowed this caller's operations so far, as an ordered set."""
        self._audit = audit
        self._path = path
        self._used_topics: set[bytes] = set()

    @property
    def is_super_user(self) -> bool:
        return self.principal in self.policy.super_users

    def decide(self, operation: str, resource_type: str, name: str = "") -> Decision:
        return self.policy.authorizer().decide(
            self.principal, self.host, operation, resource_type, name, self.info.groups
        )

    def may(self, operation: str, resource_type: str, name: str = "") -> bool:
        return self.decide(operation, resource_type, name).allowed

    def sees_topic(self, name: str) -> bool:
        return self.may(DESCRIBE, TOPIC, name)

    def check(self, operation: str, resource_type: str, name: str = "") -> Refusal:
        decision = self.decide(operation, resource_type, name)
        if decision.allowed:
            self.grants[decision] = None
            return None
        if self._has_been_deleted():
            # Its rights went a moment before its streams are ended. The retry fails at the login.
            return UnavailableError(f"{self.principal} has been deleted")
        details = {
            "operation": operation,
            "resource_type": resource_type,
            "name": name,
            "rule": decision.reason,
        }
        self._audit.refusal("authorization", self.info, self._path, details)
        resource = (
            "the cluster" if resource_type == CLUSTER else f"{resource_type} {name[:MAX_RESOURCE_NAME]!r}"
        )
        return AuthorizationFailedError(f"{self.principal} has no {operation} access to {resource}")

    def _has_been_deleted(self) -> bool:
        user = self.principal.removeprefix(USER_PREFIX)
        return self.info.mechanism == "scram" and user not in self.policy.image().access.users

    def check_topic(self, operation: str, name: str) -> Refusal:
        """Return the error for a denied operation on a topic, or None if the operation is allowed.

        A topic that the caller may not describe is reported as missing.
        """
        refusal = self.check(operation, TOPIC, name)
        if refusal is None or self.sees_topic(name):
            return refusal
        return UnknownTopicError(f"there is no topic {name[:MAX_RESOURCE_NAME]}")

    def check_topic_id(self, operation: str, topic_id: bytes) -> Refusal:
        """Return the error for a denied operation on the topic with this id, or None if it is allowed.

        An unknown id gives UnknownTopicError. So does a topic that the caller may not describe, unless this
        call or stream was allowed to use it earlier.
        """
        topic = self.policy.image().topics.get(topic_id)
        if topic is not None:
            refusal = self.check(operation, TOPIC, topic.name)
            if refusal is None:
                self._used_topics.add(topic_id)
            if topic_id in self._used_topics or self.sees_topic(topic.name):
                return refusal
        # An unknown id must not pass: its topic could be created before the handler runs.
        return UnknownTopicError(f"there is no topic with id {topic_id[:ID_BYTES].hex()}")

    def refuse(self, reason: str) -> AuthorizationFailedError:
        """Deny the call for a `reason` other than an ACL: write an audit event, and return the error."""
        self._audit.refusal("authorization", self.info, self._path, {"rule": reason})
        return AuthorizationFailedError(f"{self.principal} is refused: {reason}")
