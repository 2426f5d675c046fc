"""Finds the Protobuf numbers that have come to stand for something else in a subject's history. No I/O.

The built-in registry refuses such changes, but other registries, imports and the level NONE do not. Reading
an old record by its numbers would then show one field's values under another's name.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import count
from typing import Any, TypeAlias

from google.protobuf.descriptor_pb2 import FileDescriptorProto

Numbering: TypeAlias = Mapping[str, Mapping[int, str]]
"""For each message and enum of a schema, by its full name, the name of each of its numbers."""

_LARGEST_FIELD_NUMBER = 2**29 - 1


def numbering_of(files: Sequence[FileDescriptorProto]) -> Numbering:
    return {
        name: {each.number: each.name for each in reversed(members)}  # An enum's first alias counts.
        for file in files
        for name, members in _types_in(file)
    }


def renamed_numbers(own: Numbering, newest: Numbering) -> set[tuple[str, int]]:
    """Return each type and number that both versions have, but under different names."""
    return {
        (owner, number)
        for owner, names in own.items()
        for number, name in names.items()
        if newest.get(owner, {}).get(number, name) != name
    }


def reused_numbers(versions: Sequence[Numbering]) -> set[tuple[str, int]]:
    """Return those renamed numbers of the first version that mean something else in the last one."""
    last = generations(versions)[-1]
    return {each for each in renamed_numbers(versions[0], versions[-1]) if last[each]}


def generations(versions: Sequence[Numbering]) -> list[dict[tuple[str, int], int]]:
    """Return for each version how often each of its types' numbers had been reused by then.

    A new name is only a rename if the previous version has the number, and neither name belongs to another.
    """
    result = []
    holders: dict[tuple[str, int], tuple[str, int]] = {}
    latest: dict[str, Mapping[int, str]] = {}
    for version in versions:
        for owner, names in version.items():
            previous, latest[owner] = latest.get(owner, {}), names
            for number, name in names.items():
                old, generation = holders.get((owner, number), (name, 0))
                is_reused = old != name and (
                    number not in previous or old in names.values() or name in previous.values()
                )
                holders[owner, number] = name, generation + is_reused
        result.append({place: generation for place, (_, generation) in holders.items()})
    return result


def renumber(files: Sequence[FileDescriptorProto], reused: set[tuple[str, int]], own: Numbering) -> None:
    """Give the reused numbers' fields and values numbers that `own` lacks, so that they count as new ones."""
    for owner, members in (each for file in files for each in _types_in(file)):
        taken = {*own.get(owner, ()), *(each.number for each in members)}
        free = (each for each in count(_LARGEST_FIELD_NUMBER, -1) if each not in taken)
        for member in members:
            # An enum's zero is the value of a field that is not set, and so must stay.
            if member.number and (owner, member.number) in reused:
                member.number = next(free)


def _types_in(file: FileDescriptorProto) -> Iterator[tuple[str, Any]]:
    """Yield the full name of each message and enum, and its fields or values."""
    scopes: list[tuple[str, Any, Any]] = [(file.package, file.message_type, file.enum_type)]
    for scope, messages, enums in scopes:
        prefix = f"{scope}." if scope else ""
        yield from ((prefix + each.name, each.value) for each in enums)
        yield from ((prefix + each.name, each.field) for each in messages)
        scopes += ((prefix + each.name, each.nested_type, each.enum_type) for each in messages)
