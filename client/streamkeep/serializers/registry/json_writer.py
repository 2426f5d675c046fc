"""The inverse of `JsonView`: encodes JSON that a person has typed with a registered schema."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, cast

from google.protobuf.message import Message

from streamkeep._schema_formats.avro.parsing import load_json
from streamkeep.datatypes import values
from streamkeep.serializers.registry.avro_json import AvroJson
from streamkeep.serializers.registry.client import NotRegisteredError, Schema
from streamkeep.serializers.registry.formats import DescriptorFormat, JsonFormat
from streamkeep.serializers.registry.json_values import parse
from streamkeep.serializers.registry.protobuf_json import ProtobufJson
from streamkeep.serializers.registry.serializer import PREFIX_BYTES, RegistrySerializer, _readable, _schema_id

TITLES = {"AVRO": "Avro", "JSON": "JSON Schema", "PROTOBUF": "Protobuf"}

Encoder = Callable[[str], bytes]
"""Encodes JSON text, with the schema's id in front. Raises ValueError if the text does not fit the schema."""

_FORMATS: dict[str, Any] = {"AVRO": AvroJson, "JSON": JsonFormat, "PROTOBUF": DescriptorFormat}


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

    def message_of(self, sample: bytes | None) -> str | None:
        """Return the name of the Protobuf message type in `sample`, or None if it holds something else."""
        with suppress(ValueError):
            if isinstance(value := self.decode(sample or b""), Message):
                return str(value.DESCRIPTOR.full_name)
        return None

    def describe(self, data: bytes) -> str:
        """Return the type, name and id of the schema that `data` was written with, or "" if there is none."""
        try:
            value = self.decode(data)
        except ValueError:
            return ""
        schema = self._client.by_id(schema_id := _schema_id(data))
        name = value.DESCRIPTOR.full_name if schema.type == "PROTOBUF" else _name_of(schema)
        return f"{TITLES[schema.type]}{f' {name}' if name else ''}, id {schema_id}"

    def encoder(self, schema_id: int, message: str | None = None) -> Encoder:
        """Return a function that encodes JSON in the form that `JsonView` shows, and calls no registry.

        `message` chooses among a Protobuf schema's types. Raises ValueError if it is wrong or missing.
        """
        schema = _readable(partial(self._client.by_id, schema_id))
        form = self._compile(schema_id, schema, _FORMATS)
        title, prefix = f"{TITLES[schema.type]} schema {schema_id}", schema_id.to_bytes(PREFIX_BYTES)
        try:
            if schema.type == "PROTOBUF":
                form = ProtobufJson(form, message)
            elif message is not None:
                raise ValueError("has no messages to choose from")
        except ValueError as error:
            raise ValueError(f"{title} {error}") from None

        def encode(text: str) -> bytes:
            try:
                value = parse(text)
                if schema.type != "JSON":
                    return prefix + bytes(form.encode(value))
                form.encode(json.loads(text))
                return prefix + text.encode()  # As it was typed, so that numbers keep their digits.
            except (ValueError, TypeError, ArithmeticError, RecursionError) as error:
                problem = "it is nested too deeply" if isinstance(error, RecursionError) else error
                raise ValueError(f"does not fit {title}: {problem}") from None

        return encode


def row_encoder(serializer: RegistrySerializer) -> Encoder:
    """Return the encoder of a table's rows for the schema that `serializer` writes with, which it registers
    as it would for a producer. It blocks.
    """
    (url, subject, given), options = serializer._arguments
    if not subject:
        raise ValueError("a RegistrySerializer needs a subject to write with, such as TOPIC-value")
    writer = JsonWriter(url, **cast("dict[str, Any]", options))
    if given is None:
        schema_id = writer._client.latest(subject)[0]
    else:
        schema_id = _schema_id(serializer._load_writer().prefix)
    encode = writer.encoder(schema_id, given.DESCRIPTOR.full_name if isinstance(given, type) else None)
    return partial(_omitting_nulls, encode) if writer._client.by_id(schema_id).type == "JSON" else encode


def _omitting_nulls(encode: Encoder, text: str) -> bytes:
    """A table has null for a missing field, which a JSON Schema may allow to be missing but not null."""
    try:
        return encode(text)
    except ValueError:
        with suppress(ValueError, RecursionError):
            return encode(values.encode(_without_nulls(parse(text))).decode())
        raise


def _without_nulls(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _without_nulls(each) for name, each in value.items() if each is not None}
    return list(map(_without_nulls, value)) if isinstance(value, list) else value


def _name_of(schema: Schema) -> str:
    parsed = load_json(schema.text, is_strict=False)
    return (
        str(parsed.get("name" if schema.type == "AVRO" else "title", "")) if isinstance(parsed, dict) else ""
    )
