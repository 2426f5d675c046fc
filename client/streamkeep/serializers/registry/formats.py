"""Encodes and decodes what follows the schema id in a record, for JSON Schema and Protobuf. No I/O."""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from importlib import import_module
from io import BytesIO
from typing import Any, cast

import fastavro
from google.protobuf.descriptor import Descriptor, FileDescriptor
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from streamkeep._schema_formats import Schema
from streamkeep.serializers import JSON, SchemaRegistryError
from streamkeep.serializers.protobuf import ProtobufSerializer
from streamkeep.serializers.registry.protobuf_numbers import (
    Numbering,
    numbering_of,
    renamed_numbers,
    renumber,
    reused_numbers,
)

MAX_NESTING = 100
"""The deepest nesting of Protobuf message types that is accepted. A record starts with one index for each
level, which together identify its message type.
"""

BUILT_IN_FILE = re.compile(r"(google/(protobuf|type)|confluent)/.*")
"""Matches the Protobuf imports that schema registries have built in, so that a schema need not list them as
references.
"""
_GOOGLE_FILE = re.compile(r"(google/(?:protobuf|type)/[a-z_]+)\.proto")
_CONFLUENT_FILE = re.compile(r"confluent/types?/(decimal|variant)\.proto")
_CONFLUENT_FIELDS = {
    "decimal": {
        "value": FieldDescriptorProto.TYPE_BYTES,
        "precision": FieldDescriptorProto.TYPE_UINT32,
        "scale": FieldDescriptorProto.TYPE_INT32,
    },
    "variant": {"metadata": FieldDescriptorProto.TYPE_BYTES, "value": FieldDescriptorProto.TYPE_BYTES},
}
"""The fields, in the order of their numbers, of the message types that Confluent's registry has built in."""


class JsonFormat:
    """Encodes values as JSON, after validating them against the JSON Schema `text`.

    `imports` holds the referenced schemas by name. A `$ref` to any other document is an error, so validation
    never downloads anything.
    """

    def __init__(self, text: str, imports: Mapping[str, str], *, is_new: bool = False) -> None:
        from referencing.exceptions import Unresolvable

        from streamkeep._schema_formats.json_schema.validation import Validator

        self._validator = Validator(Schema("JSON", text, tuple(imports.items()), is_new))
        self._unresolvable = Unresolvable

    def encode(self, value: Any) -> bytes:
        payload = JSON.encode(value)
        try:
            for error in self._validator.errors(JSON.decode(payload)):
                raise ValueError(f"{error.json_path}: {error.message}")
        except self._unresolvable as error:
            raise SchemaRegistryError(
                f"the JSON Schema refers to {error.ref!r}, which is not among its registered references",
                advice="Register the schema with its references, and pass only the subject.",
            ) from None
        except (re.error, AttributeError, TypeError) as error:  # jsonschema trusts a schema's keywords.
            raise SchemaRegistryError(
                f"the JSON Schema cannot be used to validate values: {error}",
                advice="Register a version without that pattern or keyword.",
            ) from error
        return payload


class MessageFormat:
    """Encodes and decodes Protobuf messages of one generated class. Each message is preceded by the indexes
    that locate its type in the .proto file.
    """

    def __init__(self, message_class: type[Message]) -> None:
        self._serializer = ProtobufSerializer(message_class)
        indexes = _indexes_of(message_class.DESCRIPTOR)
        out = BytesIO()
        for number in [0] if indexes == [0] else [len(indexes), *indexes]:
            fastavro.schemaless_writer(out, "int", number)  # Both formats use the same zigzag varints.
        self._prefix = out.getvalue()

    def encode(self, value: Any) -> bytes:
        return self._prefix + self._serializer.encode(value)

    def decode(self, payload: bytes) -> Message:
        if payload.startswith(self._prefix):  # It takes longer to parse the indexes than a small message.
            return self._serializer.decode(payload[len(self._prefix) :])
        return self._serializer.decode(_split_indexes(payload)[1])


class DescriptorFormat:
    """Decodes Protobuf messages without generated code, by building their classes from the compiled schema
    (FileDescriptorProto) in the registry.
    """

    def __init__(self, text: str, imports: Mapping[str, str]) -> None:
        self._pool = DescriptorPool()
        self._loaded: set[str] = set()
        self._text, self._imports = text, imports
        for name, each in imports.items():
            self._add(name, _required_descriptor(each))
        self._proto = _required_descriptor(text)
        self._file = self._add("(root).proto", self._proto)

    def decode(self, payload: bytes) -> Message:
        indexes, data = _split_indexes(payload)
        return ProtobufSerializer(GetMessageClass(self._descriptor_at(indexes))).decode(data)

    def descriptor_of(self, payload: bytes) -> Descriptor:
        return self._descriptor_at(_split_indexes(payload)[0])

    def _descriptor_at(self, indexes: Sequence[int]) -> Descriptor:
        candidates, nested = self._proto.message_type, self._file.message_types_by_name
        for index in indexes:
            if not 0 <= index < len(candidates):
                raise ValueError(
                    f"the Protobuf schema has no message type for the record's indexes {indexes}"
                )
            descriptor = nested[candidates[index].name]
            candidates, nested = candidates[index].nested_type, descriptor.nested_types_by_name
        return cast("Descriptor", descriptor)

    def message_named(self, full_name: str) -> Descriptor | None:
        with suppress(KeyError):
            return self._pool.FindMessageTypeByName(full_name)
        return None

    @cached_property
    def numbering(self) -> Numbering:
        return numbering_of(list(map(_required_descriptor, (self._text, *self._imports.values()))))

    def for_data_of(self, own: DescriptorFormat, between: Iterable[DescriptorFormat]) -> DescriptorFormat:
        """Return this version as it must read the data of `own`, given the versions between the two.

        Those are consumed only if a number has another name here.
        """
        if not renamed_numbers(own.numbering, self.numbering):
            return self
        if not (reused := reused_numbers([each.numbering for each in (own, *between, self)])):
            return self
        files = list(map(_required_descriptor, (self._text, *self._imports.values())))
        renumber(files, reused, own.numbering)
        text, *imports = (b64encode(each.SerializeToString()).decode() for each in files)
        return DescriptorFormat(text, dict(zip(self._imports, imports, strict=True)))

    def _add(self, name: str, proto: FileDescriptorProto) -> Any:
        """Add a Protobuf file to the descriptor pool, ignoring imports that are unavailable."""
        # A missing import is often harmless, because it may define nothing but options.
        for each in proto.dependency:
            if each not in self._loaded and (built_in := _built_in_file(each)):
                self._add(each, built_in)
        if not self._loaded.issuperset(proto.dependency):
            proto.dependency[:] = [each for each in proto.dependency if each in self._loaded]
            del proto.public_dependency[:], proto.weak_dependency[:]
        proto.name = name
        self._loaded.add(name)
        return self._pool.AddSerializedFile(proto.SerializeToString())


def _built_in_file(name: str) -> FileDescriptorProto | None:
    """Return an import that registries do not list as a reference, or None if it is not available."""
    if found := _GOOGLE_FILE.fullmatch(name):
        with suppress(ImportError):
            module = import_module(f"{found[1].replace('/', '.')}_pb2")
            return FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    if not (found := _CONFLUENT_FILE.fullmatch(name)):
        return None
    file = FileDescriptorProto(package="confluent.type", syntax="proto3")
    message = file.message_type.add(name=found[1].capitalize())
    for number, (field, kind) in enumerate(_CONFLUENT_FIELDS[found[1]].items(), 1):
        message.field.add(name=field, number=number, type=kind, label=FieldDescriptorProto.LABEL_OPTIONAL)
    return file


def parse_descriptor(text: str) -> FileDescriptorProto | None:
    """Return the file descriptor that a registry has sent in base64, or None if `text` is not one."""
    try:
        return FileDescriptorProto.FromString(b64decode(text, validate=True))
    except (ValueError, DecodeError):
        return None


def _required_descriptor(text: str) -> FileDescriptorProto:
    """Parse a schema registry's `text` as a Protobuf FileDescriptorProto, or raise ValueError. The text is
    normally base64, but Apicurio Registry sends the serialized bytes directly as a string.
    """
    found = parse_descriptor(text)
    if found is None and "\N{REPLACEMENT CHARACTER}" not in text:
        with suppress(DecodeError):
            found = FileDescriptorProto.FromString(text.encode())
    if found is None:
        raise ValueError(
            "the registry does not send this Protobuf schema as a compiled descriptor "
            "(FileDescriptorProto); pass the message class as schema"
        )
    return found


def _indexes_of(descriptor: Any) -> list[int]:
    """Return the Confluent wire format's message indexes for a Protobuf type. For example, [1, 0] is the
    first type nested in the file's second message.
    """
    path: list[Descriptor] = []
    file: FileDescriptor = descriptor.file
    while descriptor is not None:
        path.insert(0, descriptor)
        descriptor = descriptor.containing_type
    indexes, candidates = [], FileDescriptorProto.FromString(file.serialized_pb).message_type
    for each in path:
        indexes.append([candidate.name for candidate in candidates].index(each.name))
        candidates = candidates[indexes[-1]].nested_type
    return indexes


def _split_indexes(payload: bytes) -> tuple[list[int], bytes]:
    """Split a Protobuf payload into its message indexes and the serialized message."""
    if payload[:1] == b"\0":
        return [0], payload[1:]
    source = BytesIO(payload)

    def read() -> Any:
        return fastavro.schemaless_reader(source, "int", None)

    with suppress(EOFError, IndexError):
        if 0 < (count := read()) <= MAX_NESTING:
            return [read() for _ in range(count)], source.read()
    raise ValueError("the Protobuf value does not start with valid message indexes")
