"""Turns a Protobuf schema and its references, in either form, into descriptors."""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Iterable, Mapping

from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError

from streamkeep._schema_formats.json_text import check_depth, excerpt
from streamkeep._schema_formats.model import InvalidSchemaError
from streamkeep._schema_formats.protobuf.built_in import META_FILE, META_OPTION, built_in_schema
from streamkeep._schema_formats.protobuf.printer import print_file
from streamkeep._schema_formats.protobuf.protoc import FILE_NAME, compile_text
from streamkeep._schema_formats.protobuf.unlinked import without_custom_options

_TOKEN = re.compile(
    r"""//[^\n]*+ | /\*.*?(?:\*/|\Z) | "(?:[^"\\\n]|\\.)*+"? | '(?:[^'\\\n]|\\.)*+'? | [\[\]{};]
    | \boption\s++map_entry\s*+=\s*+true\b | \bimport\b
    | (?<![\w.])\.?confluent\.(?:(?:file|message|field|enum|enum_value)_meta|type\.(?:Decimal|Variant))\b""",
    re.DOTALL | re.VERBOSE,
)
_MAP_ENTRY_MARK = "__explicit_map_entry__"


class Loader:
    """Loads one schema, and those of the `references` and built-in files that it imports.

    Unless it `is_strict`, it leaves out the custom options of a text that cannot be compiled with them.
    """

    def __init__(self, references: Mapping[str, str], *, is_strict: bool) -> None:
        self._is_strict = is_strict
        self._references = references
        self._pool = DescriptorPool()
        self._files: dict[str, FileDescriptorProto] = {}
        self._loading = {FILE_NAME}

    def load(self, schema: str) -> tuple[str, FileDescriptorProto]:
        """Return the schema as `.proto` text, and what protoc makes of that text."""
        if (given := _decode(schema)) is None:
            file = self._compile(schema)
            if not _restore_map_entries(file.message_type):
                return schema, file
            return schema, self._compile(self._print(file))
        try:
            text = self._print(given)
        except InvalidSchemaError as error:
            if f"option {META_OPTION} " not in str(error) or META_FILE in given.dependency:
                raise
            given.dependency.append(META_FILE)
            text = self._print(given)
        return text, self._compile(text)

    def link(self, file: FileDescriptorProto) -> FileDescriptor:
        """Resolve the names in a loaded schema. Call this only once."""
        return _add(self._pool, file)

    def _print(self, file: FileDescriptorProto) -> str:
        for name in file.dependency:
            self._import(name)
        pool = DescriptorPool()
        for each in self._files.values():
            _add(pool, each)
        file.name = FILE_NAME
        _add(pool, file)  # This checks every name and index, on which the printer relies.
        return print_file(file, pool)

    def _compile(self, text: str) -> FileDescriptorProto:
        if not text.strip():
            raise InvalidSchemaError("the Protobuf schema is empty")
        tokens = [token for token in _TOKEN.findall(text) if not token.startswith("/")]
        check_depth(tokens)
        names = _imported_names(tokens)
        if META_FILE not in names and any(each.endswith("_meta") for each in tokens):
            # Confluent's converter uses these options without importing them.
            text, names = f'{text}\nimport "{META_FILE}";', [*names, META_FILE]
        for name in names:
            self._import(name)
        text = _TOKEN.sub(_for_protoc, text)
        try:
            return compile_text(text, self._files.values())
        except InvalidSchemaError:
            if self._is_strict:
                raise
        return compile_text(without_custom_options(text), self._files.values())

    def _import(self, name: str) -> None:
        if name in self._files:
            return
        if name in self._loading:
            raise InvalidSchemaError(f"the Protobuf file {excerpt(name)} imports itself")
        schema = self._references.get(name) or built_in_schema(name)
        if schema is None:
            raise InvalidSchemaError(f"the import {excerpt(name)} is not among the schema's references")
        self._loading.add(name)
        try:
            file = _decode(schema) or self.load(schema)[1]
            for each in file.dependency:
                self._import(each)
            file.name = name
            _add(self._pool, file)
        except InvalidSchemaError as error:
            raise InvalidSchemaError(f"{error} (in the reference {excerpt(name)})") from None
        self._files[name] = file


def _decode(schema: str) -> FileDescriptorProto | None:
    """Return None for `.proto` text, which is never valid base64."""
    try:
        data = b64decode(schema.strip(), validate=True)
        return FileDescriptorProto.FromString(data) if data else None
    except (ValueError, DecodeError):
        return None


def _add(pool: DescriptorPool, file: FileDescriptorProto) -> FileDescriptor:
    try:
        added: FileDescriptor = pool.AddSerializedFile(file.SerializeToString())
    except (TypeError, ValueError) as error:
        raise InvalidSchemaError(f"invalid Protobuf schema: {error}") from None
    return added


def _imported_names(tokens: list[str]) -> list[str]:
    """The strings that follow `import` outside of any braces. Adjacent strings are one name."""
    names: list[str] = []
    depth, previous = 0, ""
    for token in tokens:
        if token[0] not in "\"'":
            depth += (token == "{") - (token == "}")  # noqa: S105
            previous = token
            if (previous, depth) == ("import", 0):
                names.append("")
        elif (previous, depth) == ("import", 0):
            names[-1] += token[1:-1]
    return [name for name in names if name]


def _for_protoc(token: re.Match[str]) -> str:
    """Rewrite what Java's serializer writes and protoc refuses: a map as a message with the option
    `map_entry`, and Confluent's own names within a package such as io.confluent.
    """
    if token[0].startswith("confluent."):
        return f".{token[0]}"
    return f'reserved "{_MAP_ENTRY_MARK}"' if token[0].startswith("option") else token[0]


def _restore_map_entries(messages: Iterable[DescriptorProto]) -> bool:
    """Turn the marked messages into map entries, and return whether there were any."""
    found = False
    for message in messages:
        found |= _restore_map_entries(message.nested_type)
        if _MAP_ENTRY_MARK in message.reserved_name:
            found = message.options.map_entry = True
            del message.reserved_name[:], message.oneof_decl[:]
            for field in message.field:
                field.ClearField("proto3_optional")
                field.ClearField("oneof_index")
    return found
