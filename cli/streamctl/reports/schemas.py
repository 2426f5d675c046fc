"""Finds, compares and deletes the versions of a schema registry's subjects. Every query blocks."""

from __future__ import annotations

import difflib
from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus

import msgspec

from streamctl.errors import CommandError, ExitCode, did_you_mean
from streamctl.previews import Facts
from streamctl.reports.table import Table
from streamctl.text import id_list
from streamkeep.serializers.registry.admin import LATEST, RegistryAdmin, Version
from streamkeep.serializers.registry.client import NotRegisteredError, RefusedError, Schema


def find_version(registry: RegistryAdmin, subject: str, version: int | None) -> Version:
    """Return a version, by default the latest. Raises CommandError, saying what exists, if it is missing."""
    with suppress(NotRegisteredError):
        return registry.version(subject, version or LATEST)
    if version is not None and version in registry.version_numbers(subject, deleted=True):
        return registry.version(subject, version, deleted=True)
    raise not_found(registry, subject, version)


def find_live_version(registry: RegistryAdmin, subject: str, version: int | None) -> Version:
    """Like `find_version`, but a soft-deleted version counts as missing."""
    if (found := find_version(registry, subject, version)).deleted:
        raise CommandError(f"{found.place} is deleted", ExitCode.NOT_FOUND)
    return found


def not_found(registry: RegistryAdmin, subject: str, version: int | None = None) -> CommandError:
    if version is not None and (numbers := registry.version_numbers(subject)):
        return CommandError(
            f"subject '{subject}' has no version {version}; it has {id_list(numbers)}", ExitCode.NOT_FOUND
        )
    if registry.version_numbers(subject, deleted=True):
        return CommandError(f"subject '{subject}' is deleted", ExitCode.NOT_FOUND)
    hint = (
        did_you_mean(subject, registry.subjects()) or "; `streamctl schema list` shows those that you may see"
    )
    return CommandError(f"subject '{subject}' does not exist{hint}", ExitCode.NOT_FOUND)


def newest_version(registry: RegistryAdmin, subject: str) -> Version | None:
    """Return the latest version, even of a deleted subject, or None if it is gone or may not be read."""
    try:
        with suppress(NotRegisteredError):
            return registry.version(subject)
        numbers = registry.version_numbers(subject, deleted=True)
        return registry.version(subject, numbers[-1], deleted=True) if numbers else None
    except RefusedError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        return None


def refusals(registry: RegistryAdmin, subject: str, schema: Schema) -> list[str]:
    """Return why registering a schema would fail. It never does for one that the subject has already."""
    with suppress(RefusedError):  # The comparison meets the same refusal, and explains it.
        registry.look_up(subject, schema)
        return []
    return registry.incompatibilities(subject, schema)


class Deletion:
    """The versions that deleting a subject or one version removes. Raises CommandError if there are none."""

    def __init__(
        self, registry: RegistryAdmin, subject: str, version: int | None, *, permanent: bool
    ) -> None:
        self._registry, self._subject, self._version = registry, subject, version
        self._live, every = registry.version_numbers(subject), registry.version_numbers(subject, deleted=True)
        self.permanent = permanent
        self.versions = [each for each in (every if permanent else self._live) if version in (None, each)]
        self.what = f"subject '{subject}'" if version is None else f"version {version} of '{subject}'"
        if not self.versions:
            if every and version in (None, *every):
                raise CommandError(
                    f"{self.what} is already deleted; --permanent removes it", ExitCode.NOT_FOUND
                )
            raise not_found(registry, subject, version)

    def make(self) -> None:
        if set(self.versions) & set(self._live):
            self._registry.delete(self._subject, self._version)
        if self.permanent:
            self._registry.delete(self._subject, self._version, permanent=True)


def subject_facts(registry: RegistryAdmin, subject: str) -> Facts:
    """Version numbers start again after a permanent deletion, so the newest schema's id is a fact too."""
    live, every = registry.version_numbers(subject), registry.version_numbers(subject, deleted=True)
    newest = registry.version(subject, max(every), deleted=max(every) not in live).id if every else None
    return {f"subject '{subject}'": (live, every, newest)}


def unset_level(registry: RegistryAdmin, subject: str | None) -> None:
    """Make a subject follow the registry's compatibility level, and keep its other settings."""
    if (others := registry.config(subject)).pop("compatibility", None):
        registry.set_config(subject, {})
        if others:
            registry.set_config(subject, others)


def version_fields(version: Version) -> dict[str, object]:
    return {
        "subject": version.subject,
        "version": version.version,
        "id": version.id,
        "type": version.schema.type,
        "deleted": version.deleted,
    }


def versions_table(versions: Sequence[Version | str]) -> Table:
    """A string stands for a subject whose versions are not known."""
    rows = [
        (each, None, None, None, None)
        if isinstance(each, str)
        else (each.subject, each.version, each.id, each.schema.type, "deleted" if each.deleted else "active")
        for each in versions
    ]
    return Table(("SUBJECT", "VERSION", "ID", "TYPE", "STATE"), rows)


def readable_text(schema: Schema) -> str:
    """Return a schema's text, with JSON indented."""
    with suppress(msgspec.DecodeError, RecursionError, UnicodeError):
        return schema.text if schema.type == "PROTOBUF" else msgspec.json.format(schema.text, indent=2)
    return schema.text


def difference(old: Schema, new: Schema) -> list[str]:
    """Return the lines of a unified diff, without its file names. It covers types and references too."""

    def lines(schema: Schema) -> list[str]:
        kind = [f"type {schema.type}"] if old.type != new.type else []
        references = [f"reference {it.name}={it.subject}:{it.version}" for it in sorted(schema.references)]
        return [*kind, *references, *readable_text(schema).splitlines()]

    return list(difflib.unified_diff(lines(old), lines(new), lineterm=""))[2:]
