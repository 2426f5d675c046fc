"""A table of settings, with their names, types, defaults and descriptions."""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from streamkeep_common.errors import InvalidSettingError, UnknownSettingError
from streamkeep_common.limits import MAX_SETTING_TEXT
from streamkeep_common.settings.types import CheckedText, Secret, SettingType

_IN_SECTION = re.compile(r"([a-z]+)\.([a-z][a-z0-9]{0,30})\.([a-z_]+)")
"""Matches a name such as `listeners.external.listen`: the kind of section, its name, and the setting."""


def environment_prefix(scope: str) -> str:
    """Return the prefix of the environment variables for a scope's settings."""
    return f"STREAMKEEP_{scope}_".upper()


@dataclass(frozen=True, slots=True)
class Setting:
    """The definition of one setting. `default` is the default value as text, or None if a value is required.

    If the value has a unit, the name ends in it, as in `retention_ms`.
    """

    scope: str
    name: str
    type: SettingType
    default: str | None
    doc: str

    @property
    def environment(self) -> str:
        """The name of this setting's environment variable, such as STREAMKEEP_BROKER_LISTEN."""
        return environment_prefix(self.scope) + self.name.upper().replace(".", "_")

    @property
    def flag(self) -> str:
        """This setting's command-line option, such as --data-dirs."""
        return "--" + self.name.replace("_", "-")

    @property
    def is_secret(self) -> bool:
        """Whether the value must never be shown."""
        return isinstance(self.type, Secret)

    def parse(self, text: str) -> Any:
        """Parse a value. Raises InvalidSettingError, whose message says what is allowed."""
        try:
            if len(text) > MAX_SETTING_TEXT:
                raise ValueError(f"the value is longer than {MAX_SETTING_TEXT} characters")
            return self.type.parse(text)
        except ValueError as error:
            raise InvalidSettingError(
                f"{self.scope} setting {self.name} cannot be {self._shown(text)}: {error}"
            ) from None

    def _shown(self, text: str) -> str:
        if self.is_secret or isinstance(self.type, CheckedText):
            return "the given value"
        return f"'{text}'" if len(text) <= 80 else f"'{text[:80]}...'"

    def canonical(self, text: str) -> str:
        """Normalize a value for storage, for example from `7d` to `604800000`. Raises InvalidSettingError."""
        return self.type.format(self.parse(text))


class SettingsTable:
    """The settings of one scope (topic, broker or coordinator), in documentation order.

    `sections` holds the tables for groups of settings that can occur several times, under names that the
    operator chooses. For example, `listeners.external.listen` is the setting `listen` of a listener named
    `external`.
    """

    def __init__(
        self,
        scope: str,
        title: str,
        settings: Sequence[tuple[str, SettingType, str | None, str]],
        *,
        sections: Mapping[str, SettingsTable] | None = None,
    ) -> None:
        self.scope = scope
        self.title = title
        self.sections = sections or {}
        self._settings = {
            name: Setting(scope, name, kind, default, doc) for name, kind, default, doc in settings
        }
        assert len(self._settings) == len(settings), "setting names must be unique"

    def __iter__(self) -> Iterator[Setting]:
        return iter(self._settings.values())

    def __len__(self) -> int:
        return len(self._settings)

    def __getitem__(self, name: str) -> Setting:
        """Return the setting. Raises UnknownSettingError, which suggests similar names."""
        found = self._settings.get(name) or self._in_section(name)
        if found is None:
            raise UnknownSettingError(self._unknown(name))
        return found

    def __contains__(self, name: str) -> bool:
        return name in self._settings or self._in_section(name) is not None

    def from_variable(self, name: str) -> str:
        """Return the setting name for an environment variable whose prefix has been removed."""
        words = name.lower().split("_", 2)
        return ".".join(words) if len(words) == 3 and words[0] in self.sections else name.lower()

    def section(self, section: str, overrides: Mapping[str, str]) -> dict[str, dict[str, str]]:
        """Return the overrides in a section such as `listeners`, grouped by the middle part of their names.

        For example, `listeners.external.listen` is returned as `{"external": {"listen": ...}}`.
        """
        found: dict[str, dict[str, str]] = {}
        for name, text in overrides.items():
            match = _IN_SECTION.fullmatch(name)
            if match is not None and match[1] == section:
                found.setdefault(match[2], {})[match[3]] = text
        return found

    def parse(self, name: str, text: str) -> Any:
        """Parse a setting's value. Raises UnknownSettingError or InvalidSettingError."""
        return self[name].parse(text)

    def validate(self, overrides: Mapping[str, str]) -> dict[str, str]:
        """Return the given settings with normalized values.

        Raises UnknownSettingError or InvalidSettingError.
        """
        return {name: self[name].canonical(overrides[name]) for name in sorted(overrides)}

    def defaults(self) -> dict[str, str]:
        """Return the default value, as text, of every setting that has one."""
        return {setting.name: setting.default for setting in self if setting.default is not None}

    def values(self, overrides: Mapping[str, str]) -> dict[str, Any]:
        """Return the value of every setting. Raises InvalidSettingError if a required one is missing."""
        texts = self.defaults() | self.validate(overrides)
        for setting in self:
            if setting.name not in texts:
                raise InvalidSettingError(
                    f"{self.scope} setting {setting.name} is required: set {setting.flag}, "
                    f"{setting.environment}, or {setting.name} in the [{self.scope}] section of the "
                    "settings file"
                )
        return {setting.name: setting.parse(texts[setting.name]) for setting in self}

    def document(self) -> str:
        """Render the table as Markdown, under a heading."""
        lines = [f"## {self.title}", "", "| setting | default | takes | meaning |", "|---|---|---|---|"]
        for setting in self:
            default = (
                "(required)"
                if setting.default is None
                else f"`{setting.default}`"
                if setting.default
                else "(empty)"
            )
            lines.append(f"| `{setting.name}` | {default} | {setting.type.description} | {setting.doc} |")
        return "\n".join(lines) + "\n"

    def _in_section(self, name: str) -> Setting | None:
        match = _IN_SECTION.fullmatch(name)
        table = None if match is None else self.sections.get(match[1])
        if match is None or table is None or match[3] not in table:
            return None
        return replace(table[match[3]], scope=self.scope, name=name)

    def _unknown(self, name: str) -> str:
        """Return the error message for an unknown setting name, with suggestions of similar names.

        A Kafka-style name such as `retention.ms` gets only its exact counterpart, `retention_ms`, as a
        suggestion.
        """
        ours = name.lower().replace(".", "_").replace("-", "_")
        nearest = [ours] if ours in self else difflib.get_close_matches(ours, self._settings, n=3)
        offer = f"; did you mean {' or '.join(nearest)}?" if nearest else ""
        return f"there is no {self.scope} setting '{name[:80]}'{offer}"
