"""Builds a connector's definition from a TOML file, or from a connector type and SETTING=VALUE arguments."""

from __future__ import annotations

import hashlib
import os
import re
import tomllib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from streamctl.errors import CommandError, ExitCode
from streamkeep.connect import Refused
from streamkeep.connect.settings.definition import Definition, parse_definition, read_definition
from streamkeep.connect.settings.factory import Factory
from streamkeep.connect.settings.plugins import installed, load_connector
from streamkeep.connect.settings.schema import Setting, settings_of


def is_file(target: str) -> bool:
    return target.endswith(".toml") or "/" in target


def load(target: str, pairs: Sequence[str] = (), *, is_checked: bool = True) -> Definition:
    try:
        is_inline = not is_file(target) and (pairs or ":" in target or target in installed())
        definition = _from_pairs(target, pairs) if is_inline else _from_file(Path(target), pairs)
        return Factory(definition).definition if is_checked else definition
    except Refused as error:
        raise CommandError(str(error), ExitCode.USAGE) from error


def _from_file(path: Path, pairs: Sequence[str]) -> Definition:
    """Read a definition file. `pairs` replace settings of its `config` table."""
    definition = read_definition(path)
    if not pairs:
        return definition
    own, config = settings_of(load_connector(definition.connector)), dict(definition.config)
    for name, text in map(_split, pairs):
        if name not in own:
            raise Refused(
                f"with a file, SETTING=VALUE replaces a setting of [config], and {name!r} is not one"
            )
        config[name] = _value(own[name], text)
    return replace(definition, config=config)


def _split(pair: str) -> tuple[str, str]:
    name, equals, text = pair.partition("=")
    if not equals:
        raise Refused("settings are written as SETTING=VALUE")
    return name, text


def _from_pairs(connector: str, pairs: Sequence[str]) -> Definition:
    kind = load_connector(connector)
    own, common = settings_of(kind), settings_of(Definition)
    config: dict[str, Any] = {}
    values: dict[str, Any] = {}
    for name, text in map(_split, pairs):
        if name in common and name not in own:
            values[name] = _value(common[name], text)
        else:
            config[name] = _value(own[name], text) if name in own else text
    identity = kind.identity_settings or [name for name, each in own.items() if not each.is_secret]
    public = {name: value for name, value in config.items() if name in identity}
    name = _default_name(connector, public | {n: values.get(n) for n in ("topics", "topic_pattern")})
    return parse_definition({"name": name, "connector": connector, "config": config} | values)


def _default_name(connector: str, settings: dict[str, Any]) -> str:
    """Derive a name for a connector that the user has not named.

    The same command in the same directory gives the same name, so the connector resumes from its offsets.
    """
    identity = sorted((name, _normalized(value)) for name, value in settings.items())
    digest = hashlib.sha256(ascii((Path.cwd(), identity)).encode()).hexdigest()
    return f"{re.sub('[^A-Za-z0-9]+', '-', connector).strip('-')[:80]}-{digest[:8]}"


def _normalized(value: object) -> object:
    """Normalize a setting's value before a connector's default name is derived from it.

    Equivalent paths, and lists that differ only in order, then give the same name.
    """
    if isinstance(value, list):
        return sorted(value, key=repr)
    return os.path.relpath(value) if isinstance(value, str) and value else value


def _value(setting: Setting, text: str) -> object:
    """Parse the VALUE of SETTING=VALUE into a form that the setting accepts.

    The text is tried as TOML, as plain text and as a comma-separated list, in that order. If the setting
    accepts none of these, the first is returned, and validation rejects it later.
    """
    readings: list[object] = [text, text.split(",")]
    with suppress(tomllib.TOMLDecodeError):
        readings.insert(0, tomllib.loads(f"value = {text}")["value"])
    for reading in readings:
        with suppress(Refused):
            setting.convert(reading)
            return reading
    return readings[0]
