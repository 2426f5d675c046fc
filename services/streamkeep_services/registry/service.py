"""The registry's operations that need schemas parsed or compared."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import islice
from typing import NamedTuple

from streamkeep._schema_formats import (
    MAX_REFERENCES,
    InvalidSchemaError,
    Meanings,
    Parsed,
    Schema,
    changed_meanings,
    check_limits,
)
from streamkeep._schema_formats.model import fingerprint
from streamkeep_common.client_log import get_logger
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_proto.v1.schema_registry_pb2 import NextSchemaId, SchemaReference, StoredSchema
from streamkeep_services.registry import commands, ids
from streamkeep_services.registry.checker import Checker
from streamkeep_services.registry.commands import Candidate, Check
from streamkeep_services.registry.errors import Code, RequestError
from streamkeep_services.registry.state import IMPORT, LATEST, Changes, State, Version
from streamkeep_services.registry.store import Store

_logger = get_logger("streamkeep.registry.service")

_MAX_REASONS = 100
_MAX_REASON_LENGTH = 2000
_MAX_REMEMBERED_SLOTS = 200_000


class Offer(NamedTuple):
    """A schema as a client sent it. Its references have no ids. `id` and `number` are 0 unless given."""

    subject: str
    text: str
    schema_type: str = "AVRO"
    references: Sequence[SchemaReference] = ()
    metadata: str = ""
    normalize: bool = False
    id: int = 0
    number: int = 0


class _Prepared(NamedTuple):
    candidate: Candidate
    source: Schema
    warning: str
    invalid: InvalidSchemaError | None
    """Why the schema cannot be a new one. A subject may have it nevertheless, from an import."""

    def check_valid(self) -> None:
        if self.invalid is not None:
            raise self.invalid


class _Meaning(NamedTuple):
    """Hashes of a schema that need not be valid: as it is, and with its references written out."""

    own: bytes
    resolved: bytes


class Registry:
    """Registers, finds and compares schemas. Every method raises RequestError."""

    def __init__(self, store: Store, checker: Checker) -> None:
        self.store = store
        self._checker = checker
        self._meanings: dict[int, _Meaning | None] = {}
        self._data_meanings: dict[int, Meanings] = {}
        """By id, because each new version is compared with all of its subject's."""

    async def schema(self, schema_id: int) -> StoredSchema:
        """Return the schema with this id. A known one needs no cluster."""
        if (known := self.store.state.stored(schema_id)).text:
            return known
        state = await self.store.read()
        if (known := state.stored(schema_id)).text:
            return known
        if self.store.standing.mirror.state in MIRROR_STATES and not state.is_taken(schema_id):
            # Records can be copied before their schema, and a consumer skips those whose id is not found.
            raise RequestError(
                Code.UNAVAILABLE,
                f"Schema {schema_id} is unknown here, but this registry is a mirror, and its link may not "
                "have copied the schema yet. Try again.",
            )
        raise RequestError(Code.SCHEMA_NOT_FOUND, f"Schema {schema_id} not found")

    async def formatted(self, schema: StoredSchema, form: str) -> str:
        """Return a schema's text. The form "serialized" is a Protobuf schema's descriptor in base64, and
        "resolved" is an Avro schema with its references written out.
        """
        if (schema.schema_type, form) not in (("PROTOBUF", "serialized"), ("AVRO", "resolved")):
            return schema.text
        parsed = await self._checker.parse(replace(_source_of(self.store.state, schema), is_new=False))
        return parsed.descriptor or parsed.resolved_text or schema.text

    async def look_up(self, offer: Offer, *, deleted: bool) -> tuple[Version, StoredSchema]:
        (await self.store.read()).existing_versions(offer.subject, deleted=deleted)
        prepared = await self._prepare(offer, deleted=True)
        candidate = await self._with_equivalents(prepared, deleted=deleted)
        found = commands.matching(self.store.state, candidate, deleted=deleted)
        if (version := min(found, key=lambda each: each.deleted, default=None)) is None:
            prepared.check_valid()
            raise RequestError(Code.SCHEMA_NOT_FOUND, "Schema not found")
        return version, self.store.state.stored(version.id)

    async def problems(self, offer: Offer, number: int | None) -> list[str]:
        """Compare a schema with one version, or with all that registering it would be compared with."""
        state = await self.store.read()
        versions = state.versions(offer.subject)
        if not versions and number not in (None, LATEST):
            raise RequestError(Code.VERSION_NOT_FOUND, f"Version {number} not found.")
        if versions and number is not None:
            versions = [state.version(offer.subject, number)]
        (prepared := await self._prepare(offer, deleted=False)).check_valid()
        level = state.config(offer.subject).compatibility
        return await self._reasons(prepared.source, commands.checks(level, versions))

    async def register(self, offer: Offer) -> tuple[Version, str]:
        """Register a schema unless the subject has it. Returns its version, and a warning or "".

        Comparing takes too long to do as the only writer. It is done first, and again if the subject has
        changed by the time of the write.
        """
        passed_by_schema: dict[bytes, set[Check]] = {}
        while True:
            await self.store.read()
            prepared = await self._prepare(offer, deleted=bool(offer.id))
            candidate = (
                prepared.candidate if offer.id else await self._with_equivalents(prepared, deleted=False)
            )
            if known := commands.registered(self.store.state, candidate):
                return known, prepared.warning
            prepared.check_valid()
            passed = passed_by_schema.setdefault(prepared.candidate.schema.fingerprint, set())
            needed = commands.required_checks(self.store.state, prepared.candidate)
            if reasons := await self._reasons(prepared.source, [it for it in needed if it not in passed]):
                raise RequestError(
                    Code.INCOMPATIBLE,
                    "Schema being registered is incompatible with an earlier schema for subject "
                    f'"{offer.subject}" at level {self.store.state.config(offer.subject).compatibility}, '
                    f"details: {'; '.join(reasons)}",
                )
            passed.update(needed)
            if version := await self._add(prepared.candidate, passed):
                return version, prepared.warning

    async def _add(self, candidate: Candidate, passed: set[Check]) -> Version | None:
        """Write a new version. Returns None if the candidate must be prepared or compared again."""

        def decide(state: State, cursor: NextSchemaId) -> tuple[Version | None, Changes]:
            if known := commands.registered(state, candidate):
                return known, {}
            is_checked = passed.issuperset(commands.required_checks(state, candidate))
            if is_checked and commands.has_its_references(
                state, candidate.schema, deleted=bool(candidate.id)
            ):
                return commands.register(state, candidate, cursor)
            return None, {}

        return await self.store.write(decide)

    async def _prepare(self, offer: Offer, *, deleted: bool) -> _Prepared:
        state, warnings = self.store.state, []
        normalize = offer.normalize or (state.config(offer.subject).normalize and not offer.id)
        references = [_resolved(state, each, deleted=deleted) for each in offer.references]
        schema = StoredSchema(
            schema_type=offer.schema_type, text=offer.text, references=references, metadata=offer.metadata
        )
        source = _source_of(state, schema, is_strict=not deleted)
        check_limits(source)
        parsed, invalid, raw = None, None, fingerprint(offer.schema_type, offer.text)
        try:
            parsed = await self._checker.parse(source)
        except InvalidSchemaError as error:
            if offer.id and state.mode(offer.subject) == IMPORT:
                warnings.append(await self._import_warning(offer.id, source, error))
            else:
                invalid = error
        # An id keeps its fingerprint, even if this release can parse what an earlier one stored as it was.
        if parsed is None or state.stored(offer.id).fingerprint == _hash(raw, references):
            parsed = Parsed(offer.text, raw, offer.text, raw)
        if ids.is_for_later_failover(offer.id, self.store.standing.era.generation):
            warnings.append(
                f"id {offer.id} is among those that are issued after a mirror failover, so let every link "
                "copy it before you fail over"
            )
        schema.text = parsed.normalized_text if normalize else parsed.text
        schema.normalized_fingerprint = _hash(parsed.normalized_fingerprint, references)
        schema.fingerprint = (
            schema.normalized_fingerprint if normalize else _hash(parsed.fingerprint, references)
        )
        candidate = Candidate(offer.subject, schema, normalize, offer.id, offer.number)
        return _Prepared(candidate, source, "; ".join(warnings), invalid)

    async def _import_warning(self, schema_id: int, source: Schema, error: InvalidSchemaError) -> str:
        if await self._parses(replace(source, is_new=False)):
            return f"schema {schema_id} can be looked up and read, but would be refused as a new one: {error}"
        _logger.warning("imported schema %d cannot be parsed: %r", schema_id, str(error))
        return f"schema {schema_id} is stored as it is, but cannot be parsed: {error}"

    async def _with_equivalents(self, prepared: _Prepared, *, deleted: bool) -> Candidate:
        """Look for the schema among the versions whose fingerprints cannot tell: those that were imported
        without being parsed, and the Avro schemas whose references a producer may have written out.
        """
        state, candidate, new = self.store.state, prepared.candidate, prepared.candidate.schema
        if next(commands.matching(state, candidate), None):
            return candidate
        meanings = {}
        for version in state.versions(candidate.subject, deleted=deleted):
            old = state.stored(version.id)
            may_be_inlined = old.schema_type == "AVRO" and old.references and not new.references
            is_unparsed = old.fingerprint == _hash(fingerprint(old.schema_type, old.text), old.references)
            if old.schema_type == new.schema_type and (may_be_inlined or is_unparsed):
                if version.id not in self._meanings:
                    self._meanings[version.id] = await self._meaning(_source_of(state, old), old)
                meanings[version.id] = self._meanings[version.id] or ()
        if not meanings or (wanted := await self._meaning(prepared.source, new)) is None:
            return candidate
        return candidate._replace(
            equivalents=frozenset(it for it, each in meanings.items() if wanted.own in each)
        )

    async def _meaning(self, source: Schema, stored: StoredSchema) -> _Meaning | None:
        try:
            parsed = resolved = await self._checker.parse(replace(source, is_new=False))
            if parsed.resolved_text:
                resolved = await self._checker.parse(Schema("AVRO", parsed.resolved_text, is_new=False))
        except InvalidSchemaError:
            return None
        own = _hash(parsed.fingerprint, stored.references)
        return _Meaning(own, own if resolved is parsed else _hash(resolved.fingerprint, ()))

    async def _reasons(self, new: Schema, checks: Sequence[Check]) -> list[str]:
        reasons: list[str] = []
        for version, is_backward in checks:
            if not (stored := self.store.state.stored(version.id)).text:
                continue  # It has just been deleted permanently.
            old, name = _source_of(self.store.state, stored), f"version {version.number}"
            reader, writer = ("the new schema", name) if is_backward else (name, "the new schema")
            try:
                found = await self._checker.problems(*((new, old) if is_backward else (old, new)))
                reasons += (f"{reader} cannot read the data of {writer}: {each}" for each in found)
            except InvalidSchemaError as error:
                if await self._parses(old):
                    raise
                reasons.append(f"{name} was imported, but cannot be parsed for a comparison: {error}")
            if len(reasons) >= _MAX_REASONS:
                break
        if checks and not reasons:
            return await self._changed_meanings(new, checks[0].old)
        return reasons[:_MAX_REASONS]

    async def _changed_meanings(self, new: Schema, latest: Version) -> list[str]:
        """Whatever the level, consider all versions up to `latest`, because a topic keeps their records."""
        if sum(len(each.slots) for each in self._data_meanings.values()) > _MAX_REMEMBERED_SLOTS:
            self._data_meanings.clear()
        history = {}
        for version in self.store.state.versions(latest.subject):
            stored = self.store.state.stored(version.id)
            if version.number <= latest.number and stored.schema_type == new.schema_type:
                history[version.number] = await self._meanings_of(version.id, stored)
        reasons = islice(changed_meanings(await self._checker.meanings_of(new), history), _MAX_REASONS)
        return [f"earlier data would get another meaning: {each[:_MAX_REASON_LENGTH]}" for each in reasons]

    async def _meanings_of(self, schema_id: int, stored: StoredSchema) -> Meanings:
        if schema_id not in self._data_meanings:
            try:
                found = await self._checker.meanings_of(_source_of(self.store.state, stored))
            except InvalidSchemaError as error:  # It was imported as it is, and no reader here decodes it.
                _logger.warning("new versions are not compared with schema %d: %r", schema_id, str(error))
                return Meanings()
            self._data_meanings[schema_id] = found
        return self._data_meanings[schema_id]

    async def _parses(self, schema: Schema) -> bool:
        try:
            await self._checker.parse(schema)
        except InvalidSchemaError:
            return False
        return True


def _resolved(state: State, reference: SchemaReference, *, deleted: bool) -> SchemaReference:
    try:
        found = state.version(reference.subject, reference.version, deleted=deleted)
    except RequestError:
        raise InvalidSchemaError(
            f"the reference {reference.name!r} names version {reference.version} of the subject "
            f"{reference.subject!r}, which does not exist"
        ) from None
    return SchemaReference(name=reference.name, subject=found.subject, version=found.number, id=found.id)


def _source_of(state: State, schema: StoredSchema, *, is_strict: bool = False) -> Schema:
    """Gather a schema's direct and indirect references.

    Clients disagree on which of several with one name counts, so with `is_strict` all are kept, and parsing
    refuses them if they differ. Otherwise, as for an imported schema, the first found counts.
    """
    seen: set[tuple[str, int]] = set()
    texts: list[tuple[str, str]] = []

    def visit(references: Iterable[SchemaReference]) -> None:
        for each in references:
            if (key := (each.name, each.id if is_strict else 0)) not in seen:
                seen.add(key)
                if len(seen) > MAX_REFERENCES:
                    raise InvalidSchemaError(f"a schema may have at most {MAX_REFERENCES} references in all")
                inner = state.stored(each.id)
                visit(inner.references)
                texts.append((each.name, inner.text))

    visit(schema.references)
    return Schema(schema.schema_type, schema.text, tuple(texts))


def _hash(text_fingerprint: str, references: Iterable[SchemaReference]) -> bytes:
    named = sorted((each.name, each.subject, each.version, each.id) for each in references)
    return hashlib.sha256(json.dumps([text_fingerprint, named]).encode()).digest()
