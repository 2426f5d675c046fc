"""Compares two Protobuf files by what their messages put on the wire. Paths are /Message/field_number."""

from __future__ import annotations

from collections import deque
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto

from streamkeep._schema_formats.model import Comparison, Problem

_WIRE_GROUPS = (
    {"int32", "int64", "uint32", "uint64", "bool", "enum"},
    {"sint32", "sint64"},
    {"string", "bytes"},
    {"fixed32", "sfixed32"},
    {"fixed64", "sfixed64"},
)
_NEVER_PACKED = ("string", "bytes", "message", "group")


def compare_files(reader: Any, writer: Any) -> Comparison:
    """Compare two `FileDescriptor`s."""
    return _Comparer().run(reader, writer)


def compare_messages(reader: Any, writer: Any) -> Comparison:
    """Compare the `Descriptor`s of two message types."""
    return _Comparer().messages((reader, writer))


class _Comparer:
    def __init__(self) -> None:
        self._found = Comparison([], [])
        self._pending: deque[tuple[Any, Any]] = deque()

    def run(self, reader: Any, writer: Any) -> Comparison:
        if reader.package != writer.package:
            self._refuse("/", f"the reader's package is {reader.package!r}, the writer's {writer.package!r}")
        self._declarations(messages_of(reader), messages_of(writer))
        return self.messages()

    def messages(self, *pairs: tuple[Any, Any]) -> Comparison:
        self._pending += pairs
        seen: set[tuple[str, str]] = set()
        while self._pending:
            read, written = self._pending.popleft()
            if (read.full_name, written.full_name) not in seen:
                seen.add((read.full_name, written.full_name))
                self._message(read, written)
        return self._found

    def _declarations(self, readers: Any, writers: Any) -> None:
        """A record may hold any message that the writer's file declares."""
        for name, written in writers.items():
            if name in readers:
                self._pending.append((readers[name], written))
                self._declarations(readers[name].nested_types_by_name, written.nested_types_by_name)
            elif not _is_map_entry(written):
                self._refuse(_path_of(written), f"the reader lacks the writer's message {written.full_name}")

    def _message(self, reader: Any, writer: Any) -> None:
        readers, writers = _fields_of(reader), _fields_of(writer)
        for number in sorted(readers.keys() | writers.keys()):
            read, written = readers.get(number), writers.get(number)
            path = f"{_path_of(reader)}/{number}"
            if read is not None and read.is_required and not (written is not None and written.is_required):
                self._refuse(path, f"the reader requires the field {read.name}, and the writer does not")
            if read is not None and written is not None:
                self._type(read, written, path)
                self._label(read, written, path)
            elif written is not None and written.is_required:
                self._refuse(path, f"the reader lacks the writer's required field {written.name}")
        self._merged_oneofs(reader, writers)
        self._reduced_oneofs(reader, writer)

    def _type(self, read: Any, written: Any, path: str) -> None:
        kinds = read_kind, written_kind = kind_of(read), kind_of(written)
        read_as, written_as = describe_type(read), describe_type(written)
        change = f"the field {read.name} is {read_as} in the reader, {written_as} in the writer"
        if read_kind != written_kind and not any(group.issuperset(kinds) for group in _WIRE_GROUPS):
            self._refuse(path, change)
        elif read.message_type is not None:
            types = read.message_type, written.message_type
            if _path_of(types[0]) == _path_of(types[1]) or any(map(_is_map_entry, types)):
                self._pending.append(types)
            else:
                self._refuse(path, change)
        elif read.is_required and _may_drop_value(read, written):
            self._refuse(path, f"the required field {read.name} may get a value that the reader's enum lacks")

    def _label(self, read: Any, written: Any, path: str) -> None:
        if read.is_repeated == written.is_repeated:
            return
        change = f"the field {read.name} is repeated only in the {'reader' if read.is_repeated else 'writer'}"
        if kind_of(written) not in _NEVER_PACKED:
            self._refuse(path, f"{change}, and repeated numbers are encoded differently")

    def _merged_oneofs(self, reader: Any, writers: dict[int, Any]) -> None:
        """A reader keeps one field of a oneof, so the writer must never set two of them."""
        for oneof in reader.oneofs:
            written = [writers[each.number] for each in oneof.fields if each.number in writers]
            if len({(each.containing_oneof or each).full_name for each in written}) > 1:
                names = ", ".join(each.name for each in written[:10])
                reason = f"the reader's oneof keeps only one of {names}, and the writer may set several"
                self._refuse(f"{_path_of(reader)}/{oneof.name}", reason)

    def _reduced_oneofs(self, reader: Any, writer: Any) -> None:
        """A reader that lacks a field of a oneof takes the oneof for unset when that field is set."""
        readers = reader.fields_by_number
        for oneof in filter(_is_declared, writer.oneofs):
            kept = [readers[each.number] for each in oneof.fields if each.number in readers]
            if oneof.name in reader.oneofs_by_name or any(
                _is_declared(each.containing_oneof) for each in kept
            ):
                for field in (each for each in oneof.fields if each.number not in readers):
                    reason = f"the reader lacks the field {field.name} of the writer's oneof {oneof.name}"
                    self._refuse(f"{_path_of(reader)}/{field.number}", reason)

    def _refuse(self, path: str, reason: str) -> None:
        self._found.problems.append(Problem(path, reason))


def messages_of(file: Any) -> dict[str, Any]:
    """A file without messages of its own stands for those that it imports publicly."""
    found: dict[str, Any] = {}
    files = [file]
    for each in files:
        found = dict(each.message_types_by_name) | found
        if not each.message_types_by_name:
            files += [imported for imported in each.public_dependencies if imported not in files]
    return found


def _fields_of(message: Any) -> dict[int, Any]:
    extensions = message.file.pool.FindAllExtensions(message) if message.extension_ranges else []
    return {each.number: each for each in (*message.fields, *extensions)}


def _path_of(message: Any) -> str:
    """The message's name within its package. An imported message may move to another package."""
    name: str = message.full_name.removeprefix(f"{message.file.package}.")
    return "/" + name.replace(".", "/")


def kind_of(field: Any) -> str:
    return FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()


def describe_type(field: Any) -> str:
    named = field.message_type or field.enum_type
    return kind_of(field) if named is None else f"the {kind_of(field)} {named.full_name}"


def _is_map_entry(message: Any) -> bool:
    return bool(message.GetOptions().map_entry)


def _is_declared(oneof: Any) -> bool:
    """Whether this is a real oneof, and not the one that proto3 makes for an `optional` field."""
    return oneof is not None and not (len(oneof.fields) == 1 and oneof.name.lstrip("X").startswith("_"))


def _may_drop_value(read: Any, written: Any) -> bool:
    """A closed enum treats a number that it does not know as if the field were not set."""
    if read.enum_type is None or not read.enum_type.is_closed:
        return False
    if written.enum_type is None or not written.enum_type.is_closed:
        return True
    return any(each.number not in read.enum_type.values_by_number for each in written.enum_type.values)
