"""Commands that change users, ACLs and quotas.

Metadata records are built from validated values, never copied from the request. A copy could include an
unknown protobuf field, and every server stops when it reads a record with such a field.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager

from streamkeep_common.authorization.terms import TOPIC, USER_PREFIX
from streamkeep_common.authorization.validation import (
    MAX_QUOTA_LIMIT,
    check_acl,
    check_quota_entity,
    check_user_name,
    check_verifier,
)
from streamkeep_common.errors import InvalidRequestError, UnknownUserError, UserExistsError
from streamkeep_common.image import (
    Acl,
    ClusterImage,
    Quota,
    ScramVerifier,
)
from streamkeep_common.image.access import (
    QUOTA_LIMITS,
    SCRAM_SHA_256,
    SCRAM_SHA_512,
    acl_from_record,
    acl_to_record,
    is_allowing_star,
    quota_to_record,
    stored_record,
    wide_stars_in,
)
from streamkeep_common.image.features import NARROW_STARS_FEATURE_LEVEL
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.limits import MAX_ACLS, MAX_ITEMS_PER_REQUEST, MAX_QUOTAS, MAX_USERS
from streamkeep_proto.v1.authorization_pb2 import (
    AlterAclsRequest,
    AlterAclsResponse,
    AlterQuotaRequest,
    AlterQuotaResponse,
    AlterUserRequest,
    AlterUserResponse,
    ImportUsersRequest,
    ImportUsersResponse,
    UserImport,
    UserOutcome,
)
from streamkeep_proto.v1.metadata_pb2 import AclRecord, MetadataRecord, UserRecord

_KEY_BYTES = {SCRAM_SHA_256: 32, SCRAM_SHA_512: 64}


def alter_user(image: ClusterImage, request: AlterUserRequest) -> Decision[AlterUserResponse]:
    """Create, update or delete a user.

    Repeating the request that created a user succeeds. An update replaces the credentials for both SCRAM
    mechanisms, so an update without SCRAM-SHA-512 credentials deletes the existing ones.
    """
    if request.only_mechanism:
        return _alter_mechanism(image, request)
    name, verifier = request.user.name, ScramVerifier.from_record(request.user)
    with validating():
        check_user_name(name)
        if verifier is not None:
            check_verifier(verifier)
    known, draft = image.access.users.get(name), Draft(image)
    # A retry carries the same salted verifier, so it changes nothing.
    if verifier != known:
        if known is not None and request.create:
            raise UserExistsError(f"user {name} exists")
        if known is None and not request.create:
            raise UnknownUserError(f"there is no user {name}")
        _check_room("users", len(image.access.users) + (known is None), MAX_USERS)
        draft.write(*_user_records(image, name, verifier))
    return draft.decide(AlterUserResponse(existed=known is not None), validate_only=request.validate_only)


def _user_records(image: ClusterImage, name: str, verifier: ScramVerifier | None) -> list[MetadataRecord]:
    """Return the records that give a user this verifier, or that delete the user if it is None.

    A deleted user's rights and quotas go with it, so that a later user of that name starts without them. Its
    denials stay, because they may be all that holds back a certificate of that name.
    """
    if verifier is not None:
        return [MetadataRecord(user=verifier.to_record(name))]
    principal, access = USER_PREFIX + name, image.access
    rights = sorted(each for each in access.acls.get(principal, ()) if not each.deny)
    quotas = sorted(key for key in access.quotas if key[0] == principal)
    return [
        MetadataRecord(user=UserRecord(name=name)),
        *(MetadataRecord(acl_removed=acl_to_record(each)) for each in rights),
        *(MetadataRecord(quota=quota_to_record(Quota(*key))) for key in quotas),
    ]


def _alter_mechanism(image: ClusterImage, request: AlterUserRequest) -> Decision[AlterUserResponse]:
    """Add, replace or delete a user's credentials for one SCRAM mechanism.

    Replacing them deletes those for the other mechanism, which would still accept the old password. Adding
    keeps them, so a client that sets both mechanisms in turn, as Kafka's must, always ends up with both.
    """
    name, mechanism = request.user.name, request.only_mechanism
    known, given = image.access.users.get(name), ScramVerifier.from_record(request.user)
    parts = {} if known is None else known.by_mechanism()
    replaced = parts.pop(mechanism, None)
    with validating():
        check_user_name(name)
        if mechanism not in _KEY_BYTES or (given is not None and list(given.by_mechanism()) != [mechanism]):
            raise ValueError(f"the credentials are not those of the SCRAM mechanism {mechanism[:40]!r}")
        if given is not None:
            parts |= given.by_mechanism()
            check_verifier(parts[mechanism], _KEY_BYTES[mechanism], min_salt_bytes=1)  # as in Kafka
    if given is not None and replaced not in (None, parts[mechanism]):  # A retry replaces nothing.
        parts = given.by_mechanism()
    verifier, draft = ScramVerifier.combine(parts), Draft(image)
    if verifier != known:
        _check_room("users", len(image.access.users) + (known is None), MAX_USERS)
        draft.write(*_user_records(image, name, verifier))
    return draft.decide(AlterUserResponse(existed=known is not None), validate_only=request.validate_only)


def import_users(
    image: ClusterImage, request: ImportUsersRequest, *, super_users: Collection[str]
) -> Decision[ImportUsersResponse]:
    """Store users that another cluster has exported. An existing user changes only if the request names the
    password that it has.
    """
    if len(request.users) > MAX_ITEMS_PER_REQUEST:
        raise InvalidRequestError(f"one request may import at most {MAX_ITEMS_PER_REQUEST} users")
    if len({each.user.name for each in request.users}) < len(request.users):
        raise InvalidRequestError("the request names a user twice")
    draft, answer, count = Draft(image), ImportUsersResponse(), len(image.access.users)
    for each in request.users:
        name, verifier = each.user.name, _exported_verifier(each.user)
        known = image.access.users.get(name)
        # Whoever chose this password in the other cluster would otherwise become a super user here.
        is_super = USER_PREFIX + name in super_users
        outcome = UserOutcome.USER_IS_SUPER if is_super else _outcome_of(each, verifier, known)
        answer.outcomes.append(outcome)
        if outcome in (UserOutcome.USER_CREATED, UserOutcome.USER_REPLACED):
            count += (known is None) - (verifier is None)
            draft.write(*_user_records(image, name, verifier))
    _check_room("users", count, MAX_USERS)
    return draft.decide(answer, validate_only=request.validate_only)


def _exported_verifier(record: UserRecord) -> ScramVerifier | None:
    """Validate an exported user. Kafka's clients may have given it only one mechanism, or short salts."""
    verifier = ScramVerifier.from_record(record)
    parts = {} if verifier is None else verifier.by_mechanism()
    with validating():
        check_user_name(record.name)
        if verifier != ScramVerifier.combine(parts):
            raise ValueError(f"the SCRAM credentials of user {record.name} are empty")
        for mechanism, part in parts.items():
            check_verifier(part, _KEY_BYTES[mechanism], min_salt_bytes=1)
    return verifier


def _outcome_of(
    wanted: UserImport, verifier: ScramVerifier | None, known: ScramVerifier | None
) -> UserOutcome.ValueType:
    if verifier == known:
        return UserOutcome.USER_UNCHANGED
    if known is None:
        return UserOutcome.USER_CREATED
    return UserOutcome.USER_REPLACED if wanted.replaces == known.password_id() else UserOutcome.USER_KEPT


def alter_acls(image: ClusterImage, request: AlterAclsRequest) -> Decision[AlterAclsResponse]:
    if len(request.add) + len(request.remove) > MAX_ITEMS_PER_REQUEST:
        raise InvalidRequestError(f"one request may change at most {MAX_ITEMS_PER_REQUEST} ACLs")
    to_add, to_remove = _checked(request.add), _checked(request.remove)
    if both := set(to_add) & set(to_remove):
        raise InvalidRequestError(f"the rule `{min(both)}` is both added and removed")
    new = [acl for acl in to_add if not image.access.has_acl(acl)]
    wide_stars, star_warnings = _wide_stars_among(new, image, request)
    added = [stored_record(acl, wide_stars) for acl in new]
    removed = [acl_to_record(acl) for acl in to_remove if image.access.has_acl(acl)]
    _check_room("ACLs", sum(map(len, image.access.acls.values())) + len(added) - len(removed), MAX_ACLS)
    draft = Draft(image)
    draft.write(*(MetadataRecord(acl=each) for each in added))
    draft.write(*(MetadataRecord(acl_removed=each) for each in removed))
    warnings = [
        *principal_warnings(image, {acl.principal for acl in to_add}),
        *_topic_warnings(image, to_add),
        *star_warnings,
    ]
    answer = AlterAclsResponse(added=added, removed=removed, warnings=warnings)
    return draft.decide(answer, validate_only=request.validate_only)


def _wide_stars_among(
    new: Sequence[Acl], image: ClusterImage, request: AlterAclsRequest
) -> tuple[frozenset[Acl], list[str]]:
    """Return the new rules that will be wide stars, and a warning for each that was not meant to be one.

    Below the feature level all stars are wide, because a server of 0.8.0 could not read any other.
    """
    meant = wide_stars_in(request.add) if request.is_copy else frozenset()
    if image.feature_level >= NARROW_STARS_FEATURE_LEVEL:
        return meant, []
    stars = frozenset(filter(is_allowing_star, new))
    return stars, [
        f"the rule `{each}` also covers the cluster's own topics, because the feature level is below "
        f"{NARROW_STARS_FEATURE_LEVEL}; after `streamctl cluster upgrade`, remove it and add it again"
        for each in sorted(stars - meant)
    ]


def alter_quota(image: ClusterImage, request: AlterQuotaRequest) -> Decision[AlterQuotaResponse]:
    key = request.quota.principal, request.quota.client_id
    with validating():
        check_quota_entity(*key)
    given = {field.name: value for field, value in request.quota.ListFields() if field.name in QUOTA_LIMITS}
    if any(value > MAX_QUOTA_LIMIT for value in given.values()):
        raise InvalidRequestError(f"a quota limit must not exceed {MAX_QUOTA_LIMIT}")
    before, draft = image.access.quotas.get(key, Quota(*key)), Draft(image)
    after = Quota(*key, *(given.get(name, getattr(before, name)) or None for name in QUOTA_LIMITS))
    if after != before:
        _check_room("quotas", len(image.access.quotas) + (key not in image.access.quotas), MAX_QUOTAS)
        draft.write(MetadataRecord(quota=quota_to_record(after)))
    answer = AlterQuotaResponse(
        quota=quota_to_record(after), warnings=principal_warnings(image, [after.principal])
    )
    return draft.decide(answer, validate_only=request.validate_only)


@contextmanager
def validating() -> Iterator[None]:
    """Convert a ValueError from a validation function into InvalidRequestError."""
    try:
        yield
    except ValueError as error:
        raise InvalidRequestError(str(error)) from None


def principal_warnings(image: ClusterImage, principals: Iterable[str]) -> Iterator[str]:
    """Yield a warning for each principal that differs from a known principal only in letter case.

    These are not errors, because a certificate or token may carry any name.
    """
    users = {USER_PREFIX + name for name in image.access.users}
    spellings = {each.casefold(): each for each in (*sorted(image.access.acls), *sorted(users))}
    for principal in sorted(set(principals) - users):
        if (known := spellings.get(principal.casefold(), principal)) != principal:
            yield f"{principal!r} does not match {known!r}: principals are case-sensitive"


def _topic_warnings(image: ClusterImage, acls: Iterable[Acl]) -> Iterator[str]:
    """Yield a warning for each ACL that matches no topic, but would if letter case were ignored."""
    patterns = {
        (acl.name, acl.prefix)
        for acl in acls
        if acl.resource_type == TOPIC and acl.name not in image.topic_ids
    }
    if not patterns:
        return
    # Join the names, so that each pattern costs one string search instead of a loop over all topics.
    names = "\n".join(["", *image.topic_ids, ""])
    lowered = names.lower()
    for name, is_prefix in sorted(patterns):
        wanted = f"\n{name}" if is_prefix else f"\n{name}\n"
        start = lowered.find(wanted.lower()) + 1
        if start and wanted not in names:
            known = names[start : names.index("\n", start)]
            yield f"{name!r} does not match the topic {known!r}: names are case-sensitive"


def _checked(records: Sequence[AclRecord]) -> list[Acl]:
    acls = list(dict.fromkeys(map(acl_from_record, records)))
    with validating():
        for acl in acls:
            check_acl(acl)
    return acls


def _check_room(what: str, count: int, limit: int) -> None:
    if count > limit:
        raise InvalidRequestError(f"a cluster holds at most {limit} {what}")
