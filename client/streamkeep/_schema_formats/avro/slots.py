"""Lists the logical type of each scalar in an Avro schema, and the use of each field name. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from streamkeep._schema_formats.avro.types import Type
from streamkeep._schema_formats.meanings import Meanings, Slot

_READ_AS_EACH_OTHER = (("int", "long", "float", "double"), ("string", "bytes"))
_MEMBER_STEPS = {"array": "[]", "map": "{}"}
_FIELD, _ALIAS, _BOTH = "only a field", "only an alias", "both a field and another's alias"


def meanings_of(root: Type) -> Meanings:
    records = _records_in(root)
    short_names = Counter(map(_short_name, records))
    slots = list(_slots(root, [""], [], "the value"))
    for record in records:
        # A type may change its namespace without an alias.
        is_unique = short_names[_short_name(record)] == 1
        owners = [record.name, *([f"*.{_short_name(record)}"] if is_unique else [])]
        for field in record.fields.values():
            names = [field.name, *(each for each in field.aliases if each not in record.fields)]
            own = [f"{owner}/{field.name}" for owner in owners]
            former = [f"{owner}/{name}" for owner in (*owners, *record.aliases) for name in names]
            slots += _slots(field.type, own, former, f"the field {field.name} of {record.name}")
        slots += _name_slots(record, owners)
    return Meanings(slots)


def _name_slots(record: Type, owners: Sequence[str]) -> Iterator[Slot]:
    """A field's name must not become another's alias while it stays in use, as when two names are swapped.

    Readers would disagree on which of the two fields has the earlier values.
    """
    aliases = {each for name, field in record.fields.items() for each in field.aliases if each != name}
    for name in sorted(aliases.union(record.fields)):
        use = _FIELD if name not in aliases else _BOTH if name in record.fields else _ALIAS
        yield Slot(
            [f"{owner}/{name}:name" for owner in owners],
            f"the name {name} in {record.name}",
            use,
            "give that field a name that no version has had",
            [f"{owner}/{name}:name" for owner in record.aliases],
            widens=[_ALIAS] if use == _BOTH else [_FIELD, _ALIAS, _BOTH],
        )


def _records_in(root: Type) -> list[Type]:
    types, seen = [root], {root}
    for each in types:
        for part in (*each.members, *(field.type for field in each.fields.values())):
            if part not in seen:
                seen.add(part)
                types.append(part)
    return [each for each in types if each.kind == "record"]


def _slots(holder: Type, own: Sequence[str], former: Sequence[str], label: str) -> Iterator[Slot]:
    """Yield the slots of a type, except those within its records. `own` and `former` begin their keys."""
    branches = holder.members if holder.kind == "union" else [holder]
    kinds = {each.kind for each in branches}
    for branch in branches:
        if step := _MEMBER_STEPS.get(branch.kind):
            inner = ([f"{each}/{step}" for each in prefixes] for prefixes in (own, former))
            yield from _slots(branch.members[0], next(inner), next(inner), label)
        elif names := _names_of(branch, kinds):
            yield Slot(
                [f"{each}:{names[0]}" for each in own],
                label,
                _meaning(branch),
                "add a field with another name instead",
                [f"{each}:{name}" for each in (*own, *former) for name in names],
            )


def _names_of(branch: Type, siblings: set[str]) -> list[str]:
    """Return the name of a branch that can have a logical type, and those of the others that it reads."""
    if branch.kind == "fixed":
        return [f"fixed {each.rpartition('.')[2]}" for each in (branch.name, *branch.aliases)]
    family = next((each for each in _READ_AS_EACH_OTHER if branch.kind in each), None)
    return [branch.kind, *(each for each in family if each not in siblings)] if family else []


def _meaning(scalar: Type) -> str:
    if scalar.logical_type == "decimal":
        return f"a decimal with the scale {scalar.attributes.get('scale', 0)}"
    return f"of the logical type {scalar.logical_type}" if scalar.logical_type else "without a logical type"


def _short_name(named: Type) -> str:
    return named.name.rpartition(".")[2]
