"""The registry's operations that need schemas parsed or compared."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from streamkeep.registry import commands, ids
from streamkeep.registry.checker import Checker
from streamkeep.registry.commands import Candidate, Check
from streamkeep.registry.errors import Code, RequestError
from streamkeep.registry.state import IMPORT, LATEST, Changes, State, Version
from streamkeep.registry.store import Store
from streamkeep.schema_formats import MAX_REFERENCES, InvalidSchemaError, Parsed, Schema, check_limits
from streamkeep.schema_formats.model import fingerprint
from streamkeep_common.client_log import get_logger
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_proto.v1.schema_registry_pb2 import NextSchemaId, SchemaReference, StoredSchema

_logger = get_logger(__name__)

_MAX_REASONS = 100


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


class Registry:
    """Registers, finds and compares schemas. Every method raises RequestError."""

    def __init__(self, store: Store, checker: Checker) -> None:
        self.store = store
        self._checker = checker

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

    async def descriptor(self, schema: StoredSchema) -> str:
        """Return a Protobuf schema's descriptor in base64, and any other schema's text."""
        if schema.schema_type != "PROTOBUF":
            return schema.text
        return (await self._checker.parse(_source_of(self.store.state, schema))).descriptor or schema.text

    async def look_up(self, offer: Offer, *, deleted: bool) -> tuple[Version, StoredSchema]:
        (await self.store.read()).existing_versions(offer.subject, deleted=deleted)
        candidate = (await self._prepare(offer, deleted=True)).candidate
        found = commands.matching(self.store.state, candidate, deleted=deleted)
        if (version := min(found, key=lambda each: each.deleted, default=None)) is None:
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
        prepared = await self._prepare(offer, deleted=False)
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
            if known := commands.registered(self.store.state, prepared.candidate):
                return known, prepared.warning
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
        try:
            parsed = await self._checker.parse(source)
        except InvalidSchemaError as error:
            if not offer.id or state.mode(offer.subject) != IMPORT:
                raise
            raw = fingerprint(offer.schema_type, offer.text)
            parsed = Parsed(offer.text, raw, offer.text, raw)
            warnings.append(f"schema {offer.id} is stored as it is, but cannot be parsed: {error}")
            _logger.warning("imported schema %d cannot be parsed: %r", offer.id, str(error))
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
        return _Prepared(candidate, source, "; ".join(warnings))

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
        return reasons[:_MAX_REASONS]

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
