"""Everything that a schema registry holds, and what another registry needs to hold the same. No I/O."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import suppress
from decimal import Decimal
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import Literal, NamedTuple

import msgspec

from streamkeep.serializers.registry.admin import Config, Place, Version
from streamkeep.serializers.registry.client import Schema


class Contents(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """A registry's contents. As JSON, this is the file that `schema export` writes.

    `configs` and `modes` have the subjects' own settings. The registry's mode is not part of its contents.
    """

    format: Literal["streamkeep-schemas-1"]
    versions: list[Version]
    config: Config = {}
    configs: dict[str, Config] = {}
    modes: dict[str, str] = {}

    @property
    def subjects(self) -> list[str]:
        return sorted({each.subject for each in self.versions})

    @property
    def counts(self) -> dict[str, int]:
        ids = {each.id for each in self.versions}
        return {"subjects": len(self.subjects), "versions": len(self.versions), "ids": len(ids)}

    def by_place(self) -> dict[Place, Version]:
        return {each.place: each for each in self.versions}


class Plan(NamedTuple):
    """What a target lacks. `additions` and `deletions` are in the order in which they can be made."""

    additions: list[Version]
    deletions: list[Version]
    configs: dict[str | None, Config]
    """The settings to replace, by subject. None stands for the whole registry."""
    modes: dict[str, str | None]

    def steps(self) -> list[str]:
        def owner(subject: str | None) -> str:
            return "the registry" if subject is None else f"'{subject}'"

        return [
            *(f"copy {each.place}, id {each.id}" for each in self.additions),
            *(f"soft-delete {each.place}" for each in self.deletions),
            *(f"set the config of {owner(it)} to {json.dumps(each)}" for it, each in self.configs.items()),
            *(f"set the mode of {owner(it)} to {each or 'the default'}" for it, each in self.modes.items()),
        ]


def plan(source: Contents, target: Contents, *, with_settings: bool) -> Plan:
    """Return the changes that give the target all that the source has. Raises ValueError for a cycle."""
    present, ordered = target.by_place(), _references_first(source)
    live = {place for place, each in present.items() if not each.deleted}
    additions = [each for each in ordered if each.place not in (present if each.deleted else live)]
    live |= {each.place for each in additions}
    deletions = [each for each in reversed(ordered) if each.deleted and each.place in live]
    if not with_settings:
        return Plan(additions, deletions, {}, {})
    subjects = source.subjects
    configs: dict[str | None, Config] = {
        it: source.configs.get(it, {}) for it in subjects if source.configs.get(it) != target.configs.get(it)
    }
    if target.config | source.config != target.config:
        configs[None] = source.config
    modes = {it: source.modes.get(it) for it in subjects if source.modes.get(it) != target.modes.get(it)}
    return Plan(additions, deletions, configs, modes)


def in_waves(additions: Iterable[Version]) -> list[list[Version]]:
    """Group a plan's additions so that each refers only to versions of earlier groups."""
    waves: list[list[Version]] = []
    depths: dict[Place, int] = {}
    for each in additions:
        needed = (depths.get(Place(it.subject, it.version), -1) for it in each.schema.references)
        depth = depths[each.place] = max(needed, default=-1) + 1
        if depth == len(waves):
            waves.append([])
        waves[depth].append(each)
    return waves


def _references_first(contents: Contents) -> list[Version]:
    """Order versions after those that they refer to and, if that allows it, after their predecessors."""
    versions = contents.by_place()
    needs = {
        place: [Place(each.subject, each.version) for each in versions[place].schema.references]
        for place in sorted(versions)
    }
    earlier = {later: [first] for first, later in pairwise(needs) if first.subject == later.subject}
    for graph in ({place: [*each, *earlier.get(place, ())] for place, each in needs.items()}, needs):
        with suppress(CycleError):
            return [versions[each] for each in TopologicalSorter(graph).static_order() if each in versions]
    raise ValueError("the source's schemas refer to each other in a cycle")


def version_conflicts(source: Contents, target: Contents) -> Iterator[str]:
    """Describe the versions that both have, but with different ids or metadata."""
    present = target.by_place()
    for each in source.versions:
        if (other := present.get(each.place)) and other.id != each.id:
            yield f"{each.place} has id {each.id} in the source, but id {other.id} here"
        elif other and _set_parts(other.extras) != _set_parts(each.extras):
            yield f"{each.place} has other metadata or rules here"


def surplus(source: Contents, target: Contents) -> Iterator[str]:
    """Describe the live versions that only the target has, in the source's subjects."""
    wanted, subjects = source.by_place(), set(source.subjects)
    for each in target.versions:
        if each.subject in subjects and each.place not in wanted and not each.deleted:
            yield f"{each.place} exists only here; `streamctl schema delete --version` removes it"


def contradictions(versions: Iterable[Version]) -> Iterator[str]:
    """Describe the versions that are listed twice, and the ids that have two meanings."""
    places: set[Place] = set()
    by_id: dict[int, Version] = {}
    for each in versions:
        if each.place in places:
            yield f"the source has {each.place} twice"
        elif not is_same((first := by_id.setdefault(each.id, each)).schema, each.schema):
            yield f"id {each.id} means different schemas in the source's {first.place} and {each.place}"
        places.add(each.place)


def is_same(first: Schema, second: Schema) -> bool:
    """Return whether two schemas are equal, apart from JSON's formatting and the order of references."""
    if (first.type, sorted(first.references)) != (second.type, sorted(second.references)):
        return False
    with suppress(ValueError, RecursionError):
        return first.text == second.text or _canonical(first.text) == _canonical(second.text)
    return False


def _canonical(text: str) -> bytes:
    encoder = msgspec.json.Encoder(decimal_format="number", order="sorted")
    return encoder.encode(json.loads(text, parse_float=Decimal))


def _set_parts(value: object) -> object:
    """Drop empty members, which registries return as null, as empty, or not at all."""
    if not isinstance(value, dict):
        return value
    parts = {name: _set_parts(each) for name, each in value.items()}
    return {name: each for name, each in parts.items() if each not in (None, {}, [])}
