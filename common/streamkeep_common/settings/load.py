"""Loads a process's settings from flags, the environment and a TOML file, in that order of precedence.

An environment variable may also name a file that contains the value. Errors name the source of the value, so
that the operator knows what to correct.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from pathlib import Path
from typing import Any, NamedTuple

from streamkeep_common.errors import InvalidSettingError, StreamkeepError
from streamkeep_common.limits import MAX_SETTING_TEXT
from streamkeep_common.settings.describe import Origin
from streamkeep_common.settings.table import SettingsTable, environment_prefix
from streamkeep_common.settings.toml_file import TomlError, read_toml
from streamkeep_proto.v1.settings_pb2 import FROM_ENVIRONMENT, FROM_FILE, FROM_FLAG

SERVERS = ("broker", "coordinator")
"""The kinds of server. A configuration file may have one section for each, such as [broker]."""
_IN_FILE = "_file"
_SERVICE_LINK = re.compile(r"_SERVICE_HOST$|_SERVICE_PORT(_|$)|_PORT_[0-9]+_(TCP|UDP|SCTP)(_|$)")


class Loaded(NamedTuple):
    """The settings that flags, environment variables or the file have set, and the source of each.

    The values are normalized text, which can be passed to `BrokerSettings.of`. `warnings` lists the parts of
    the file that were ignored.
    """

    texts: dict[str, str]
    origins: dict[str, Origin]
    warnings: tuple[str, ...] = ()


def load(
    table: SettingsTable,
    *,
    file: Path | None = None,
    environment: Mapping[str, str],
    flags: Mapping[str, str | None],
) -> Loaded:
    """Return the settings that the flags, the environment and the file set.

    `flags` is keyed by setting name, with None for a flag that was not given. The file has one section per
    scope. Raises UnknownSettingError or InvalidSettingError for anything that the table does not allow.
    """
    contents = _contents(file) if file else {}
    from_file = _section(table, file, contents) if file else {}
    from_environment = _from_environment(table, environment)
    from_flags = {name: text for name, text in flags.items() if text is not None}
    loaded = Loaded({}, {}, tuple(f"{file}: {text}" for text in _unread(table, contents)))
    loaded.texts.update(_validate(table, str(file), from_file))
    loaded.origins.update((name, Origin(FROM_FILE, str(file))) for name in from_file)
    loaded.texts.update(_validate(table, "environment", from_environment))
    loaded.origins.update(
        (name, Origin(FROM_ENVIRONMENT, table[name].environment)) for name in from_environment
    )
    loaded.texts.update(_validate(table, "command line", from_flags))
    loaded.origins.update((name, Origin(FROM_FLAG, table[name].flag)) for name in from_flags)
    return loaded


def _validate(table: SettingsTable, source: str, overrides: Mapping[str, str]) -> dict[str, str]:
    try:
        return table.validate(overrides)
    except StreamkeepError as error:
        raise type(error)(f"{source}: {error.message}") from None


def _from_environment(table: SettingsTable, environment: Mapping[str, str]) -> dict[str, str]:
    prefix = environment_prefix(table.scope)
    found = {
        table.from_variable(name.removeprefix(prefix)): environment[name]
        for name in sorted(environment)
        if name.startswith(prefix) and not _is_service_link(name, environment[name])
    }
    return dict(_read_named_file(table, name, text) for name, text in found.items())


def _read_named_file(table: SettingsTable, name: str, text: str) -> tuple[str, str]:
    """Resolve a variable such as STREAMKEEP_BROKER_RACK_FILE, which names a file that contains the value.

    Returns the setting's name and the file's text; any other variable's `name` and `text` are returned
    unchanged. Such files suit values that an init container computes, or that must not appear in the
    environment.
    """
    setting = name.removesuffix(_IN_FILE)
    if name in table or not name.endswith(_IN_FILE) or setting not in table:
        return name, text
    variable = table[setting].environment + _IN_FILE.upper()
    try:
        with Path(text).open(encoding="utf-8") as file:
            return setting, file.read(MAX_SETTING_TEXT + 1).strip()
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not UTF-8"
        raise InvalidSettingError(f"{variable}: {text[:80]!r} cannot be read: {reason}") from None


def _is_service_link(name: str, value: str) -> bool:
    """Return whether this is a variable that Kubernetes injects for a service in the same namespace.

    A service called `streamkeep-broker` yields STREAMKEEP_BROKER_PORT=tcp://10.0.0.5:7201, among others.
    """
    return _SERVICE_LINK.search(name) is not None or (name.endswith("_PORT") and "://" in value)


def _contents(file: Path) -> dict[str, Any]:
    try:
        return read_toml(file)
    except OSError as error:
        raise InvalidSettingError(f"{file}: the settings file cannot be read: {error.strerror}") from None
    except TomlError as error:
        raise InvalidSettingError(f"{file}: the settings file is not valid TOML: {error}") from None


def _section(table: SettingsTable, file: Path, contents: Mapping[str, Any]) -> dict[str, str]:
    section = contents.get(table.scope, {})
    if not isinstance(section, dict):
        raise InvalidSettingError(f"{file}: {table.scope} must be a section: [{table.scope}]")
    return {name: _text(file, name, value) for name, value in _flat(table, section)}


def _flat(table: SettingsTable, section: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    """Flatten nested sections, so that [broker.listeners.external] yields `listeners.external.listen`."""
    for name, value in section.items():
        if name not in table.sections or not isinstance(value, dict):
            yield name, value
            continue
        for given, settings in value.items():
            if not isinstance(settings, dict):
                yield f"{name}.{given}", settings
                continue
            yield from ((f"{name}.{given}.{setting}", text) for setting, text in settings.items())


def _unread(table: SettingsTable, contents: Mapping[str, Any]) -> Iterator[str]:
    """Yield a warning for each part of the settings file that is ignored.

    One file may have both [broker] and [coordinator], so the other server's section is not a reason to warn.
    """
    others = [name for name in contents if name not in SERVERS]
    for name in others:
        if isinstance(contents[name], dict):
            near = get_close_matches(name.lower(), SERVERS, n=1)
            offer = f"did you mean [{near[0]}]?" if near else f"settings belong in [{table.scope}]"
            yield f"the section [{name}] is ignored: {offer}"
        else:
            yield f"{name} is ignored because it is outside any section: move it into [{table.scope}]"
    if contents and not others and table.scope not in contents:
        yield f"the file is ignored: it has no section [{table.scope}]"


def _text(file: Path, name: str, value: Any) -> str:
    if isinstance(value, list):
        return ",".join(_text(file, name, item) for item in value)
    if isinstance(value, bool) or not isinstance(value, str | int):
        raise InvalidSettingError(f"{file}: {name} must be a string, an integer, or a list of strings")
    return str(value)
