"""Transforms, like Kafka Connect's single message transforms: functions that map a record to one record,
several, or None. The built-in transforms edit JSON objects."""

from __future__ import annotations

import math
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from functools import cached_property
from typing import Any, Literal, TypeAlias

import msgspec
from msgspec import Raw

from streamkeep._program.user_functions import GENERATOR, PLAIN, kind_of
from streamkeep.connect.errors import Refused, Rejected
from streamkeep.connect.policy import Policy
from streamkeep.connect.records import DecodedRecord, Record
from streamkeep.connect.settings.definition import Definition
from streamkeep.connect.settings.plugins import load_object
from streamkeep.connect.settings.schema import build, suggestion
from streamkeep.datatypes.declarations import TYPES_HEADER, ColumnType, published_types, types_header
from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges
from streamkeep.datatypes.inference import is_typed_text, type_of
from streamkeep.datatypes.times import check_formats, format_of, iso_text, read_date, read_instant
from streamkeep.datatypes.values import decode
from streamkeep_common.settings.moments import TimeError

Transform: TypeAlias = Callable[[Record], Record | Iterable[Record] | None]
Row: TypeAlias = dict[str, Raw]
"""A JSON object's fields by name. The values remain JSON text, so that numbers keep all their digits."""

_ROW = msgspec.json.Decoder(Row)
_NULL = Raw(b"null")
_MAX_DIGITS = 100
_CAST_KINDS = {"int": "integer", "float": "double", "string": "text", "bool": "boolean"}


class _RowTransform(ABC):
    fields: Collection[str]
    chooses_names = False
    edits_wrapper = True
    """Whether `edit` also sees the object that wraps a union's record in its type's name."""

    def __call__(self, record: Record) -> Record:
        changes = record.value_changes if isinstance(record, DecodedRecord) else NO_CHANGES
        aliases = self._named_aliases(changes)
        if record.value is not None:
            record.value = self._edited(record.value, aliases, changes.wrapper)
        if published := published_types(record.headers):
            header = types_header(self._under_aliases(self.retype, published.members, aliases))
            record.headers = [header if each[0] == TYPES_HEADER else each for each in record.headers]
        return record

    def _named_aliases(self, changes: FieldChanges) -> dict[str, str]:
        """Return the earlier name by which this transform knows each field that its schema has renamed."""
        return {
            name: alias
            for name, aliases in changes.aliases.items()
            for alias in aliases
            if alias in self.fields and name not in self.fields
        }

    def _edited(self, value: bytes, aliases: Mapping[str, str], wrapper: str = "") -> bytes:
        try:
            row = _ROW.decode(value)
        except msgspec.DecodeError as error:
            raise Rejected(f"the value is not a JSON object: {error}") from None
        if wrapper and not self.edits_wrapper:
            wrapper = wrapper if wrapper in row else next(iter(row), "")  # `rename` may have changed it.
        is_named = self.edits_wrapper and wrapper in self.fields
        if wrapper and not is_named and (inner := bytes(row.get(wrapper, _NULL)))[:1] == b"{":
            row[wrapper] = Raw(self._edited(inner, aliases))
            if not self.edits_wrapper:
                return msgspec.json.encode({wrapper: row[wrapper]})
        return msgspec.json.encode(self._under_aliases(self.edit, row, aliases))

    def _under_aliases(
        self,
        edit: Callable[[dict[str, Any]], dict[str, Any]],
        fields: dict[str, Any],
        aliases: Mapping[str, str],
    ) -> dict[str, Any]:
        """Edit the fields while some of them have their aliases as their names."""
        used = {name: alias for name, alias in aliases.items() if name in fields and alias not in fields}
        if not used:
            return edit(fields)
        edited = edit({used.get(name, name): each for name, each in fields.items()})
        names = {} if self.chooses_names else {alias: name for name, alias in used.items()}
        return {names.get(name, name): each for name, each in edited.items()}

    def retype(self, types: dict[str, ColumnType]) -> dict[str, ColumnType]:
        """Return the published types of the edited row. By default, the edited fields lose theirs."""
        return {name: each for name, each in types.items() if name not in self.fields}

    @abstractmethod
    def edit(self, row: Row) -> dict[str, Any]: ...


@dataclass(frozen=True)
class Rename(_RowTransform):
    """Renames fields. A record in which two fields would get the same name is rejected."""

    fields: dict[str, str]
    """The new name of each field, by its old name."""
    chooses_names = True

    def __call__(self, record: Record) -> Record:
        record = super().__call__(record)
        if isinstance(record, DecodedRecord):
            record.value_changes = record.value_changes.renamed(self.fields)
        return record

    def edit(self, row: Row) -> Row:
        renamed = {self.fields.get(name, name): value for name, value in row.items()}
        if len(renamed) < len(row):
            raise self._collision(row)
        return renamed

    def _collision(self, row: Row) -> Rejected:
        """The last field that takes a name is the newcomer, as when a table reuses a renamed column's."""
        owners = {self.fields.get(name, name): name for name in row}
        first = next(name for name in row if owners[self.fields.get(name, name)] != name)
        taken = self.fields.get(first, first)
        free = f"{taken}_2"
        while free in owners:
            free += "_2"
        entry = " = ".join(msgspec.json.encode(each).decode() for each in (owners[taken], free))
        return Rejected(
            f"renaming would give two fields the same name: {first!r} and {owners[taken]!r} would both be "
            f"{taken!r}. To keep them apart, put `{entry}` into the fields of that `rename` transform"
        )

    def retype(self, types: dict[str, ColumnType]) -> dict[str, ColumnType]:
        return {self.fields.get(name, name): each for name, each in types.items()}


@dataclass(frozen=True)
class Keep(_RowTransform):
    """Removes all fields but these, so that a new or renamed field is not published."""

    fields: frozenset[str] | dict[str, frozenset[str]]
    """The names of the fields to publish: one list, or a list for each table. A table is named by its topic,
    or by its end after a dot, such as `orders` or `public.orders`. A schema's aliases do not count."""
    edits_wrapper = False

    def __post_init__(self) -> None:
        if not self.fields or (isinstance(self.fields, dict) and not all(self.fields.values())):
            raise ValueError("keep: `fields` must name at least one field in each list")

    @cached_property
    def tables(self) -> dict[str, Keep]:
        """Return the transform of each table, or nothing if there is one list for all."""
        return (
            {name: Keep(each) for name, each in self.fields.items()} if isinstance(self.fields, dict) else {}
        )

    def for_topic(self, topic: str) -> Keep:
        """Return the transform of the table with the longest name that fits, or raise Refused."""
        name = topic
        while name not in self.tables:
            _, dot, name = name.partition(".")
            if not dot:
                raise Refused(
                    f"the transform 'keep' has no list for the topic '{topic}'; add one for "
                    f"'{topic.rpartition('.')[2]}' to its `fields`"
                )
        return self.tables[name]

    def __call__(self, record: Record) -> Record:
        if self.tables:
            return self.for_topic(record.topic)(record)
        if isinstance(record, DecodedRecord) and record.value_changes.wrapper:  # Its types name every field.
            record.headers = [each for each in record.headers if each[0] != TYPES_HEADER]
        return super().__call__(record)

    def _named_aliases(self, _changes: FieldChanges) -> dict[str, str]:
        return {}

    def edit(self, row: Row) -> Row:
        return {name: value for name, value in row.items() if name in self.fields}

    def retype(self, types: dict[str, ColumnType]) -> dict[str, ColumnType]:
        return {name: each for name, each in types.items() if name in self.fields}


@dataclass(frozen=True)
class Drop(_RowTransform):
    """Removes fields."""

    fields: frozenset[str]
    """The names of the fields to remove."""
    unrelated: frozenset[str] = frozenset()
    """New fields that are not one of `fields` under another name. `"*"` stands for all."""

    def edit(self, row: Row) -> Row:
        return {name: value for name, value in row.items() if name not in self.fields}


@dataclass(frozen=True)
class Mask(_RowTransform):
    """Replaces the values of fields. Null stays null."""

    fields: frozenset[str]
    """The names of the fields to mask."""
    replacement: str | int = "****"
    """The value to write in place of each masked value."""
    unrelated: frozenset[str] = frozenset()
    """New fields that are not one of `fields` under another name. `"*"` stands for all."""

    def edit(self, row: Row) -> dict[str, Any]:
        return row | {name: self.replacement for name in self.fields if row.get(name, _NULL) != _NULL}


@dataclass(frozen=True)
class Cast(_RowTransform):
    """Changes field types. Null stays null. A value that does not fit, as 1.5 for int, is rejected."""

    fields: dict[str, Literal["int", "float", "string", "bool", "timestamp", "date"]]
    """The new type of each field, by name. A timestamp becomes ISO 8601 text in UTC."""
    time_format: str | dict[str, str] | None = None
    """The format of times that are neither ISO 8601 nor epoch milliseconds: a unit such as `seconds`, or a
    `strptime` format. Give one for all fields, or a table of formats by field."""

    def __post_init__(self) -> None:
        check_formats(self.time_format)

    def edit(self, row: Row) -> dict[str, Any]:
        edited: dict[str, Any] = dict(row)
        for name, kind in self.fields.items():
            if row.get(name, _NULL) != _NULL:
                try:
                    edited[name] = _cast(bytes(row[name]).decode(), kind, format_of(self.time_format, name))
                except TimeError as error:
                    raise Rejected(f"field {name!r} cannot be cast to {kind}: it {error}") from None
                except (ValueError, ArithmeticError, KeyError):
                    raise Rejected(f"field {name!r} cannot be cast to {kind}") from None
        return edited

    def retype(self, types: dict[str, ColumnType]) -> dict[str, ColumnType]:
        return types | {name: ColumnType(_CAST_KINDS.get(kind, kind)) for name, kind in self.fields.items()}


@dataclass(frozen=True)
class Route:
    """Changes the topic of records."""

    topic: str
    """The new topic name, in which `\\1` stands for the first group of `pattern`."""
    pattern: str = "(.*)"
    """A regular expression. A topic is renamed only if its whole name matches."""

    def __post_init__(self) -> None:
        try:
            re.sub(self.pattern, self.topic, "")
        except (re.error, IndexError) as error:
            raise ValueError(f"route: {error}") from None

    def __call__(self, record: Record) -> Record:
        if found := re.fullmatch(self.pattern, record.topic):
            record.topic = found.expand(self.topic)
        return record


BUILT_IN: dict[str, type[Any]] = {
    "rename": Rename,
    "keep": Keep,
    "drop": Drop,
    "mask": Mask,
    "cast": Cast,
    "route": Route,
}


def load_transforms(definition: Definition, policy: Policy) -> list[Transform]:
    given = definition.transform
    return [_load(each, policy) for each in ([given] if isinstance(given, str | dict) else given)]


def apply_transforms(transforms: Sequence[Transform], record: Record) -> list[Record]:
    """Return the records that result from applying the transforms to `record`. The transforms work on copies,
    because the original may still have to go to the dead-letter topic.
    """
    records = [record]
    for transform in transforms:
        records = [result for each in records for result in _results(transform, each)]
    return records


def _results(transform: Transform, record: Record) -> list[Record]:
    if isinstance(transform, _RowTransform | Route):
        return _as_records(transform(record.copy()))
    results = _as_records(transform(Record.copy(record)))  # A user's function gets a plain record.
    if record.headers:
        for each in results:
            _drop_outdated_types(record, each)
    if not isinstance(record, DecodedRecord):
        return results
    changes = record.value_changes._replace(is_final=True)
    return [DecodedRecord.of(each, record.key_changes, changes) for each in results]


def _drop_outdated_types(before: Record, after: Record) -> None:
    """Stop publishing the types of the fields that a user's function has given another kind of value.

    Sinks would otherwise reject those values, as when a number is replaced by its hash.
    """
    if not isinstance(after.value, bytes) or after.value == before.value:
        return
    if not (published := published_types(before.headers)) or published_types(after.headers) != published:
        return
    if outdated := _retyped_fields(before.value or b"", after.value):
        header = types_header({it: each for it, each in published.members.items() if it not in outdated})
        after.headers = [header if each[0] == TYPES_HEADER else each for each in after.headers]


def _retyped_fields(before: bytes, after: bytes) -> set[str]:
    try:
        old, new = _ROW.decode(before), _ROW.decode(after)
        changed = (name for name, each in new.items() if name in old and each not in (old[name], _NULL))
        return {name for name in changed if _look_of(new[name]) != _look_of(old[name])}
    except (ValueError, RecursionError):  # It is no JSON object, and so has no fields.
        return set()


def _look_of(text: Raw) -> tuple[ColumnType, bool]:
    value = decode(bytes(text))
    return type_of(value), isinstance(value, str) and is_typed_text(value)


def _as_records(result: Record | Iterable[Record] | None) -> list[Record]:
    if result is None:
        return []
    is_several = isinstance(result, Iterable) and not isinstance(result, str | bytes | Mapping)
    records: list[Any] = list(result) if is_several else [result]  # type: ignore[arg-type]
    if not all(isinstance(each, Record) for each in records):
        raise Refused(f"a transform must return a Record, several or None, not {type(result).__name__}")
    return records


def _load(given: str | dict[str, Any], policy: Policy) -> Transform:
    settings = {"type": given} if isinstance(given, str) else dict(given)
    name = str(settings.pop("type", ""))
    if ":" not in name and name not in BUILT_IN:
        raise Refused(f"unknown transform type {name!r}{suggestion(name, BUILT_IN)}")
    found = BUILT_IN.get(name) or load_object(name, policy)
    if isinstance(found, type):
        found = build(found, settings)
    elif settings:
        raise Refused(f"transform {name} takes no settings, as it is not a dataclass")
    if not callable(found) or kind_of(found) not in (PLAIN, GENERATOR):
        raise Refused(f"transform {name} must be a function or other callable, and must not be async")
    return found


def _cast(source: str, kind: str, time_format: str | None) -> object:
    text = msgspec.json.decode(source, type=str) if source.startswith('"') else source
    if kind == "string":
        return text
    if kind == "timestamp":
        return iso_text(read_instant(text, time_format))
    if kind == "date":
        return read_date(text, time_format).isoformat()
    if kind == "bool":
        return {"true": True, "1": True, "false": False, "0": False}[text.lower()]
    number = Decimal(text)
    if kind == "float" and math.isfinite(number):
        return float(number)
    if kind == "int" and number.adjusted() < _MAX_DIGITS and number == number.to_integral_value():
        return int(number)
    raise ValueError(kind)
