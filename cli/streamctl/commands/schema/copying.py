"""Reads a whole schema registry, copies it into another, and compares the two. Everything blocks."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from http import HTTPStatus

from streamctl.commands.schema.contents import Contents, Plan, is_same
from streamctl.ui.output import note
from streamkeep.serializers import SchemaRegistryError
from streamkeep.serializers.registry.admin import RegistryAdmin, Version
from streamkeep.serializers.registry.client import NotRegisteredError, RefusedError

IMPORT = "IMPORT"

Show = Callable[[str], None]


def read_contents(registry: RegistryAdmin, show: Show, *, with_settings: bool) -> tuple[Contents, list[str]]:
    """Return a registry's contents, and a sentence for each part that it refused to send."""
    contents, problems = Contents(format="streamkeep-schemas-1", versions=[]), list[str]()
    subjects = sorted({*registry.subjects(), *registry.subjects(deleted=True)})
    for number, subject in enumerate(subjects, 1):
        show(f"reading subject {number:,} of {len(subjects):,} from {registry.url}")
        with _noting(problems, f"subject '{subject}' cannot be read from {registry.url}"):
            versions = registry.versions(subject, deleted=True)
            if with_settings and (config := registry.config(subject)):
                contents.configs[subject] = config
            if with_settings and (mode := registry.mode(subject)):
                contents.modes[subject] = mode
            contents.versions += versions
            if not versions:
                problems.append(f"subject '{subject}' is listed by {registry.url}, but without versions")
    with _noting(problems, f"the settings cannot be read from {registry.url}"):
        contents.config = registry.config() if with_settings else {}
        problems += [f"the context '{each}' of {registry.url} is not copied" for each in registry.contexts()]
    return contents, problems


def read_source(registry: RegistryAdmin, show: Show, *, with_settings: bool) -> tuple[Contents, list[str]]:
    """Like `read_contents`, but allow for registries that report their own mode as that of every subject.

    Such a source is made read-only at the cutover, which must not make the target's subjects read-only.
    """
    contents, problems = read_contents(registry, show, with_settings=with_settings)
    modes = {contents.modes.get(each) for each in contents.subjects}
    if len(modes) == 1 and None not in modes and modes == {registry.mode()}:
        contents.modes = {}
    return contents, problems


def id_conflicts(source: Contents, target: RegistryAdmin, show: Show, *, must_exist: bool) -> list[str]:
    """Ask the target for each of the source's ids, as a consumer does, and describe the wrong answers."""
    by_id, problems = {each.id: each for each in source.versions}, list[str]()
    for number, (schema_id, version) in enumerate(sorted(by_id.items()), 1):
        show(f"comparing id {number:,} of {len(by_id):,}")
        with _noting(problems, f"id {schema_id} cannot be compared"):
            if (is_right := _means_the_same(version, target)) is False:
                problems.append(f"id {schema_id} means another schema here than the source's {version.place}")
            elif is_right is None and must_exist:
                problems.append(f"id {schema_id} of {version.place} is missing")
    return problems


def _means_the_same(version: Version, target: RegistryAdmin) -> bool | None:
    """Return whether the target has the version's schema under its id, or None if the id is unknown there."""
    try:
        found = target.by_id(version.id)
    except NotRegisteredError:
        return None
    if is_same(found, version.schema):
        return True
    # Registries rewrite schemas, above all Protobuf. The target knows whether two texts are one schema.
    return (
        is_same(found._replace(text=version.schema.text), version.schema)
        and target.id_of(version) == version.id
    )


def apply(plan: Plan, before: Contents, target: RegistryAdmin, show: Show) -> list[str]:
    """Make the planned changes, and return a sentence for each that the target refused."""
    problems: list[str] = []
    changed = {each.subject for each in (*plan.additions, *plan.deletions)} | plan.configs.keys()
    with ExitStack() as stack:
        if changed:
            stack.enter_context(_importing(target, None, target.mode() or "READWRITE"))
        for subject in sorted(before.modes.keys() & changed):
            stack.enter_context(_importing(target, subject, before.modes[subject]))
        for number, version in enumerate(plan.additions, 1):
            show(f"copying version {number:,} of {len(plan.additions):,}")
            with _noting(problems, f"{version.place} was refused"):
                target.add_exactly(version)
        for version in plan.deletions:
            with _noting(problems, f"{version.place} cannot be deleted"):
                target.delete(version.subject, version.version)
        for owner, config in plan.configs.items():
            with _noting(
                problems, f"the config of {'the registry' if owner is None else repr(owner)} was refused"
            ):
                if owner in before.configs:
                    with suppress(NotRegisteredError):
                        target.set_config(owner, {})
                if config:
                    target.set_config(owner, config)
    for subject, mode in plan.modes.items():
        with _noting(problems, f"the mode of '{subject}' was refused"):
            target.set_mode(subject, mode, force=True)
    return problems


@contextmanager
def _importing(target: RegistryAdmin, subject: str | None, mode: str) -> Iterator[None]:
    """Put a subject or the registry in the mode IMPORT, and restore `mode` however the block ends."""
    if mode == IMPORT:
        yield
        return
    restore = partial(_restore, target, subject, mode)
    try:
        target.set_mode(subject, IMPORT, force=True)
    except RefusedError:
        raise
    except BaseException:  # The request may have taken effect.
        restore()
        raise
    try:
        yield
    finally:
        restore()


def _restore(target: RegistryAdmin, subject: str | None, mode: str) -> None:
    try:
        target.set_mode(subject, mode)
    except (SchemaRegistryError, KeyboardInterrupt):
        words = ["streamctl", "schema", "mode", "--set", mode, *(() if subject is None else ("--", subject))]
        note(f"The mode may still be IMPORT, which refuses producers' schemas. Run: {shlex.join(words)}")
        raise


@contextmanager
def _noting(problems: list[str], what: str) -> Iterator[None]:
    """Note a refusal and go on. An outage or a failed login is raised, since every request would meet it."""
    try:
        yield
    except RefusedError as error:
        if error.status == HTTPStatus.UNAUTHORIZED:
            raise
        problems.append(f"{what}: {error.detail[:1_000] or f'HTTP {error.status}'}")
