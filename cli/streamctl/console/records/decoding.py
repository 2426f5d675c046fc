"""Turns stored keys and values into the text that the console shows and searches."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from streamctl.console.codecs import AUTO, TITLES, shown
from streamctl.contexts.schema_registry import json_views
from streamctl.text import counted
from streamkeep.serializers import SchemaRegistryError
from streamkeep_common.seams import Clock

REGISTRY_WAIT_S = 4.0
"""How long to wait for the schema registry before showing records as they are stored."""
_RETRY_S = 30.0


class Decoder:
    """Decodes the records of one query. `registry` has the options of the schema registry, if any."""

    def __init__(self, registry: Mapping[str, str], clock: Clock) -> None:
        self._views: Mapping[str, Any] = json_views(registry) if registry else {}
        self._url = registry.get("schema_registry", "")
        self._clock = clock
        self._retry_s: float | None = None
        self._outage = ""
        self._misfits: Counter[tuple[str, str]] = Counter()

    def notes(self) -> list[str]:
        """Return a sentence for each reason why some records were left as they are stored."""
        misfits = [
            f"the format {TITLES[form]} does not fit {counted(count, part)}, which stay as they are stored"
            for (part, form), count in self._misfits.items()
        ]
        outage = f"{self._outage}; records that need a schema stay as they are stored"
        return [outage, *misfits] if self._outage else misfits

    async def decoded(self, column: Sequence[bytes | None], part: str, form: str) -> Sequence[bytes | None]:
        """Return the keys or values, as `part` says, in the format `form`."""
        if form != AUTO:
            return [None if each is None else self._in_format(each, part, form) for each in column]
        if (view := self._views.get(f"{part}_serializer")) is None:
            return column
        if await self._has_schemas(view, column):
            return [each and view.decode(each) for each in column]
        return [view.decode(each) if each and view.can_decode([each]) else each for each in column]

    def _in_format(self, data: bytes, part: str, form: str) -> bytes:
        if (text := shown(data, form)) is None:
            self._misfits[part, form] += 1
        return data if text is None else text

    async def _has_schemas(self, view: Any, column: Sequence[bytes | None]) -> bool:
        began_s = self._clock.monotonic()
        while not view.can_decode(column):
            if self._retry_s is not None and self._clock.monotonic() < self._retry_s:
                return False
            try:
                await view.prepare(column)
            except SchemaRegistryError as error:
                self._give_up(error.message)
            else:
                if self._clock.monotonic() - began_s > REGISTRY_WAIT_S and not view.can_decode(column):
                    self._give_up(f"the schema registry at {self._url} does not respond")
        return True

    def _give_up(self, reason: str) -> None:
        self._outage, self._retry_s = reason, self._clock.monotonic() + _RETRY_S
