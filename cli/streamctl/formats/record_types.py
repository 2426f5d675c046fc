"""Carries the name of each record's type from the schema registry's decoder to the formatters."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from streamkeep.serializers.registry import JsonView


class _NamedValue(bytes):
    record_type: str | None


class NamingView:
    """A serializer that decodes like `view`, to values for which `record_type_of` has an answer."""

    name = "JSON"

    def __init__(self, view: JsonView) -> None:
        self._view = view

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
        value = _NamedValue(self._view.decode(data))
        value.record_type = self._view.record_type(data)
        return value


def record_type_of(value: bytes | None) -> str | None:
    """Return the type of a value that a `NamingView` has decoded, or None if it has none."""
    return value.record_type if isinstance(value, _NamedValue) else None
