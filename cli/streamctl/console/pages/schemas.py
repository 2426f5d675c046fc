"""The console's pages that show and change the subjects of the schema registry."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, TypeVar

from starlette.responses import HTMLResponse, Response

from streamctl.console.listing import MISSING, Grid, Shown, listing, url
from streamctl.console.prefixes import common_prefix
from streamctl.console.previews import shown_field
from streamctl.console.routing import Done, Section, Values
from streamctl.console.subjects import May, require, require_read, subject_access
from streamctl.console.visit import Visit
from streamctl.contexts.schema_registry import registry_admin
from streamctl.errors import CommandError, DeniedError, ExitCode
from streamctl.previews import Facts
from streamctl.schema_terms import LEVELS, parse_reference
from streamkeep.errors import AuthorizationFailedError
from streamkeep.serializers import SchemaRegistryError
from streamkeep_common.authorization.terms import ALTER, DELETE, DESCRIBE, READ, WRITE

if TYPE_CHECKING:  # These need the extra `registry`, which a console without a registry may lack.
    from streamkeep.serializers.registry.admin import Place, RegistryAdmin, Version
    from streamkeep.serializers.registry.client import Schema

T = TypeVar("T")

section = Section("Schemas", "/schemas", "M9 4H7v6l-3 2 3 2v6h2M15 4h2v6l3 2-3 2v6h-2")

_COLUMNS = ("SUBJECT", "TYPE", "VERSION", "ID", "STATE")
_MAX_REFERRERS = 50
_CHANGE_TIMEOUT_MS = 15_000
_FORMATS = {"AVRO": "Avro", "PROTOBUF": "Protobuf", "JSON": "JSON Schema"}
_TONES = {"+": "good", "-": "bad", "@": "idle"}


@section.page("/schemas", "schemas.html")
async def subjects(visit: Visit) -> Values:
    return await _from_registry(visit, _subjects) if visit.console.options.registry else {"failure": ""}


@section.page("/schema", "schema.html")
async def schema(visit: Visit) -> Values:
    """Show a version of `subject`, or else a version that has the schema `id`."""
    _require_registry(visit)
    return await _from_registry(visit, _schema)


@section.route("POST", "/schemas/check")
async def check(visit: Visit) -> Response:
    def work(registry: RegistryAdmin, may: May) -> list[str]:
        from streamctl.reports.schemas import refusals

        return refusals(registry, *_offered(visit, may, READ))

    reasons = await _asking(visit, work)
    return HTMLResponse(
        visit.render("parts/schema_check.html", subject=visit.text("subject"), reasons=reasons)
    )


@section.action("/schemas/register", shows=None)
async def register(visit: Visit) -> Done:
    def work(registry: RegistryAdmin, may: May) -> Done:
        subject, offered = _offered(visit, may, WRITE)
        before, schema_id = registry.version_numbers(subject), registry.add(subject, offered)
        version = max(
            (it.version for it in registry.places(schema_id) if it.subject == subject), default=None
        )
        outcome = "This schema is already" if version in before else "Registered the schema as"
        page = _url(subject, version) if may(READ, subject) else section.path
        return Done(f"{outcome} version {version} of {subject}, with id {schema_id}.", page)

    return await _asking(visit, work)


@section.action("/schemas/level", shows=None)
async def set_level(visit: Visit) -> Done:
    def work(registry: RegistryAdmin, may: May) -> None:
        from streamctl.reports.schemas import unset_level

        require(visit, may, ALTER, subject)
        if level in LEVELS:
            registry.set_config(subject or None, {"compatibility": level})
        elif subject and not level:
            unset_level(registry, subject)
        else:
            raise CommandError(f"the level must be one of {', '.join(LEVELS)}", ExitCode.USAGE)

    subject, level = visit.text("subject"), visit.text("level")
    await _asking(visit, work)
    message = (
        f"The compatibility level of {subject or 'the registry'} is now {level or 'that of the registry'}."
    )
    return Done(message, _url(subject) if subject else section.path)


async def _subject_facts(visit: Visit) -> Facts:
    def work(registry: RegistryAdmin, may: May) -> Facts:
        from streamctl.reports.schemas import subject_facts

        require(visit, may, DELETE, subject := visit.required("subject"))
        return subject_facts(registry, subject)

    return await _asking(visit, work)


@section.action("/schema/delete", shows=_subject_facts)
async def delete(visit: Visit) -> Done:
    def work(registry: RegistryAdmin, may: May) -> str:
        from streamctl.reports.schemas import Deletion

        require(visit, may, DELETE, subject := visit.required("subject"))
        visit.confirm(subject)
        deletion = Deletion(
            registry, subject, visit.number("version"), permanent=bool(visit.text("permanent"))
        )
        deletion.make()
        return f"Deleted {deletion.what}{' permanently' * deletion.permanent}."

    return Done(await _asking(visit, work), section.path)


def _require_registry(visit: Visit) -> None:
    if not visit.console.options.registry:
        raise CommandError("the console's context has no schema registry", ExitCode.NOT_FOUND)


async def _asking(visit: Visit, work: Callable[[RegistryAdmin, May], T]) -> T:
    """Do a form's blocking work. A refusal is shown in the registry's own words."""
    _require_registry(visit)
    registry, may = (
        registry_admin(visit.console.options.registry, _CHANGE_TIMEOUT_MS),
        await subject_access(visit),
    )
    from streamkeep.serializers.registry.client import RefusedError

    try:
        return await asyncio.to_thread(work, registry, may)
    except RefusedError as error:
        kind = DeniedError if error.status in (401, 403) else CommandError
        raise kind(f"the schema registry refused: {error.detail[:10_000] or error.message}") from error


def _offered(visit: Visit, may: May, operation: str) -> tuple[str, Schema]:
    """Return the subject and the schema of the form, after checking the user's access."""
    from streamkeep.serializers.registry.client import Reference, Schema

    require(visit, may, operation, subject := visit.required("subject").strip())
    lines = filter(None, map(str.strip, visit.text("references").splitlines()))
    references = tuple(Reference(*parse_reference(each)) for each in lines)
    for each in references:
        require_read(visit, may, each.subject)
    return subject, Schema(
        visit.text("type") or "AVRO", visit.required("schema").replace("\r\n", "\n"), references
    )


async def _from_registry(visit: Visit, view: Callable[[Visit, RegistryAdmin, May], Values]) -> Values:
    """Run a blocking view. The registry's failure is shown on the page, and not as the cluster's."""
    registry, may = registry_admin(visit.console.options.registry), await subject_access(visit)
    try:
        return {"failure": "", "formats": _FORMATS, **await asyncio.to_thread(view, visit, registry, may)}
    except SchemaRegistryError as error:
        return {"failure": error.message}


def _subjects(visit: Visit, registry: RegistryAdmin, may: May) -> Values:
    from streamctl.reports.schemas import newest_version

    def row(name: str) -> list[Shown]:
        if not may(READ, name) or (found := listed.get(name) or newest_version(registry, name)) is None:
            return [Shown(name), *[MISSING] * 4]
        numbers = [Shown(str(each), each) for each in (found.version, found.id)]
        return [Shown(name, href=_url(name)), Shown(found.schema.type), *numbers, _state(found.deleted)]

    names = [each for each in registry.subjects(deleted=bool(visit.text("deleted"))) if may(DESCRIBE, each)]
    wanted = visit.text("q").strip().casefold()
    page = visit.listing(Grid(("SUBJECT",), [(each,) for each in names if wanted in each.casefold()]))
    # A subject that the registry's list lacks costs a request, so only the rows of this page are filled in.
    shown = [name.text for (name,) in page.rows]
    prefix = common_prefix(shown)
    latest = registry.all_versions(deleted=False, latest_only=True, prefix=prefix) if shown else {}
    listed = {each.subject: each for each in latest.values()}
    table = listing(Grid(_COLUMNS, list(map(row, shown)), ("ID", "STATE")), "", {})
    level = registry.config().get("compatibility")
    return {
        "count": len(names),
        "subjects": replace(page, headings=table.headings, rows=table.rows),
        "level": level,
        "own_level": level,
        "levels": {each: each for each in LEVELS},
    }


def _schema(visit: Visit, registry: RegistryAdmin, may: May) -> Values:
    from streamctl.reports.schemas import difference, readable_text, subject_facts

    subject, number = _wanted(visit, registry, may)
    live, every = registry.version_numbers(subject), registry.version_numbers(subject, deleted=True)

    def version(number: int | None) -> Version:
        if number not in every or number is None:
            what = f"has no version {number}" if every else "does not exist"
            raise CommandError(f"subject '{subject}' {what}", ExitCode.NOT_FOUND)
        return registry.version(subject, number, deleted=number not in live)

    shown = version(number or max(live or every, default=None))
    earlier = [each for each in every if each < shown.version]
    against = visit.number("against") or max(earlier, default=None)
    lines = [] if against is None else difference(version(against).schema, shown.schema)
    rows = [
        (Shown(f"Version {it}", it, href=_url(subject, it)), _state(it not in live)) for it in every[::-1]
    ]
    references = [(each.name, _link(may, each.subject, each.version)) for each in shown.schema.references]
    own_level = registry.config(subject).get("compatibility")
    return {
        "shown": shown,
        "facts": shown_field(subject_facts(registry, subject)),
        "text": readable_text(shown.schema),
        "level": own_level or registry.config().get("compatibility"),
        "own_level": own_level,
        "levels": {"": "That of the registry"} | {each: each for each in LEVELS},
        "metadata": visit.listing(Grid(("NAME", "VALUE"), _metadata(shown)), "metadata"),
        "against": against,
        "others": [each for each in every if each != shown.version],
        "lines": [(_TONES.get(each[:1], ""), each) for each in lines],
        "versions": visit.listing(Grid(("HISTORY", "STATE"), rows), "versions"),
        "references": visit.listing(Grid(("NAME", "SCHEMA"), references), "references"),
        **_referrers(visit, registry, may, shown),
    }


def _wanted(visit: Visit, registry: RegistryAdmin, may: May) -> tuple[str, int | None]:
    """Return the subject and the version that the URL names, after checking the user's access."""
    from streamkeep.serializers.registry.client import NotRegisteredError

    if (schema_id := visit.number("id")) is None:
        require_read(visit, may, subject := visit.required("subject"))
        return subject, visit.number("version")
    try:
        places = registry.places(schema_id, deleted=True)
    except NotRegisteredError:
        places = []
    if not places:
        raise CommandError(f"no subject has a schema with id {schema_id}", ExitCode.NOT_FOUND)
    if not (readable := [each for each in places if may(READ, each.subject)]):
        raise AuthorizationFailedError(f"{visit.session.principal} may read no subject with id {schema_id}")
    return max(readable, key=lambda each: (each.subject == visit.text("subject"), each.version))


def _referrers(visit: Visit, registry: RegistryAdmin, may: May, version: Version) -> Values:
    ids = [] if version.deleted else registry.referrers(version.place)
    places: list[Place] = [each for it in ids[:_MAX_REFERRERS] for each in registry.places(it)]
    rows = [(_link(may, *each),) for each in sorted(places) if may(DESCRIBE, each.subject)]
    return {
        "referrers": visit.listing(Grid(("SCHEMA",), rows), "referrers"),
        "is_cut": len(ids) > _MAX_REFERRERS,
    }


def _metadata(version: Version) -> list[tuple[str, str]]:
    """Return a version's properties, and then its other metadata and its rules as JSON."""
    metadata = dict(given) if isinstance(given := version.extras.get("metadata"), dict) else {}
    properties = metadata.pop("properties") if isinstance(metadata.get("properties"), dict) else {}
    parts = [*properties.items(), *metadata.items(), ("ruleSet", version.extras.get("ruleSet"))]
    return [(name, each if isinstance(each, str) else json.dumps(each)) for name, each in parts if each]


def _link(may: May, subject: str, version: int) -> Shown:
    return Shown(f"{subject}, version {version}", href=_url(subject, version) if may(READ, subject) else "")


def _state(is_deleted: bool) -> Shown:  # noqa: FBT001 - it is the value to show
    return Shown("deleted", tone="idle") if is_deleted else Shown("active", tone="good")


def _url(subject: str, version: int | None = None) -> str:
    return url("/schema", subject=subject, version=version)
