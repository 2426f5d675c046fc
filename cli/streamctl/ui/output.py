"""Writes data to stdout as a table, JSON or YAML, and notes to stderr. Control characters are escaped."""

from __future__ import annotations

import json
import os
import sys
import textwrap
from collections.abc import Iterable
from shutil import get_terminal_size
from typing import TextIO

import click

from streamctl.escaping import escape_json, escape_line, escape_text
from streamctl.invocation import NAMES, Invocation
from streamctl.reports.table import Table
from streamctl.ui.table import render


def emit(invocation: Invocation, data: object, *tables: Table, names: Iterable[object] = ()) -> None:
    """Write `data` as JSON or YAML, `names` one per line, or the tables, according to --output."""
    if invocation.output == NAMES:
        click.echo("".join(f"{escape_line(str(name))}\n" for name in names), nl=False)
        return
    if invocation.output == "yaml":
        from streamctl.ui.yaml_text import to_yaml

        click.echo(to_yaml(data))
        return
    if invocation.is_data:
        click.echo(json_text(data, indent=2))
        return
    width, bold = terminal_width(sys.stdout), is_colourful(sys.stdout)
    click.echo("\n\n".join(render(table, bold=bold, width=width) for table in tables))


def emit_item(invocation: Invocation, item: object) -> None:
    """Write one item of a stream as a line of JSON or as a YAML list item."""
    click.echo(f"- {json_text(item)}" if invocation.output == "yaml" else json_text(item))


def json_text(data: object, *, indent: int | None = None) -> str:
    """Return JSON that is safe to show on a terminal."""
    return escape_json(json.dumps(data, indent=indent, ensure_ascii=False))


def confirm(question: str, *, yes: bool) -> None:
    """Ask for confirmation, unless `yes` is set or stdin is not a terminal. Raises click.Abort on "no"."""
    if not yes and sys.stdin.isatty():
        click.confirm(escape_text(question), abort=True, err=True)


def note(text: str) -> None:
    """Write a message for the user to stderr."""
    click.echo(escape_text(text), err=True)


def wrapped(text: str, stream: TextIO, *, indent: str = "") -> str:
    """Break lines between words at the width of the terminal, if the stream is one.

    Indented lines are commands or SQL that the user may copy, and are left as they are.
    """
    width = terminal_width(stream) or sys.maxsize
    wrapper = textwrap.TextWrapper(
        width, indent, indent, expand_tabs=False, break_long_words=False, break_on_hyphens=False
    )
    lines = escape_text(text).split("\n")
    return "\n".join(indent + line if line.startswith(" ") else wrapper.fill(line) for line in lines)


def terminal_width(stream: TextIO) -> int | None:
    """Return the width in columns, or None if the stream is not a terminal."""
    if not stream.isatty():
        return None
    return os.get_terminal_size(stream.fileno()).columns or get_terminal_size().columns  # $COLUMNS, or 80


def is_colourful(stream: TextIO) -> bool:
    """Return whether to use colors and progress bars on the stream.

    That requires a terminal other than a dumb one, and NO_COLOR (no-color.org) to be unset or empty.
    """
    return stream.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
