"""The console's read-only pages for the subjects of the schema registry."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from streamctl.console.listing import MISSING, Grid, Shown, listing, url
from streamctl.console.routing import Section, Values
from streamctl.console.subjects import May, require_read, subject_access
from streamctl.console.visit import Visit
from streamctl.contexts.schema_registry import registry_admin
from streamctl.errors import CommandError, ExitCode
from streamkeep.errors import AuthorizationFailedError
from streamkeep.serializers import SchemaRegistryError
from streamkeep_common.authorization.terms import DESCRIBE, READ

if TYPE_CHECKING:  # These need the extra `registry`, which a console without a registry may lack.
    from streamkeep.serializers.registry.admin import Place, RegistryAdmin, Version

section = Section("Schemas", "/schemas", "M9 4H7v6l-3 2 3 2v6h2M15 4h2v6l3 2-3 2v6h-2")

_COLUMNS = ("SUBJECT", "TYPE", "VERSION", "ID", "STATE")
_MAX_REFERRERS = 50
_TONES = {"+": "good", "-": "bad", "@": "idle"}


@section.page("/schemas", "schemas.html")
async def subjects(visit: Visit) -> Values:
    return await _from_registry(visit, _subjects) if visit.console.options.registry else {"failure": ""}


@section.page("/schema", "schema.html")
async def schema(visit: Visit) -> Values:
    """Show a version of `subject`, or else a version that has the schema `id`."""
    if not visit.console.options.registry:
        raise CommandError("the console's context has no schema registry", ExitCode.NOT_FOUND)
    return await _from_registry(visit, _schema)


async def _from_registry(visit: Visit, view: Callable[[Visit, RegistryAdmin, May], Values]) -> Values:
    """Run a blocking view. The registry's failure is shown on the page, and not as the cluster's."""
    registry, may = registry_admin(visit.console.options.registry), await subject_access(visit)
    try:
        return {"failure": "", **await asyncio.to_thread(view, visit, registry, may)}
    except SchemaRegistryError as error:
        return {"failure": error.message}


def _subjects(visit: Visit, registry: RegistryAdmin, may: May) -> Values:
    from streamctl.reports.schemas import newest_version

    def row(name: str) -> list[Shown]:
        if not may(READ, name) or (found := newest_version(registry, name)) is None:
            return [Shown(name), *[MISSING] * 4]
        numbers = [Shown(str(each), each) for each in (found.version, found.id)]
        return [Shown(name, href=_url(name)), Shown(found.schema.type), *numbers, _state(found.deleted)]

    names = [each for each in registry.subjects(deleted=bool(visit.text("deleted"))) if may(DESCRIBE, each)]
    wanted = visit.text("q").strip().casefold()
    page = visit.listing(Grid(("SUBJECT",), [(each,) for each in names if wanted in each.casefold()]))
    # Each row costs a request, so only those of this page are filled in, and they cannot be sorted.
    table = listing(Grid(_COLUMNS, [row(name.text) for (name,) in page.rows], ("ID", "STATE")), "", {})
    return {"count": len(names), "subjects": replace(page, headings=table.headings, rows=table.rows)}


def _schema(visit: Visit, registry: RegistryAdmin, may: May) -> Values:
    from streamctl.reports.schemas import difference, readable_text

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
    return {
        "shown": shown,
        "text": readable_text(shown.schema),
        "level": registry.config(subject).get("compatibility") or registry.config().get("compatibility"),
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


def _link(may: May, subject: str, version: int) -> Shown:
    return Shown(f"{subject}, version {version}", href=_url(subject, version) if may(READ, subject) else "")


def _state(is_deleted: bool) -> Shown:  # noqa: FBT001 - it is the value to show
    return Shown("deleted", tone="idle") if is_deleted else Shown("active", tone="good")


def _url(subject: str, version: int | None = None) -> str:
    return url("/schema", subject=subject, version=version)
