"""`streamctl config`: explain the available settings, and show their current values."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

import click

from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation, list_options, local_list_options, pass_invocation
from streamctl.reports.table import Cell, Table
from streamctl.selection.partitions import is_id
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_common.settings import Setting, SettingsTable
    from streamkeep_proto.v1.settings_pb2 import DescribedSetting

SCOPES = ("topic", "broker", "coordinator")

_scope = click.argument("scope", type=click.Choice(SCOPES), metavar="topic|broker|coordinator")


def _names(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    scope = context.params.get("scope")
    known = _table(scope) if scope in SCOPES else ()
    return [setting.name for setting in known if setting.name.startswith(incomplete)]


def _table(scope: str) -> SettingsTable:
    from streamkeep_common.settings import BROKER_SETTINGS, COORDINATOR_SETTINGS, TOPIC_SETTINGS

    return {"topic": TOPIC_SETTINGS, "broker": BROKER_SETTINGS, "coordinator": COORDINATOR_SETTINGS}[scope]


@click.group(cls=NounGroup)
def config() -> None:
    """Show the available and current settings of topics and servers."""


@config.command("list")
@_scope
@local_list_options
@pass_invocation
def list_(invocation: Invocation, /, *, scope: str) -> None:
    """List the settings of topics, brokers or coordinators, with their defaults and valid values."""
    settings = list(_table(scope))
    rows = [(each.name, _default(each), _plain(each.type.description)) for each in settings]
    table = Table(("SETTING", "DEFAULT", "VALID VALUES"), rows)
    emit(invocation, [_fields(each) for each in settings], table, names=[each.name for each in settings])


@config.command()
@_scope
@click.argument("names", metavar="[SETTING]...", nargs=-1, shell_complete=_names)
@local_list_options
@pass_invocation
def describe(invocation: Invocation, /, *, scope: str, names: tuple[str, ...]) -> None:
    """Explain the named settings, or all settings of topics, brokers or coordinators.

    \b
    streamctl config describe topic retention_ms
    streamctl topic alter flights --set retention_ms=1d
    """
    settings = _chosen(_table(scope), names)
    if invocation.is_data:
        emit(invocation, [_fields(each) for each in settings], names=[each.name for each in settings])
        return
    click.echo("\n\n".join(map(_text, settings)))


def _chosen(table: SettingsTable, names: Iterable[str]) -> list[Setting]:
    from streamkeep_common.errors import UnknownSettingError

    try:
        return [table[name] for name in names] or list(table)
    except UnknownSettingError as error:
        raise CommandError(error.message, ExitCode.NOT_FOUND) from error


def _fields(setting: Setting) -> dict[str, Cell]:
    server = setting.scope != "topic"
    return {
        "name": setting.name,
        "scope": setting.scope,
        "default": setting.default,
        "takes": setting.type.description,
        "flag": setting.flag if server else None,
        "environment": setting.environment if server else None,
        "documentation": setting.doc,
    }


def _text(setting: Setting) -> str:
    width = click.formatting.HelpFormatter().width
    about = click.wrap_text(_plain(setting.doc), width, "  ", "  ")
    lines = [f"default: {_default(setting)}", f"values:  {_plain(setting.type.description)}"]
    if setting.scope != "topic":
        lines.append(f"set by:  {setting.flag} or {setting.environment}")
    return "\n".join([setting.name, about, *(click.wrap_text(line, width, "  ", " " * 11) for line in lines)])


def _default(setting: Setting) -> str:
    return "required" if setting.default is None else setting.default or "empty"


def _plain(text: str) -> str:
    """Remove the Markdown backticks from a setting's documentation, for display on a terminal."""
    return text.replace("`", "")


@config.command()
@_scope
@click.argument("which", metavar="NAME|ID")
@click.option("--changed", is_flag=True, help="Show only settings that do not come from the defaults.")
@list_options
@pass_invocation
def show(invocation: Invocation, /, *, scope: str, which: str, changed: bool) -> None:
    """Show the current settings of a topic, broker or coordinator, and the source of each value.

    \b
    streamctl config show topic flights
    streamctl config show broker 1 --changed
    """
    from streamctl.connection import ask

    settings = ask(invocation, lambda cluster: _current_settings(cluster, scope, which))
    data = [_current_fields(each) for each in settings.values()]
    data = [each for each in data if each["source"] != "default"] if changed else data
    rows = [(each["name"], each["value"], _source(each)) for each in data]
    names = [each["name"] for each in data]
    emit(invocation, data, Table(("SETTING", "VALUE", "SOURCE"), rows), names=names)


async def _current_settings(cluster: Cluster, scope: str, which: str) -> Mapping[str, DescribedSetting]:
    if scope == "topic":
        await cluster.topic(which)
        return await cluster.admin.describe_topic_settings(which)
    if not is_id(which):
        raise click.UsageError(f"'{which}' is not a valid {scope} id: expected a number, such as 1")
    number = int(which)
    if scope == "broker":
        from streamctl.commands.server.draining import find_broker

        await find_broker(cluster, number)
        return await cluster.admin.describe_broker_settings(number)
    known = [each.coordinator_id for each in (await cluster.quorum()).members]
    if number not in known:
        ids = ", ".join(map(str, known))
        raise CommandError(
            f"there is no coordinator {number}; the coordinators are {ids}", ExitCode.NOT_FOUND
        )
    return await cluster.admin.describe_coordinator_settings(number)


def _current_fields(setting: DescribedSetting) -> dict[str, Cell]:
    from streamkeep.admin.settings import source_name

    return {
        "name": setting.name,
        "value": None if setting.secret else setting.value,
        "source": source_name(setting),
        "origin": setting.origin or None,
        "default": setting.default_value if setting.HasField("default_value") else None,
        "read_only": setting.read_only,
    }


def _source(fields: Mapping[str, Cell]) -> str:
    return f"{fields['source']} {fields['origin']}" if fields["origin"] else str(fields["source"])
