"""Applies the Avro specification's rules of schema resolution to every value that a writer may write.

Paths name the reader's fields: /lines/[]/price is the field `price` of the items of the field `lines`.
"""

from __future__ import annotations

from collections import Counter, deque

from streamkeep._schema_formats.avro.types import Type
from streamkeep._schema_formats.json_text import excerpt
from streamkeep._schema_formats.model import Comparison, Problem

_PROMOTIONS = {
    "int": ("long", "float", "double"),
    "long": ("float", "double"),
    "float": ("double",),
    "string": ("bytes",),
    "bytes": ("string",),
}
_MEMBER_STEPS = {"array": "[]", "map": "{}"}


def resolve(reader: Type, writer: Type) -> Comparison:
    return _Resolution().run(reader, writer)


def reading_branch(reader: Type, writer: Type) -> Type | None:
    """Return the reader's type, or the branch of it, that reads values of a `writer` which is no union."""
    branches = reader.members if reader.kind == "union" else [reader]
    return _choose(branches, writer) or next((each for each in branches if _matches(each, writer)), None)


class _Resolution:
    """Visits each pair of types once, so recursive and widely shared types take no extra time."""

    def __init__(self) -> None:
        self._found = Comparison([], [])
        self._pending: deque[tuple[Type, Type, str]] = deque()

    def run(self, reader: Type, writer: Type) -> Comparison:
        self._pending.append((reader, writer, ""))
        seen: set[tuple[Type, Type]] = set()
        while self._pending:
            reader, writer, path = self._pending.popleft()
            if (reader, writer) not in seen:
                seen.add((reader, writer))
                for written in writer.members if writer.kind == "union" else [writer]:
                    self._branch(reader, written, path)
        return self._found

    def _branch(self, reader: Type, writer: Type, path: str) -> None:
        chosen = _choose(reader.members if reader.kind == "union" else [reader], writer)
        if chosen is None:
            advice = f"; add the alias {excerpt(writer.name)}" if reader.kind == writer.kind else ""
            self._refuse(path, f"the reader's type {reader} cannot read the writer's {writer}{advice}")
        elif chosen is not reader:
            # Java reads with the closest branch; the specification and fastavro, with the first that matches.
            first = next(each for each in reader.members if _matches(each, writer))
            self._pending.extend((each, writer, path) for each in (chosen, first))
            if first is not chosen and first.name:
                self._warn(path, f"fastavro reads the writer's {writer} as the earlier branch {first}")
        elif reader.kind == "record":
            self._fields(reader, writer, path)
        elif reader.kind == "enum":
            self._symbols(reader, writer, path)
        elif step := _MEMBER_STEPS.get(reader.kind):
            self._pending.append((reader.members[0], writer.members[0], f"{path}/{step}"))
        else:
            self._scalar(reader, writer, path)

    def _fields(self, reader: Type, writer: Type, path: str) -> None:
        claims = Counter(name for each in reader.fields.values() for name in {each.name, *each.aliases})
        for field in reader.fields.values():
            field_path = f"{path}/{field.name}"
            names = [name for name in (field.name, *field.aliases) if name in writer.fields]
            self._pending.extend((field.type, writer.fields[name].type, field_path) for name in names)
            if len(taken := {name for name in names if name == field.name or name not in reader.fields}) > 1:
                self._refuse(field_path, f"the writer's fields {excerpt(sorted(taken))} would become one")
            # If two fields claim one of the writer's, libraries disagree on which of them gets it.
            if any(name == field.name or claims[name] == 1 for name in names) or field.has_valid_default:
                continue
            self._refuse(
                field_path, f"the reader's field {field.name} has no default, and the writer lacks it"
            )

    def _symbols(self, reader: Type, writer: Type, path: str) -> None:
        known = set(reader.attributes["symbols"])
        missing = [symbol for symbol in writer.attributes["symbols"] if symbol not in known]
        if missing and reader.attributes.get("default") not in reader.attributes["symbols"]:
            self._refuse(
                path, f"the reader's {reader} has no default, and lacks the symbols {excerpt(missing)}"
            )

    def _scalar(self, reader: Type, writer: Type, path: str) -> None:
        read, written = reader.attributes, writer.attributes
        if reader.kind == "fixed" and read["size"] != written["size"]:
            self._refuse(
                path, f"the reader's {reader} has {read['size']} bytes, the writer's {written['size']}"
            )
        elif read.get("logicalType") == written.get("logicalType") == "decimal":
            self._decimal(reader, writer, path)
        elif (writer.kind, reader.kind) == ("bytes", "string"):
            self._warn(path, "bytes are read as a string, which fails unless they are UTF-8")

    def _decimal(self, reader: Type, writer: Type, path: str) -> None:
        read, written = (each.attributes.get("scale", 0) for each in (reader, writer))
        if read != written:
            self._refuse(path, f"the reader's decimal has the scale {read}, the writer's {written}")
        read, written = (each.attributes.get("precision") for each in (reader, writer))
        if isinstance(read, int) and isinstance(written, int) and read < written:
            self._refuse(path, f"the reader's decimal has the precision {read}, the writer's {written}")

    def _refuse(self, path: str, reason: str) -> None:
        self._found.problems.append(Problem(path or "/", reason))

    def _warn(self, path: str, reason: str) -> None:
        self._found.warnings.append(Problem(path or "/", reason))


def _choose(branches: list[Type], writer: Type) -> Type | None:
    """Return the branch that reads `writer`: the same type, else a renamed one, else a wider one."""
    same_kind = [each for each in branches if each.kind == writer.kind]
    short_name = writer.name.rpartition(".")[2]
    candidates = (
        [each for each in same_kind if each.name == writer.name]
        or [each for each in same_kind if writer.name in each.aliases]
        or [each for each in same_kind if each.name.rpartition(".")[2] == short_name]
        or [each for each in branches if each.kind in _PROMOTIONS.get(writer.kind, ())]
    )
    return candidates[0] if candidates else None


def _matches(branch: Type, writer: Type) -> bool:
    if branch.kind != writer.kind:
        return branch.kind in _PROMOTIONS.get(writer.kind, ())
    if not branch.name:
        return True
    short_names = (branch.name.rpartition(".")[2], *(branch.attributes.get("aliases") or ()))
    return writer.name in branch.aliases or writer.name.rpartition(".")[2] in short_names
