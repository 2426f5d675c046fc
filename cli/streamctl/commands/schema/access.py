"""Selects the registry that a `schema` command talks to, and the credentials that it may be sent."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

import click

from streamctl.context_file import REGISTRY_OPTIONS
from streamctl.errors import CommandError, ExitCode
from streamctl.escaping import escape_line
from streamctl.invocation import EMPTY, F, Invocation, context_option, debug_option, timeout_option

if TYPE_CHECKING:
    from streamkeep.serializers.registry.admin import RegistryAdmin

URL = "schema_registry"
_GIVEN = "streamctl.schema_registry"
_CREDENTIALS = {f"{URL}_user", f"{URL}_password_file", f"{URL}_token_file"}
_EXPLAINED = (HTTPStatus.FORBIDDEN, HTTPStatus.CONFLICT, HTTPStatus.UNPROCESSABLE_ENTITY)
"""The statuses for which the registry's own message says all that the user needs."""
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


def registry_options(command: F) -> F:
    """Add the options of a command that talks to the registry, and not to the cluster."""
    return registry_flags(context_option(timeout_option(debug_option(command))))


def _store(context: click.Context, parameter: click.Parameter, value: str | None) -> None:
    if value == "":
        raise click.BadParameter(EMPTY)
    if value is not None:
        context.meta.setdefault(_GIVEN, {})[parameter.name] = value


def chosen_registry(invocation: Invocation) -> Mapping[str, str]:
    """Return the options of the registry. Raises CommandError if there is none."""
    from streamctl.contexts.danger import warn_of
    from streamctl.contexts.schema_registry import required_registry
    from streamctl.contexts.target import find_target

    given, target = click.get_current_context().meta.get(_GIVEN, {}), find_target(invocation)
    warn_of(invocation, target)
    stored = dict(target.registry) if given.get(URL) in (None, target.registry.get(URL)) else {}
    if given.keys() & _CREDENTIALS:
        stored = {name: value for name, value in stored.items() if name not in _CREDENTIALS}
    return required_registry(stored | given, has_flag=True)


def timeout_ms(invocation: Invocation) -> int:
    return round(invocation.request_timeout_s * 1_000)


@contextmanager
def connected_registry(invocation: Invocation, *, is_slow: bool = False) -> Iterator[RegistryAdmin]:
    """Yield the chosen registry. In the block, Ctrl-C and similar signals raise KeyboardInterrupt.

    Import the modules that need the extra `registry` inside the block, once that extra has been checked.
    `is_slow` allows more time, for requests that make the registry parse a schema.
    """
    from streamctl.contexts.schema_registry import registry_admin
    from streamctl.ui.interrupts import heeded_signals
    from streamctl.ui.sdk_log import showing_sdk_warnings

    limit_ms = round(invocation.stall_timeout_s * 1_000) if is_slow else timeout_ms(invocation)
    registry = registry_admin(chosen_registry(invocation), limit_ms)
    from streamkeep.serializers.registry.client import NotRegisteredError, RefusedError

    handlers = {number: signal.signal(number, signal.default_int_handler) for number in heeded_signals()}
    try:
        with showing_sdk_warnings(is_debug=invocation.debug):
            yield registry
    except RefusedError as error:
        if not error.detail or not (isinstance(error, NotRegisteredError) or error.status in _EXPLAINED):
            raise
        code = ExitCode.NOT_FOUND if isinstance(error, NotRegisteredError) else ExitCode.FAILED
        raise CommandError(
            f"the schema registry refused: {escape_line(error.detail[:10_000])}", code
        ) from error
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
