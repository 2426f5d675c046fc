"""Random Protobuf schemas, changes to them, and messages."""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto
from google.protobuf.message import Message

NUMBERS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 sfixed32 fixed64 sfixed64 float double".split()  # noqa: SIM905
TYPES = [
    *NUMBERS,
    "bool",
    "string",
    "bytes",
    "Color",
    "Part",
    "Other",
    "map<string, int32>",
    "map<int32, Part>",
]
# These fit every type of their kind: Protobuf allows a number to become narrower, and bytes a string.
SAMPLES = {FieldDescriptorProto.TYPE_STRING: "größe", FieldDescriptorProto.TYPE_BYTES: "größe".encode()}


@dataclass(frozen=True)
class Field:
    name: str
    type: str
    place: str
    """A label, or the name of a oneof."""


def pair(random: Random) -> tuple[str, str]:
    """A schema and a changed one. Both have the message `shop.Order`."""
    syntax = random.choice(["proto2", "proto3"])
    places = ["optional", "repeated", "first", "second", "required" if syntax == "proto2" else ""]

    def field() -> Field:
        return Field(f"f{random.getrandbits(32):x}", random.choice(TYPES), random.choice(places))

    old = {
        name: {number: field() for number in range(1, count)} for name, count in (("Order", 6), ("Part", 3))
    }
    new = {name: dict(fields) for name, fields in old.items()}
    for _ in range(random.randint(1, 2)):
        fields, other, number = random.choice(list(new.values())), field(), random.randint(1, 6)
        if (changed := fields.pop(number, None)) is None:
            fields[number] = other
        elif attribute := random.choice(["", "name", "type", "type", "place", "place"]):
            fields[number] = replace(changed, **{attribute: getattr(other, attribute)})
    return _file(syntax, old), _file(syntax, new)


def _file(syntax: str, messages: dict[str, dict[int, Field]]) -> str:
    lines = [f'syntax = "{syntax}";', "package shop;"]
    for name, fields in messages.items():
        places: dict[str, list[str]] = {}
        for number, field in fields.items():
            kind = field.type if name == "Order" else field.type.replace("Part", "Other")
            place = "" if kind.startswith("map") else field.place
            places.setdefault(place, []).append(f"{kind} {field.name} = {number};")
        lines.append(f"message {name} {{")
        for place, declared in places.items():
            is_oneof = place in ("first", "second")
            lines += (
                [f"oneof {place} {{", *declared, "}"]
                if is_oneof
                else [f"{place} {each}" for each in declared]
            )
        lines.append("}")
    return "\n".join(
        [*lines, "message Other { optional int32 id = 1; }", "enum Color { RED = 0; BLUE = 1; }"]
    )


def fill(random: Random, message: Message) -> Message:
    """Set every field, and one of each oneof."""
    message.SetInParent()
    for field in random.sample(list(message.DESCRIPTOR.fields), len(message.DESCRIPTOR.fields)):
        current: Any = getattr(message, field.name)
        if field.message_type is None:
            sample = SAMPLES.get(field.type, 1)
            current.append(sample) if field.is_repeated else setattr(message, field.name, sample)
        elif not field.message_type.GetOptions().map_entry:
            fill(random, current.add() if field.is_repeated else current)
        elif field.message_type.fields[1].message_type is None:
            current["key"] = 1
        else:
            fill(random, current[1])
    return message
