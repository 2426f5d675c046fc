"""The columns of a topic: their names and types, chosen from a sample of records. No I/O.

A field's type is the first of these that exists: the user's declaration, the type in the record's schema, the
type that the record's writer published in a header, and the type that is inferred from the values.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import pyarrow as pa

from streamkeep.consumer.records import ConsumedBatch, Headers
from streamkeep.datatypes.arrow_values import arrow_type
from streamkeep.datatypes.columns import CONVERSION_ERRORS, Origin
from streamkeep.datatypes.declarations import (
    JSON,
    MAX_DECIMAL_DIGITS,
    NULL,
    TEXT,
    ColumnType,
    hinted_types,
    parse_type,
    published_types,
)
from streamkeep.datatypes.inference import Shape
from streamkeep.datatypes.row_keys import NULL_KEYS, is_null_key
from streamkeep.datatypes.values import decode, encode
from streamkeep.tables.fallbacks import Fallbacks, is_utf8
from streamkeep.tables.formats import Formats
from streamkeep.tables.notices import Lookalike, Notice, completion_notice, lookalikes
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

RECORD_COLUMNS = ("_partition", "_offset", "_timestamp", "_key", "_value", "_headers")
RECORD_TYPE = "_record_type"
"""The column with the name of each value's type in its schema. A table has it only on request."""
TIMESTAMP = pa.timestamp("ms", "UTC")
HEADERS = pa.list_(pa.struct({"name": pa.string(), "value": pa.binary()}))
BINARY = ColumnType("binary")


@dataclass(frozen=True, slots=True)
class Field:
    """A field of the records' values, or their key, and the type of its column.

    The type is NULL if the sample had only nulls, and the column is then text. `as_text` is the same field
    as text, if it has a richer type although JSON has its values as strings, arrays or objects.
    `is_stored_text` says that its type was inferred from JSON which `_value` has as text. `notice` is the
    warning for every read of it. `hint` is another type that Streams has derived for it. `fallbacks` say
    which odd records have cost the column its natural type or name, and every read of it warns of them.
    """

    name: str
    type: ColumnType
    origin: Origin
    lookalikes: tuple[Lookalike, ...] = ()
    as_text: Field | None = None
    is_stored_text: bool = False
    notice: Notice | None = None
    hint: ColumnType | None = None
    fallbacks: tuple[Notice, ...] = ()

    @property
    def depends_on_sample(self) -> bool:
        """Whether the sample has decided the type, or the scale of a decimal published without one."""
        is_widest = self.type.size is not None and self.type.size[0] == MAX_DECIMAL_DIGITS
        return self.origin == "inferred" or (self.origin == "known" and is_widest)

    @property
    def arrow_type(self) -> pa.DataType:
        return arrow_type(self.type, in_table=True)


@dataclass(frozen=True, slots=True)
class Columns:
    """The Arrow schema of a topic's table, the field from which each column is read, and the formats of the
    records. Record metadata columns such as `_offset` have no field. `aliases` has the column of each earlier
    name of a field.
    """

    schema: pa.Schema
    fields: Mapping[str, Field]
    key: Field
    value: Field
    formats: Formats
    aliases: Mapping[str, str]

    def with_text(self, names: Collection[str]) -> Columns:
        """Return these columns with the named ones as text, in which each value is as JSON has it."""
        return self._with({name: (name in names and it.as_text) or it for name, it in self.fields.items()})

    def with_record_type(self) -> Columns:
        """Return these columns with RECORD_TYPE, unless a field has that name."""
        if RECORD_TYPE in map(str.lower, self.schema.names):
            return self
        return replace(self, schema=self.schema.append(pa.field(RECORD_TYPE, pa.string())))

    def with_json(self, names: Collection[str]) -> Columns:
        """Return these columns with the named ones as JSON, which holds every value."""
        return self._with(
            {**self.fields, **{it: Field(self.fields[it].name, JSON, "declared") for it in names}}
        )

    def with_hints(self, names: Collection[str], batches: Iterable[pa.RecordBatch]) -> Columns:
        """Give the named columns their hinted types, if these can hold all the JSON values in `batches`."""
        fields, shapes = dict(self.fields), {name: Shape(depth=1) for name in names}
        for name, shape in shapes.items():
            shape.expect(fields[name].hint or TEXT)
        for batch in batches:
            for name, shape in shapes.items():
                shape.add(decode(each.encode()) for each in batch[name].to_pylist() if each is not None)
        for name, shape in shapes.items():
            if (column_type := shape.column_type()) != TEXT:
                fields[name] = _field(fields[name].name, shape, column_type)
        return self._with(fields)

    def _with(self, fields: Mapping[str, Field]) -> Columns:
        types = {it.name: fields[it.name].arrow_type if it.name in fields else it.type for it in self.schema}
        return replace(self, schema=pa.schema(types, self.schema.metadata), fields=fields)


def column_keys(batch: ConsumedBatch[Any, Any]) -> list[Any]:
    """Return the keys for the column `_key`, in which the key None of a Streams table is NULL."""
    keys: list[Any] = list(batch.keys or [None] * len(batch))
    if batch.headers and any(each in keys for each in NULL_KEYS):
        return [None if is_null_key(key, batch.headers.get(at, ())) else key for at, key in enumerate(keys)]
    return keys


class Sample:
    """Chooses a table's columns from a sample of records.

    `declared` maps field names to types that replace all others. An unknown type raises ValueError.
    """

    def __init__(self, declared: Mapping[str, str] | None, formats: Formats | None = None) -> None:
        if not isinstance(declared, Mapping | None):
            raise TypeError("columns takes a mapping from names to types, such as {'delay': 'double'}")
        self._declared = {name: parse_type(each) for name, each in (declared or {}).items()}
        self._key_type, self._value_type = (self._declared.pop(name, None) for name in ("_key", "_value"))
        if self._value_type not in (None, TEXT, BINARY):
            raise ValueError(f"columns: _value must be text or binary, not {str(self._value_type)!r}")
        self._is_value_declared = self._value_type is not None
        self._batches: list[ConsumedBatch] = []
        self._formats = formats or Formats()
        self._values, self._keys = Shape(is_basic=self._formats.is_basic), Shape(depth=1)
        self._texts = Shape(is_basic=True)
        """The shape of the values' whole texts, which may be bare numbers or times."""
        self._has_schemas = False
        self._aliases: dict[str, str] = {}
        self._hints: dict[str, ColumnType] = {}
        self._untyped_keys: ColumnType | None = None
        """TEXT or BINARY, once the sample has a key without a schema."""

    def add_batch(self, batch: ConsumedBatch) -> None:
        """Add records to the sample, and keep them, so that a warning can name an odd one."""
        self._batches.append(batch)
        self.add(column_keys(batch), batch.values, batch.headers.values())

    def add(
        self, keys: Iterable[bytes | None], values: Iterable[bytes | None], headers: Iterable[Headers] = ()
    ) -> None:
        """Add records to the sample. A value that is not an object contributes no fields."""
        self._add_keys(filter(None, keys))
        objects, texts, schemas = [], [], {}
        for value in filter(None, values):
            # A read reports what cannot be decoded, with its offset.
            with suppress(*CONVERSION_ERRORS):
                if self._value_type != BINARY:
                    texts.append(self._text_of(self._formats.value_bytes(value) or b""))
                column_type, fields = self._formats.fields(value)
                objects.append(fields)
                schemas[id(column_type)] = column_type
                self._aliases |= self._formats.aliases(value)
        self._texts.add(texts)
        for column_type in filter(None, schemas.values()):
            self._has_schemas = True
            if column_type.kind == "struct":
                self._values.expect(column_type)
        has_writer_types = not self._formats.is_basic and id(None) in schemas
        headers = list(headers) if has_writer_types else []
        published = {id(each): each for each in map(published_types, headers)}
        self._values.add_objects(objects, filter(None, published.values()))
        for hints in map(hinted_types, headers):
            self._hints |= {name: each for name, each in hints.items() if name in self._values.members}

    def _text_of(self, value: bytes) -> str | None:
        """Return a value as text. One that is not UTF-8 makes `_value` binary, unless it is declared."""
        try:
            return value.decode()
        except UnicodeDecodeError:
            self._value_type = self._value_type or BINARY
            return None

    def _value_field(self) -> Field:
        found = []
        if self._value_type != BINARY and (holds := self._texts.text_holds()):
            problem = f"'_value' holds {holds[0]} but is text, so it is compared letter by letter"
            is_code = holds[0] == "integers" and not self._texts.has_placeholders
            found.append(Lookalike("_value", Notice(f"{problem}; cast it first"), is_code))
        return Field("_value", self._value_type or TEXT, "inferred", tuple(found))

    def _add_keys(self, keys: Iterable[bytes]) -> None:
        values: list[Any] = []
        for key in dict.fromkeys(keys):
            with suppress(*CONVERSION_ERRORS):
                column_type, value = self._formats.key(key)
                if column_type is not None:
                    self._keys.expect(column_type)
                elif is_utf8(value):
                    value, self._untyped_keys = value.decode(), self._untyped_keys or TEXT
                else:
                    self._untyped_keys = BINARY
                values.append(value)
        self._keys.add(values)

    def is_conclusive(self) -> bool:
        """Return whether the sample is enough to infer the columns: it has at least one field, and the type
        of every field is known.
        """
        shapes = self._values.members
        return bool(shapes) and all(
            name in self._declared or shape.column_type() != NULL for name, shape in shapes.items()
        )

    def _warn_of_wrong_case(self) -> None:
        sampled = {name.lower(): name for name in self._values.members if name not in self._declared}
        for name in self._declared:
            if name not in self._values.members and (similar := sampled.get(name.lower())):
                _logger.warning(
                    "no sampled record has the declared field %r; field names are case-sensitive, so did "
                    "you mean %r?",
                    name,
                    similar,
                )

    def columns(self) -> Columns:
        """Return the table's columns: the fields in the order in which they first appeared, the declared
        fields that never appeared, and then RECORD_COLUMNS.
        """
        self._warn_of_wrong_case()
        fallbacks = Fallbacks(self._batches, self._formats)
        self._ignore_odd_records(fallbacks)
        by_name = self._sampled_fields()
        # A field's old name counts only if the sample has the new one, and no longer the old one.
        renamed = {old: new for old, new in self._aliases.items() if new in by_name and old not in by_name}
        by_name |= {
            name: Field(renamed.get(name, name), it, "declared") for name, it in self._declared.items()
        }
        names = _column_names(list(by_name))
        fields = {column: by_name[name] for name, column in names.items()}
        key = self._key_field()
        schema = self._schema(fields, key)
        taken = set(map(str.lower, schema.names))  # SQL ignores case.
        aliases = {old: names[new] for old, new in renamed.items() if old.lower() not in taken}
        columns = Columns(schema, fields, key, self._value_field(), self._formats, aliases)
        return self._with_fallbacks(columns, fallbacks)

    def _ignore_odd_records(self, fallbacks: Fallbacks) -> None:
        shapes = self._values.members
        for name in shapes.keys() - self._declared.keys():
            shapes[name] = fallbacks.usual_shape(name, shapes[name])
        if self._untyped_keys == BINARY and fallbacks.has_text_keys():
            self._untyped_keys = TEXT
        if self._value_type == BINARY and not self._is_value_declared and fallbacks.has_text_values():
            self._value_type = TEXT

    def _sampled_fields(self) -> dict[str, Field]:
        """Return the fields of the sampled values, by their names in the records."""
        by_name = {
            name: _field(name, each, self._type_of(each)) for name, each in self._values.members.items()
        }
        if not self._has_schemas and self._value_type != BINARY:  # Then `_value` is the JSON as it is stored.
            by_name = {
                name: replace(it, is_stored_text=it.origin == "inferred") for name, it in by_name.items()
            }
        for name, hint in self._hints.items():
            field = by_name[name]
            if hint not in (TEXT, field.type) and field.type.contains("text"):
                as_text = field.as_text and replace(field.as_text, hint=hint)
                by_name[name] = replace(field, hint=hint, as_text=as_text)
        return by_name

    def _type_of(self, shape: Shape) -> ColumnType:
        return shape.column_type() if self._formats.types else _with_text_uuids(shape.column_type())

    def _key_field(self) -> Field:
        if self._key_type:
            return Field("_key", self._key_type, "declared")
        key_type = self._untyped_keys or self._type_of(self._keys)
        return _field("_key", self._keys, TEXT if key_type == NULL else key_type)

    def _schema(self, fields: Mapping[str, Field], key: Field) -> pa.Schema:
        value = arrow_type(self._value_type or TEXT)
        record_types = (pa.int32(), pa.int64(), TIMESTAMP, key.arrow_type, value, HEADERS)
        schema = pa.schema(
            {column: field.arrow_type for column, field in fields.items()}
            | dict(zip(RECORD_COLUMNS, record_types, strict=True))
        )
        return schema.with_metadata(_pandas_metadata({**fields, "_key": key}))

    def _with_fallbacks(self, columns: Columns, fallbacks: Fallbacks) -> Columns:
        fields, key, value = dict(columns.fields), columns.key, columns.value
        respelled = fallbacks.of_names({it.name: column for column, it in fields.items()})
        for column, field in columns.fields.items():
            if field.origin == "declared":
                continue
            notices, parts = fallbacks.of_type(field.name, self._values.members[field.name])
            # This warning makes the one about comparing the same text needless, but hints depend on that.
            others = tuple(it for it in field.lookalikes if field.hint or it.name not in parts)
            notices += [respelled[field.name]] if field.name in respelled else []
            fields[column] = replace(field, fallbacks=tuple(notices), lookalikes=others)
        if key.origin != "declared":
            key = replace(key, fallbacks=tuple(fallbacks.of_keys(self._keys, key.type)))
        if value.type == BINARY and not self._is_value_declared:
            value = replace(value, fallbacks=tuple(fallbacks.of_binary_values()))
        return replace(columns, fields=fields, key=key, value=value)


def _with_text_uuids(column_type: ColumnType) -> ColumnType:
    """In pandas and Polars, a UUID equals no text, so a filter or a join would silently find nothing."""
    if column_type.kind == "uuid":
        return TEXT
    if not column_type.contains("uuid"):
        return column_type
    return column_type._replace(children=tuple(map(_with_text_uuids, column_type.children)))


def _field(name: str, shape: Shape, column_type: ColumnType) -> Field:
    origin: Origin = "known" if shape.is_known else "inferred"
    is_rich = column_type.kind not in ("text", "null", "json") and shape.is_text_in_json
    as_text = _field(name, shape, TEXT) if is_rich else None
    return Field(
        name,
        column_type,
        origin,
        tuple(lookalikes(name, shape, column_type)),
        as_text,
        notice=completion_notice(name, shape, column_type),
    )


def _column_names(names: list[str]) -> dict[str, str]:
    """Return a dict from JSON field name to unique column name. A name that is already taken, ignoring case,
    gets a numeric suffix.
    """
    taken, reserved = {"", *RECORD_COLUMNS}, {name.lower() for name in names}
    columns = {}
    for name in names:
        column, number = name, 0
        while column.lower() in taken or (number and column.lower() in reserved):
            number += 1
            column = f"{name}_{number}"
        taken.add(column.lower())
        columns[name] = column
    return columns


def _pandas_metadata(fields: Mapping[str, Field]) -> dict[str, bytes]:
    """Return Arrow schema metadata that makes pandas use nullable integer and boolean types. Without it, a
    single null turns an integer column into floats, which lose digits.
    """
    nullable = {"integer": ("int64", "Int64"), "boolean": ("bool", "boolean")}
    columns = [
        {"name": name, "field_name": name, "pandas_type": types[0], "numpy_type": types[1], "metadata": None}
        for name, field in fields.items()
        if (types := nullable.get(field.type.kind))
    ]
    return {"pandas": encode({"index_columns": [], "column_indexes": [], "columns": columns})}
