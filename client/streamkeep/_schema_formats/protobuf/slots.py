"""Lists the names and numbers of the fields and enum values in a Protobuf file. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, EnumDescriptorProto

from streamkeep._schema_formats.meanings import Meanings, Slot
from streamkeep._schema_formats.protobuf.comparison import describe_type, messages_of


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
