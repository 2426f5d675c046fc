"""The inverse of `JsonView`: encodes JSON that a person has typed with a registered schema."""

from __future__ import annotations

import json
from base64 import b64decode
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any

import fastavro
from google.protobuf.json_format import Parse, ParseError

from streamkeep.serializers.registry.avro import AvroFormat
from streamkeep.serializers.registry.client import NotRegisteredError, Schema
from streamkeep.serializers.registry.formats import DescriptorFormat, JsonFormat, MessageFormat
from streamkeep.serializers.registry.serializer import PREFIX_BYTES, RegistrySerializer, _readable, _schema_id

_FORMATS: dict[str, Any] = {"AVRO": AvroFormat, "JSON": JsonFormat, "PROTOBUF": DescriptorFormat}
_TITLES = {"AVRO": "Avro", "JSON": "JSON Schema", "PROTOBUF": "Protobuf"}
_NON_FINITE = ("NaN", "Infinity", "-Infinity")


class JsonWriter(RegistrySerializer):
    """Finds the schema of a topic's keys or values, and encodes JSON with it. Every method blocks.

    Nothing is ever registered. A failure of the registry raises SchemaRegistryError.
    """

    def schema_for(self, subject: str, sample: bytes | None) -> int | None:
        """Return the id of the subject's latest schema, or else of the one that `sample` was written with.

        Return None if there is neither.
        """
        with suppress(NotRegisteredError):
            return self._client.latest(subject)[0]
        with suppress(ValueError):
            self.decode(sample or b"")
            return _schema_id(sample or b"")
        return None

    def describe(self, data: bytes) -> str:
        """Return the type, name and id of the schema that `data` was written with, or "" if there is none."""
        try:
            value = self.decode(data)
        except ValueError:
            return ""
        schema = self._client.by_id(schema_id := _schema_id(data))
        name = value.DESCRIPTOR.full_name if schema.type == "PROTOBUF" else _name_of(schema)
        return f"{_TITLES[schema.type]}{f' {name}' if name else ''}, id {schema_id}"

    def encode_json(self, text: str, schema_id: int, sample: bytes | None) -> bytes:
        """Encode JSON in the form that `JsonView` shows. Raises ValueError if it does not fit the schema.

        Of the messages in a Protobuf schema, the one of `sample` is used, or else the first.
        """
        schema = _readable(lambda **options: self._client.by_id(schema_id, **options))
        form, prefix = self._compile(schema_id, schema, _FORMATS), schema_id.to_bytes(PREFIX_BYTES)
        try:
            if schema.type == "AVRO":
                named: dict[str, Any] = {}
                parsed = fastavro.parse_schema(form.schema, named)
                return prefix + bytes(
                    form.encode(_avro(json.loads(text, parse_float=Decimal), parsed, named))
                )
            if schema.type == "JSON":
                form.encode(json.loads(text, parse_constant=_refuse_constant))
                return prefix + text.encode()  # As it was typed, so that numbers keep their digits.
            message = form.decode(sample[PREFIX_BYTES:] if sample and _schema_id(sample) else b"\0")
            message.Clear()
            Parse(text, message, descriptor_pool=message.DESCRIPTOR.file.pool)
            return prefix + MessageFormat(type(message)).encode(message)
        except (ValueError, TypeError, ArithmeticError, ParseError, RecursionError) as error:
            problem = f"it is not JSON ({error})" if isinstance(error, json.JSONDecodeError) else str(error)
            raise ValueError(f"does not fit {_TITLES[schema.type]} schema {schema_id}: {problem}") from None


def _name_of(schema: Schema) -> str:
    parsed = json.loads(schema.text)
    return (
        str(parsed.get("name" if schema.type == "AVRO" else "title", "")) if isinstance(parsed, dict) else ""
    )


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is not JSON")


def _avro(value: Any, schema: Any, named: dict[str, Any]) -> Any:
    """Convert parsed JSON to the Python types of an Avro schema. What does not fit is left for validation."""
    if isinstance(schema, list):
        return _branch(value, schema, named)
    schema = named.get(schema, {"type": schema}) if isinstance(schema, str) else schema
    kind = schema["type"]
    if kind == "record" and isinstance(value, dict):
        types = {each["name"]: each["type"] for each in schema["fields"]}
        if unknown := value.keys() - types.keys():
            raise ValueError(f"{schema['name']} has no field {min(unknown)!r}")
        return {name: _avro(each, types[name], named) for name, each in value.items()}
    if kind == "map" and isinstance(value, dict):
        return {name: _avro(each, schema["values"], named) for name, each in value.items()}
    if kind == "array" and isinstance(value, list):
        return [_avro(each, schema["items"], named) for each in value]
    return _scalar(value, kind, schema.get("logicalType", ""))


def _branch(value: Any, branches: list[Any], named: dict[str, Any]) -> Any:
    """Convert a value for the first branch of a union that it fits. Text stays text if a branch allows it."""
    if isinstance(value, str) and "string" in branches:
        return value
    failure = ValueError(f"{str(value)[:100]} fits no type of its union")
    for branch in branches:
        try:
            converted = _avro(value, branch, named)
        except ValueError as error:
            failure = error
            continue
        if fastavro.validate(converted, _standalone(branch, named), raise_errors=False):
            return converted
    raise failure


def _standalone(schema: Any, named: dict[str, Any]) -> Any:
    """Return a part of a parsed schema in the form in which fastavro finds the types that it names."""
    part = named.get(schema, {"type": schema}) if isinstance(schema, str) else schema
    return {**part, "__fastavro_parsed": True, "__named_schemas": named}


def _scalar(value: Any, kind: str, logical: str) -> Any:
    is_number = isinstance(value, int | Decimal) and not isinstance(value, bool)
    if logical == "decimal":
        return Decimal(value) if is_number else value
    if kind in ("float", "double"):
        return float(value) if is_number or value in _NON_FINITE else value
    if not isinstance(value, str):
        return value
    if kind in ("bytes", "fixed"):
        return b64decode(value, validate=True)
    return _time(value, logical) if logical.startswith(("date", "time", "local-time")) else value


def _time(text: str, logical: str) -> date | time:
    if "timestamp" not in logical:
        return date.fromisoformat(text) if logical == "date" else time.fromisoformat(text)
    moment = datetime.fromisoformat(text)
    if (moment.tzinfo is None) != logical.startswith("local"):
        raise ValueError(f"{text} must {'not ' if moment.tzinfo else ''}have a time zone, such as Z")
    return moment
