"""The options that all commands share. They may come before or after the command.

`streamctl -o json topic list` and `streamctl topic list -o json` are the same.
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import update_wrapper
from pathlib import Path
from typing import Any, Concatenate, ParamSpec, TypeVar

import click
from click.core import ParameterSource

from streamctl.context_file import SECURITY_OPTIONS, config_path, read_contexts
from streamctl.errors import CommandError

DEFAULT_BOOTSTRAP = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103"
"""The addresses at which `streamctl dev` starts up to three coordinators. If fewer are running, the extra
addresses cause no delay, because an unused local port refuses connections immediately."""
BOOTSTRAP_VARIABLE = "STREAMKEEP_BOOTSTRAP"
CONTEXT_VARIABLE = "STREAMCTL_CONTEXT"
REQUEST_TIMEOUT_S = 5.0
STALL_TIMEOUT_S = 30.0
OUTPUTS = ("table", "json", "yaml")
NAMES = "name"
"""The output format that prints one name per line, offered by commands that list named things."""


EMPTY = "must not be empty; is a shell variable unset?"
MAY_BE_EMPTY = frozenset(("form", "null", "rack", "value_pattern", "key_pattern", "header_pattern"))
"""The only command parameters that accept an empty string."""


F = TypeVar("F", bound=Callable[..., Any])
P = ParamSpec("P")
R = TypeVar("R")


def complete_context(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete context names. Returns an empty list if the context file cannot be read."""

    try:
        known = read_contexts(config_path()).by_name
    except CommandError:
        return []
    return [name for name in known if name.startswith(incomplete)]


@dataclass
class Invocation:
    """The values of the options that all commands share, such as --bootstrap and -o.

    `bootstrap` is empty unless the command line or the environment sets it. `given` has the names of the
    options that appeared on the command line. `is_warned` is true once the warnings about the selected
    context have been shown, so that they are shown only once.
    """

    bootstrap: str = field(default_factory=lambda: os.environ.get(BOOTSTRAP_VARIABLE, ""))
    context: str = ""
    output: str = "table"
    timeout: float | None = None
    debug: bool = False
    given: set[str] = field(default_factory=set)
    is_warned: bool = False
    may_prompt: bool = True
    security: dict[str, str] = field(default_factory=dict, repr=False)
    """The TLS and credential options given on the command line, and any password entered at the prompt."""

    @property
    def request_timeout_s(self) -> float:
        """The timeout of a request to the cluster."""
        return self.timeout or REQUEST_TIMEOUT_S

    @property
    def stall_timeout_s(self) -> float:
        """How long a long-running operation may make no progress."""
        return self.timeout or STALL_TIMEOUT_S

    @property
    def is_data(self) -> bool:
        """Whether the output is machine-readable rather than a table."""
        return self.output != "table"


def pass_invocation(function: Callable[Concatenate[Invocation, P], R]) -> Callable[P, R]:
    """Pass the Invocation to a command, after rejecting arguments that are empty or not UTF-8."""

    def checked(*args: P.args, **kwargs: P.kwargs) -> R:
        context = click.get_current_context()
        for parameter in context.command.params:
            value = kwargs.get(str(parameter.name))
            _require_not_empty(context, parameter, value)
            _require_utf8(context, parameter, value)
        return context.invoke(function, context.ensure_object(Invocation), *args, **kwargs)

    return update_wrapper(checked, function)


def _require_not_empty(context: click.Context, parameter: click.Parameter, value: object) -> None:
    """Raise BadParameter if the user gave an empty value, as with `--bootstrap ""`.

    An empty option would be treated as absent, so the command might run against the wrong cluster.
    """
    is_empty = value == "" or (isinstance(value, tuple) and "" in value)
    name = str(parameter.name)
    if (
        is_empty
        and name not in MAY_BE_EMPTY
        and context.get_parameter_source(name) is not ParameterSource.DEFAULT
    ):
        raise click.BadParameter(EMPTY, context, parameter)


def _require_utf8(context: click.Context, parameter: click.Parameter, value: object) -> None:
    """Raise BadParameter for text that is not UTF-8. Python represents such bytes as lone surrogates, which
    cannot be encoded. Options that accept arbitrary bytes have been converted to bytes by now.
    """
    if isinstance(value, dict):
        value = list(value.items())
    if isinstance(value, tuple | list):
        for item in value:
            _require_utf8(context, parameter, item)
    elif isinstance(value, str) and (error := not_utf8(value)):
        raise click.BadParameter(error, context, parameter)


def not_utf8(text: str) -> str:
    """Return an error message if the text cannot be encoded as UTF-8, and "" otherwise."""
    try:
        text.encode()
    except UnicodeEncodeError:
        shown = os.fsencode(text).decode(errors="backslashreplace")
        return f"'{shown}' is not UTF-8"
    return ""


def _store(context: click.Context, parameter: click.Parameter, value: Any) -> None:
    invocation = context.ensure_object(Invocation)
    _require_not_empty(context, parameter, value)
    _require_utf8(context, parameter, value)
    if value is not None:
        setattr(invocation, str(parameter.name), value)
        invocation.given.add(str(parameter.name))


def _store_security(context: click.Context, parameter: click.Parameter, value: Any) -> None:
    _require_not_empty(context, parameter, value)
    _require_utf8(context, parameter, value)
    if value:
        context.ensure_object(Invocation).security[str(parameter.name)] = "true" if value is True else value


def _store_output(context: click.Context, parameter: click.Parameter, value: Any) -> None:
    """Store the value of -o. Reject `-o name` for a command that does not list names, wherever -o appears."""
    _store(context, parameter, value)
    if context.ensure_object(Invocation).output == NAMES:
        raise click.BadParameter(
            f"'{NAMES}' is not one of {', '.join(OUTPUTS)}: this command does not list names", context
        )


def _option(*names: str, callback: Callable[..., None] = _store, **attributes: Any) -> Callable[[F], F]:
    return click.option(*names, default=None, expose_value=False, callback=callback, **attributes)


class Seconds(click.FloatRange):
    """The click parameter type for a number of seconds, or a duration such as `1m30s`. It rejects `nan`."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if isinstance(value, str) and value[-1:].isalpha():  # Most commands start without this import.
            from streamkeep_common.settings.durations import parse_duration_ms

            if (duration_ms := parse_duration_ms(value)) is not None:
                value = duration_ms / 1_000
        seconds = super().convert(value, param, ctx)
        if math.isnan(seconds):
            self.fail(f"{value!r} is not a number of seconds.", param, ctx)
        return seconds


def named_values(texts: Iterable[str]) -> dict[str, str]:
    """Parse the values of a repeated NAME=VALUE option into a dictionary. Raises BadParameter."""
    values = {}
    for text in texts:
        name, equals, value = text.partition("=")
        if not equals or not name:
            raise click.BadParameter(f"'{text}' is not NAME=VALUE")
        values[name] = value
    return values


class Folder(click.Path):
    """A directory that need not exist. Rejects "", which Path would treat as the current directory."""

    def __init__(self) -> None:
        super().__init__(file_okay=False, path_type=Path)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(value, param, ctx) if value != "" else self.fail(EMPTY, param, ctx)


class Output(click.Choice):  # type: ignore[type-arg]  # click 8.1 takes none
    """The type of the -o (output format) option.

    In kcat, -o takes an offset, so a value that looks like one gets a hint to use -O.
    """

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            return super().convert(value, param, ctx)
        except click.BadParameter as error:
            if ctx is None or not _OFFSET.search(value) or not _takes_offsets(ctx.command):
                raise
            hint = "use -O for offsets, as in `-O -10`"
            raise click.BadParameter(f"{error.message.rstrip('.')}; {hint}", ctx, param) from None


_OFFSET = re.compile(r"\d|^(start|beginning|end|stored)$")


def _takes_offsets(command: click.Command) -> bool:
    return any("-O" in parameter.opts for parameter in command.params)


_OUTPUT_HELP = "Output format.  [default: table]"
output_option = _option(
    "-o", "--output", type=Output(OUTPUTS), callback=_store_output, is_eager=True, help=_OUTPUT_HELP
)
names_output_option = _option("-o", "--output", type=Output((*OUTPUTS, NAMES)), help=_OUTPUT_HELP)
debug_option = _option("--debug", is_flag=True, flag_value=True, help="Show the traceback of a failure.")
bootstrap_option = _option(
    "-b",
    "--bootstrap",
    metavar="HOST:PORT,...",
    help=f"Coordinators to connect to.  [env: {BOOTSTRAP_VARIABLE}; default: those of the current "
    "context, or of the local `dev` cluster]",
)
context_option = _option(
    "--context",
    metavar="NAME",
    shell_complete=complete_context,
    help=f"Use this context; see `context list`.  [env: {CONTEXT_VARIABLE}]",
)
timeout_option = _option(
    "--timeout",
    type=Seconds(min=0.1, max=86_400),
    metavar="SECONDS",
    help="Give up after this long without a response, or without progress while waiting.  [default: "
    "5; 30 for progress]",
)
dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Show what would happen, without changing anything."
)
yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")


def security_options(function: F, *, hidden: bool = False) -> F:
    """Add the TLS and credential options. Every cluster command takes them; `streamctl -h` lists them."""
    for name, text in reversed(SECURITY_OPTIONS.items()):
        kind = (
            {"is_flag": True} if name == "tls" else {"metavar": "FILE" if name.endswith("_file") else "NAME"}
        )
        flag, explained = f"--{name.replace('_', '-')}", f"{text}  [env: STREAMKEEP_{name.upper()}]"
        function = _option(flag, callback=_store_security, hidden=hidden, help=explained, **kind)(function)
    return function


def local_options(function: F) -> F:
    """Add the options of commands that do not connect to a cluster."""
    return output_option(debug_option(function))


def local_list_options(function: F) -> F:
    """Like `local_options`, with `-o name`."""
    return names_output_option(debug_option(function))


def cluster_options(function: F) -> F:
    """Add the options of commands that connect to a cluster."""
    return _connection_options(output_option(debug_option(function)))


def list_options(function: F) -> F:
    """Add the connection and output options, including `-o name`, to a command that lists named items."""
    return _connection_options(names_output_option(debug_option(function)))


def rows_options(function: F) -> F:
    """Add the connection and output options to a command that prints rows. The formats include `-o csv`."""
    formats = Output((*OUTPUTS, "csv"))
    option = _option("-o", "--output", type=formats, callback=_store_output, is_eager=True, help=_OUTPUT_HELP)
    return _connection_options(option(debug_option(function)))


def root_options(function: F) -> F:
    """Add the options that may appear before the command name, as in `streamctl -o json topic list`."""
    return _target_options(names_output_option(debug_option(security_options(function))))


def _connection_options(function: F) -> F:
    return _target_options(security_options(function, hidden=True))


def _target_options(function: F) -> F:
    return bootstrap_option(context_option(timeout_option(function)))


@contextmanager
def usage_errors() -> Iterator[None]:
    """Report a ValueError raised while validating arguments as a usage error."""
    try:
        yield
    except ValueError as error:
        raise click.UsageError(str(error)) from None
