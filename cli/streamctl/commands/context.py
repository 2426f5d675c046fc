"""`streamctl context`: name clusters, and choose the current one."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

import click

from streamctl.context_file import REGISTRY_OPTIONS, Context, Contexts, changing, config_path, read_contexts
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import (
    Invocation,
    cluster_options,
    complete_context,
    local_list_options,
    local_options,
    pass_invocation,
    security_options,
    yes_option,
)
from streamctl.reports.table import Alarming, Table
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import confirm, emit, note

_name = click.argument("name", metavar="NAME", shell_complete=complete_context)
_new_name = click.argument("name", metavar="NAME")


@click.group(cls=NounGroup)
def context() -> None:
    """Name clusters, and choose the one that commands connect to."""


@context.command("list")
@local_list_options
@pass_invocation
def list_(invocation: Invocation, /) -> None:
    """List the contexts. `*` marks the current one and `-` the previous one; dangerous ones are red."""
    known = read_contexts(config_path())
    rows = [
        (_mark(known, each), _colored(each), each.bootstrap, "danger" if each.danger else None)
        for each in known.by_name.values()
    ]
    data = [_fields(known, each) for each in known.by_name.values()]
    emit(invocation, data, Table(("", "CONTEXT", "BOOTSTRAP", "DANGER"), rows), names=list(known.by_name))


def _mark(known: Contexts, each: Context) -> str:
    return {known.previous: "-", known.current: "*"}.get(each.name, "")


def _colored(each: Context) -> str:
    return Alarming(each.name) if each.danger else each.name


def _fields(known: Contexts, each: Context) -> dict[str, object]:
    return {
        "name": each.name,
        "bootstrap": each.bootstrap,
        "danger": each.danger,
        "current": each.name == known.current,
        "previous": each.name == known.previous,
    }


def _refuse_bootstrap(context: click.Context, _parameter: click.Parameter, value: str | None) -> None:
    """Reject --bootstrap, explaining that this command takes the addresses as a positional argument."""
    if value is not None:
        raise click.UsageError(
            "this command has no --bootstrap option; pass the addresses after the name of the context, "
            f"as in `{context.command_path} test {value}`",
            context,
        )


def _registry_options(command: Callable[..., None]) -> Callable[..., None]:
    for name, text in reversed(REGISTRY_OPTIONS.items()):
        metavar = {"registry": "URL", "user": "NAME", "file": "FILE"}[name.rpartition("_")[2]]
        command = click.option(f"--{name.replace('_', '-')}", metavar=metavar, help=text)(command)
    return command


def _registry_to_store(flags: Mapping[str, str | None]) -> dict[str, str]:
    """Validate the schema registry options of `context add`, and return them with absolute file paths."""
    from streamctl.contexts.schema_registry import json_view

    given = {
        name: str(Path(value).absolute()) if name.endswith("_file") else value
        for name in REGISTRY_OPTIONS
        if (value := flags[name]) is not None
    }
    if given and "schema_registry" not in given:
        raise click.UsageError("the schema registry's options need --schema-registry")
    json_view(given)
    return given


@context.command()
@_new_name
@click.argument("bootstrap", metavar="HOST:PORT,...")
@click.option(
    "-b",
    "--bootstrap",
    "misplaced",
    hidden=True,
    is_eager=True,
    expose_value=False,
    callback=_refuse_bootstrap,
)
@click.option(
    "--danger", is_flag=True, help="Show the context in red, and make destructive commands ask for its name."
)
@click.option("--use", "is_used", is_flag=True, help="Make it the current context.")
@click.option("--replace", "is_replaced", is_flag=True, help="Replace an existing context of the same name.")
@_registry_options
@security_options
@local_options
@pass_invocation
def add(
    invocation: Invocation,
    /,
    *,
    name: str,
    bootstrap: str,
    danger: bool,
    is_used: bool,
    is_replaced: bool,
    **registry: str | None,
) -> None:
    """Add a named cluster, given its coordinators' addresses. The cluster is not contacted.

    \b
    streamctl context add test localhost:7101 --use
    streamctl context add prod a:7101,b:7101,c:7101 --danger
    streamctl context add shop a:7101 --ca-file ca.crt --user alice

    The context stores the TLS and credential options of this command. For secrets, it stores only the path of
    the file.
    """
    from streamctl.contexts.security import to_store

    check_context(name, bootstrap)
    added = Context(name, bootstrap, danger, to_store(invocation.security), _registry_to_store(registry))
    with changing(config_path()) as change:
        known = change.contexts
        if name in known.by_name and not is_replaced:
            raise CommandError(
                f"context '{name}' already exists, at {known.by_name[name].bootstrap}; choose "
                "another name or pass --replace"
            )
        known = replace(known, by_name={**known.by_name, name: added})
        change.contexts = with_current(known, name) if is_used else known
    if is_used:
        note(f"Context '{name}' is in use.")
    else:
        note(f"Added context '{name}'. Switch to it with `streamctl context use {shlex.quote(name)}`.")
    if invocation.is_data:
        emit(invocation, _fields(change.contexts, change.contexts.by_name[name]))


def check_context(name: str, bootstrap: str) -> None:
    from streamkeep_common.settings.types import AddressList

    if not name.isprintable() or not name.strip() or name.startswith("-"):
        raise click.UsageError(
            f"invalid context name {name!r}: it must be printable, not blank, and not start with '-'"
        )
    try:
        AddressList().parse(bootstrap)
    except ValueError as error:
        raise click.UsageError(f"{bootstrap!r} is not HOST:PORT,...: {error}") from error


def with_current(known: Contexts, name: str) -> Contexts:
    if name == known.current:
        return known
    return replace(known, current=known.find(name).name, previous=known.current)


@context.command()
@click.argument("name", metavar="NAME | -", shell_complete=complete_context)
@local_options
@pass_invocation
def use(invocation: Invocation, /, *, name: str) -> None:
    """Switch to a context; `-` switches to the previous one.

    --bootstrap, --context, STREAMKEEP_BOOTSTRAP and STREAMCTL_CONTEXT take precedence.
    """
    with changing(config_path()) as change:
        if name == "-" and not change.contexts.previous:
            raise CommandError("there is no previous context", ExitCode.NOT_FOUND)
        change.contexts = with_current(change.contexts, change.contexts.previous if name == "-" else name)
    used = change.contexts.by_name[change.contexts.current]
    note(f"Context '{used.name}' is in use: {used.bootstrap}{', dangerous' if used.danger else ''}.")
    if invocation.is_data:
        emit(invocation, _fields(change.contexts, used))


@context.command()
@_name
@yes_option
@local_options
@pass_invocation
def remove(invocation: Invocation, /, *, name: str, yes: bool) -> None:
    """Remove a context, without affecting the cluster. Asks for confirmation on a terminal."""
    found = read_contexts(config_path()).find(name)
    confirm(f"Remove context '{name}' at {found.bootstrap}?", yes=yes)
    with changing(config_path()) as change:
        known = change.contexts
        known.find(name)
        left = {other: each for other, each in known.by_name.items() if other != name}
        chosen = ("" if each == name else each for each in (known.current, known.previous))
        change.contexts = Contexts(left, *chosen)
    note(f"Removed context '{name}'.")
    if invocation.is_data:
        emit(invocation, _fields(known, found))


@context.command()
@click.argument("name", metavar="[NAME]", required=False, shell_complete=complete_context)
@cluster_options
@pass_invocation
def show(invocation: Invocation, /, *, name: str | None) -> None:
    """Show a context or, without NAME, the cluster that commands currently use and what selected it."""
    from streamctl.contexts.target import Target, find_target

    if name is None:
        target = find_target(invocation)
    else:
        found = read_contexts(config_path()).find(name)
        target = Target(found.bootstrap, "context", found, security=found.security)
    named = target.context.name if target.context is not None else None
    data = {
        "name": named,
        "bootstrap": target.bootstrap,
        "danger": target.is_dangerous,
        "said_by": target.source,
        "security": dict(target.security),
        "schema_registry": target.registry.get("schema_registry"),
        "file": str(config_path()),
    }
    row = (named, target.bootstrap, "danger" if target.is_dangerous else None, target.source)
    emit(invocation, data, Table(("CONTEXT", "BOOTSTRAP", "DANGER", "SELECTED BY"), [row]))
    if target.security and not invocation.is_data:
        note(f"With TLS: {', '.join(map('='.join, target.security.items()))}.")
    if target.registry and not invocation.is_data:
        note(f"With a schema registry: {', '.join(map('='.join, target.registry.items()))}.")
