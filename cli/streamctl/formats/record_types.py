"""Carries each record's type and stored bytes from the schema registry's decoder to the formatters."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from streamkeep.serializers.registry import JsonView


class _Decoded(bytes):
    stored: bytes
    record_type: str | None


class RememberingView:
    """A serializer that decodes like `view`, to values for which `stored_bytes_of` has an answer, and with
    `names_types` also `record_type_of`.
    """

    name = "JSON"

    def __init__(self, view: JsonView, *, names_types: bool = False) -> None:
        self._view = view
        self._names_types = names_types

    @property
    def outage(self) -> str:
        return self._view.outage

    def can_decode(self, values: Iterable[bytes | None]) -> bool:
        return self._view.can_decode(values)

    async def prepare(self, values: Iterable[bytes | None]) -> None:
        await self._view.prepare(values)

    async def prepare_to_encode(self) -> None:
        await self._view.prepare_to_encode()

    def encode(self, value: bytes) -> bytes:
        return self._view.encode(value)

    def decode(self, data: bytes) -> bytes:
        shown = self._view.decode(data)
        if shown is data and not self._names_types:
            return data
        value = _Decoded(shown)
        value.stored = data
        value.record_type = self._view.record_type(data) if self._names_types else None
        return value


def record_type_of(value: bytes | None) -> str | None:
    """Return the type of a value that a `RememberingView` has decoded, or None if it has none."""
    return value.record_type if isinstance(value, _Decoded) else None


def stored_bytes_of(item: bytes) -> bytes:
    """Return a key or value as its topic has it."""
    return item.stored if isinstance(item, _Decoded) else item
