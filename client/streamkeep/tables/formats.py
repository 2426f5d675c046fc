"""Turns the bytes of keys and values into typed values or into JSON, through the user's serializers."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Literal, cast

from google.protobuf.message import Message

from streamkeep.datatypes.branches import with_branch_fields, with_names
from streamkeep.datatypes.declarations import ColumnType
from streamkeep.datatypes.messages import message_json, typed_message
from streamkeep.datatypes.values import decode_leniently, encode_decoded, excerpt
from streamkeep.serializers import BYTES, Serializer

if TYPE_CHECKING:
    from streamkeep.serializers.registry import JsonView

Types = Literal["basic", "full"]
Typed = tuple[ColumnType | None, Any]
"""The type that a value's schema gives it, if it has one, and the value."""


@dataclass(frozen=True, slots=True)
class Formats:
    """How a topic's keys and values are read. With the basic types, everything passes through JSON."""

    types: Types | None = None
    """None stands for the full types, except that UUIDs are text."""
    keys: Serializer[Any] | None = None
    values: Serializer[Any] | None = None
    resolved: Serializer[Any] | None = None
    """Decodes the values' fields instead of `values`, which then only shows them as they are stored."""

    def __post_init__(self) -> None:
        if self.types not in (None, "basic", "full"):
            raise ValueError(f'types must be "basic" or "full", not {self.types!r}')

    def following(self, topic: str, warn: Callable[[str], None]) -> Formats:
        """Return the formats in which a registry's records follow the newest version of their schema."""

        def follower(serializer: Any, part: str) -> Any:
            return (
                serializer._following(topic, part, warn) if hasattr(serializer, "_following") else serializer
            )

        return replace(self, keys=follower(self.keys, "key"), resolved=follower(self.values, "value"))

    @property
    def is_basic(self) -> bool:
        return self.types == "basic"

    def are_json(self, values: list[bytes | None]) -> bool:
        """Return whether these values can be parsed as they are."""
        if self.values is None or self.values is BYTES:
            return True
        # A registry's view passes on whatever does not start with a zero byte.
        return hasattr(self.values, "for_keys") and all(each[0] for each in values if each)

    def value_bytes(self, data: bytes) -> bytes | None:
        """Return a value as `_value` has it. Raises ValueError."""
        return data if self.values is None else as_bytes(with_names(self.values.decode(data)))

    def fields(self, data: bytes) -> Typed:
        """Return a value's fields as a dict. Raises ValueError if the value is not an object."""
        serializer = self.resolved or self.values
        column_type, value = (None, data) if serializer is None else self._decode(serializer, data)
        if column_type is None:
            value = decode_leniently(value)
        if not isinstance(value, dict):
            raise ValueError(f"{excerpt(value)} is not a JSON object")
        return column_type, value

    def aliases(self, data: bytes) -> dict[str, str]:
        """Return the present name of each field of a valid value, by its earlier names."""
        changes = getattr(self.resolved, "_field_changes", None)
        return {it: name for name, own in changes(data).aliases.items() for it in own} if changes else {}

    def key(self, data: bytes) -> Typed:
        """Return a key's value, which is bytes if it has no type. Raises ValueError."""
        return (None, data) if self.keys is None else self._decode(self.keys, data)

    @property
    def has_record_types(self) -> bool:
        return hasattr(self.values, "record_type")

    def record_type(self, data: bytes) -> str | None:
        """Return the name of a value's type, if `has_record_types`. Raises ValueError."""
        return cast("JsonView", self.values).record_type(data)

    def key_view(self) -> JsonView | None:
        """Return a view of the keys through their registry, or else the values', if there is one."""
        serializer: Any = self.keys or self.values
        if not hasattr(serializer, "_following"):
            return None
        from streamkeep.serializers.registry import JsonView

        return serializer.for_keys() if isinstance(serializer, JsonView) else JsonView(serializer)

    def _decode(self, serializer: Any, data: bytes) -> Typed:
        if not self.is_basic and hasattr(serializer, "decode_typed"):
            return serializer.decode_typed(data) or (None, data)
        value = serializer.decode(data)
        if not self.is_basic and isinstance(value, Message):
            return typed_message(value)
        if not self.is_basic and type(value) is int:
            return ColumnType("integer"), value
        return None, b"null" if value is None else as_bytes(value)


def as_bytes(value: Any) -> bytes | None:
    """Return a deserialized key or value as bytes: text as UTF-8, and objects as JSON."""
    if value is None or isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return value.encode()
    if hasattr(value, "model_dump_json"):
        return str(value.model_dump_json()).encode()
    return encode_decoded(message_json(value) if isinstance(value, Message) else with_branch_fields(value))
