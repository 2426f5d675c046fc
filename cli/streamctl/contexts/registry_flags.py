"""The option `--schema-registry` and its companions, which replace those of the context's registry."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from streamctl.context_file import REGISTRY_OPTIONS
from streamctl.invocation import EMPTY, F, Invocation

URL = "schema_registry"
_GIVEN = "streamctl.schema_registry"
_CREDENTIALS = {f"{URL}_user", f"{URL}_password_file", f"{URL}_token_file"}
_URL_HELP = (
    "Use this registry instead of the context's, without the context's credentials. The other registry "
    "options of `context add` are accepted too."
)


def registry_flags(command: F) -> F:
    """Add the options that replace those of the context's registry."""
    for name in REGISTRY_OPTIONS:
        shown: dict[str, Any] = {"metavar": "URL", "help": _URL_HELP} if name == URL else {"hidden": True}
        flag = f"--{name.replace('_', '-')}"
        command = click.option(flag, expose_value=False, callback=_store, **shown)(command)
    return command


def _store(context: click.Context, parameter: click.Parameter, value: str | None) -> None:
    if value == "":
        raise click.BadParameter(EMPTY)
    if value is not None:
        context.meta.setdefault(_GIVEN, {})[parameter.name] = value


def optional_registry(invocation: Invocation, *, uses_file: bool = True) -> Mapping[str, str]:
    """Return the options of the registry that the flags, the context or the development cluster name.

    With `uses_file`, the file in STREAMCTL_REGISTRY_FILE can name one too.
    """
    from streamctl.contexts.target import find_target

    context = click.get_current_context(silent=True)
    given, target = context.meta.get(_GIVEN, {}) if context else {}, find_target(invocation)
    usual = target.registry if uses_file else target.own_registry
    stored = dict(usual) if given.get(URL) in (None, usual.get(URL)) else {}
    if given.keys() & _CREDENTIALS:
        stored = {name: value for name, value in stored.items() if name not in _CREDENTIALS}
    if given and URL not in stored | given:
        raise click.UsageError("the options of a schema registry need --schema-registry URL")
    return stored | given
