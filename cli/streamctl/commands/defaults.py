"""`streamctl cluster defaults`: show and change the settings of topics that do not override them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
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
from streamctl.ui.output import confirm, emit, note

if TYPE_CHECKING:
    from streamkeep.admin.settings import Settings
    from streamkeep_proto.v1.coordinator_pb2 import AlterTopicDefaultsResponse, DefaultsRisk, TopicInfo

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

    No default weakens internal topics, dead letters, or the state of Streams, Connect and the registry.

    \b
    streamctl cluster defaults
    streamctl cluster defaults --set retention_ms=3d --dry-run    the topics at risk
    streamctl cluster defaults --unset retention_ms
    """
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import default_facts
    from streamctl.reports.setting_losses import losses_of_defaults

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
    losses = ask(invocation, lambda cluster: losses_of_defaults(cluster, settings, unset))
    for text in losses[:TOPICS_NAMED]:
        note(text)
    if len(losses) > TOPICS_NAMED:
        note(f"{counted(len(losses) - TOPICS_NAMED, 'further warning')} of this kind left out.")
    if not dry_run:
        if losses or any(each.setting != "max_compaction_lag_ms" for each in effects.risks):
            shows = asking(invocation, default_facts)
            require_confirmation(invocation, "Change the defaults?", yes=yes, shows=shows)
        elif effects.risks:  # Compacting sooner deletes no key's latest value.
            confirm("Change the defaults?", yes=yes)
        effects = alter(validate_only=False)
    topics = counted(effects.changed_topics, "topic")
    note(f"{'Would change' if dry_run else 'Changed'} the defaults, and so the settings of {topics}.")
    if settings:
        for text in _overridden(settings, ask(invocation, lambda cluster: cluster.admin.describe_topics())):
            note(text)
    if invocation.is_data:
        _show(invocation, ask(invocation, lambda cluster: cluster.admin.describe_topic_settings()), effects)


def _risk_text(risk: DefaultsRisk) -> str:
    return f"The new {risk.setting} {risk.effect} in {_topics_text(risk.topics, risk.topic_count)}."


def _overridden(settings: Mapping[str, str], topics: Sequence[TopicInfo]) -> Iterator[str]:
    """Name the topics that keep another value. Upgrades, failovers and rebuilds write overrides too."""
    from streamkeep.admin.settings import overrides_in
    from streamkeep_common.settings import TOPIC_SETTINGS
    from streamkeep_common.topics import is_internal

    overrides = {each.name: overrides_in(each) for each in topics if not is_internal(each.name)}
    for name in (each for each in settings if each in TOPIC_SETTINGS):
        value = TOPIC_SETTINGS[name].canonical(settings[name])
        if names := sorted(topic for topic, own in overrides.items() if own.get(name, value) != value):
            yield (
                f"{name} is overridden in {_topics_text(names, len(names))}. "
                f"`streamctl topic alter TOPIC --unset {name}` removes an override."
            )


def _topics_text(topics: Sequence[str], count: int) -> str:
    names = list(topics[:TOPICS_NAMED])
    if others := count - len(names):
        names.append(f"{others} more")
    return f"{counted(count, 'topic')}: {', '.join(names)}"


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
