"""Implements `streamctl schema list`, `get` and `diff`."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from streamctl.commands.schema.files import References, read_schema
from streamctl.errors import CommandError, ExitCode
from streamctl.escaping import escape_line, escape_text
from streamctl.invocation import NAMES, Invocation
from streamctl.reports.schemas import (
    difference,
    find_version,
    newest_version,
    not_found,
    readable_text,
    version_fields,
    versions_table,
)
from streamctl.ui.output import emit, is_colourful, note
from streamkeep.serializers.registry.admin import RegistryAdmin, Version
from streamkeep.serializers.registry.client import NotRegisteredError

_UNKNOWN = dict.fromkeys(("subject", "version", "id", "type", "deleted"))
_COLORS = {"+": "green", "-": "red", "@": "cyan"}


def list_versions(
    invocation: Invocation, registry: RegistryAdmin, *, subject: str | None, deleted: bool
) -> None:
    found: list[Version | str]
    if subject is None:
        names: list[str] = registry.subjects(deleted=deleted)
        found = [] if invocation.output == NAMES else [newest_version(registry, it) or it for it in names]
    elif versions := registry.versions(subject, deleted=deleted):
        names, found = [str(each.version) for each in versions], [*versions]
    else:
        raise not_found(registry, subject)
    data = [_UNKNOWN | {"subject": each} if isinstance(each, str) else version_fields(each) for each in found]
    emit(invocation, data, versions_table(found), names=names)
    if not names and not invocation.is_data:
        note("There are no subjects; `streamctl schema register` adds one.")


def show(
    invocation: Invocation,
    registry: RegistryAdmin,
    *,
    subject: str | None,
    version: int | None,
    schema_id: int | None,
) -> None:
    if subject is not None:
        found = find_version(registry, subject, version)
        schema, fields = found.schema, version_fields(found)
        title = f"id {found.id}, {found.place}{', deleted' if found.deleted else ''}"
    else:
        try:
            schema = registry.by_id(schema_id or 0)
        except NotRegisteredError:
            raise CommandError(f"there is no schema with id {schema_id}", ExitCode.NOT_FOUND) from None
        fields, title = {**_UNKNOWN, "id": schema_id, "type": schema.type}, f"id {schema_id}"
    if invocation.is_data:
        references = [each._asdict() for each in schema.references]
        emit(invocation, fields | {"schema": schema.text, "references": references})
        return
    note(escape_line(f"{schema.type} schema, {title}"))
    for each in schema.references:
        note(escape_line(f"--reference {each.name}={each.subject}:{each.version}"))
    text = readable_text(schema).rstrip("\n")
    click.echo(
        escape_text(text.replace("\r\n", "\n")) if sys.stdout.isatty() else text.encode(errors="replace")
    )


def diff(
    invocation: Invocation,
    registry: RegistryAdmin,
    *,
    subject: str,
    old: int | None,
    new: int | None,
    file: Path | None,
    kind: str | None,
    references: References,
) -> None:
    if file is None:
        later = find_version(registry, subject, new)
        earlier = find_version(registry, subject, old or _previous(registry, later))
        schema, new, title = later.schema, later.version, str(later.place)
    else:
        earlier = find_version(registry, subject, old)
        schema, title = read_schema(file, kind, references, default=earlier.schema.type), str(file)
    lines = difference(earlier.schema, schema)
    if invocation.is_data:
        emit(invocation, {"subject": subject, "old": earlier.version, "new": new, "lines": lines})
    elif not lines:
        note("There are no differences.")
    else:
        for line in (f"--- {earlier.place}", f"+++ {title}", *lines):
            color = _COLORS.get(line[:1]) if is_colourful(sys.stdout) else None
            click.echo(click.style(escape_text(line), fg=color) if color else escape_text(line))


def _previous(registry: RegistryAdmin, version: Version) -> int:
    if not (
        earlier := [each for each in registry.version_numbers(version.subject) if each < version.version]
    ):
        raise CommandError(f"there is no version before {version.place}", ExitCode.NOT_FOUND)
    return earlier[-1]
