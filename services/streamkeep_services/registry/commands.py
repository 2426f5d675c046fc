"""Decides which records each change of the registry writes. Performs no I/O.

Every function raises RequestError to refuse a change, and leaves the state as it is.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from streamkeep_proto.v1.schema_registry_pb2 import NextSchemaId, StoredSchema, SubjectConfig, SubjectMode
from streamkeep_services.registry import ids
from streamkeep_services.registry.errors import Code, RequestError
from streamkeep_services.registry.state import (
    GLOBAL,
    IMPORT,
    NEXT_ID_KEY,
    READONLY,
    READWRITE,
    Changes,
    State,
    Version,
    schema_key,
)


class Candidate(NamedTuple):
    """A parsed schema that a client offers for a subject. `id` and `number` are 0 unless it chose them."""

    subject: str
    schema: StoredSchema
    normalize: bool = False
    id: int = 0
    number: int = 0
    equivalents: frozenset[int] = frozenset()
    """The ids of the subject's schemas that are the same although their fingerprints differ."""


class Check(NamedTuple):
    """A comparison that a compatibility level demands. `is_backward`: the new schema reads the old data."""

    old: Version
    is_backward: bool


def matching(state: State, candidate: Candidate, *, deleted: bool = False) -> Iterator[Version]:
    """Yield the subject's versions that have the candidate's schema, newest first. Metadata is compared only
    if the candidate has some, since serializers send none.
    """
    for version in reversed(state.versions(candidate.subject, deleted=deleted)):
        if _has_schema(state, version, candidate):
            yield version


def _has_schema(state: State, version: Version, candidate: Candidate) -> bool:
    old, new = state.stored(version.id), candidate.schema
    is_same = (
        old.fingerprint == new.fingerprint
        or (candidate.normalize and old.normalized_fingerprint == new.normalized_fingerprint)
        or version.id in candidate.equivalents
    )
    return is_same and new.metadata in ("", old.metadata)


def registered(state: State, candidate: Candidate) -> Version | None:
    """Return the version that makes registering the candidate unnecessary, if there is one."""
    if candidate.id and candidate.number:  # A repeated import must not revive a version that it has deleted.
        found = state.find(candidate.subject, candidate.number)
        return found if found and found.id == candidate.id and _has_schema(state, found, candidate) else None
    for each in matching(state, candidate):
        if candidate.id in (0, each.id) and candidate.number in (0, each.number):
            return each
    return None


def checks(level: str, versions: Sequence[Version]) -> list[Check]:
    """Return the comparisons that a level demands with these versions, newest first."""
    kind, _, transitive = level.partition("_")
    directions = {"NONE": (), "BACKWARD": (True,), "FORWARD": (False,), "FULL": (True, False)}[kind]
    chosen = versions if transitive else versions[-1:]
    return [Check(old, is_backward) for old in reversed(chosen) for is_backward in directions]


def required_checks(state: State, candidate: Candidate) -> list[Check]:
    """Return the comparisons that must pass before `register`, after checking the subject's mode."""
    subject, mode = candidate.subject, state.mode(candidate.subject)
    _check_writable(state, subject)
    if candidate.id and mode != IMPORT:
        if (known := next(matching(state, candidate), None)) and known.id != candidate.id:
            raise RequestError(Code.ID_MISMATCH, f"The schema has id {known.id}, not {candidate.id}.")
        raise RequestError(Code.NOT_PERMITTED, f"Subject {subject} is not in import mode, so it takes no id.")
    if not candidate.id and mode != READWRITE:
        raise RequestError(Code.NOT_PERMITTED, f"Subject {subject} is in import mode, so it needs an id.")
    return [] if candidate.id else checks(state.config(subject).compatibility, state.versions(subject))


def has_its_references(state: State, schema: StoredSchema, *, deleted: bool) -> bool:
    """Return whether each reference still names the schema that it was resolved to."""
    found = ((each, state.find(each.subject, each.version)) for each in schema.references)
    return all(now is not None and now.id == each.id and (deleted or not now.deleted) for each, now in found)


def register(state: State, candidate: Candidate, cursor: NextSchemaId) -> tuple[Version, Changes]:
    """Add a version whose `required_checks` have passed. `cursor` is advanced."""
    subject, schema = candidate.subject, candidate.schema
    number = _number_for(state, candidate)
    if schema_id := candidate.id:
        old = state.stored(schema_id)
        if state.is_taken(schema_id) and schema.fingerprint != old.fingerprint:
            raise RequestError(
                Code.NOT_PERMITTED,
                f"Overwrite new schema with id {schema_id} is not permitted: the id "
                f"{'belongs' if old.text else 'belonged'} to a different schema.",
            )
        ids.pass_imported(cursor, schema_id)
    else:
        schema_id = state.id_of(schema) or ids.take(state, cursor)
    version = Version(subject, number, schema_id)
    changes: Changes = {} if cursor == state.next_id else {NEXT_ID_KEY: cursor}
    if not state.stored(schema_id).text:
        first = StoredSchema(subject=subject, version=number)
        first.MergeFrom(schema)
        changes[schema_key(schema_id)] = first
    return version, changes | version.record()


def delete_subject(state: State, subject: str, *, permanent: bool) -> tuple[list[int], Changes]:
    """Delete all versions of a subject, and return their numbers."""
    versions, live = state.existing_versions(subject, deleted=True), state.versions(subject)
    if permanent and live:
        raise RequestError(
            Code.SUBJECT_NOT_SOFT_DELETED,
            f"Subject '{subject}' was not deleted first before being permanently deleted",
        )
    if not permanent and not live:
        raise RequestError(
            Code.SUBJECT_SOFT_DELETED,
            f"Subject '{subject}' was soft deleted. Set permanent=true to delete permanently",
        )
    doomed = versions if permanent else live
    return [each.number for each in doomed], _delete(state, doomed, permanent=permanent)


def delete_version(state: State, subject: str, number: int, *, permanent: bool) -> tuple[int, Changes]:
    version = state.version(subject, number, deleted=permanent or number > 0)
    name = f"Subject '{subject}' Version {version.number}"
    if permanent and not version.deleted:
        raise RequestError(
            Code.VERSION_NOT_SOFT_DELETED, f"{name} was not deleted first before being permanently deleted"
        )
    if not permanent and version.deleted:
        raise RequestError(
            Code.VERSION_SOFT_DELETED, f"{name} was soft deleted. Set permanent=true to delete permanently"
        )
    return version.number, _delete(state, [version], permanent=permanent)


def set_config(state: State, subject: str, given: SubjectConfig) -> tuple[None, Changes]:
    """Set the fields that `given` has, and keep the others."""
    _check_writable(state, subject)
    config = SubjectConfig()
    for each in (state.configs.get(subject, SubjectConfig()), given):
        config.MergeFrom(each)
    return None, {} if config == state.configs.get(subject, SubjectConfig()) else {
        f"config/{subject}": config
    }


def delete_config(state: State, subject: str) -> tuple[SubjectConfig, Changes]:
    """Remove a config, and return the one that was in effect."""
    _check_writable(state, subject)
    if subject != GLOBAL and subject not in state.configs:
        raise RequestError(Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' has no config of its own.")
    return state.config(subject), {f"config/{subject}": None} if subject in state.configs else {}


def set_mode(state: State, subject: str, mode: str, *, force: bool) -> tuple[None, Changes]:
    if mode == IMPORT and state.mode(subject) != IMPORT and not force:
        is_used = any(state.subjects()) if subject == GLOBAL else state.versions(subject)
        if is_used:
            raise RequestError(
                Code.NOT_PERMITTED, "Cannot import since found existing subjects. Set force=true to go on."
            )
    return None, {} if state.modes.get(subject) == mode else {f"mode/{subject}": SubjectMode(mode=mode)}


def delete_mode(state: State, subject: str) -> tuple[str, Changes]:
    """Remove a mode, and return the one that was in effect."""
    if subject != GLOBAL and subject not in state.modes:
        raise RequestError(Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' has no mode of its own.")
    return state.mode(subject), {f"mode/{subject}": None} if subject in state.modes else {}


def restore(scratch: State, lost: Mapping[int, StoredSchema], versions: Sequence[Version]) -> Changes:
    """Register again the schemas that a failover has cut off, since surviving records may have their ids.

    `versions` were cut off with them, and both are in the order of registration. What either cluster has
    deleted stays deleted. Unlike the other commands, this applies its changes to `scratch`, because a lost
    schema may refer to another.
    """
    due = {
        schema_id: each for schema_id, each in lost.items() if each.text and not scratch.is_taken(schema_id)
    }
    subjects = {*scratch.subjects(), *(each.subject for each in versions if each.number == 1)}
    live = {each for each in versions if not each.deleted and each.subject in subjects}
    changes: Changes = {}
    for version in (each for each in versions if each.id in due):
        changes |= _restore_version(scratch, version, due[version.id], live)
    for schema_id, schema in due.items():
        if not scratch.is_taken(schema_id):  # A later cut has saved another version under the same number.
            first = Version(schema.subject, schema.version, schema_id)
            changes |= _restore_version(scratch, first, schema, live)
    return changes


def _restore_version(scratch: State, version: Version, schema: StoredSchema, live: set[Version]) -> Changes:
    changes: Changes = {}
    for each in sorted({Version(it.subject, it.version, it.id) for it in schema.references}):
        if scratch.find(each.subject, each.number) is None and scratch.stored(each.id).text:
            is_old = each.number < scratch.next_number(each.subject)
            changes |= (added := each._replace(deleted=is_old or each not in live).record())
            scratch.apply_all(added)
    if has_its_references(scratch, schema, deleted=True):
        # If the subject has gone on without it, it was not checked against the versions since.
        number = max(version.number, scratch.next_number(version.subject))
        restored = version._replace(number=number, deleted=number != version.number or version not in live)
        changes |= (added := {schema_key(version.id): schema, **restored.record()})
        scratch.apply_all(added)
    return changes


def _number_for(state: State, candidate: Candidate) -> int:
    subject, following = candidate.subject, state.next_number(candidate.subject)
    number = candidate.number or following
    if number > ids.MAX_ID:
        raise RequestError(Code.INVALID_VERSION, f"Subject {subject} has reached the highest version number.")
    if not candidate.id and number != following:
        raise RequestError(
            Code.INVALID_SCHEMA,
            f"Version {number} is not the next version of {subject}, which is {following}.",
        )
    if (taken := state.find(subject, number)) is not None:
        raise RequestError(
            Code.NOT_PERMITTED,
            f"Version {number} of {subject} already exists with a different schema or id ({taken.id}).",
        )
    return number


def _delete(state: State, doomed: Sequence[Version], *, permanent: bool) -> Changes:
    subject, going = doomed[0].subject, set(doomed)
    _check_writable(state, subject)
    for version in doomed:
        # A soft-deleted schema is still served by id, so its references must remain.
        referrers = [each for each in state.referrers(version, deleted=permanent) if each not in going]
        if referrers and (permanent or state.mode(subject) != IMPORT):
            raise RequestError(
                Code.REFERENCE_EXISTS,
                f"One or more references exist to version {version.number} of {subject}, such as the "
                f"{'soft-deleted ' * referrers[0].deleted}schema with id {referrers[0].id}.",
            )
    changes: Changes = {}
    for version in reversed(doomed):
        changes |= {version.key: None} if permanent else version._replace(deleted=True).record()
    for schema_id in sorted({each.id for each in doomed}, reverse=True):
        if permanent and going.issuperset(state.uses(schema_id, deleted=True)):
            changes[schema_key(schema_id)] = StoredSchema(fingerprint=state.stored(schema_id).fingerprint)
    if (
        permanent
        and going.issuperset(state.versions(subject, deleted=True))
        and state.mode(subject) != IMPORT
    ):
        changes |= {f"config/{subject}": None} if subject in state.configs else {}
        changes |= {f"mode/{subject}": None} if subject in state.modes else {}
    return changes


def _check_writable(state: State, subject: str) -> None:
    if state.mode(subject) == READONLY:
        name = "The registry" if subject == GLOBAL else f"Subject {subject}"
        raise RequestError(Code.NOT_PERMITTED, f"{name} is in read-only mode")
