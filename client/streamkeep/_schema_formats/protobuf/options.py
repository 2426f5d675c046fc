"""Prints the options and literals of a Protobuf descriptor."""

from __future__ import annotations

from collections.abc import Container
from typing import Any

from google.protobuf import text_encoding, text_format
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass
from google.protobuf.unknown_fields import UnknownFieldSet

from streamkeep._schema_formats.model import InvalidSchemaError


def quoted(value: str | bytes) -> str:
    escaped = text_encoding.CEscape(value, as_utf8=isinstance(value, str))  # type: ignore[arg-type]
    return f'"{escaped}"'


def assignments(options: Message, pool: DescriptorPool, hidden: Container[str]) -> list[str]:
    """Return `name = value` for each option, by number. `pool` has the definitions of custom options.

    A name that starts with one of the `hidden` gets a leading dot.
    """
    if not options.ByteSize():
        return []
    options = _with_extensions(options, pool)
    if unknown := UnknownFieldSet(options):
        number, kind = unknown[0].field_number, options.DESCRIPTOR.name
        raise InvalidSchemaError(f"no import defines the option {number} in the schema's {kind}")
    found: list[str] = []
    for field, value in options.ListFields():
        dot = "." if field.full_name.partition(".")[0] in hidden else ""
        name = f"({dot}{field.full_name})" if field.is_extension else field.name
        values = value if field.is_repeated else [value]
        found += [f"{name} = {_literal(field, each, pool)}" for each in values]
    return found


def _with_extensions(options: Message, pool: DescriptorPool) -> Message:
    try:
        kind = GetMessageClass(pool.FindMessageTypeByName(options.DESCRIPTOR.full_name))
    except KeyError:  # Without descriptor.proto, nothing can have defined a custom option.
        return options
    try:
        return kind.FromString(options.SerializeToString())
    except DecodeError as error:
        raise InvalidSchemaError(f"the Protobuf schema has an invalid option: {error}") from None


def _literal(field: Any, value: Any, pool: DescriptorPool) -> str:
    if isinstance(value, Message):
        return f"{{ {text_format.MessageToString(value, as_one_line=True, descriptor_pool=pool)} }}"
    if isinstance(value, str | bytes):
        return quoted(value)
    if field.enum_type is not None and value in field.enum_type.values_by_number:
        return str(field.enum_type.values_by_number[value].name)
    return repr(value).lower()
