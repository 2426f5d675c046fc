"""Selects the registry that a `schema` command talks to, and the credentials that it may be sent."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http import HTTPStatus
from typing import TYPE_CHECKING

from streamctl.contexts.registry_flags import optional_registry, registry_flags
from streamctl.errors import CommandError, ExitCode
from streamctl.escaping import escape_line
from streamctl.invocation import F, Invocation, context_option, debug_option, timeout_option

if TYPE_CHECKING:
    from streamkeep.serializers.registry.admin import RegistryAdmin

_EXPLAINED = (HTTPStatus.FORBIDDEN, HTTPStatus.CONFLICT, HTTPStatus.UNPROCESSABLE_ENTITY)
"""The statuses for which the registry's own message says all that the user needs."""


def registry_options(command: F) -> F:
    """Add the options of a command that talks to the registry, and not to the cluster."""
    return registry_flags(context_option(timeout_option(debug_option(command))))


def chosen_registry(invocation: Invocation) -> Mapping[str, str]:
    """Return the options of the registry. Raises CommandError if there is none."""
    from streamctl.contexts.danger import warn_of
    from streamctl.contexts.schema_registry import required_registry
    from streamctl.contexts.target import find_target

    warn_of(invocation, find_target(invocation))
    return required_registry(optional_registry(invocation), has_flag=True)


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
        with showing_sdk_warnings(is_debug=invocation.debug), registry.reusing_connections():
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
