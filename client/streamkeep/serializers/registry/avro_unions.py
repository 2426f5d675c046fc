"""Decides which decoded values must remember their union's branch, and writes them to it again. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial, reduce
from itertools import product, starmap
from typing import Any

from streamkeep._schema_formats.avro.types import Type
from streamkeep.datatypes.branches import Branch, in_branch, without_branch
from streamkeep.serializers.registry.avro_wire import Codec, ForWriting, is_mixed
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

_OBJECTS = ("record", "map")
_INTEGERS, _FRACTIONS, _TEXTS, _BYTES = (
    ("int", "long"),
    ("float", "double"),
    ("string", "enum"),
    ("bytes", "fixed"),
)
_ALSO_TAKEN_BY = {
    **dict.fromkeys(_INTEGERS, _INTEGERS + _FRACTIONS),
    **dict.fromkeys(_TEXTS, _TEXTS),
    **dict.fromkeys(_BYTES, (*_BYTES, "array")),
}
"""The kinds of branches to which fastavro may write a value of each kind."""


def branch_name(branch: Type) -> str:
    return branch.name or branch.kind


def marker(union: Type, branch: Type) -> Callable[[Any], Any] | None:
    """Return the function that makes a value remember its branch, or None if it needs no such memory."""
    if not is_mixed(union):
        return None
    others = [each for each in union.members if each is not branch]
    if branch.kind in _OBJECTS:
        rivals = [each for each in others if each.kind in _OBJECTS]
        has_lookalike = any(_may_fit(branch, it, set()) or _may_fit(it, branch, set()) for it in rivals)
        mark = partial(in_branch, name=branch_name(branch), has_lookalike=has_lookalike)
        return mark if rivals or branch.name else None
    mark = partial(in_branch, name=branch_name(branch))
    if branch.kind == "float" and any(each.kind == "double" for each in others):
        return mark
    earlier = union.members[: union.members.index(branch)]
    takers = [Codec(ForWriting(each)) for each in earlier if _takes(each, branch)]
    # Some libraries refuse subclasses of scalars, so a value stays plain if it can.
    return (lambda value: mark(value) if _is_taken(value, takers) else value) if takers else None


def _is_taken(value: Any, takers: list[Codec]) -> bool:
    try:
        return any(each.fits(value) for each in takers)
    except (ValueError, TypeError, OverflowError):  # The writer would fail in that branch too.
        return True


def _takes(earlier: Type, branch: Type) -> bool:
    parses_text = earlier.logical_type in ("date", "duration") and branch.kind in _TEXTS
    is_text = branch.logical_type == "duration" and earlier.kind == "string"
    return parses_text or is_text or earlier.kind in _ALSO_TAKEN_BY.get(branch.kind, ())


def _may_fit(shown: Type, other: Type, seen: set[tuple[Type, Type]]) -> bool:
    """Return whether the JSON of some value of the type `shown` may be a value of `other` too."""
    if (shown, other) in seen:
        return True
    fits = partial(_may_fit, seen=seen | {(shown, other)})
    if "union" in (shown.kind, other.kind):
        return any(
            starmap(fits, product(*(it.members if it.kind == "union" else [it] for it in (shown, other))))
        )
    if shown.kind == other.kind == "record":
        return shown is other or (
            shown.fields.keys() <= other.fields.keys()
            and all(
                fits(shown.fields[name].type, each.type) if name in shown.fields else each.has_valid_default
                for name, each in other.fields.items()
            )
        )
    if (shown.kind, other.kind) == _OBJECTS:
        return all(fits(each.type, other.members[0]) for each in shown.fields.values())
    if shown.kind == other.kind == "enum":
        return not set(shown.attributes["symbols"]).isdisjoint(other.attributes["symbols"])
    return not _json_kinds(shown).isdisjoint(_json_kinds(other))


def _json_kinds(kind: Type) -> set[str]:
    if kind.kind in _INTEGERS + _FRACTIONS or kind.logical_type == "decimal":
        return {"number", "string"} if kind.kind in _INTEGERS and kind.logical_type else {"number"}
    return {"string" if kind.kind in _TEXTS + _BYTES else "object" if kind.kind in _OBJECTS else kind.kind}


def _only_fit(value: Mapping[str, Any], fitting: list[Type]) -> Type | None:
    """Choose among the records and the map that a dict fits, in a union that has several."""
    if not fitting:
        return None  # fastavro names the unknown fields.
    # A record that needs none of its defaults fits better than one that does.
    best = [each for each in fitting if each.kind == "map" or each.fields.keys() <= value.keys()]
    if not any(each.kind == "record" for each in best):
        best = fitting
    names = " and ".join(map(branch_name, best))
    if isinstance(value, Branch):
        problem = f"was read as {value.avro_branch}, but here it fits only {names}"
    elif len(best) > 1:
        problem = f"fits {names}"
    else:
        return best[0]
    raise ValueError(f"a value in a union {problem}; to choose a branch, pass (NAME, value)")


class Brancher:
    """Puts a value's unions into fastavro's notation `(branch, value)`, wherever the choice is not obvious.

    `mixed` has the types that contain a mixed union. A value that remembers a branch which it still fits gets
    that one. A dict that could be several branches is refused, and any other value gets fastavro's choice.
    """

    def __init__(self, mixed: set[Type]) -> None:
        self._mixed = mixed
        self._codecs: dict[Type, Codec] = {}
        self._doubted: set[Type] = set()

    def named(self, value: Any, kind: Type) -> Any:
        """`value` must be valid."""
        if kind not in self._mixed or value is None:
            return value
        if kind.kind == "union":
            return self._union(value, kind)
        if kind.kind == "array":
            return [self.named(each, kind.members[0]) for each in value]
        if kind.kind == "map":
            return {key: self.named(each, kind.members[0]) for key, each in value.items()}
        fields = kind.fields
        return {key: self.named(it, fields[key].type) if key in fields else it for key, it in value.items()}

    def marked(self, value: Any, kind: Type) -> Any:
        """Replace `(branch, value)` by a value that remembers the branch, where fastavro's validation does
        not know that notation: for enums, fixed types, logical types, maps and arrays.
        """
        if kind not in self._mixed:
            return value
        if kind.kind == "union":
            return self._marked_union(value, kind)
        if kind.kind == "array":
            return [self.marked(it, *kind.members) for it in value] if isinstance(value, list) else value
        if not isinstance(value, Mapping):
            return value
        types = (
            dict.fromkeys(value, *kind.members)
            if kind.members
            else {name: it.type for name, it in kind.fields.items()}
        )
        parts = {key: self.marked(it, types[key]) if key in types else it for key, it in value.items()}
        return in_branch(parts, value.avro_branch) if isinstance(value, Branch) else parts

    def _marked_union(self, value: Any, union: Type) -> Any:
        if not (isinstance(value, tuple) and len(value) == 2):
            return reduce(self.marked, union.members, value)
        branch = next((each for each in union.members if branch_name(each) == value[0]), None)
        if branch is None or not self._fits(item := self.marked(value[1], branch), branch):
            return value
        if branch.kind == "array":
            return list(item)
        is_known = branch.kind == "record" or not (branch.name or branch.members or branch.logical_type)
        return (value[0], item) if is_known else in_branch(without_branch(item), value[0])

    def _union(self, value: Any, union: Type) -> Any:
        if isinstance(value, tuple):
            name, value = value
            branch = next((each for each in union.members if branch_name(each) == name), None)
            return name, value if branch is None else self.named(value, branch)
        if (branch := self._remembered(value, union) or self._usual(value, union)) is None:
            if isinstance(value, Branch):
                self._warn_of_scalar(value, union)
            return value
        return branch_name(branch), self.named(value, branch)

    def _warn_of_scalar(self, value: Branch, union: Type) -> None:
        if (
            union not in self._doubted
            and is_mixed(union)
            and (chosen := self._first_fit(value, union.members))
        ):
            self._warn(union, f"was read as {value.avro_branch}, which it cannot be here", chosen)

    def _first_fit(self, value: Any, branches: list[Type]) -> Type | None:
        """Return the branch that fastavro chooses for a scalar."""
        fitting = [each for each in branches if _is_taken(value, [self._codec(each)])]
        doubles = [each for each in fitting if each.kind == "double" and fitting[0].kind == "float"]
        return next(iter(doubles or fitting), None)

    def _remembered(self, value: Any, union: Type) -> Type | None:
        if not isinstance(value, Branch):
            return None
        name = value.avro_branch
        same = [each for each in union.members if branch_name(each) == name]
        renamed = [each for each in union.members if name in each.aliases]
        moved = [each for each in union.members if each.name.rpartition(".")[2] == name.rpartition(".")[2]]
        return next((each for each in same or renamed or moved if self._fits(value, each)), None)

    def _usual(self, value: Any, union: Type) -> Type | None:
        """Return the branch for a list or a dict. Raises ValueError if it would be a guess."""
        if not isinstance(value, Mapping):
            is_items = not isinstance(value, str | bytes | bytearray)
            arrays = [each for each in union.members if each.kind == "array" and is_items]
            return next((each for each in arrays if self._fits(value, each)), None)
        objects = [each for each in union.members if each.kind in _OBJECTS]
        if len(objects) > 1:
            return _only_fit(value, [each for each in objects if self._fits(value, each)])
        if objects and isinstance(value, Branch) and is_mixed(union):
            self._warn(union, f"was read as {value.avro_branch}, which it cannot be here", objects[0])
        return next(iter(objects), None)

    def _warn(self, union: Type, problem: str, chosen: Type) -> None:
        if union not in self._doubted:
            self._doubted.add(union)
            _logger.warning(
                "an Avro value %s, and is written as %s; to choose a branch, pass (NAME, value), or read "
                "the value with a serializer whose `schema` has this union",
                problem,
                branch_name(chosen),
            )

    def _codec(self, branch: Type) -> Codec:
        if branch not in self._codecs:
            self._codecs[branch] = Codec(ForWriting(branch))
        return self._codecs[branch]

    def _fits(self, value: Any, branch: Type) -> bool:
        is_record = branch.kind == "record" and isinstance(value, Mapping)
        has_known_fields = not is_record or value.keys() - {"-type"} <= branch.fields.keys()
        return has_known_fields and self._codec(branch).fits(value)
