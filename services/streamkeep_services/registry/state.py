"""The registry's subjects and schemas, as the records of its topic describe them. Performs no I/O.

Compaction changes the order in which keys appear, so applying a record never depends on another key.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from google.protobuf.message import Message

from streamkeep_proto.v1.schema_registry_pb2 import (
    NextSchemaId,
    StoredSchema,
    SubjectConfig,
    SubjectMode,
    SubjectVersion,
)
from streamkeep_services.registry.errors import Code, RequestError

GLOBAL = ""
"""The subject under which the whole registry's config and mode are stored."""
LATEST = -1
DEFAULT_LEVEL = "BACKWARD"
LEVELS = ("NONE", *(each + end for each in ("BACKWARD", "FORWARD", "FULL") for end in ("", "_TRANSITIVE")))
MODES = READWRITE, READONLY, IMPORT = "READWRITE", "READONLY", "IMPORT"
NEXT_ID_KEY = "next-id"

Changes = dict[str, Message | None]
"""Records to write, by key. None is a tombstone. Readers may see any prefix of them for a moment."""


class Version(NamedTuple):
    subject: str
    number: int
    id: int
    deleted: bool = False

    @property
    def key(self) -> str:
        return f"version/{self.subject}/{self.number}"

    def record(self) -> Changes:
        return {self.key: SubjectVersion(id=self.id, deleted=self.deleted)}


def schema_key(schema_id: int) -> str:
    return f"schema/{schema_id}"


class State:
    """Everything that the registry knows. Methods that promise a result raise RequestError without one."""

    def __init__(self) -> None:
        self.next_id = NextSchemaId()
        self.configs: dict[str, SubjectConfig] = {}
        self.modes: dict[str, str] = {}
        self._schemas: dict[int, bytes] = {}  # Encoded, which takes a fraction of the memory.
        self._subjects: dict[str, dict[int, Version]] = {}
        self._uses: dict[int, list[Version]] = {}
        self._ids: dict[bytes, list[int]] = {}
        self._referrers: dict[tuple[str, int], set[int]] = {}

    def apply(self, key: str, value: bytes | None) -> None:
        """Apply one record. Raises ValueError or DecodeError if it is malformed."""
        kind, _, name = key.partition("/")
        if kind == "schema" and value is not None:
            self._put_schema(int(name), value)
        elif kind == "version":
            subject, _, number = name.rpartition("/")
            self._put_version(subject, int(number), value)
        elif kind == "config" and value is not None:
            self.configs[name] = SubjectConfig.FromString(value)
        elif kind == "mode" and value is not None:
            self.modes[name] = SubjectMode.FromString(value).mode
        elif kind in ("config", "mode"):
            (self.configs if kind == "config" else self.modes).pop(name, None)
        elif key == NEXT_ID_KEY:
            self.next_id = NextSchemaId.FromString(value or b"")

    def apply_all(self, changes: Changes) -> None:
        for key, value in changes.items():
            self.apply(key, None if value is None else value.SerializeToString())

    def copy(self) -> State:
        other = State()
        other.next_id, other.configs, other.modes = self.next_id, dict(self.configs), dict(self.modes)
        other._schemas = dict(self._schemas)
        other._subjects = {key: each.copy() for key, each in self._subjects.items()}
        other._uses = {key: each.copy() for key, each in self._uses.items()}
        other._ids = {key: each.copy() for key, each in self._ids.items()}
        other._referrers = {key: each.copy() for key, each in self._referrers.items()}
        return other

    @property
    def max_id(self) -> int:
        return max(self._schemas, default=0)

    def is_taken(self, schema_id: int) -> bool:
        """Return whether the id has ever had a meaning, even if its schema was deleted permanently."""
        return schema_id in self._schemas

    @property
    def has_ids(self) -> bool:
        return bool(self._schemas)

    def stored(self, schema_id: int) -> StoredSchema:
        """Return what is stored for an id. Its `text` is empty if the id is unknown or was deleted."""
        return StoredSchema.FromString(self._schemas.get(schema_id, b""))

    def id_of(self, schema: StoredSchema) -> int | None:
        """Return the id of an equal schema with equal metadata, in any subject."""
        ids = self._ids.get(schema.fingerprint, ())
        return min((each for each in ids if self.stored(each).metadata == schema.metadata), default=None)

    def uses(self, schema_id: int, *, deleted: bool = False) -> list[Version]:
        """Return the versions that have this id. `deleted` includes the soft-deleted ones."""
        return sorted(each for each in self._uses.get(schema_id, ()) if deleted or not each.deleted)

    def referrers(self, version: Version, *, deleted: bool = False) -> list[Version]:
        """Return the versions whose schemas import this one."""
        ids = self._referrers.get((version.subject, version.number), ())
        return [use for each in sorted(ids) for use in self.uses(each, deleted=deleted)]

    def subjects(self, *, deleted: bool = False) -> Iterator[str]:
        for subject in sorted(self._subjects):
            if deleted or not all(each.deleted for each in self._subjects[subject].values()):
                yield subject

    def versions(self, subject: str, *, deleted: bool = False) -> list[Version]:
        """Return a subject's versions, oldest first. There may be none."""
        return sorted(
            each for each in self._subjects.get(subject, {}).values() if deleted or not each.deleted
        )

    def find(self, subject: str, number: int) -> Version | None:
        return self._subjects.get(subject, {}).get(number)

    def next_number(self, subject: str) -> int:
        return max(self._subjects.get(subject, ()), default=0) + 1

    def existing_versions(self, subject: str, *, deleted: bool = False) -> list[Version]:
        if versions := self.versions(subject, deleted=deleted):
            return versions
        raise RequestError(Code.SUBJECT_NOT_FOUND, f"Subject '{subject}' not found.")

    def version(self, subject: str, number: int, *, deleted: bool = False) -> Version:
        versions = self.existing_versions(subject, deleted=deleted)
        found = versions[-1] if number == LATEST else self.find(subject, number)
        if found is None or (found.deleted and not deleted):
            raise RequestError(Code.VERSION_NOT_FOUND, f"Version {number} not found.")
        return found

    def config(self, subject: str) -> SubjectConfig:
        """Return the config in effect: the subject's own fields, then the global ones, then the defaults."""
        merged = SubjectConfig(compatibility=DEFAULT_LEVEL)
        for each in (GLOBAL, subject):
            merged.MergeFrom(self.configs.get(each, SubjectConfig()))
        return merged

    def mode(self, subject: str) -> str:
        return self.modes.get(subject) or self.modes.get(GLOBAL, READWRITE)

    def _put_schema(self, schema_id: int, value: bytes) -> None:
        new = StoredSchema.FromString(value)
        if schema_id in self._schemas and (old := self.stored(schema_id)).text:
            self._ids[old.fingerprint].remove(schema_id)
            for each in old.references:
                self._referrers[each.subject, each.version].discard(schema_id)
        self._schemas[schema_id] = bytes(value)
        if new.text:
            self._ids.setdefault(new.fingerprint, []).append(schema_id)
            for each in new.references:
                self._referrers.setdefault((each.subject, each.version), set()).add(schema_id)

    def _put_version(self, subject: str, number: int, value: bytes | None) -> None:
        stored = None if value is None else SubjectVersion.FromString(value)
        versions = self._subjects.setdefault(subject, {})
        if (old := versions.pop(number, None)) is not None:
            self._uses[old.id].remove(old)
        if stored is not None:
            new = versions[number] = Version(subject, number, stored.id, stored.deleted)
            self._uses.setdefault(new.id, []).append(new)
        elif not versions:
            del self._subjects[subject]
