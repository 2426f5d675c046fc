"""The users, ACLs and quotas in the cluster metadata, and their conversion to and from metadata records."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from streamkeep_proto.v1.metadata_pb2 import (
    AclRecord,
    MetadataRecord,
    QuotaRecord,
    Sha512Verifier,
    UserRecord,
)

SCRAM_SHA_256, SCRAM_SHA_512 = "SCRAM-SHA-256", "SCRAM-SHA-512"

QUOTA_LIMITS = ("produce_bytes_per_s", "fetch_bytes_per_s", "requests_per_s", "connections")


class ScramVerifier(NamedTuple):
    """The salted hashes that a server stores to check a password (RFC 5802, section 3).

    A user's main verifier is for SCRAM-SHA-256. Its `sha512` field holds the user's SCRAM-SHA-512 verifier,
    if one is stored. The other fields are empty if a Kafka client gave the user only that one.
    """

    salt: bytes
    iterations: int
    stored_key: bytes
    server_key: bytes
    sha512: ScramVerifier | None = None

    @classmethod
    def from_record(cls, record: UserRecord) -> ScramVerifier | None:
        """Return the password verifier in a user record, or None if the record deletes the user."""
        sha512 = cls(**_scram_fields(record.sha512)) if record.HasField("sha512") else None
        verifier = cls(**_scram_fields(record), sha512=sha512)
        return verifier if any(verifier) else None

    @classmethod
    def combine(cls, parts: Mapping[str, ScramVerifier]) -> ScramVerifier | None:
        """Return a user's main verifier, given a verifier for each mechanism, or None if there is none."""
        if not parts:
            return None
        return parts.get(SCRAM_SHA_256, cls(b"", 0, b"", b""))._replace(sha512=parts.get(SCRAM_SHA_512))

    def by_mechanism(self) -> dict[str, ScramVerifier]:
        """Split a user's main verifier into one for each mechanism with which the user can log in."""
        parts = {SCRAM_SHA_256: self._replace(sha512=None), SCRAM_SHA_512: self.sha512}
        return {mechanism: part for mechanism, part in parts.items() if part is not None and any(part)}

    def password_id(self) -> bytes:
        """Return 16 bytes that tell this setting of a password from others, because each gets new salts.

        The keys must stay out of it. Anybody can learn a salt by starting a login, and could then test
        guessed passwords against the id.
        """
        parts = (f"{name} {it.iterations} {it.salt.hex()}" for name, it in self.by_mechanism().items())
        return hashlib.sha256("\n".join(parts).encode()).digest()[:16]

    def to_record(self, name: str) -> UserRecord:
        sha512 = None if self.sha512 is None else Sha512Verifier(**_scram_fields(self.sha512))
        return UserRecord(name=name, **_scram_fields(self), sha512=sha512)

    def __repr__(self) -> str:
        return "ScramVerifier(<secret>)"


def _scram_fields(source: ScramVerifier | UserRecord | Sha512Verifier) -> dict[str, Any]:
    return {name: getattr(source, name) for name in ("salt", "iterations", "stored_key", "server_key")}


class Acl(NamedTuple):
    """Allows, or with `deny` forbids, one operation: `Acl("User:alice", "write", "topic", "orders")`.

    `principal` is `User:NAME`, or `Group:NAME` for the callers whose token lists that group. `operation` is
    read, write, create, delete, alter, describe, describe-configs, alter-configs, cluster-action,
    idempotent-write, all, or export-users, which `all` does not allow. `resource_type` is topic, group,
    transactional-id, subject or cluster, which has no name. The name `*` and the principal `User:*` match
    all, but a rule that allows on the topic `*` leaves out the cluster's own topics, which start with `__`.
    With `prefix` the rule covers every name that starts with `name`. `host` is an IP address, a network
    such as `10.0.0.0/8`, or `*`.
    """

    principal: str
    operation: str
    resource_type: str
    name: str = ""
    prefix: bool = False
    deny: bool = False
    host: str = "*"

    def __str__(self) -> str:
        resource = self.resource_type + " prefix" * self.prefix + (f" {self.name!r}" if self.name else "")
        origin = "" if self.host == "*" else f" from {self.host}"
        return f"{'deny' if self.deny else 'allow'} {self.principal} {self.operation} on {resource}{origin}"


class Quota(NamedTuple):
    """The limits that each server applies to a principal, a client id, or both. A limit of None is not set.

    If `principal` is empty, all principals share the limits. If `client_id` is empty, all client ids share
    them. The principal `User:*` and the client id `*` define defaults, which apply to each principal or
    client id separately.
    """

    principal: str = ""
    client_id: str = ""
    produce_bytes_per_s: int | None = None
    fetch_bytes_per_s: int | None = None
    requests_per_s: int | None = None
    connections: int | None = None


def acl_from_record(record: AclRecord) -> Acl:
    return Acl._make(getattr(record, name) for name in Acl._fields)


def acl_to_record(acl: Acl) -> AclRecord:
    return AclRecord(**acl._asdict())


def is_allowing_star(acl: Acl) -> bool:
    """Return whether this is a rule that allows something on the topic `*`."""
    return acl.name == "*" and acl.resource_type == "topic" and not acl.deny


def wide_stars_in(records: Iterable[AclRecord]) -> frozenset[Acl]:
    """Return the allowing stars among these stored rules that also cover the cluster's own topics."""
    unmarked = (acl_from_record(each) for each in records if not each.skips_internal)
    return frozenset(filter(is_allowing_star, unmarked))


def stored_record(acl: Acl, wide_stars: Collection[Acl]) -> AclRecord:
    """Return a rule as it is stored, listed and copied: with the reach that it has if it is a star."""
    return AclRecord(**acl._asdict(), skips_internal=is_allowing_star(acl) and acl not in wide_stars)


def quota_from_record(record: QuotaRecord) -> Quota:
    return Quota(
        record.principal, record.client_id, *(getattr(record, name) or None for name in QUOTA_LIMITS)
    )


def quota_to_record(quota: Quota) -> QuotaRecord:
    return QuotaRecord(**quota._asdict())


@dataclass(frozen=True, slots=True)
class AccessImage:
    """The cluster's users by name, ACLs by principal, and quotas by principal and client id.

    Successive metadata images share this object until a user, ACL or quota changes, so an `is` comparison
    tells whether a cached authorization decision is still valid.

    `wide_stars` are those of the allowing stars that also cover the cluster's own topics, as all did below
    feature level 30. The reach is kept beside a rule and not in it, so that whoever names a star to add,
    remove or compare it means either kind.
    """

    users: Mapping[str, ScramVerifier] = field(default_factory=dict)
    acls: Mapping[str, frozenset[Acl]] = field(default_factory=dict)
    quotas: Mapping[tuple[str, str], Quota] = field(default_factory=dict)
    wide_stars: frozenset[Acl] = frozenset()

    def has_acl(self, acl: Acl) -> bool:
        return acl in self.acls.get(acl.principal, ())

    def sorted_acls(self) -> Iterator[Acl]:
        for principal in sorted(self.acls):
            yield from sorted(self.acls[principal])

    def to_records(self) -> Iterator[MetadataRecord]:
        for name, verifier in sorted(self.users.items()):
            yield MetadataRecord(user=verifier.to_record(name))
        for acl in self.sorted_acls():
            yield MetadataRecord(acl=stored_record(acl, self.wide_stars))
        for key in sorted(self.quotas):
            yield MetadataRecord(quota=quota_to_record(self.quotas[key]))


class AccessEdit:
    """Collects changes to the users, ACLs and quotas of the cluster metadata (an immutable AccessImage)."""

    def __init__(self, base: AccessImage) -> None:
        self._base = base
        self._users = dict(base.users)
        self._quotas = dict(base.quotas)
        self._wide_stars = set(base.wide_stars)
        self._changed_acls: dict[str, set[Acl]] = {}

    def set_user(self, record: UserRecord) -> None:
        if verifier := ScramVerifier.from_record(record):
            self._users[record.name] = verifier
        else:
            self._users.pop(record.name, None)

    def add_acl(self, record: AclRecord) -> None:
        self._acls_of(record.principal).add(acl_from_record(record))
        self._wide_stars |= wide_stars_in([record])

    def remove_acl(self, record: AclRecord) -> None:
        acl = acl_from_record(record)
        self._acls_of(acl.principal).discard(acl)
        self._wide_stars.discard(acl)

    def set_quota(self, record: QuotaRecord) -> None:
        key, quota = (record.principal, record.client_id), quota_from_record(record)
        if quota == Quota(*key):
            self._quotas.pop(key, None)
        else:
            self._quotas[key] = quota

    def freeze(self) -> AccessImage:
        merged = {**self._base.acls, **{key: frozenset(acls) for key, acls in self._changed_acls.items()}}
        acls = {principal: rules for principal, rules in merged.items() if rules}
        return AccessImage(self._users, acls, self._quotas, frozenset(self._wide_stars))

    def _acls_of(self, principal: str) -> set[Acl]:
        if principal not in self._changed_acls:
            self._changed_acls[principal] = set(self._base.acls.get(principal, ()))
        return self._changed_acls[principal]
