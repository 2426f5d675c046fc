"""Prints a Protobuf descriptor as `.proto` text.

A record names its message type by its position in the file. So messages keep their order, including the
entry types that maps add implicitly: protoc makes the same positions from the text.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Any

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    Edition,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    MethodDescriptorProto,
    ServiceDescriptorProto,
    SymbolVisibility,
)
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message

from streamkeep._schema_formats.protobuf.options import assignments, quoted

Field = FieldDescriptorProto
_MAX_FIELD_NUMBER = 2**29 - 1
_MAX_ENUM_NUMBER = 2**31 - 1
_VISIBILITIES = {SymbolVisibility.VISIBILITY_LOCAL: "local ", SymbolVisibility.VISIBILITY_EXPORT: "export "}


def print_file(
    file: FileDescriptorProto, pool: DescriptorPool, *, normalize: bool = False, for_fingerprint: bool = False
) -> str:
    """`pool` must have accepted `file`. To `normalize` is to sort all whose order has no meaning.

    An option's name has a leading dot only where protoc needs one, since Confluent's clients do not expect
    it. Stored fingerprints are those of the text without such dots.
    """
    hidden = set() if for_fingerprint else {*file.package.split(".")[1:], *_message_names(file.message_type)}
    return "\n".join(_Printer(file, pool, hidden, normalize=normalize).file()) + "\n"


def _message_names(messages: Iterable[DescriptorProto]) -> Iterator[str]:
    for each in messages:
        yield from (each.name, *_message_names(each.nested_type))


class _Scope:
    """The messages of a file or of a message that are still to be printed."""

    def __init__(self, name: str, messages: Iterable[DescriptorProto], fields: Iterable[Field]) -> None:
        self.name = name
        self._by_name = {each.name: each for each in messages}
        implicit = {found.name for each in fields if (found := self.declared_by(each))}
        self._positions = {name: position for position, name in enumerate(self._by_name)}
        self.explicit = deque(each for name, each in self._by_name.items() if name not in implicit)
        self.has_implicit = bool(implicit)

    def declared_by(self, field: Field) -> DescriptorProto | None:
        """The entry type of a map field, or the type of a group."""
        found = self._by_name.get(field.type_name.removeprefix(f"{self.name}."))
        return found if found and (found.options.map_entry or field.type == Field.TYPE_GROUP) else None

    def take_before(self, fields: list[Field]) -> Iterator[DescriptorProto]:
        """Remove and yield the messages that precede a type which one of `fields` declares."""
        declared = [self._positions[found.name] for each in fields if (found := self.declared_by(each))]
        while declared and self.explicit and self._positions[self.explicit[0].name] < max(declared):
            yield self.explicit.popleft()


class _Printer:
    def __init__(
        self, file: FileDescriptorProto, pool: DescriptorPool, hidden: set[str], *, normalize: bool
    ) -> None:
        self._hidden = hidden
        self._file = file
        self._pool = pool
        self._normalize = normalize
        self._syntax = file.syntax or "proto2"

    def file(self) -> Iterator[str]:
        file = self._file
        if self._syntax == "editions":
            yield f'edition = "{Edition.Name(file.edition).removeprefix("EDITION_")}";'
        else:
            yield f'syntax = "{self._syntax}";'
        if file.package:
            yield f"package {file.package};"
        scope = _Scope(f".{file.package}".rstrip("."), file.message_type, file.extension)
        sections = [self._imports(), self._statements(file.options), list(self._extensions(file, scope))]
        sections += [list(self._message(each, scope)) for each in scope.explicit]
        sections += [list(self._enum(each)) for each in self._sorted(file.enum_type, "name")]
        sections += [list(self._service(each)) for each in self._sorted(file.service, "name")]
        for section in filter(None, sections):
            yield from ("", *section)

    def _imports(self) -> list[str]:
        kinds = dict.fromkeys(self._file.weak_dependency, "weak ")
        kinds |= dict.fromkeys(self._file.public_dependency, "public ")
        lines = [
            f"import {kinds.get(at, '')}{quoted(name)};" for at, name in enumerate(self._file.dependency)
        ]
        options = [f"import option {quoted(name)};" for name in self._file.option_dependency]
        return (sorted(lines) if self._normalize else lines) + options

    def _message(self, message: DescriptorProto, outer: _Scope) -> Iterator[str]:
        heading = f"{_VISIBILITIES.get(message.visibility, '')}message {message.name}"
        return _block(heading, self._members(message, outer))

    def _members(self, message: DescriptorProto, outer: _Scope) -> Iterator[str]:
        scope = _Scope(
            f"{outer.name}.{message.name}", message.nested_type, [*message.field, *message.extension]
        )
        yield from self._statements(message.options)
        yield from self._reserved(message, end_offset=1, maximum=_MAX_FIELD_NUMBER)
        for each in self._sorted(message.extension_range, "start"):
            span = _span(each.start, each.end - 1, _MAX_FIELD_NUMBER)
            yield f"extensions {span}{_bracketed(self._assignments(each.options))};"
        for oneof, fields in self._field_runs(message, scope):
            for nested in scope.take_before(fields):
                yield from self._message(nested, scope)
            lines = [line for each in fields for line in self._field(each, scope)]
            if oneof is None:
                yield from lines
            else:
                declared = message.oneof_decl[oneof]
                yield from _block(f"oneof {declared.name}", self._statements(declared.options) + lines)
        yield from self._extensions(message, scope)
        for nested in scope.explicit:
            yield from self._message(nested, scope)
        for enum in self._sorted(message.enum_type, "name"):
            yield from self._enum(enum)

    def _field_runs(self, message: DescriptorProto, scope: _Scope) -> list[tuple[int | None, list[Field]]]:
        """Each plain field alone, and the fields of each oneof together with its index."""
        has_groups = any(each.type == Field.TYPE_GROUP for each in message.field)
        moves_messages = has_groups or (scope.has_implicit and scope.explicit)
        runs: list[tuple[int | None, list[Field]]] = []
        oneofs: dict[int, list[Field]] = {}
        for field in message.field if moves_messages else self._sorted(message.field, "number"):
            if not _is_in_oneof(field):
                runs.append((None, [field]))
            elif field.oneof_index in oneofs:
                oneofs[field.oneof_index].append(field)
            else:
                runs.append((field.oneof_index, oneofs.setdefault(field.oneof_index, [field])))
        return runs

    def _extensions(self, parent: DescriptorProto | FileDescriptorProto, scope: _Scope) -> Iterator[str]:
        for extendee, fields in groupby(parent.extension, lambda field: field.extendee):
            for field in fields:
                for nested in scope.take_before([field]):
                    yield from self._message(nested, scope)
                yield from _block(f"extend {extendee}", self._field(field, scope))

    def _field(self, field: Field, scope: _Scope) -> Iterator[str]:
        declared = scope.declared_by(field)
        ending = f" = {field.number}{_bracketed(self._field_options(field))}"
        if declared is None:
            yield f"{self._label(field)}{_type_of(field)} {field.name}{ending};"
        elif declared.options.map_entry:
            types = ", ".join(_type_of(each) for each in sorted(declared.field, key=lambda each: each.number))
            yield f"map<{types}> {field.name}{ending};"
        else:
            yield from _block(
                f"{self._label(field)}group {declared.name}{ending}", self._members(declared, scope)
            )

    def _label(self, field: Field) -> str:
        if field.label == Field.LABEL_REPEATED:
            return "repeated "
        if field.label == Field.LABEL_REQUIRED:
            return "required "
        is_optional = field.proto3_optional or (self._syntax == "proto2" and not _is_in_oneof(field))
        return "optional " if is_optional else ""

    def _field_options(self, field: Field) -> list[str]:
        found = []
        if field.HasField("default_value"):
            # The descriptor holds a string's default as it is, and that of bytes already escaped.
            forms = {
                Field.TYPE_STRING: quoted(field.default_value),
                Field.TYPE_BYTES: f'"{field.default_value}"',
            }
            found.append(f"default = {forms.get(field.type, field.default_value)}")
        implied = re.sub(r"_+(.?)", lambda match: match[1].upper(), field.name)
        if field.HasField("json_name") and field.json_name != implied:
            found.append(f"json_name = {quoted(field.json_name)}")
        return found + self._assignments(field.options)

    def _enum(self, enum: EnumDescriptorProto) -> Iterator[str]:
        lines = self._statements(enum.options) + self._reserved(enum, end_offset=0, maximum=_MAX_ENUM_NUMBER)
        # The first value is the default, and stays first.
        for each in [*enum.value[:1], *self._sorted(enum.value[1:], "number")]:
            lines.append(f"{each.name} = {each.number}{_bracketed(self._assignments(each.options))};")
        return _block(f"{_VISIBILITIES.get(enum.visibility, '')}enum {enum.name}", lines)

    def _service(self, service: ServiceDescriptorProto) -> Iterator[str]:
        methods = [line for each in self._sorted(service.method, "name") for line in self._method(each)]
        return _block(f"service {service.name}", self._statements(service.options) + methods)

    def _method(self, method: MethodDescriptorProto) -> Iterable[str]:
        request = "stream " * method.client_streaming + method.input_type
        response = "stream " * method.server_streaming + method.output_type
        heading = f"rpc {method.name}({request}) returns ({response})"
        options = self._statements(method.options)
        return _block(heading, options) if options else [f"{heading};"]

    def _reserved(
        self, parent: DescriptorProto | EnumDescriptorProto, *, end_offset: int, maximum: int
    ) -> list[str]:
        ranges = self._sorted(parent.reserved_range, "start")
        spans = [_span(each.start, each.end - end_offset, maximum) for each in ranges]
        names = sorted(parent.reserved_name) if self._normalize else list(parent.reserved_name)
        names = names if self._syntax == "editions" else [quoted(each) for each in names]
        return [f"reserved {', '.join(each)};" for each in (spans, names) if each]

    def _assignments(self, options: Message) -> list[str]:
        return assignments(options, self._pool, self._hidden)

    def _statements(self, options: Message) -> list[str]:
        return [f"option {each};" for each in self._assignments(options)]

    def _sorted(self, items: Iterable[Any], attribute: str) -> list[Any]:
        return sorted(items, key=lambda each: getattr(each, attribute)) if self._normalize else list(items)


def _is_in_oneof(field: Field) -> bool:
    return field.HasField("oneof_index") and not field.proto3_optional


def _type_of(field: Field) -> str:
    return field.type_name or Field.Type.Name(field.type).removeprefix("TYPE_").lower()


def _span(first: int, last: int, maximum: int) -> str:
    return str(first) if first == last else f"{first} to {'max' if last == maximum else last}"


def _bracketed(options: list[str]) -> str:
    return f" [{', '.join(options)}]" if options else ""


def _block(heading: str, lines: Iterable[str]) -> Iterator[str]:
    yield f"{heading} {{"
    yield from (f"  {line}" for line in lines)
    yield "}"
