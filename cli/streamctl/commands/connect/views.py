"""Implements the `streamctl connect` commands that show plugins, connectors and offsets."""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Mapping
from typing import Any

import click

from streamctl.connection import ask
from streamctl.errors import ExitCode
from streamctl.escaping import escape_line
from streamctl.invocation import Invocation
from streamctl.reports.connectors import (
    ConnectorStatus,
    connector_offsets,
    connector_status,
    connector_table,
    connectors_table,
    list_connectors,
    task_details,
    tasks_table,
)
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.help_text import HelpFormatter
from streamctl.ui.output import emit, note, wrapped
from streamctl.watch import query_and_show
from streamkeep.connect import Refused
from streamkeep.connect.control.operations import TaskView
from streamkeep.connect.settings.describe import describe_settings, direction_of, summary_of
from streamkeep.connect.settings.plugins import installed, load_connector
from streamkeep_common.seams.real.clock import RealClock


def plugins(invocation: Invocation) -> None:
    found = [_plugin(name) for name in installed()]
    rows = [(each["name"], each["kind"], each["description"] or None) for each in found]
    emit(invocation, found, Table(("NAME", "KIND", "DESCRIPTION"), rows))


def plugin(invocation: Invocation, name: str) -> None:
    kind = load_connector(name)
    settings = describe_settings(kind)
    if invocation.is_data:
        emit(invocation, [_plugin(name)])
        return
    formatter = HelpFormatter()
    formatter.write_text(f"{name} ({direction_of(kind)})\n\n{inspect.getdoc(kind)}")
    formatter.write_paragraph()
    for each in settings:
        default = each.default if each.default in ("", "required") else f"default: {each.default}"
        formatter.write_text(f"{each.setting}: {each.type}" + (f" ({default})" if default else ""))
        with formatter.indentation(), formatter.indentation():
            formatter.write_text(each.help)
    click.echo(formatter.getvalue(), nl=False)


def connectors(invocation: Invocation, watch_s: float | None) -> None:
    def show(found: list[ConnectorStatus]) -> None:
        data = [each.fields() for each in found]
        emit(invocation, data, connectors_table(found), names=[each.name for each in found])
        for each in found:
            if each.notices and not invocation.is_data:
                count = counted(len(each.notices), "notice")
                note(f"{each.name} has {count}; see: streamctl connect status {each.name}")

    query_and_show(invocation, watch_s, list_connectors, show)


def status(invocation: Invocation, name: str, watch_s: float | None, *, trace: bool) -> None:
    def show(connector: ConnectorStatus) -> None:
        now_ms = RealClock().now_ms()
        emit(invocation, connector.fields(), connector_table(connector), tasks_table(connector, now_ms))
        if not invocation.is_data:
            for task in connector.tasks:
                _print_details(task, task_details(task, now_ms, with_traceback=trace))
            for subject, notice in connector.notices.items():
                click.echo(f"\nnotice {escape_line(subject)}\n  {escape_line(notice.text)}")
            if connector.notices:
                note(f"To hide a notice without a repair: streamctl connect dismiss {name} NOTICE")
        if watch_s is None and not connector.is_healthy:
            raise click.exceptions.Exit(ExitCode.UNHEALTHY)

    query_and_show(invocation, watch_s, lambda cluster: connector_status(cluster, name), show)


def _print_details(task: TaskView, details: Mapping[str, str]) -> None:
    if details:
        click.echo(f"\ntask {task.number} {escape_line(task.status.part)}".rstrip())
        lines = "\n".join(f"{name}: {value}" for name, value in details.items())
        click.echo(wrapped(lines, sys.stdout, indent="  "))


def offsets(invocation: Invocation, name: str) -> None:
    found = ask(invocation, lambda cluster: connector_offsets(cluster, name))
    data = [{"part": part, "offset": offset} for part, offset in found.items()]
    rows = [(part or None, json.dumps(offset)) for part, offset in found.items()]
    emit(invocation, data, Table(("PART", "OFFSET"), rows))


def _plugin(name: str) -> dict[str, Any]:
    try:
        kind = load_connector(name)
    except Refused as error:
        return {"name": name, "kind": None, "description": str(error), "settings": []}
    settings = [each._asdict() for each in describe_settings(kind)]
    description = summary_of(kind).partition(". ")[0].removesuffix(".")
    return {"name": name, "kind": direction_of(kind), "description": description, "settings": settings}
