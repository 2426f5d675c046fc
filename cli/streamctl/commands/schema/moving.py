"""Implements `streamctl schema import` and `export`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import msgspec

from streamctl.commands.schema.access import timeout_ms
from streamctl.commands.schema.contents import Contents, contradictions, plan, surplus, version_conflicts
from streamctl.commands.schema.copying import IMPORT, Show, apply, id_conflicts, read_contents, read_source
from streamctl.contexts.danger import confirm_change
from streamctl.contexts.registry_flags import URL
from streamctl.contexts.schema_registry import registry_admin
from streamctl.errors import CommandError, ExitCode
from streamctl.escaping import escape_line
from streamctl.invocation import Invocation
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.output import emit, note
from streamctl.ui.progress import status_line
from streamkeep.serializers.registry.admin import RegistryAdmin
from streamkeep_common.limits import MIB
from streamkeep_common.platforms import flush_file

MAX_FILE_BYTES = 1_024 * MIB
_MAX_LISTED = 50

Reader = Callable[[Show], tuple[Contents, list[str]]]


def export_schemas(invocation: Invocation, registry: RegistryAdmin, *, file: Path) -> None:
    if file.exists() and not file.is_file():
        raise CommandError(f"{file} is not a regular file", ExitCode.USAGE)
    with status_line(is_logged=True) as show:
        contents, problems = read_source(registry, show, with_settings=True)
    if problems:
        raise CommandError("\n  ".join(map(escape_line, ["nothing was written:", *problems[:_MAX_LISTED]])))
    try:
        _replace(file.resolve(), msgspec.json.format(msgspec.json.encode(contents), indent=2) + b"\n")
    except OSError as error:
        raise CommandError(f"{file} cannot be written: {error.strerror}") from error
    table = Table(("FILE", "SUBJECTS", "VERSIONS", "IDS"), [(str(file), *contents.counts.values())])
    emit(invocation, {"file": str(file), **contents.counts}, table)


def _replace(file: Path, data: bytes) -> None:
    with TemporaryDirectory(dir=file.parent, prefix=".schemas-") as folder:
        with (new := Path(folder, "new")).open("wb") as output:
            output.write(data)
            output.flush()
            flush_file(output.fileno())
        new.replace(file)


def import_schemas(
    invocation: Invocation,
    target: RegistryAdmin,
    *,
    source: str,
    skip_settings: bool,
    dry_run: bool,
    yes: bool,
    **access: str | None,
) -> None:
    with_settings = not skip_settings
    read = _reader(invocation, source, access, target, with_settings=with_settings)
    with status_line(is_logged=True) as show:
        wanted, unread = read(show)
        before, conflicts = read_contents(target, show, with_settings=True)
        conflicts += [*contradictions(wanted.versions), *version_conflicts(wanted, before)]
        conflicts += id_conflicts(wanted, before, target, show, must_exist=False)
    try:
        changes = plan(wanted, before, with_settings=with_settings)
    except ValueError as error:
        raise CommandError(str(error)) from None
    if not (conflicts or dry_run) and target.mode() == IMPORT:
        note("The registry was already in the mode IMPORT; `streamctl schema mode --set READWRITE` ends it.")
    if conflicts or dry_run or not (steps := changes.steps()):
        problems = [*unread, *conflicts, *surplus(wanted, before)]
        _report(
            invocation,
            wanted,
            0,
            [] if conflicts else changes.steps(),
            problems,
            is_done=not (conflicts or dry_run),
        )
        return
    confirm_change(invocation, f"Make {counted(len(steps), 'change')} to {target.url}?", yes=yes)
    with status_line(is_logged=True) as show:
        refused, warnings = apply(changes, before, target, show)
        latest, after, problems = _compare(read, target, show, with_settings=with_settings)
    copied = len(after.by_place().keys() & {each.place for each in changes.additions})
    _report(
        invocation, latest, copied, steps, [*unread, *refused, *problems], is_done=True, warnings=warnings
    )


def _compare(
    read: Reader, target: RegistryAdmin, show: Show, *, with_settings: bool
) -> tuple[Contents, Contents, list[str]]:
    """Read both sides again, since the source may have changed. Return them, and how they differ."""
    source, problems = read(show)
    after, unread = read_contents(target, show, with_settings=with_settings)
    problems += [*unread, *version_conflicts(source, after), *surplus(source, after)]
    problems += id_conflicts(source, after, target, show, must_exist=True)
    left = plan(source, after, with_settings=with_settings).steps()
    return source, after, [*problems, *(f"still to do: {each}" for each in left)]


def _reader(
    invocation: Invocation,
    source: str,
    access: dict[str, str | None],
    target: RegistryAdmin,
    *,
    with_settings: bool,
) -> Reader:
    options = {name.replace("from", URL, 1): value for name, value in access.items() if value is not None}
    if "://" not in source:
        if options:
            raise click.UsageError("the other --from options apply only to a URL")
        contents = _read_file(Path(source))
        return lambda _show: (contents, [])
    if {each.strip(" /") for each in source.split(",")} & {
        each.strip(" /") for each in target.url.split(",")
    }:
        raise click.UsageError(f"--from names the registry that would be written to, {target.url}")
    registry = registry_admin({URL: source, **options}, timeout_ms(invocation))

    def read(show: Show) -> tuple[Contents, list[str]]:
        with registry.reusing_connections():
            return read_source(registry, show, with_settings=with_settings)

    return read


def _read_file(file: Path) -> Contents:
    if not file.exists():
        raise CommandError(f"there is no file {file}; a URL starts with http:// or https://", ExitCode.USAGE)
    with file.open("rb") as source:
        data = source.read(MAX_FILE_BYTES)
    try:
        return msgspec.json.decode(data, type=Contents)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise CommandError(f"{file} is not a whole file from `schema export`: {error}") from None


def _report(
    invocation: Invocation,
    source: Contents,
    copied: int,
    steps: list[str],
    problems: list[str],
    *,
    is_done: bool,
    warnings: Sequence[str] = (),
) -> None:
    for each in warnings:
        note(escape_line(f"Warning: {each}"))
    problems = list(dict.fromkeys(problems))
    row = (*source.counts.values(), copied, len(problems))
    tables = [Table(("SUBJECTS", "VERSIONS", "IDS", "COPIED", "PROBLEMS"), [row])]
    if steps and not is_done:
        tables.append(Table(("CHANGE",), [(each,) for each in steps]))
    if problems:
        tables.append(Table(("PROBLEM",), [(each,) for each in problems[:_MAX_LISTED]]))
    emit(invocation, {**source.counts, "copied": copied, "changes": steps, "problems": problems}, *tables)
    if problems:
        outcome = "the import is incomplete" if is_done else "nothing was changed"
        more = "; -o json lists them all" if len(problems) > _MAX_LISTED and not invocation.is_data else ""
        raise CommandError(f"{outcome}: found {counted(len(problems), 'problem')}{more}", ExitCode.UNHEALTHY)
    if not is_done:
        note("Nothing was changed.")
    else:
        note("Every version and id matches the source." if source.versions else "The source has no schemas.")
