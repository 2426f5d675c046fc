"""`streamctl cluster defaults`: show and change the settings of topics that do not override them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

import click

from streamctl.completion import setting_names
from streamctl.completion import settings as complete_setting
from streamctl.contexts.danger import require_confirmation
from streamctl.invocation import (
    Invocation,
    cluster_options,
    dry_run_option,
    named_values,
    pass_invocation,
    yes_option,
)
from streamctl.reports.table import Table
from streamctl.text import counted, setting_text
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamkeep.admin.settings import Settings
    from streamkeep_proto.v1.coordinator_pb2 import AlterTopicDefaultsResponse, DefaultsRisk

TOPICS_NAMED = 50


@click.command()
@click.option(
    "--set",
    "settings",
    multiple=True,
    callback=lambda _context, _parameter, values: named_values(values),
    metavar="NAME=VALUE",
    shell_complete=complete_setting,
    help="Change a default; may be repeated.",
)
@click.option(
    "--unset",
    multiple=True,
    metavar="NAME",
    shell_complete=setting_names,
    help="Remove a default; may be repeated.",
)
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def defaults(
    invocation: Invocation,
    /,
    *,
    settings: Mapping[str, str],
    unset: tuple[str, ...],
    yes: bool,
    dry_run: bool,
) -> None:
    """Show or change the defaults of topic settings.

    A default applies at once to every topic that does not override it. If it may delete records or stop
    writes, the command lists the topics and asks for confirmation; without a terminal, pass --yes.

    Internal topics and the state of Streams, Connect, queues and the registry take only the tier settings.

    \b
    streamctl cluster defaults
    streamctl cluster defaults --set retention_ms=3d --dry-run    the topics at risk
    streamctl cluster defaults --unset retention_ms
    """
    from streamctl.connection import ask

    def alter(*, validate_only: bool) -> AlterTopicDefaultsResponse:
        return ask(
            invocation,
            lambda it: it.admin.alter_topic_defaults(set=settings, unset=unset, validate_only=validate_only),
        )

    if not (settings or unset):
        _show(invocation, ask(invocation, lambda cluster: cluster.admin.describe_topic_settings()))
        return
    effects = alter(validate_only=True)
    for risk in effects.risks:
        note(_risk_text(risk))
    if not dry_run:
        if effects.risks:
            require_confirmation(invocation, "Change the defaults?", yes=yes)
        effects = alter(validate_only=False)
    topics = counted(effects.changed_topics, "topic")
    note(f"{'Would change' if dry_run else 'Changed'} the defaults, and so the settings of {topics}.")
    if invocation.is_data:
        _show(invocation, ask(invocation, lambda cluster: cluster.admin.describe_topic_settings()), effects)


def _risk_text(risk: DefaultsRisk) -> str:
    names = list(risk.topics[:TOPICS_NAMED])
    if others := risk.topic_count - len(names):
        names.append(f"{others} more")
    return (
        f"The new {risk.setting} {risk.effect} in {counted(risk.topic_count, 'topic')}: {', '.join(names)}."
    )


def _show(
    invocation: Invocation, settings: Settings, effects: AlterTopicDefaultsResponse | None = None
) -> None:
    from streamkeep.admin.settings import source_name

    rows = [(each.name, setting_text(each.name, each.value), source_name(each)) for each in settings.values()]
    data = {
        "settings": {each.name: each.value for each in settings.values()},
        "sources": {name: source for name, _, source in rows},
        "changed_topics": 0 if effects is None else effects.changed_topics,
        "risks": [
            {"setting": it.setting, "effect": it.effect, "count": it.topic_count, "topics": list(it.topics)}
            for it in (() if effects is None else effects.risks)
        ],
    }
    emit(invocation, data, Table(("SETTING", "VALUE", "SOURCE"), rows))
