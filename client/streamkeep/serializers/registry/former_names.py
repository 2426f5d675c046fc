"""Finds the fields that had certain names in other versions of their schema. No I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from functools import cache
from typing import Any

from streamkeep.datatypes.field_changes import FieldChanges
from streamkeep.serializers.registry.avro import AvroFormat
from streamkeep.serializers.registry.history import Reader


def tracing(reader: Reader, own: Any, versions: Sequence[Any], names: Collection[str]) -> Reader:
    """Return a reader for the format `own` that reports `names` as aliases of the fields that once had them.

    Protobuf keeps only the number of a renamed field, and an Avro schema may list only its last name.
    """
    is_avro = isinstance(own, AvroFormat)

    @cache
    def aliases_in(message: str) -> dict[str, list[str]]:
        groups = list(_avro_names(versions) if is_avro else _protobuf_names(versions, message))
        aliases = defaultdict(list)
        for name in sorted(names):
            for other in _linked(name, groups) - {name}:
                aliases[other].append(name)
        return aliases

    def changes(payload: bytes) -> FieldChanges:
        found = reader.changes(payload)
        traced = aliases_in("" if is_avro else own.decode(payload).DESCRIPTOR.full_name)
        more = {name: [*found.aliases.get(name, ()), *each] for name, each in traced.items()}
        return found._replace(aliases={**found.aliases, **more}) if more else found

    return reader._replace(changes=changes) if len(versions) > 1 else reader


def _avro_names(versions: Sequence[Any]) -> Iterator[set[str]]:
    for version in versions:
        for record in version.type.members if version.type.kind == "union" else [version.type]:
            for name, field in record.fields.items():
                yield {name, *(each for each in field.aliases if each not in record.fields)}


def _protobuf_names(versions: Sequence[Any], message: str) -> Iterator[set[str]]:
    by_number = defaultdict(set)
    for descriptor in filter(None, (each.message_named(message) for each in versions)):
        for field in descriptor.fields:
            by_number[field.number].add(field.name)
    yield from by_number.values()


def _linked(name: str, groups: Sequence[set[str]]) -> set[str]:
    names = {name}
    while (more := names.union(*(each for each in groups if each & names))) != names:
        names = more
    return names
