"""Creates connector instances from a definition."""

from __future__ import annotations

import inspect
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from streamkeep._program.user_functions import ASYNC_GENERATOR, PLAIN, kind_of
from streamkeep.connect.connector import BaseSink, Connector, PlannedSink, Source
from streamkeep.connect.context import Context
from streamkeep.connect.errors import Refused
from streamkeep.connect.policy import UNRESTRICTED, Policy
from streamkeep.connect.records import Record
from streamkeep.connect.settings.definition import Definition
from streamkeep.connect.settings.plugins import load_connector
from streamkeep.connect.settings.schema import build, check_names, settings_of
from streamkeep.connect.settings.secrets import (
    Secrets,
    has_literal_password,
    has_reference,
    passwords_in,
    strings_in,
)
from streamkeep.connect.settings.transforms import BUILT_IN, Route, apply_transforms, load_transforms
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

_SQLITE_FILE = re.compile(r"sqlite:///[^?]*")
"""A database's URL that has no place for a password."""


class Factory:
    """Creates instances of a connector from its definition. The constructor loads the connector's code and
    validates all settings except those with `${env:...}` or `${file:...}` references."""

    def __init__(
        self, definition: Definition, policy: Policy = UNRESTRICTED, secrets: Secrets | None = None
    ) -> None:
        self.definition = definition
        self.secrets = secrets or Secrets(policy)
        self.kind = load_connector(definition.connector, policy)
        _check_methods(self.kind)
        self.settings = settings_of(self.kind)
        retired = self.kind.retired_settings
        self._config = {name: each for name, each in definition.config.items() if name not in retired}
        self.is_sink = issubclass(self.kind, BaseSink)
        self.transforms = load_transforms(definition, policy)
        self.layout_version: int = getattr(self.kind, "layout_version", 0)
        self._check_config()
        self._check_topics()

    @property
    def has_delete_hook(self) -> bool:
        return self.kind.delete is not Connector.delete

    def check_storable(self) -> None:
        """Raise Refused if the definition has a secret written out in it, which storing the definition in the
        control topic would disclose.
        """
        for name, value in self._config.items():
            is_literal = any(map(_may_be_literal_secret, strings_in(value)))
            if has_literal_password(value) or (is_literal and self.settings[name].is_secret):
                raise Refused(
                    f"setting '{name}' holds a secret, which would be stored in a topic; "
                    "write ${env:NAME} or ${file:PATH} in its place"
                )

    def routed(self, topic: str) -> str:
        routes = [each for each in self.transforms if isinstance(each, Route)]
        return apply_transforms(routes, Record(topic, None))[0].topic

    def create(self, context: Context) -> Any:
        """Return a new, unopened instance of the connector. References to secrets are resolved on every call,
        so that a retry picks up a rotated secret."""
        given = self._config
        resolved = self.secrets.resolve(given)
        for name, value in resolved.items():
            for text in strings_in(value):
                for secret in [text] if self.settings[name].is_secret else passwords_in(text):
                    self.secrets.add(secret)
        connector: Any = build(self.kind, resolved, from_text=(n for n in given if has_reference(given[n])))
        context.routed, context.dead_letters = self.routed, self.definition.dead_letters
        context.transforms = self.transforms
        if all(type(each) in BUILT_IN.values() for each in self.transforms):
            context.topics, context.topic_pattern = self.definition.topics, self.definition.topic_pattern
        object.__setattr__(connector, "context", context)  # The dataclass may be frozen.
        if isinstance(connector, PlannedSink):
            object.__setattr__(connector, "layout_version", self.layout_version)
        return connector

    @asynccontextmanager
    async def opened(self, context: Context) -> AsyncIterator[Any]:
        connector = self.create(context)
        try:
            await connector.open()
            yield connector
        finally:
            try:
                await connector.close()
            except Exception as error:  # It must not replace the error that has ended the task.
                _logger.warning("%s: closing failed: %r", context.name, error)

    def _check_config(self) -> None:
        config = self._config
        for name in sorted(config.keys() & settings_of(Definition).keys() - self.settings.keys()):
            if name.removesuffix("s") not in self.settings:
                raise Refused(f"setting '{name}' belongs at the top of the file, before [config]")
        check_names(self.kind, config)
        for name, value in config.items():
            if not has_reference(value):
                self.settings[name].convert(value)

    def _check_topics(self) -> None:
        has_topics = self.definition.reads_topics
        if self.is_sink and not has_topics:
            raise Refused("a sink needs 'topics' or 'topic_pattern' at the top of the file")
        if has_topics and not self.is_sink:
            raise Refused("'topics' and 'topic_pattern' are for sinks, and this connector is a source")


def _may_be_literal_secret(text: str) -> bool:
    return bool(text) and not has_reference(text) and not _SQLITE_FILE.fullmatch(text)


def _check_methods(kind: type[Connector]) -> None:
    """Raise Refused if the connector overrides a method with a kind of function that would never run."""
    for base in (each for each in kind.__mro__ if each.__module__ == Connector.__module__):
        for name, declared in vars(base).items():
            if inspect.isfunction(declared) and callable(method := getattr(kind, name)):
                expected = ASYNC_GENERATOR if declared is Source.read else kind_of(declared)
                # A plain function may return the coroutine or the iterator of another one.
                if kind_of(method) not in (expected, PLAIN):
                    raise Refused(f"{kind.__name__}.{name} must be {expected}, not {kind_of(method)}")
