"""Encodes the keys and values of a table's rows with a registered schema."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from streamkeep.serializers.registry import RegistrySerializer


class SchemaEncoder:
    """Encodes the JSON of keys or values, as `part` says, with the schema that `serializer` writes.

    Going through JSON gives every format the exact conversions of `streamctl produce --schema`. The
    constructor blocks to register or fetch the schema, and raises SchemaRegistryError.
    """

    def __init__(self, serializer: RegistrySerializer, part: str) -> None:
        from streamkeep.serializers.registry import RegistrySerializer
        from streamkeep.serializers.registry.json_writer import row_encoder

        if not isinstance(serializer, RegistrySerializer):
            raise TypeError(f"{part}_serializer takes a RegistrySerializer, not {type(serializer).__name__}")
        self._encode, self._part = row_encoder(serializer), part

    def encode(self, texts: Sequence[bytes | None], first_row: int) -> list[bytes | None]:
        """Nulls stay null. Raises ValueError, which names the first row that does not fit."""
        encoded: list[bytes | None] = []
        for row, text in enumerate(texts, first_row):
            try:
                encoded.append(None if text is None else self._encode(text.decode()))
            except ValueError as error:
                problem = "is not JSON" if isinstance(error, UnicodeDecodeError) else error
                raise ValueError(f"row {row}: the {self._part} {problem}") from None
        return encoded
