"""Finds the faults in Avro and Protobuf values that their decoders let pass. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from io import BytesIO
from typing import Any

from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

from streamkeep.serializers.registry.avro import AvroFormat
from streamkeep.serializers.registry.avro_wire import Definition

_INTS = range(-(2**31), 2**31)
_LONGS = range(-(2**63), 2**63)
_SIZES = range(2**63)
_WIDTHS = {"null": 0, "float": 4, "double": 8}


class AvroChecker:
    """Checks the ranges of numbers, booleans and indexes. fastavro takes the index -1 for the last symbol."""

    def __init__(self, text: str, imports: Mapping[str, str]) -> None:
        form = AvroFormat(text, imports)
        definition = Definition(form.type, is_anonymous=True)
        self._schema, self._named, self._is_raw = definition.schema, definition.named, form.is_raw

    def check(self, payload: bytes) -> None:
        """Raise ValueError if a value that could be decoded is not valid."""
        if not self._is_raw:
            self._check(self._schema, BytesIO(payload))

    def _check(self, schema: Any, source: BytesIO) -> None:
        if isinstance(schema, list):
            self._check(schema[_number(source, "union index", range(len(schema)))], source)
            return
        if isinstance(schema, str):
            schema = self._named.get(schema, {"type": schema})
        match kind := schema["type"]:
            case "record" | "error":
                for field in schema["fields"]:
                    self._check(field["type"], source)
            case "array" | "map":
                self._check_blocks(
                    [schema["items"]] if kind == "array" else ["string", schema["values"]], source
                )
            case "enum":
                _number(source, "enum index", range(len(schema["symbols"])))
            case "int" | "long":
                _number(source, kind, _INTS if kind == "int" else _LONGS)
            case "string" | "bytes":
                source.read(_number(source, "length", _SIZES))
            case "boolean":
                if source.read(1) > b"\1":
                    raise ValueError("invalid Avro data: a boolean is neither 0 nor 1")
            case _:
                source.read(schema["size"] if kind == "fixed" else _WIDTHS[kind])

    def _check_blocks(self, parts: list[Any], source: BytesIO) -> None:
        while count := _number(source, "count", _LONGS):
            if count < 0:
                _number(source, "length", _SIZES)
            for _ in range(abs(count)):
                for each in parts:
                    self._check(each, source)


def _number(source: BytesIO, what: str, allowed: range) -> int:
    zigzag = 0
    for shift in range(0, 70, 7):
        byte = source.read(1)
        zigzag |= (int.from_bytes(byte) & 0x7F) << shift
        if byte < b"\x80":
            break
    number = zigzag >> 1 ^ -(zigzag & 1)
    if not b"" < byte < b"\x80" or number not in allowed:
        raise ValueError(f"invalid Avro data: the {what} {number} is out of range")
    return number


def check_message(message: Any) -> None:
    """Raise ValueError if a required field is missing, or a declared one has a value of another type."""
    if not message.IsInitialized():
        raise ValueError(f"required fields are missing: {', '.join(message.FindInitializationErrors())}")
    unknown: Any = UnknownFieldSet(message)
    for each in unknown:
        if (field := message.DESCRIPTOR.fields_by_number.get(each.field_number)) is not None:
            raise ValueError(f"the value of the field {field.full_name} is not of its type")
    for field, value in message.ListFields():
        if field.message_type is not None:
            is_map = field.message_type.GetOptions().map_entry
            for part in value.values() if is_map else value if not isinstance(value, Message) else [value]:
                if isinstance(part, Message):
                    check_message(part)
