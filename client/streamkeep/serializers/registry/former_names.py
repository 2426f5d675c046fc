"""Finds the fields that had certain names in other versions of their schema. No I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence
from functools import cache, partial
from typing import Any, NamedTuple

from streamkeep._schema_formats.avro.types import Type
from streamkeep.datatypes.field_changes import FieldChanges, FieldPath
from streamkeep.serializers.registry.avro import AvroFormat
from streamkeep.serializers.registry.history import Reader
from streamkeep.serializers.registry.protobuf_numbers import generations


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


def tracing_all(reader: Reader, own: Any, versions: Sequence[Any], usual: Sequence[Any]) -> Reader:
    """Return a reader for the format `own` that reports all the other names that each field has had.

    Record types share the columns of their common fields, so a field also has the names that it has had in
    other types: those of `versions`, and of `usual`, which are the versions of the topic's own subject.
    """

    @cache
    def names_in(type_name: str) -> FieldChanges:
        if isinstance(own, AvroFormat):
            fields, *siblings = _avro_histories(own, versions, usual, type_name)
        else:
            messages = own.message_named(type_name).file.message_types_by_name.values()
            fields = _protobuf_history(versions, type_name)
            siblings = [_protobuf_history(versions, it.full_name) for it in messages]
        other_names = cache(partial(_shared_names, fields, siblings))
        aliases = {it.name: others for it in fields if (others := other_names((it.name,)))}
        earlier_names = cache(partial(_earlier_names, fields))
        late = cache(partial(_late_aliases, fields, siblings))
        return FieldChanges(
            aliases, nested_aliases=other_names, earlier_names=earlier_names, late_aliases=late
        )

    def changes(payload: bytes) -> FieldChanges:
        found, traced = reader.changes(payload), names_in(reader.type_name(payload))
        return found._replace(
            aliases={**found.aliases, **traced.aliases},
            nested_aliases=traced.nested_aliases,
            earlier_names=traced.earlier_names,
            late_aliases=traced.late_aliases,
        )

    return reader._replace(changes=changes) if len({*map(id, (*versions, *usual))}) > 1 else reader


class _Field(NamedTuple):
    """A field in one version of a schema."""

    name: str
    marks: set[str]
    """What identifies it in other versions: its name and aliases in Avro, and its number in Protobuf."""
    inner: Callable[[], list[_Field]]
    beside: Container[str] = ()
    """In Avro, the names of all fields of its record."""


def _history(fields: list[_Field], path: FieldPath) -> tuple[list[_Field], set[str]]:
    """Return the versions and marks of the field at a path, given the top-level fields of all versions."""
    for name in path:
        # A name may have passed from one field to another. It then means the latest.
        own = next((each.marks for each in reversed(fields) if each.name == name), set())
        marks = _linked(min(own), [each.marks for each in fields]) if own else own
        same = [each for each in fields if each.marks & marks]
        fields = [inner for each in same for inner in each.inner()]
    return same, marks


def _earlier_names(fields: list[_Field], path: FieldPath) -> list[str]:
    names = [each.name for each in _history(fields, path)[0]]
    return list(dict.fromkeys(names[: names.index(path[-1])])) if path[-1] in names else []


def _late_aliases(fields: list[_Field], siblings: list[list[_Field]], path: FieldPath) -> list[str]:
    """Return the field's aliases whose data some version has read as that of another field."""
    same, name = _history(fields, path)[0], path[-1]
    aliases = next((each.marks for each in reversed(same) if each.name == name), set()) - {name}
    if len(path) == 1:  # Another record type may still fill the column of that name.
        aliases = {it for it in aliases if not any(each and it in each[-1].beside for each in siblings)}
    late: set[str] = set()
    for index, field in enumerate(same):
        if earlier := {it.name for it in same[:index] if it.name in aliases and field.name not in it.beside}:
            late |= earlier - _linked(field.name, [it.marks for it in same[: index + 1]])
    return sorted(late)


def _other_names(fields: list[_Field], path: FieldPath) -> list[str]:
    same, marks = _history(fields, path)
    aliases = sorted(mark for mark in marks if not mark.isdecimal())
    return [each for each in dict.fromkeys([*(it.name for it in same), *aliases]) if each != path[-1]]


def _shared_names(fields: list[_Field], siblings: list[list[_Field]], path: FieldPath) -> list[str]:
    """Like `_other_names`, with those from other types, unless this type has used them for another field."""
    beside = fields
    for name in path[:-1]:
        beside = [inner for each in beside if each.name == name for inner in each.inner()]
    taken = {each.name for each in beside}
    borrowed = [name for each in siblings for name in _other_names(each, path) if name not in taken]
    return list(dict.fromkeys([*_other_names(fields, path), *borrowed]))


def _avro_histories(
    own: AvroFormat, versions: Sequence[Any], usual: Sequence[Any], type_name: str
) -> list[list[_Field]]:
    """Return the fields of all versions of a record type, and then those of each type beside it."""
    records = [each for version in versions for each in _avro_records(version.type)]
    names = _linked(type_name, [{each.name, *each.aliases} for each in records])
    is_union = own.type.kind == "union"
    fields = [it for each in records if each.name in names or not is_union for it in _avro_fields(each)]
    siblings: defaultdict[str, list[_Field]] = defaultdict(list)
    for version in usual:
        for each in _avro_records(version.type):
            siblings[each.name] += _avro_fields(each)
    return [fields, *siblings.values()]


def _avro_records(schema: Type) -> list[Type]:
    """Return the records that a type is, or has as its branches, items or values."""
    return (
        [schema] if schema.kind == "record" else [it for each in schema.members for it in _avro_records(each)]
    )


def _avro_fields(schema: Type) -> list[_Field]:
    return [
        _Field(
            name,
            {name, *(set(field.aliases) - record.fields.keys())},
            partial(_avro_fields, field.type),
            record.fields,
        )
        for record in _avro_records(schema)
        for name, field in record.fields.items()
    ]


def _protobuf_history(versions: Sequence[Any], message: str) -> list[_Field]:
    pairs = zip(versions, generations([each.numbering for each in versions]), strict=True)
    return [it for each, reused in pairs for it in _protobuf_fields(each.message_named(message), reused)]


def _protobuf_fields(message: Any, reused: Mapping[tuple[str, int], int]) -> list[_Field]:
    """A number that has been reused marks another field, and so gets a leading zero each time."""
    if message is not None and message.GetOptions().map_entry:
        message = message.fields_by_number[2].message_type
    fields = message.fields if message is not None else ()
    return [
        _Field(
            it.name,
            {"0" * reused.get((message.full_name, it.number), 0) + str(it.number)},
            partial(_protobuf_fields, it.message_type, reused),
        )
        for it in fields
    ]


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
