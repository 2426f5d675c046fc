"""Converts what fastavro has read with the writer's schema to a reader's, by Avro's rules. No I/O.

The rules are those by which the registry judges compatibility. fastavro's own take the first branch of a
union that could hold a value, and do not tell which one that was.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from copy import deepcopy
from dataclasses import replace
from functools import partial, reduce
from itertools import pairwise
from typing import Any, NoReturn

from streamkeep._schema_formats.avro.resolution import reading_branch
from streamkeep._schema_formats.avro.types import Field, Type, allows
from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges
from streamkeep.serializers.registry.avro_unions import marker
from streamkeep.serializers.registry.avro_wire import is_mixed, logical_value

Convert = Callable[[Any], Any]
Retired = Callable[[str, str, str], str]
"""Takes an enum's name, a symbol that the reader lacks, and the reader's default. Returns the one to read."""

_PROMOTE: dict[tuple[str, str], Convert] = {
    ("string", "bytes"): str.encode,
    ("bytes", "string"): bytes.decode,
    **{(integer, fraction): float for integer in ("int", "long") for fraction in ("float", "double")},
}
_ROUNDING = {("int", "float"), ("long", "float"), ("long", "double")}


def with_mixed_unions(root: Type) -> set[Type]:
    """Return the parts of a type that are mixed unions, or contain one."""
    holders, parts = defaultdict(list), [root]
    for each in parts:
        for part in (*each.members, *(field.type for field in each.fields.values())):
            if part not in holders and part is not root:
                parts.append(part)
            holders[part].append(each)
    found, pending = set(), list(filter(is_mixed, parts))
    while pending:
        if (each := pending.pop()) not in found:
            found.add(each)
            pending += holders[each]
    return found


def unchanged(value: Any) -> Any:
    return value


class Resolver:
    """Builds the functions that convert values. They raise ValueError for one that cannot be resolved.

    `mixed` has the writer's types that contain a mixed union, whose values are in the form of `ForReading`.
    """

    def __init__(self, mixed: set[Type], retired: Retired = lambda _enum, _symbol, default: default) -> None:
        self._mixed, self._retired = mixed, retired
        self._records: dict[tuple[Type, Type], Convert] = {}

    def converter(self, writer: Type, reader: Type) -> Convert:
        if writer is reader and writer not in self._mixed:
            return unchanged
        if writer.kind == "union":
            return self._union(writer, reader)
        if (chosen := reading_branch(reader, writer)) is None:
            return partial(_refuse, f"the reader's type {reader} cannot read the writer's {writer}")
        if chosen is not reader:
            convert, mark = self.converter(writer, chosen), marker(reader, chosen)
            return convert if mark is None else lambda value: mark(convert(value))
        if writer.kind == "record":
            return self._records.get((writer, reader)) or self._record(writer, reader)
        return self._container(writer, reader) if writer.members else _scalar(writer, reader, self._retired)

    def _union(self, writer: Type, reader: Type) -> Convert:
        converters = [self.converter(each, reader) for each in writer.members]
        nulls = [convert for convert, it in zip(converters, writer.members, strict=True) if it.kind == "null"]
        by_index = {str(index): each for index, each in enumerate(converters)}
        others = [each for each, it in zip(converters, writer.members, strict=True) if it.kind != "null"]

        def unwrap(value: dict[str, Any]) -> Any:
            ((index, item),) = value.items()
            return by_index[index](item)

        if len(others) < 2 and all(each is unchanged for each in converters):
            return unchanged
        convert = others[0] if len(others) == 1 else unwrap
        return lambda value: nulls[0](None) if value is None else convert(value)

    def _container(self, writer: Type, reader: Type) -> Convert:
        if (item := self.converter(writer.members[0], reader.members[0])) is unchanged:
            return unchanged
        if writer.kind == "array":
            return lambda value: list(map(item, value))
        return lambda value: {key: item(each) for key, each in value.items()}

    def _record(self, writer: Type, reader: Type) -> Convert:
        kept: list[tuple[str, str, Convert]] = []
        added: list[Field] = []

        def convert(value: dict[str, Any]) -> dict[str, Any]:
            record = {name: item(value[written]) for written, name, item in kept}
            for each in added:
                record[each.name] = _default(each.attributes["default"], each.type)
            return record

        targets = _targets(writer, reader)
        taken = {each.name for each in targets.values()}
        added += [each for each in reader.fields.values() if each.name not in taken]
        # Older registries have accepted the default null for any type.
        lacking = [
            it for it in added if not it.has_valid_default and it.attributes.get("default", 0) is not None
        ]
        if lacking:
            return partial(
                _refuse, f"the reader's field {lacking[0].name} has no default, and the writer lacks it"
            )
        self._records[writer, reader] = convert
        kept += [
            (name, it.name, self.converter(writer.fields[name].type, it.type)) for name, it in targets.items()
        ]
        is_same = not added and list(writer.fields) == [name for _, name, item in kept if item is unchanged]
        self._records[writer, reader] = unchanged if is_same else convert
        return self._records[writer, reader]


def widened(writer: Type, newest: Type, made: dict[tuple[Type, Type], Type] | None = None) -> Type:
    """Return the type with which old values lose nothing: `newest`, but with the fields that it has dropped,
    and with the writer's type for a number that it would round or give another meaning.
    """
    made = {} if made is None else made
    if newest.kind == "union" or writer.kind == "union":
        return _widened_union(writer, newest, made)
    if reading_branch(newest, writer) is None:
        return newest
    if newest.members:  # An array or a map.
        return replace(newest, members=[widened(writer.members[0], newest.members[0], made)])
    if newest.kind != "record":
        return _widened_scalar(writer, newest)
    if (writer, newest) not in made:
        record, targets = replace(newest, fields=dict(newest.fields)), _targets(writer, newest)
        made[writer, newest] = record  # A record may contain itself, so it is noted before its fields.
        for name, field in writer.fields.items():
            if target := targets.get(name):
                record.fields[target.name] = replace(target, type=widened(field.type, target.type, made))
            else:
                record.fields[name] = replace(field, aliases=[])
    return made[writer, newest]


def _widened_union(writer: Type, newest: Type, made: dict[tuple[Type, Type], Type]) -> Type:
    """Widen each branch of `newest` for the writer's branches that it reads. One of the two is a union."""
    members: list[Type] = []
    for branch in _branches(newest):
        read = [each for each in _branches(writer) if reading_branch(newest, each) is branch]
        members += _widened_branch(read, branch, made)
    return members[0] if len(members) == 1 and newest.kind != "union" else Type("union", members=members)


def _branches(kind: Type) -> list[Type]:
    return kind.members if kind.kind == "union" else [kind]


def _widened_scalar(writer: Type, newest: Type) -> Type:
    """Keep the writer's type if `newest` would round its values, or give them another meaning."""
    meanings = [(each.logical_type, each.attributes.get("scale", 0)) for each in (writer, newest)]
    is_kept = meanings[0] != meanings[1] or (writer.kind, newest.kind) in _ROUNDING
    return replace(writer, name=newest.name, aliases=[writer.name]) if is_kept else newest


def _widened_branch(written: list[Type], branch: Type, made: dict[tuple[Type, Type], Type]) -> list[Type]:
    """Return the types that replace a branch, so that none of the writer's which it reads loses anything."""
    if branch.name or not written:  # A union can have each name only once.
        return [reduce(lambda wider, each: widened(each, wider, made), written, branch)]
    return list(dict.fromkeys(widened(each, branch, made) for each in written))


def with_last_names(writer: Type, later: Sequence[Type]) -> Type:
    """Return `writer`, in which fields have the names that the later versions have given them step by step.

    The last version alone may lack an alias, or have another field under a renamed one's name.
    """
    names: dict[Type, dict[str, str]] = {}
    pending = [(writer, later)]
    for kind, versions in pending:
        for branch in _branches(kind):
            readers = [found for each in versions if (found := reading_branch(each, branch))]
            if branch.members:
                pending.append((branch.members[0], [each.members[0] for each in readers]))
            elif readers and branch not in names:
                successors, direct = _successors(branch, readers), _targets(branch, readers[-1])
                pending += ((branch.fields[name].type, [it.type for it in own]) for name, own in successors)
                names[branch] = {
                    name: own[-1].name
                    for name, own in successors
                    if own[-1].name != direct.get(name, branch.fields[name]).name
                }
    return _with_names(writer, names) if any(names.values()) else writer


def _with_names(writer: Type, names: dict[Type, dict[str, str]]) -> Type:
    """Return a copy of a type, given the new names of fields in each of its records."""
    writer, names = deepcopy((writer, names))
    for record, new in names.items():
        fields = [replace(it, name=new.get(name, name)) for name, it in record.fields.items()]
        if len({each.name for each in fields}) == len(fields):  # A dropped field may still have the name.
            record.fields = {each.name: each for each in fields}
    return writer


def _successors(record: Type, readers: Sequence[Type]) -> list[tuple[str, list[Field]]]:
    """Return each of a record's fields that later versions have, with its declarations in them."""
    found: dict[str, list[Field]] = {name: [] for name in record.fields}
    for previous, reader in pairwise([record, *readers]):
        targets = reader.fields | _targets(previous, reader)
        for name, own in found.items():
            if target := targets.get(own[-1].name if own else name):
                own.append(target)
    return [(name, own) for name, own in found.items() if own]


def field_changes(writer: Type, reader: Type) -> FieldChanges:
    """Return how the fields differ if a value of `writer`, which is no union, is read as `reader`."""
    if writer.kind != "record" or (record := reading_branch(reader, writer)) is None:
        return NO_CHANGES
    written = {field.name: name for name, field in _targets(writer, record).items()}
    aliases = {
        name: earlier
        for name, field in record.fields.items()
        if (earlier := [it for it in (written.get(name, name), *field.aliases) if it not in record.fields])
    }
    renamed = {name: old for name, old in written.items() if name != old}
    return FieldChanges(aliases, renamed, tuple(name for name in record.fields if name not in written))


def _targets(writer: Type, reader: Type) -> dict[str, Field]:
    """Return the reader's field for each of the writer's that has one: of the same name, or else by alias."""
    renamed = [each for each in reader.fields.values() if each.name not in writer.fields]
    targets = {}
    for name in writer.fields:
        if name in reader.fields:
            targets[name] = reader.fields[name]
        elif found := next((each for each in renamed if name in each.aliases), None):
            targets[name] = found
            renamed.remove(found)
    return targets


def _scalar(writer: Type, reader: Type, retired: Retired) -> Convert:
    if writer.kind == "fixed" and writer.attributes["size"] != reader.attributes["size"]:
        return partial(_refuse, f"the reader's {reader} has another size than the writer's")
    if writer.kind != "enum":
        return unchanged if writer.logical_type else _PROMOTE.get((writer.kind, reader.kind), unchanged)
    symbols, default = set(reader.attributes["symbols"]), reader.attributes.get("default")
    if symbols.issuperset(writer.attributes["symbols"]):
        return unchanged
    if isinstance(default, str) and default in symbols:
        return lambda value: value if value in symbols else retired(reader.name, value, default)
    return lambda value: value if value in symbols else _refuse(f"the reader's {reader} lacks {value}", value)


def _default(given: Any, kind: Type) -> Any:
    """Return a default, which is in Avro's own JSON form, as a decoded value."""
    if given is None:
        return None
    if kind.kind == "union":
        branch = next(each for each in kind.members if allows(each, given))
        return (marker(kind, branch) or unchanged)(_default(given, branch))
    if kind.kind == "array":
        return [_default(each, kind.members[0]) for each in given]
    if kind.kind == "map":
        return {key: _default(each, kind.members[0]) for key, each in given.items()}
    if kind.kind == "record":
        fields = kind.fields.items()
        return {name: _default(given.get(name, it.attributes.get("default")), it.type) for name, it in fields}
    stored = given.encode("latin-1") if kind.kind in ("bytes", "fixed") else given
    return float(given) if kind.kind in ("float", "double") else logical_value(stored, kind)


def _refuse(reason: str, _value: Any) -> NoReturn:
    raise ValueError(reason)
