"""Reads a Protobuf message as a later version of its type, which may have renamed, added and dropped fields.

Fields are matched by their numbers. No I/O.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any

from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from streamkeep._schema_formats.protobuf.comparison import compare_messages
from streamkeep.datatypes.declarations import ColumnType, struct_type
from streamkeep.datatypes.field_changes import FieldChanges
from streamkeep.datatypes.messages import message_json, typed_message

KeepsSymbol = Callable[[], bool]
"""Is asked at each symbol that the later version lacks. With False, the symbol becomes its number."""


def later_json(old: Message, later: Any, keeps_symbol: KeepsSymbol = lambda: True) -> Any:
    """Like `message_json`, for the descriptor `later`. Raises ValueError if it cannot be resolved."""
    new = message_json(_reparsed(old, later))
    return _with_dropped(new, message_json(old), later, old.DESCRIPTOR, keeps_symbol)


def later_typed(old: Message, later: Any, keeps_symbol: KeepsSymbol = lambda: True) -> tuple[ColumnType, Any]:
    """Like `typed_message`, for the descriptor `later`."""
    (new_type, new_value), (old_type, old_value) = typed_message(_reparsed(old, later)), typed_message(old)
    value = _with_dropped(new_value, old_value, later, old.DESCRIPTOR, keeps_symbol)
    return _cached_type(new_type, old_type, later, old.DESCRIPTOR), value


@lru_cache(maxsize=256)
def later_changes(earlier: Any, later: Any) -> FieldChanges:
    """Return how the fields differ if a message of the descriptor `earlier` is read as `later`."""
    written = {it.name: old.name for it in later.fields if (old := earlier.fields_by_number.get(it.number))}
    renamed = {name: old for name, old in written.items() if old not in later.fields_by_name}
    added = set(later.fields_by_name) - {*written, *earlier.fields_by_name}
    return FieldChanges({name: [old] for name, old in renamed.items()}, renamed, tuple(added))


def _reparsed(old: Message, later: Any) -> Message:
    if problem := _problem(later, old.DESCRIPTOR):
        raise ValueError(problem)
    data = old.SerializePartialToString(deterministic=True)
    try:
        new = GetMessageClass(later).FromString(data)
        back = type(old).FromString(new.SerializePartialToString())
    except DecodeError as error:
        raise ValueError(str(error)) from None
    # Protobuf allows a number to become narrower, and then cuts it off. A zero need not be written.
    if back != old and _set_values(back) != _set_values(old):
        raise ValueError(f"a value does not fit its field in {later.full_name}")
    return new


def _set_values(value: Any) -> Any:
    if isinstance(value, Message):
        return {field.number: _set_values(each) for field, each in value.ListFields() if each}
    if hasattr(value, "items"):
        return {key: _set_values(each) for key, each in value.items()}
    return repr(value) if isinstance(value, str | bytes | int | float) else list(map(_set_values, value))


@lru_cache(maxsize=256)
def _problem(later: Any, earlier: Any) -> str:
    return next(map(str, compare_messages(later, earlier).problems), "")


def _merged(
    new: dict[str, Any], old: dict[str, Any], later: Any, earlier: Any, merge: Callable[..., Any]
) -> dict[str, Any]:
    """Add the fields that `later` has dropped. `merge` does that for the fields that hold messages."""
    merged = dict(new)
    for field in earlier.fields:
        kept = later.fields_by_number.get(field.number)
        if kept is None and field.name in old:
            merged.setdefault(field.name, old[field.name])
            if (
                namesake := later.fields_by_name.get(field.name)
            ) and namesake.number not in earlier.fields_by_number:
                merged[field.name] = old[field.name]
        elif kept and kept.message_type and kept.name in new and field.name in old:
            merged[kept.name] = merge(new[kept.name], old[field.name], kept.message_type, field.message_type)
    return merged


def _with_dropped(new: Any, old: Any, later: Any, earlier: Any, keeps_symbol: KeepsSymbol) -> Any:
    if later is None or earlier is None or later.file.package == "google.protobuf":
        return new
    nested = partial(_with_dropped, keeps_symbol=keeps_symbol)
    if isinstance(new, list) and isinstance(old, list):
        return [nested(*pair, later, earlier) for pair in zip(new, old, strict=True)]
    if not (isinstance(new, dict) and isinstance(old, dict)):
        return new
    if later.GetOptions().map_entry:
        items = [each.fields_by_number[2].message_type for each in (later, earlier)]
        return {key: nested(each, old.get(key), *items) for key, each in new.items()}
    merged = _merged(new, old, later, earlier, nested)
    for old_name, name, symbols in _fields_with_dropped_symbols(later, earlier):
        if old.get(old_name) is not None:
            written = _with_symbols(old[old_name], symbols)
            if written != merged.get(name) and keeps_symbol():
                merged[name] = written
    return merged


@lru_cache(maxsize=256)
def _fields_with_dropped_symbols(later: Any, earlier: Any) -> list[tuple[str, str, dict[str, str]]]:
    """Return the fields whose enum has lost a number: each one's earlier name, its later name, and the later
    names of the symbols that remain.
    """
    found = []
    for field in earlier.fields:
        kept = later.fields_by_number.get(field.number)
        if kept and kept.is_repeated == field.is_repeated and _enum_of(field) and _enum_of(kept):
            names = {each.number: each.name for each in reversed(_enum_of(kept).values)}
            symbols = {
                each.name: names[each.number] for each in _enum_of(field).values if each.number in names
            }
            if len(symbols) < len(_enum_of(field).values):
                found.append((field.name, kept.name, symbols))
    return found


def _enum_of(field: Any) -> Any:
    is_map = field.message_type and field.message_type.GetOptions().map_entry
    return (field.message_type.fields_by_number[2] if is_map else field).enum_type


def _with_symbols(old: Any, symbols: dict[str, str]) -> Any:
    if isinstance(old, dict):
        return {key: symbols.get(each, each) for key, each in old.items()}
    return [symbols.get(each, each) for each in old] if isinstance(old, list) else symbols.get(old, old)


def _type_with_dropped(new: ColumnType, old: ColumnType, later: Any, earlier: Any) -> ColumnType:
    if later is None or earlier is None or new.kind != old.kind or not new.children:
        return new
    if new.kind == "struct":
        return struct_type(_merged(new.members, old.members, later, earlier, _type_with_dropped))
    if new.kind == "map":
        later, earlier = (each.fields_by_number[2].message_type for each in (later, earlier))
    item = _type_with_dropped(new.children[-1], old.children[-1], later, earlier)
    return new._replace(children=(*new.children[:-1], item))


_cached_type = lru_cache(maxsize=256)(_type_with_dropped)
"""Tables and sinks tell types apart by their identity."""
