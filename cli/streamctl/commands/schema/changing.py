"""Implements `streamctl schema register`, `check`, `delete`, `config` and `mode`."""

from __future__ import annotations

from contextlib import suppress
from http import HTTPStatus
from pathlib import Path

from streamctl.commands.schema.files import References, read_schema
from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError, ExitCode, did_you_mean
from streamctl.escaping import escape_line
from streamctl.invocation import Invocation
from streamctl.reports.schemas import Deletion, find_live_version, refusals, subject_facts, unset_level
from streamctl.reports.table import Table
from streamctl.text import counted, id_list
from streamctl.ui.output import emit, note
from streamkeep.serializers import SchemaRegistryError
from streamkeep.serializers.registry.admin import RegistryAdmin
from streamkeep.serializers.registry.client import NotRegisteredError, RefusedError, Schema

INVALID = "Invalid schema"
"""How a registry's reason begins if it answers a compatibility check of an invalid schema."""


def register(
    invocation: Invocation,
    registry: RegistryAdmin,
    *,
    subject: str,
    file: Path,
    kind: str | None,
    references: References,
    normalize: bool,
) -> None:
    schema, before = read_schema(file, kind, references), registry.version_numbers(subject)
    try:
        schema_id = registry.add(subject, schema, normalize=normalize)
    except RefusedError as error:
        if error.status == HTTPStatus.CONFLICT:
            with suppress(SchemaRegistryError):  # The refusal itself is then reported.
                _refuse_incompatible(subject, registry.incompatibilities(subject, schema), ExitCode.FAILED)
        raise
    version = max((each.version for each in registry.places(schema_id) if each.subject == subject), default=0)
    version = version or registry.look_up(subject, schema)[1]
    data = {"subject": subject, "version": version, "id": schema_id, "created": version not in before}
    outcome = "registered" if data["created"] else "already registered"
    emit(
        invocation,
        data,
        Table(("SUBJECT", "VERSION", "ID", "OUTCOME"), [(subject, version, schema_id, outcome)]),
    )


def check(
    invocation: Invocation,
    registry: RegistryAdmin,
    *,
    subject: str,
    file: Path,
    kind: str | None,
    references: References,
    version: int | None,
) -> None:
    schema = read_schema(file, kind, references)
    if version is not None:
        find_live_version(registry, subject, version)
    is_new = not registry.version_numbers(subject)
    if is_new:
        reasons = _first_schema(registry, subject, schema)
    else:
        reasons = (
            registry.incompatibilities(subject, schema, version)
            if version
            else refusals(registry, subject, schema)
        )
    if reasons and reasons[0].startswith(INVALID):
        raise CommandError(escape_line(reasons[0]))
    if invocation.is_data:
        emit(
            invocation,
            {"subject": subject, "compatible": not reasons, "new_subject": is_new, "reasons": reasons},
        )
    _refuse_incompatible(subject, reasons, ExitCode.UNHEALTHY)
    if is_new:
        hint = did_you_mean(subject, registry.subjects()) or "."
        note(escape_line(f"Subject '{subject}' has no versions, so any valid schema is compatible{hint}"))
    else:
        note(escape_line(f"The schema is compatible with subject '{subject}'."))


def _first_schema(registry: RegistryAdmin, subject: str, schema: Schema) -> list[str]:
    """Have a new subject's schema validated, which some registries refuse because the subject is missing."""
    for each in schema.references:
        find_live_version(registry, each.subject, each.version)
    try:
        return registry.incompatibilities(subject, schema)
    except NotRegisteredError:
        note("This registry does not validate a subject's first schema before it is registered.")
        return []


def _refuse_incompatible(subject: str, reasons: list[str], code: ExitCode) -> None:
    if reasons:
        lines = [f"the schema is incompatible with subject '{subject}':", *reasons]
        raise CommandError("\n  ".join(map(escape_line, lines)), code)


def delete(
    invocation: Invocation,
    registry: RegistryAdmin,
    *,
    subject: str,
    version: int | None,
    permanent: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    deletion = Deletion(registry, subject, version, permanent=permanent)
    doomed, what = deletion.versions, deletion.what
    if not dry_run:
        question = f"Delete {what}" + (f" with {counted(len(doomed), 'version')}" if version is None else "")
        warning = " permanently? Records with these schemas may never be decoded again."
        confirm_change(
            invocation,
            question + (warning if permanent else "?"),
            yes=yes,
            shows=lambda: subject_facts(registry, subject),
        )
        deletion.make()
    row = (subject, id_list(doomed), "permanent" if permanent else "soft")
    data = {"subject": subject, "versions": doomed, "permanent": permanent}
    emit(invocation, data, Table(("SUBJECT", "VERSIONS", "DELETION"), [row]))
    if dry_run:
        note("Nothing was changed.")


def config(
    invocation: Invocation, registry: RegistryAdmin, *, subject: str | None, value: str | None, unset: bool
) -> None:
    if value:
        registry.set_config(subject, {"compatibility": value})
    elif unset:
        unset_level(registry, subject)
    own = registry.config(subject).get("compatibility")
    value = own or registry.config().get("compatibility")
    _show(invocation, registry, subject, "compatibility", own=own, value=value)


def mode(
    invocation: Invocation,
    registry: RegistryAdmin,
    *,
    subject: str | None,
    value: str | None,
    unset: bool,
    force: bool,
) -> None:
    if value or (unset and registry.mode(subject)):
        registry.set_mode(subject, value, force=force)
    own = registry.mode(subject)
    _show(invocation, registry, subject, "mode", own=own, value=own or registry.mode())


def _show(
    invocation: Invocation,
    registry: RegistryAdmin,
    subject: str | None,
    name: str,
    *,
    own: str | None,
    value: str | None,
) -> None:
    is_inherited = subject is not None and own is None
    row = (subject, value, "registry" if is_inherited or subject is None else "subject")
    table = Table(("SUBJECT", name.upper(), "SET FOR"), [row])
    emit(invocation, {"subject": subject, name: value, "inherited": is_inherited}, table)
    if subject is not None and not registry.version_numbers(subject):
        note(escape_line(f"Subject '{subject}' has no versions."))
