"""Saves what determines the names and contents of a PlannedSink's files, to repeat an interrupted write.

A write's plan has only the hash of its layout. The layouts themselves are in the offsets topic.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import replace

from streamkeep.connect.connector import PlannedSink
from streamkeep.connect.errors import Refused
from streamkeep.connect.schemas import Decoding, SchemaVersions
from streamkeep.connect.settings.factory import Factory
from streamkeep.connect.tasks.runtime import Runtime

_PART = "layouts"
_OLD_MARKER = "finish_the_write_with_release_0_7"
"""Stored layouts may have this among their settings, although no sink has it."""


class Layouts:
    """The layouts of one task. Each has the file settings, the transforms, and how records were decoded."""

    def __init__(self, runtime: Runtime, factory: Factory) -> None:
        self._runtime = runtime
        self._factory = factory
        self._stored: set[str] = set()

    async def store(self, versions: SchemaVersions) -> str:
        """Save the current layout with these versions. Return its hash, or "" for another kind of sink."""
        if not issubclass(self._factory.kind, PlannedSink):
            return ""
        layout = self._current(versions)
        digest = hashlib.sha256(json.dumps(layout).encode()).hexdigest()[:32]
        if digest not in self._stored:
            await self._runtime.offsets.write({(_PART, digest): layout})
            self._stored.add(digest)
        return digest

    async def load(self, digest: str) -> tuple[Factory, Decoding]:
        """Return a connector factory with the settings and transforms of a layout, and its decoding."""
        layout = (await self._runtime.offsets.read(isolation="read_uncommitted")).get((_PART, digest))
        if layout is None:
            raise Refused(
                "the settings of an unfinished write are gone from the offsets topic; reset the offsets"
            )
        names, definition = self._setting_names(), self._factory.definition
        current = {name: value for name, value in definition.config.items() if name not in names}
        saved = {name: value for name, value in layout["config"].items() if name != _OLD_MARKER}
        earlier = replace(definition, config=current | saved, transform=layout["transform"])
        # Releases before 0.7.0 recorded no versions, and kept no retired symbols.
        decoding = Decoding(layout.get("versions", {}), may_keep_symbols="versions" in layout)
        factory = self._runtime.factory(earlier)
        factory.layout_version = layout.get("layout_version", 0)
        return factory, decoding

    def _current(self, versions: SchemaVersions) -> dict[str, object]:
        # References such as `${env:NAME}` are saved unresolved, so no secret is stored.
        names, definition = self._setting_names(), self._factory.definition
        config = {name: value for name, value in definition.config.items() if name in names}
        layout: dict[str, object] = {"config": config, "transform": definition.transform}
        if self._factory.layout_version:
            layout["layout_version"] = self._factory.layout_version
        return layout | ({"versions": versions} if "schema_registry" in definition.config else {})

    def _setting_names(self) -> set[str]:
        kind, settings = self._factory.kind, self._factory.settings
        assert issubclass(kind, PlannedSink)
        return {name for name in kind.layout_settings if not settings[name].is_secret}
