"""Reads and writes the TOML file with the user's contexts, which are named clusters as in kubectl.

The file is replaced atomically, and only its owner can read it.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from streamctl.errors import CommandError, ExitCode, did_you_mean
from streamkeep_common.platforms import flush_directory, flush_file, locked_directory
from streamkeep_local.xdg import base_directory

SECURITY_OPTIONS = {
    "tls": "Connect with TLS, which each of the following options implies.",
    "ca_file": "CA certificates to trust instead of the system's.",
    "server_name": "The name in the servers' certificates, if it differs from their host name.",
    "certificate_file": "A client certificate.",
    "key_file": "The private key of the client certificate.",
    "user": "Log in as this user; the password is from --password-file, STREAMKEEP_PASSWORD or a prompt.",
    "password_file": "The file with that user's password.",
    "token_file": "The file with a bearer token; STREAMKEEP_TOKEN may hold one instead.",
}
"""The TLS and credential options, with their help texts. A context can store each of them."""
REGISTRY_OPTIONS = {
    "schema_registry": "A schema registry, through which consume, sql and the console decode records.",
    "schema_registry_user": "Log in to the registry as this user.",
    "schema_registry_password_file": "The file with that user's password.",
    "schema_registry_token_file": "The file with a bearer token for the registry.",
    "schema_registry_ca_file": "CA certificates to trust for the registry instead of the system's.",
}
"""The options of a context's schema registry, with their help texts."""

_HEADER = re.compile(r"\s*\[\s*contexts\s*\.\s*(?:\"([^\"]*)\"|'([^']*)'|([A-Za-z0-9_-]+))\s*\]")
_INTRODUCTION = "# Clusters that streamctl knows by name; `streamctl context` writes this file.\n"


@dataclass(frozen=True, slots=True)
class Context:
    """A cluster's addresses and connection options, saved under a name.

    `danger` marks a cluster such as production: its name is shown in red, and the user must type the name to
    confirm a destructive command.
    """

    name: str
    bootstrap: str
    danger: bool = False
    security: Mapping[str, str] = field(default_factory=dict)
    """The context's TLS and credential options, by their names in SECURITY_OPTIONS."""
    registry: Mapping[str, str] = field(default_factory=dict)
    """The context's schema registry options, by their names in REGISTRY_OPTIONS."""


@dataclass(frozen=True, slots=True)
class Contexts:
    """The contents of the context file: all named clusters (contexts), by name.

    `current` names the context in use, and `previous` the one used before it; either may be "". `misspelt`
    has a warning for each unknown key in the file that resembles a known key.
    """

    by_name: Mapping[str, Context] = field(default_factory=dict)
    current: str = ""
    previous: str = ""
    misspelt: Sequence[str] = field(default=(), compare=False)

    def find(self, name: str) -> Context:
        """Return a context. Raises CommandError, suggesting a similar name, if it does not exist."""
        if name in self.by_name:
            return self.by_name[name]
        offer = did_you_mean(name, self.by_name) or "; `streamctl context list` shows the contexts"
        raise CommandError(f"there is no context '{name}'{offer}", ExitCode.NOT_FOUND)


def config_path() -> Path:
    """Return the context file's path: streamkeep/streamctl.toml under $XDG_CONFIG_HOME or ~/.config."""
    return base_directory("XDG_CONFIG_HOME", ".config") / "streamkeep" / "streamctl.toml"


def read_contexts(path: Path) -> Contexts:
    """Read the contexts; a missing file has none. Raises CommandError if the file is invalid."""
    from streamkeep_common.settings.toml_file import TomlError, read_toml

    try:
        return _decoded(read_toml(path))
    except (FileNotFoundError, NotADirectoryError):
        return Contexts()
    except OSError as error:
        raise CommandError(f"{path} cannot be read: {error.strerror}") from error
    except TomlError as error:
        raise _broken(path, _duplicate_name(error.text) or str(error)) from error
    except ValueError as error:
        raise _broken(path, str(error)) from error


def read_registry(path: Path) -> dict[str, str]:
    """Read a file that has only a context's registry options. A missing file names no registry.

    Raises CommandError if the file is invalid.
    """
    from streamkeep_common.settings.toml_file import read_toml

    try:
        options = read_toml(path)
        for name, value in options.items():
            if name not in REGISTRY_OPTIONS:
                raise ValueError(f"there is no option {name!r}{did_you_mean(name, REGISTRY_OPTIONS)}")
            if not isinstance(value, str):
                raise ValueError(f"`{name}` is not a string")
        if not options.get("schema_registry"):
            raise ValueError("`schema_registry` is missing")
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise CommandError(f"{path} cannot be read: {error.strerror}") from error
    except ValueError as error:
        raise CommandError(f"{path} does not describe a schema registry: {error}") from error
    return options


@contextmanager
def changing(path: Path) -> Iterator[_Change]:
    """Lock the context file, yield its contents for modification, and then write them back.

    Raises CommandError if the file cannot be written.
    """
    try:
        path = Path(os.path.realpath(path))  # preserve a symbolic link
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        with locked_directory(path.parent):
            change = _Change(read_contexts(path))
            yield change
            _write(path, encode(change.contexts))
            flush_directory(path.parent)
    except OSError as error:
        raise _unwritable(path, error) from error


@dataclass
class _Change:
    contexts: Contexts


def encode(contexts: Contexts) -> str:
    """Return the TOML text of the context file. Strings are quoted as in JSON, which is also valid TOML."""
    chosen = {"current": contexts.current, "previous": contexts.previous}
    lines = [_INTRODUCTION, *(f"{name} = {_quoted(value)}" for name, value in chosen.items() if value)]
    for context in contexts.by_name.values():
        lines += ["", f"[contexts.{_quoted(context.name)}]", f"bootstrap = {_quoted(context.bootstrap)}"]
        lines += ["danger = true"] if context.danger else []
        lines += [
            f"{name} = {value if name == 'tls' else _quoted(value)}"
            for name, value in (*context.security.items(), *context.registry.items())
        ]
    return "\n".join(lines) + "\n"


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")


def _write(path: Path, text: str) -> None:
    import tempfile  # slow to import, and most commands only read

    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")  # mode 0600
    try:
        with open(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            flush_file(descriptor)
        Path(name).replace(path)
    except BaseException:
        Path(name).unlink(missing_ok=True)
        raise


def _decoded(data: Mapping[str, Any]) -> Contexts:
    """Convert the parsed TOML of the context file to Contexts. Raises ValueError if it is invalid.

    Unknown keys are not errors, because a newer version may have written them.
    """
    by_name = {}
    contexts = data.get("contexts", {})
    if not isinstance(contexts, dict):
        raise ValueError("`contexts` must be a table")
    for name, fields in contexts.items():
        if not isinstance(fields, dict) or not isinstance(fields.get("bootstrap"), str):
            raise ValueError(f"context '{name}' has no `bootstrap`, as in \"localhost:7101\"")
        if not isinstance(fields.get("danger", False), bool):
            raise ValueError(f"`danger` of context '{name}' is neither true nor false")
        by_name[name] = Context(
            name,
            fields["bootstrap"],
            fields.get("danger", False),
            _security(name, fields),
            _registry(name, fields),
        )
    chosen = [data.get(key, "") for key in ("current", "previous")]
    if not all(isinstance(name, str) for name in chosen):
        raise ValueError("`current` and `previous` must be context names")
    current, previous = chosen
    return Contexts(by_name, current, previous, tuple(_misspelt(data, contexts)))


def _security(context: str, fields: Mapping[str, Any]) -> dict[str, str]:
    """Return a context's TLS and credential options.

    An invalid option raises ValueError rather than being ignored, because ignoring it could disable TLS.
    """
    given = {name: fields[name] for name in SECURITY_OPTIONS if name in fields}
    for name, value in given.items():
        if name == "tls" and value is not True:
            raise ValueError(f"`tls` of context '{context}' must be true, or left out")
        if name != "tls" and not isinstance(value, str):
            raise ValueError(f"`{name}` of context '{context}' is not a string")
    return {name: "true" if value is True else value for name, value in given.items()}


def _registry(context: str, fields: Mapping[str, Any]) -> dict[str, str]:
    given = {name: fields[name] for name in REGISTRY_OPTIONS if name in fields}
    for name, value in given.items():
        if not isinstance(value, str):
            raise ValueError(f"`{name}` of context '{context}' is not a string")
    return given


def _misspelt(data: Mapping[str, Any], contexts: Mapping[str, Mapping[str, Any]]) -> Iterator[str]:
    tables: list[tuple[str, Mapping[str, Any], Sequence[str]]]
    tables = [("", data, ("current", "previous", "contexts"))]
    tables += [
        (f" of context '{name}'", fields, ("bootstrap", "danger", *SECURITY_OPTIONS, *REGISTRY_OPTIONS))
        for name, fields in contexts.items()
    ]
    for where, fields, known in tables:
        for name in fields:
            if name not in known and (near := did_you_mean(name.lower(), known)):
                yield f"`{name}`{where} is unknown and ignored{near}"


def _duplicate_name(text: str) -> str:
    """Return an error message if the file's text defines a context name twice, and "" otherwise."""
    seen: dict[str, int] = {}
    for number, line in enumerate(text.splitlines(), start=1):
        if match := _HEADER.match(line):
            name = next(group for group in match.groups() if group is not None)
            if name in seen:
                return f"two contexts are named '{name}', in lines {seen[name]} and {number}: rename one"
            seen[name] = number
    return ""


def _broken(path: Path, reason: str) -> CommandError:
    return CommandError(f"{path} is not a valid context file: {reason}. Fix or remove it")


def _unwritable(path: Path, error: OSError) -> CommandError:
    reason = error.strerror or str(error)
    return CommandError(
        f"{path} cannot be written: {reason}. Fix that, set XDG_CONFIG_HOME to another directory, "
        "or use --bootstrap or STREAMKEEP_BOOTSTRAP, which need no file"
    )
