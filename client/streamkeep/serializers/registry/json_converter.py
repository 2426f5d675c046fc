"""Converts many keys or values between JSON and their registered schemas, for an asyncio server."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Literal

from streamkeep.serializers import SchemaRegistryError, SchemaRegistryUnavailableError
from streamkeep.serializers.registry.json_writer import Encoder, JsonWriter
from streamkeep.serializers.registry.serializer import JsonView, _schema_id
from streamkeep_common.seams import Clock

Part = Literal["key", "value"]
Column = Sequence[bytes | None]

LATEST_TTL_S = 5.0
"""For how long a subject's latest schema is used without asking again."""
_MAX_CACHED = 256
_TIMEOUT_S = 5


class JsonConverter:
    """Never registers a schema. `access` is as for `RegistrySerializer`. Raises SchemaRegistryError."""

    def __init__(self, url: str, clock: Clock, **access: Any) -> None:
        self._registry = JsonWriter(url, timeout_ms=_TIMEOUT_S * 1_000, **access)
        self._clock = clock
        self._views: dict[tuple[str, Part], JsonView] = {}
        self._encoders: dict[tuple[str, str], tuple[float, Encoder]] = {}

    async def encode(self, topic: str, part: Part, message: str, texts: Column) -> Column:
        """Encode JSON with the latest schema of TOPIC-PART. Raises ValueError if a text does not fit it."""
        try:
            async with asyncio.timeout(6 * _TIMEOUT_S):
                return await asyncio.to_thread(self._encode, topic, part, message, texts)
        except TimeoutError:
            raise SchemaRegistryUnavailableError("too many requests are waiting for schemas") from None

    async def decode(self, topic: str, part: Part, column: Column) -> tuple[Column, dict[int, str]]:
        """Return the JSON of each item. One that cannot be decoded stays, and has a reason by its index."""
        if len(self._views) >= _MAX_CACHED:
            self._views.clear()
        view = self._views.setdefault((topic, part), JsonView(self._registry))
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                while not view.can_decode(column):
                    await view.prepare(column)
        except TimeoutError:
            raise SchemaRegistryUnavailableError(view.outage or "the schema registry is too slow") from None
        texts = [None if data is None else view.decode(data) for data in column]
        return texts, {
            at: _problem(data) for at, data in enumerate(column) if data is not None and texts[at] is data
        }

    def _encode(self, topic: str, part: Part, message: str, texts: Column) -> Column:
        encode = self._encoder(f"{topic}-{part}", message)
        encoded: list[bytes | None] = []
        for index, text in enumerate(texts):
            try:
                encoded.append(None if text is None else encode(text.decode()))
            except ValueError as error:
                problem = "is not UTF-8" if isinstance(error, UnicodeDecodeError) else error
                raise ValueError(f"the {part} of record {index} {problem}") from None
        return encoded

    def _encoder(self, subject: str, message: str) -> Encoder:
        now_s, known = self._clock.monotonic(), self._encoders.get((subject, message))
        if known is None or now_s - known[0] >= LATEST_TTL_S:
            if (schema_id := self._registry.schema_for(subject, None)) is None:
                raise SchemaRegistryError(
                    f"subject '{subject}' has no schema", advice="Add one with `streamctl schema register`."
                )
            if len(self._encoders) >= _MAX_CACHED:
                self._encoders.clear()
            known = self._encoders[subject, message] = (
                now_s,
                self._registry.encoder(schema_id, message or None),
            )
        return known[1]


def _problem(data: bytes) -> str:
    if schema_id := _schema_id(data):
        return f"the registry has no schema {schema_id}, or the data does not fit it"
    return "the data does not start with a zero byte and a schema id"
