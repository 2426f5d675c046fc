"""Lists the names, numbers and types of the fields and enum values in a Protobuf file. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, EnumDescriptorProto

from streamkeep._schema_formats.meanings import Meanings, Slot
from streamkeep._schema_formats.protobuf.comparison import describe_type, kind_of, messages_of

_WIDENINGS = {
    "bool": ("int32", "int64", "uint32", "uint64"),
    "enum": ("int32", "int64"),
    "int32": ("int64",),
    "uint32": ("int64", "uint64"),
    "sint32": ("sint64",),
    "string": ("bytes",),
}


def meanings_of(file: Any) -> Meanings:
    """Take a `FileDescriptor`. The imported types that its fields use count as its own."""
    slots: list[Slot] = []
    reserved: dict[str, list[tuple[int, int]]] = {}
    messages, enums = types_in(file)
    for message in messages:
        message.CopyToProto(declared := DescriptorProto())
        # The end of a message's range is exclusive, and that of an enum's inclusive.
        reserved[message.full_name] = [(each.start, each.end - 1) for each in declared.reserved_range]
        fields = ((each.name, each.number, f"{each.name} ({describe_type(each)})") for each in message.fields)
        slots += _slots(message.full_name, "field", fields)
        for field in message.fields:
            key, label = (
                f"{message.full_name}/{field.number}",
                f"the field {field.name} of {message.full_name}",
            )
            slots += _type_slots(field, key, label)
    for enum in enums:
        enum.CopyToProto(listed := EnumDescriptorProto())
        reserved[enum.full_name] = [(each.start, each.end) for each in listed.reserved_range]
        slots += _slots(enum.full_name, "value", ((it.name, it.number, it.name) for it in enum.values))
    return Meanings(slots, reserved)


def types_in(file: Any) -> tuple[list[Any], list[Any]]:
    """Return the messages and the enums that a file's records can contain, except for the well-known ones."""
    messages = list(messages_of(file).values())
    seen = {each.full_name for each in messages}
    enums: dict[str, Any] = {}
    for message in messages:
        enums |= {each.enum_type.full_name: each.enum_type for each in message.fields if each.enum_type}
        for inner in (*message.nested_types, *(each.message_type for each in message.fields)):
            if inner and inner.full_name not in seen and inner.file.package != "google.protobuf":
                seen.add(inner.full_name)
                messages.append(inner)
    return [each for each in messages if not each.GetOptions().map_entry], list(enums.values())


def _type_slots(field: Any, key: str, label: str) -> Iterator[Slot]:
    """The wire lets many types read each other's values, but cuts off or reinterprets what does not fit."""
    kind = kind_of(field)
    kinds = [kind, *(narrow for narrow, wider in _WIDENINGS.items() if kind in wider)]
    labels = ("repeated ", "") if field.is_repeated else ("",)
    own, *narrower = (f"{prefix}{each}" for prefix in labels for each in kinds)
    advice = "add a field with another name and number instead"
    yield Slot([f"{key}:type"], label, own, advice, widens=narrower)
    if field.enum_type:
        yield Slot([f"{key}:enum"], label, f"of the enum {field.enum_type.name}", advice)
    if not (field.is_repeated or field.message_type):
        yield Slot([f"{key}:default"], label, _default_of(field), advice)
    if field.message_type and field.message_type.GetOptions().map_entry:
        for part in field.message_type.fields:
            yield from _type_slots(part, f"{key}/{part.number}", f"a {part.name} in {label}")


def _default_of(field: Any) -> str:
    value = field.default_value
    if not value:
        return "without a default"
    return f"with the default {value.encode() if isinstance(value, str) else value!r}"


def _slots(owner: str, noun: str, members: Iterable[tuple[str, int, str]]) -> Iterator[Slot]:
    """Take the name, the number and a description of each member. An enum's aliases share a number."""
    numbered: set[int] = set()
    for name, number, description in members:
        yield Slot(
            [f"{owner}/{name}"],
            f"the {noun} {name} of {owner}",
            f"number {number}",
            f"keep its number, or give the new {noun} another name",
        )
        if number not in numbered:
            numbered.add(number)
            yield Slot(
                [f"{owner}/{number}"],
                f"number {number} of {owner}",
                f"the {noun} {description}",
                "use a number that no version has had",
                owner=owner,
                number=number,
            )
