"""Reads the TOML file in which `topic apply` and `dev --topics` find the wanted topics."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from streamctl.commands.topic.changes import NewTopic
from streamctl.errors import CommandError, ExitCode, did_you_mean
from streamctl.selection.partitions import MAX_ID
from streamkeep.admin.settings import setting_texts
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.limits import MIB
from streamkeep_common.settings.toml_file import read_toml
from streamkeep_common.settings.topic import RETAIN_FOR

MAX_FILE_BYTES = 16 * MIB
_KEYS = ("partitions", "replication_factor", "settings")


def read_topics(path: Path) -> dict[str, NewTopic]:
    """Return the topics in a file by name, in its order. Raises CommandError."""
    try:
        return _topics(read_toml(path, max_bytes=MAX_FILE_BYTES))
    except OSError as error:
        raise CommandError(f"{path} cannot be read: {error.strerror}", ExitCode.USAGE) from None
    except ValueError as error:
        raise CommandError(f"{path} is not a valid topics file: {error}", ExitCode.USAGE) from None


def _topics(content: dict[str, Any]) -> dict[str, NewTopic]:
    topics = content.pop("topics", {})
    if content or not isinstance(topics, dict):
        raise ValueError(
            f"it has `{next(iter(content), 'topics')}`, but each topic needs a table [topics.NAME]"
        )
    return {name: _topic(name, fields) for name, fields in topics.items()}


def _topic(name: str, fields: object) -> NewTopic:
    if not isinstance(fields, dict):
        raise ValueError(f"topic '{name}' must be a table: [topics.{name}]")
    for key, value in fields.items():
        if key not in _KEYS:
            dotted = f'; quote a name with dots: [topics."{name}.{key}"]' if isinstance(value, dict) else ""
            advice = did_you_mean(key, _KEYS) or dotted or f"; a topic has {', '.join(_KEYS)}"
            raise ValueError(f"topic '{name}' has the unknown key `{key}`{advice}")
        if key != "settings" and not (type(value) is int and 1 <= value <= MAX_ID):
            raise ValueError(f"`{key}` of topic '{name}' must be a whole number from 1 to {MAX_ID}")
    settings = fields.get("settings", {})
    if not isinstance(settings, dict):
        raise ValueError(f"`settings` of topic '{name}' must be a table")
    if isinstance(names := settings.get(RETAIN_FOR), list):
        if not all(isinstance(each, str) and "," not in each for each in names):
            raise ValueError(f"`{RETAIN_FOR}` of topic '{name}' must list names without commas")
        settings[RETAIN_FOR] = ",".join(names)
    try:
        return NewTopic(fields.get("partitions"), fields.get("replication_factor"), setting_texts(settings))
    except StreamkeepError as error:
        raise ValueError(f"topic '{name}': {error.message}") from None
