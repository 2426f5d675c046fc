"""The REST API: what each route needs, does and answers."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

from streamkeep._schema_formats import SCHEMA_TYPES, InvalidSchemaError
from streamkeep_common.authorization.terms import ALTER, DELETE, DESCRIBE, READ, WRITE
from streamkeep_proto.v1.schema_registry_pb2 import StoredSchema, SubjectConfig
from streamkeep_services.registry import commands
from streamkeep_services.registry.access import Caller
from streamkeep_services.registry.errors import Code, RequestError
from streamkeep_services.registry.requests import Request
from streamkeep_services.registry.service import Offer, Registry
from streamkeep_services.registry.state import GLOBAL, IMPORT, READONLY, State, Version


class Text(str):
    """An answer that is sent as it is, rather than as a JSON string."""

    __slots__ = ()


T = TypeVar("T")
Handler = Callable[[Registry, Request, Caller], Awaitable[Any]]


class Route(NamedTuple):
    method: str
    segments: tuple[str, ...]
    handler: Handler
    is_public: bool
    """Whether it needs no credentials."""
    is_by_id: bool
    """Whether it is served during an outage, to callers who were admitted before."""
    is_change: bool


ROUTES: list[Route] = []


def find_route(method: str, segments: Sequence[str]) -> tuple[Route, dict[str, str]]:
    """Return the route for a decoded path, and the values of its variable segments."""
    is_known = False
    for route in ROUTES:
        if len(route.segments) == len(segments):
            pairs = list(zip(route.segments, segments, strict=True))
            if all(wanted == given or wanted[0] == "{" for wanted, given in pairs):
                if route.method == method:
                    return route, {wanted[1:-1]: given for wanted, given in pairs if wanted[0] == "{"}
                is_known = True
    if is_known:
        raise RequestError(Code.METHOD_NOT_ALLOWED, "HTTP 405 Method Not Allowed")
    raise RequestError(Code.NOT_FOUND, "HTTP 404 Not Found")


def _route(
    method: str, *paths: str, public: bool = False, by_id: bool = False, only_reads: bool = False
) -> Callable[[Handler], Handler]:
    def add(handler: Handler) -> Handler:
        is_change = method != "GET" and not only_reads
        ROUTES.extend(
            Route(method, tuple(filter(None, each.split("/"))), handler, public, by_id, is_change)
            for each in paths
        )
        return handler

    return add


# --- schemas ---


@_route("GET", "/schemas/ids/{id}", by_id=True)
async def _schema(registry: Registry, request: Request, caller: Caller) -> Any:
    shown = await _shown(registry, request, await _readable(registry, request, caller))
    return shown | ({"maxId": (await registry.store.read()).max_id} if request.flag("fetchMaxId") else {})


@_route("GET", "/schemas/ids/{id}/schema", by_id=True)
async def _schema_text(registry: Registry, request: Request, caller: Caller) -> Any:
    return Text((await _schema(registry, request, caller))["schema"])


@_route("GET", "/schemas/ids/{id}/versions")
async def _schema_versions(registry: Registry, request: Request, caller: Caller) -> Any:
    uses = await _uses(registry, request, caller)
    return request.page([{"subject": each.subject, "version": each.number} for each in uses])


@_route("GET", "/schemas/ids/{id}/subjects")
async def _schema_subjects(registry: Registry, request: Request, caller: Caller) -> Any:
    return request.page(sorted({each.subject for each in await _uses(registry, request, caller)}))


@_route("GET", "/schemas")
async def _schemas(registry: Registry, request: Request, caller: Caller) -> Any:
    state, deleted = await registry.store.read(), request.flag("deleted")
    first, prefix = -1 if request.flag("latestOnly") else 0, request.prefix
    versions = [
        version
        for subject in state.subjects(deleted=deleted)
        if subject.startswith(prefix) and caller.may(READ, subject)
        for version in state.versions(subject, deleted=deleted)[first:]
    ]
    return [_version_fields(each) | _fields(state.stored(each.id)) for each in request.page(versions)]


@_route("GET", "/schemas/types")
async def _types(_registry: Registry, _request: Request, _caller: Caller) -> Any:
    return list(SCHEMA_TYPES)


async def _readable(registry: Registry, request: Request, caller: Caller) -> StoredSchema:
    schema_id = request.schema_id

    def may_read(state: State) -> bool:
        return any(caller.may(READ, each.subject) for each in state.uses(schema_id, deleted=True))

    schema = await registry.schema(schema_id)
    # Another process may have just added the schema to a subject that the caller may read.
    if (
        caller.is_restricted
        and not may_read(registry.store.state)
        and not may_read(await registry.store.read())
    ):
        raise caller.refusal(READ, f"any subject that has schema {schema_id}")
    return schema


async def _uses(registry: Registry, request: Request, caller: Caller) -> list[Version]:
    state = await registry.store.read()
    await _readable(registry, request, caller)
    uses = state.uses(request.schema_id, deleted=request.flag("deleted"))
    return [each for each in uses if caller.may(DESCRIBE, each.subject)]


# --- subjects and versions ---


@_route("GET", "/subjects")
async def _subjects(registry: Registry, request: Request, caller: Caller) -> Any:
    state, only_deleted = await registry.store.read(), request.flag("deletedOnly")
    subjects = state.subjects(deleted=only_deleted or request.flag("deleted"))
    prefix = request.prefix
    listed = (each for each in subjects if each.startswith(prefix) and caller.may(DESCRIBE, each))
    return request.page([each for each in listed if not (only_deleted and state.versions(each))])


@_route("POST", "/subjects/{subject}", only_reads=True)
async def _look_up(registry: Registry, request: Request, caller: Caller) -> Any:
    offer = _offer(request, caller, READ)._replace(id=0, number=0)
    version, schema = await registry.look_up(offer, deleted=request.flag("deleted"))
    return _version_fields(version) | await _shown(registry, request, schema)


@_route("DELETE", "/subjects/{subject}")
async def _delete_subject(registry: Registry, request: Request, caller: Caller) -> Any:
    subject, permanent = caller.require(DELETE, request.subject), request.flag("permanent")
    return await registry.store.write(
        lambda state, _: commands.delete_subject(state, subject, permanent=permanent), is_repeatable=False
    )


@_route("GET", "/subjects/{subject}/versions")
async def _versions(registry: Registry, request: Request, caller: Caller) -> Any:
    subject, only_deleted = caller.require(DESCRIBE, request.subject), request.flag("deletedOnly")
    state = await registry.store.read()
    versions = state.existing_versions(subject, deleted=only_deleted or request.flag("deleted"))
    return request.page([each.number for each in versions if each.deleted or not only_deleted])


@_route("POST", "/subjects/{subject}/versions")
async def _register(registry: Registry, request: Request, caller: Caller) -> Any:
    offer = _offer(request, caller, WRITE)
    if offer.id:
        caller.require(ALTER, GLOBAL)
    version, warning = await registry.register(offer)
    return {"id": version.id, "version": version.number} | ({"warning": warning} if warning else {})


@_route("GET", "/subjects/{subject}/versions/{version}")
async def _version(registry: Registry, request: Request, caller: Caller) -> Any:
    subject, number = caller.require(READ, request.subject), request.version
    state = await registry.store.read()
    version = state.version(subject, number, deleted=request.flag("deleted"))
    return _version_fields(version) | await _shown(registry, request, state.stored(version.id))


@_route("GET", "/subjects/{subject}/metadata")
async def _latest_with_metadata(registry: Registry, request: Request, caller: Caller) -> Any:
    subject, wanted = caller.require(READ, request.subject), request.properties()
    state = await registry.store.read()
    for version in reversed(state.existing_versions(subject, deleted=request.flag("deleted"))):
        schema = state.stored(version.id)
        found = json.loads(schema.metadata or "{}").get("properties")
        if isinstance(found, dict) and wanted.items() <= found.items():
            return _version_fields(version) | await _shown(registry, request, schema)
    raise RequestError(Code.SCHEMA_NOT_FOUND, "Schema not found")


@_route("GET", "/subjects/{subject}/versions/{version}/schema")
async def _version_text(registry: Registry, request: Request, caller: Caller) -> Any:
    return Text((await _version(registry, request, caller))["schema"])


@_route("GET", "/subjects/{subject}/versions/{version}/referencedby")
async def _referenced_by(registry: Registry, request: Request, caller: Caller) -> Any:
    subject, number = caller.require(READ, request.subject), request.version
    state = await registry.store.read()
    referrers = state.referrers(state.version(subject, number, deleted=number > 0))
    return request.page(sorted({each.id for each in referrers if caller.may(DESCRIBE, each.subject)}))


@_route("DELETE", "/subjects/{subject}/versions/{version}")
async def _delete_version(registry: Registry, request: Request, caller: Caller) -> Any:
    subject, number = caller.require(DELETE, request.subject), request.version
    permanent = request.flag("permanent")
    return await registry.store.write(
        lambda state, _: commands.delete_version(state, subject, number, permanent=permanent),
        is_repeatable=False,
    )


@_route(
    "POST",
    "/compatibility/subjects/{subject}/versions",
    "/compatibility/subjects/{subject}/versions/{version}",
    only_reads=True,
)
async def _compatibility(registry: Registry, request: Request, caller: Caller) -> Any:
    offer, is_verbose = _offer(request, caller, READ)._replace(id=0, number=0), request.flag("verbose")
    try:
        reasons = await registry.problems(offer, request.version if "version" in request.path else None)
    except InvalidSchemaError as error:
        if not is_verbose:
            raise
        reasons = [f"Invalid schema: {error}"]
    return {"is_compatible": not reasons} | ({"messages": reasons} if is_verbose else {})


def _offer(request: Request, caller: Caller, operation: str) -> Offer:
    caller.require(operation, request.subject)
    offer = request.offer()
    for each in offer.references:
        caller.require(READ, each.subject)
    return offer


async def _shown(registry: Registry, request: Request, schema: StoredSchema) -> dict[str, Any]:
    return _fields(schema) | {"schema": await registry.formatted(schema, request.query.get("format", ""))}


def _fields(schema: StoredSchema) -> dict[str, Any]:
    fields: dict[str, Any] = {} if schema.schema_type == "AVRO" else {"schemaType": schema.schema_type}
    if schema.references:
        fields["references"] = [
            {"name": each.name, "subject": each.subject, "version": each.version}
            for each in schema.references
        ]
    if schema.metadata:
        fields["metadata"] = json.loads(schema.metadata)
    return fields | {"schema": schema.text}


def _version_fields(version: Version) -> dict[str, Any]:
    fields = {"subject": version.subject, "version": version.number, "id": version.id}
    return fields | ({"deleted": True} if version.deleted else {})


# --- configs and modes ---


@_route("GET", "/config", "/config/{subject}")
async def _config(registry: Registry, request: Request, caller: Caller) -> Any:
    state, subject = await _settings_of(registry, request, caller)
    if subject != GLOBAL and not request.flag("defaultToGlobal"):
        if subject not in state.configs:
            raise RequestError(
                Code.CONFIG_NOT_FOUND,
                f"Subject '{subject}' does not have subject-level compatibility configured",
            )
        return _config_fields(state.configs[subject], "compatibilityLevel")
    fields = _config_fields(state.config(subject), "compatibilityLevel")
    if subject == GLOBAL and request.flag("subjects"):
        own = _of_subjects(state.configs, caller)
        fields["subjects"] = {name: _config_fields(each, "compatibilityLevel") for name, each in own.items()}
    return fields


@_route("PUT", "/config", "/config/{subject}")
async def _set_config(registry: Registry, request: Request, caller: Caller) -> Any:
    subject, config = caller.require(ALTER, request.subject), request.config()
    await registry.store.write(lambda state, _: commands.set_config(state, subject, config))
    return _config_fields(config, "compatibility")


@_route("DELETE", "/config", "/config/{subject}")
async def _delete_config(registry: Registry, request: Request, caller: Caller) -> Any:
    subject = caller.require(ALTER, request.subject)
    old = await registry.store.write(
        lambda state, _: commands.delete_config(state, subject), is_repeatable=False
    )
    return _config_fields(old, "compatibilityLevel")


@_route("GET", "/mode", "/mode/{subject}")
async def _mode(registry: Registry, request: Request, caller: Caller) -> Any:
    state, subject = await _settings_of(registry, request, caller)
    if subject != GLOBAL and subject not in state.modes and not request.flag("defaultToGlobal"):
        raise RequestError(
            Code.MODE_NOT_FOUND, f"Subject '{subject}' does not have subject-level mode configured"
        )

    def fields(name: str) -> dict[str, Any]:
        return {"mode": state.mode(name) if registry.store.standing.is_writable else READONLY}

    if subject == GLOBAL and request.flag("subjects"):
        return fields(subject) | {
            "subjects": {each: fields(each) for each in _of_subjects(state.modes, caller)}
        }
    return fields(subject)


@_route("PUT", "/mode", "/mode/{subject}")
async def _set_mode(registry: Registry, request: Request, caller: Caller) -> Any:
    subject, mode, force = caller.require(ALTER, request.subject), request.mode(), request.flag("force")
    if mode == IMPORT:
        caller.require(ALTER, GLOBAL)
    await registry.store.write(lambda state, _: commands.set_mode(state, subject, mode, force=force))
    return {"mode": mode}


@_route("DELETE", "/mode", "/mode/{subject}")
async def _delete_mode(registry: Registry, request: Request, caller: Caller) -> Any:
    subject = caller.require(ALTER, request.subject)
    old = await registry.store.write(
        lambda state, _: commands.delete_mode(state, subject), is_repeatable=False
    )
    return {"mode": old}


async def _settings_of(registry: Registry, request: Request, caller: Caller) -> tuple[State, str]:
    if (subject := request.subject) != GLOBAL:
        caller.require(DESCRIBE, subject)
    return await registry.store.read(), subject


def _of_subjects(settings: Mapping[str, T], caller: Caller) -> dict[str, T]:
    return {name: each for name, each in settings.items() if name != GLOBAL and caller.may(DESCRIBE, name)}


def _config_fields(config: SubjectConfig, level_name: str) -> dict[str, Any]:
    fields: dict[str, Any] = {level_name: config.compatibility} if config.compatibility else {}
    return fields | ({"normalize": config.normalize} if config.HasField("normalize") else {})


# --- fixed answers ---


@_route("GET", "/", public=True)
async def _root(_registry: Registry, _request: Request, _caller: Caller) -> Any:
    return {}


@_route("GET", "/v1/metadata/id", public=True)
async def _identity(registry: Registry, _request: Request, _caller: Caller) -> Any:
    clusters = {
        "kafka-cluster": registry.store.standing.era.cluster_id,
        "schema-registry-cluster": "schema-registry",
    }
    return {"scope": {"path": [], "clusters": clusters}}


@_route("GET", "/contexts")
async def _contexts(_registry: Registry, _request: Request, _caller: Caller) -> Any:
    return ["."]
