"""Reads a whole schema registry, copies it into another, and compares the two. Everything blocks."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from http import HTTPStatus
from typing import TypeVar

from streamctl.commands.schema.contents import Contents, Plan, in_waves, is_same
from streamctl.ui.output import note
from streamkeep.serializers import SchemaRegistryError
from streamkeep.serializers.registry.admin import Config, Place, RegistryAdmin, Version
from streamkeep.serializers.registry.client import NotRegisteredError, RefusedError

IMPORT = "IMPORT"

_READERS, _WRITERS = 8, 64
"""Requests at a time. The built-in registry commits the registrations that wait together."""

T = TypeVar("T")
Show = Callable[[str], None]


def read_contents(registry: RegistryAdmin, show: Show, *, with_settings: bool) -> tuple[Contents, list[str]]:
    """Return a registry's contents, and a sentence for each part that it refused to send."""
    contents, problems = Contents(format="streamkeep-schemas-1", versions=[]), list[str]()
    show(f"reading the schemas of {registry.url}")
    subjects = sorted({*registry.subjects(), *registry.subjects(deleted=True)})
    listed, settings = registry.all_versions(deleted=True), registry.subjects_settings()
    # Only the built-in registry is known to list every version, and to mark those that are deleted.
    found: dict[str, list[Version]] = {}
    for place in sorted(listed) if settings else ():
        found.setdefault(place.subject, []).append(listed[place])
    configs, modes = settings or (dict[str, Config](), dict[str, str]())

    def read(subject: str) -> None:
        with _noting(problems, f"subject '{subject}' cannot be read from {registry.url}"):
            versions = registry.versions(subject, deleted=True, known=listed)
            if with_settings and not settings:
                configs[subject], modes[subject] = registry.config(subject), registry.mode(subject) or ""
            found[subject] = versions
            if not versions:
                problems.append(f"subject '{subject}' is listed by {registry.url}, but without versions")

    _for_each(
        read,
        [it for it in subjects if it not in found],
        _READERS,
        show,
        f"reading subjects of {registry.url}",
    )
    contents.versions = [each for subject in sorted(found) for each in found[subject]]
    if with_settings:
        contents.configs = {each: configs[each] for each in sorted(found) if configs.get(each)}
        contents.modes = {each: modes[each] for each in sorted(found) if modes.get(each)}
    problems.sort()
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


def id_conflicts(
    source: Contents, contents: Contents, target: RegistryAdmin, show: Show, *, must_exist: bool
) -> list[str]:
    """Describe the source's ids that mean something else in the target, which has these `contents`."""
    present, problems = {each.id: each.schema for each in contents.versions}, list[str]()

    def compare(version: Version) -> None:
        with _noting(problems, f"id {version.id} cannot be compared"):
            if (is_right := _means_the_same(version, target)) is False:
                problems.append(
                    f"id {version.id} means another schema here than the source's {version.place}"
                )
            elif is_right is None and must_exist:
                problems.append(f"id {version.id} of {version.place} is missing")

    doubtful = [
        each
        for each in {each.id: each for each in source.versions}.values()
        if (not is_same(present[each.id], each.schema) if each.id in present else must_exist)
    ]
    _for_each(compare, doubtful, _READERS, show, "comparing ids")
    return sorted(problems)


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


def apply(plan: Plan, before: Contents, target: RegistryAdmin, show: Show) -> tuple[list[str], list[str]]:
    """Make the planned changes. Return a sentence for each that the target refused, and for each warning."""
    problems: list[str] = []
    warnings: dict[Place, str] = {}

    def add(version: Version) -> None:
        with _noting(problems, f"{version.place} was refused"):
            if warning := target.add_exactly(version):
                warnings[version.place] = f"{version.place}: {warning[:1_000]}"

    changed = {each.subject for each in (*plan.additions, *plan.deletions)} | plan.configs.keys()
    with ExitStack() as stack:
        if changed:
            stack.enter_context(_importing(target, None, target.mode() or "READWRITE"))
        for subject in sorted(before.modes.keys() & changed):
            stack.enter_context(_importing(target, subject, before.modes[subject]))
        for wave in in_waves(plan.additions):
            _for_each(add, wave, _WRITERS, show, "copying versions")
        for version in plan.deletions:
            with _noting(problems, f"{version.place} cannot be deleted"):
                target.delete(version.subject, version.version)
        _for_each(
            partial(_configure, plan, before, target, problems),
            list(plan.configs),
            _WRITERS,
            show,
            "copying configs",
        )
    for subject, mode in plan.modes.items():
        with _noting(problems, f"the mode of '{subject}' was refused"):
            target.set_mode(subject, mode, force=True)
    return sorted(problems), [warnings[each] for each in sorted(warnings)]


def _configure(
    plan: Plan, before: Contents, target: RegistryAdmin, problems: list[str], owner: str | None
) -> None:
    with _noting(problems, f"the config of {'the registry' if owner is None else repr(owner)} was refused"):
        if owner in before.configs:
            with suppress(NotRegisteredError):
                target.set_config(owner, {})
        if plan.configs[owner]:
            target.set_config(owner, plan.configs[owner])


def _for_each(work: Callable[[T], None], items: Sequence[T], workers: int, show: Show, doing: str) -> None:
    """Work on several items at a time. After a failure or Ctrl-C, only those that have begun are finished."""
    pool = ThreadPoolExecutor(workers)
    try:
        for number, _ in enumerate(pool.map(work, items), 1):
            show(f"{doing}: {number:,} of {len(items):,}")
    finally:
        pool.shutdown(cancel_futures=True)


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
