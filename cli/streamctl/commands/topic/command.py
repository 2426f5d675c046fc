"""`streamctl topic`: create, list, describe, alter and delete topics."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from streamctl.completion import setting_names
from streamctl.completion import settings as complete_setting
from streamctl.completion import topics as complete_topic
from streamctl.contexts.danger import confirm_change, confirm_losses
from streamctl.invocation import (
    Invocation,
    cluster_options,
    dry_run_option,
    list_options,
    named_values,
    pass_invocation,
    yes_option,
)
from streamctl.reports.table import Cell, Table
from streamctl.selection.partitions import MAX_ID
from streamctl.text import counted, id_text
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.partition.planned import PlannedMove
    from streamctl.commands.topic.changes import Changed, TopicChanges
    from streamctl.reports.topics import TopicDescription
    from streamkeep_proto.v1.coordinator_pb2 import TopicOutcome

_topic = click.argument("name", metavar="TOPIC", shell_complete=complete_topic)
_new_topic = click.argument("name", metavar="TOPIC")


def _settings(
    _context: click.Context, _parameter: click.Parameter, values: tuple[str, ...]
) -> dict[str, str]:
    if len({each for each in values if each.startswith("retain_for=")}) > 1:
        raise click.BadParameter("give retain_for once, with all its names, as in retain_for=billing,audit")
    return named_values(values)


@click.group(cls=NounGroup)
def topic() -> None:
    """Create, list, describe, alter and delete topics."""


@topic.command()
@_new_topic
@click.option(
    "--like",
    metavar="TOPIC",
    shell_complete=complete_topic,
    help="Copy the partition count, replication factor and settings of this topic, unless overridden.",
)
@click.option(
    "-p",
    "--partitions",
    type=click.IntRange(1, MAX_ID),
    help="Number of partitions.  [default: the cluster's default_partitions]",
)
@click.option(
    "-r",
    "--replication-factor",
    type=click.IntRange(1, MAX_ID),
    help="Replicas of each partition.  [default: the cluster's default_replication_factor]",
)
@click.option(
    "--set",
    "settings",
    multiple=True,
    callback=_settings,
    metavar="NAME=VALUE",
    shell_complete=complete_setting,
    help="Override a setting, as in retention_ms=1d; may be repeated.",
)
@dry_run_option
@cluster_options
@pass_invocation
def create(
    invocation: Invocation,
    /,
    *,
    name: str,
    like: str | None,
    partitions: int | None,
    replication_factor: int | None,
    settings: Mapping[str, str],
    dry_run: bool,
) -> None:
    """Create TOPIC and wait until it can be used.

    \b
    streamctl topic create flights --partitions 12
    streamctl topic create copy --like flights
    """
    from streamctl.commands.topic.changes import NewTopic, create_topic
    from streamctl.connection import ask

    wanted = NewTopic(partitions, replication_factor, settings)
    outcome = ask(
        invocation,
        lambda cluster: create_topic(cluster, name, wanted, like=like, validate_only=dry_run),
    )
    done = "Would create" if dry_run else "Created"
    like_text = f" like '{like}'" if like is not None else ""
    note(
        f"{done} topic '{name}'{like_text}: {counted(outcome.partitions, 'partition')}, "
        f"RF {outcome.replication_factor}, min ISR {outcome.min_insync_replicas}."
    )
    if invocation.is_data:
        emit(invocation, _outcome_fields(outcome))


@topic.command()
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def apply(invocation: Invocation, /, *, file: Path, yes: bool, dry_run: bool) -> None:
    """Create and update the topics that a TOML file lists. No topic is ever deleted.

    Topics and settings that FILE omits stay as they are. Every change is checked before the first is made.
    A hold on deletion, as after a restore, stays in place. A change that would delete stored records, or
    strand the keys of a compacted topic, needs confirmation; without a terminal, pass --yes.

    \b
    [topics.orders]
    partitions = 6
    replication_factor = 3
    settings = {retention_ms = "7d", retain_for = "billing,connect.warehouse"}
    """
    from streamctl.commands.topic.applying import apply_topics, plan_topics
    from streamctl.commands.topic.topics_file import read_topics
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import configuration_facts

    topics = read_topics(file)
    applied, losses = ask(invocation, lambda cluster: plan_topics(cluster, topics))
    shows = asking(invocation, configuration_facts, [each.name for each in applied])
    confirm_losses(invocation, losses, f"Apply {file.name}?", yes=yes or dry_run, shows=shows)
    if not dry_run:
        applied = ask(invocation, lambda cluster: apply_topics(cluster, topics))
    changed = [each for each in applied if each.action != "unchanged"]
    for each in changed:
        note(each.sentence(dry_run=dry_run))
    if len(changed) < len(applied) or not applied:
        note(f"Nothing to change in {counted(len(applied) - len(changed), 'topic')}.")
    if invocation.is_data:
        emit(invocation, [each._asdict() for each in applied])


@topic.command("list")
@click.argument("names", metavar="[TOPIC|PATTERN]...", nargs=-1, shell_complete=complete_topic)
@click.option("-a", "--all", "show_all", is_flag=True, help="Show internal topics on a terminal too.")
@list_options
@pass_invocation
def list_(invocation: Invocation, /, *, names: tuple[str, ...], show_all: bool) -> None:
    """List all topics, or those that are named or match a pattern such as 'test-*'.

    The internal topics of the cluster and of Streams applications come last in the table. On a terminal they
    are hidden unless you name them or pass --all.
    """
    from streamctl.connection import ask
    from streamctl.selection.topic_names import internal_topics, listed

    topics = ask(invocation, lambda cluster: listed(cluster, names))
    data = [
        {
            "name": topic.name,
            "id": id_text(topic.topic_id),
            "partitions": topic.partitions,
            "replication_factor": topic.replication_factor,
        }
        for topic in topics
    ]
    internal = set() if names else internal_topics({topic.name for topic in topics})
    hidden = internal if invocation.output == "table" and sys.stdout.isatty() and not show_all else set()
    rows = [
        (topic.name, topic.partitions, topic.replication_factor)
        for topic in sorted(topics, key=lambda topic: topic.name in internal)
        if topic.name not in hidden
    ]
    table = Table(("TOPIC", "PARTITIONS", "REPLICAS"), rows)
    emit(invocation, data, table, names=[topic.name for topic in topics])
    if hidden:
        note(f"--all also shows {counted(len(hidden), 'internal topic')}.")


@topic.command(cls=WatchedCommand)
@_topic
@watch_option
@cluster_options
@pass_invocation
def describe(invocation: Invocation, /, *, name: str, watch_s: float | None) -> None:
    """Show partitions, offsets and settings of TOPIC.

    The high watermark is the offset of the next record to become readable. The state shows a partition's
    problems, and which replicas are being added or removed.

    While a transaction is open, read-committed consumers stop at the last stable offset. It is then shown
    with the id of the producer that holds it; `streamctl transaction list` has that producer's transaction.

    The names in retain_for, and the other readers for which records wait beyond retention, are shown with
    their unread records, those that wait, their estimated size in one replica, and the command that releases
    them. JSON then also has the list `retained_for`, with `name`, `type`, `unread_records`,
    `retained_records`, `retained_bytes`, `state` and `release`. An unknown figure is null.

    A topic that has been mirrored between clusters also shows whether it is writable, frozen (closed to
    writes), a mirror (a read-only copy), or being promoted from a mirror to a writable topic.
    """
    from streamctl.reports import tier
    from streamctl.reports.retention.notices import holder_fields, holders_table
    from streamctl.reports.topics import (
        describe_topic,
        partitions_table,
        settings_table,
        summary_table,
        topic_fields,
    )

    def show(found: TopicDescription) -> None:
        tiered = [tier.partitions_table(found.tier)] if found.tier else []
        holders = [holders_table(found.holders)] if found.holders else []
        tables = summary_table(found), partitions_table(found), *tiered, *holders, settings_table(found)
        emit(invocation, topic_fields(found), *tables)
        for holder in () if invocation.is_data else map(holder_fields, found.holders):
            if holder["release"]:
                note(f"To give up what waits for {holder['name']}, run `{holder['release']}`.")
        if found.info.deletion_hold.cause and not invocation.is_data:
            note("This topic's retention is suspended until you run `streamctl backup apply-retention`.")

    query_and_show(invocation, watch_s, lambda cluster: describe_topic(cluster, name), show)


@topic.command()
@_topic
@click.option(
    "--set",
    "settings",
    multiple=True,
    callback=_settings,
    metavar="NAME=VALUE",
    shell_complete=complete_setting,
    help="Change a setting; may be repeated.",
)
@click.option(
    "--unset",
    multiple=True,
    metavar="NAME",
    shell_complete=setting_names,
    help="Restore a setting's default; may be repeated.",
)
@click.option("--partitions", type=click.IntRange(1, MAX_ID), help="Add partitions up to this number.")
@click.option(
    "--replication-factor",
    type=click.IntRange(1, MAX_ID),
    help="Replicas of each partition; new ones are copied.",
)
@click.option("--wait", is_flag=True, help="Wait until the new replicas are copied.")
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def alter(
    invocation: Invocation,
    /,
    *,
    name: str,
    settings: Mapping[str, str],
    unset: tuple[str, ...],
    partitions: int | None,
    replication_factor: int | None,
    wait: bool,
    yes: bool,
    dry_run: bool,
) -> None:
    """Change the settings, partition count or replication factor of TOPIC.

    \b
    streamctl topic alter flights --set retention_ms=1d
    streamctl topic alter flights --replication-factor 3 --dry-run    preview

    Adding partitions may change the partition to which a key is sent.
    A change that would delete stored records, or strand the keys of a compacted topic, needs confirmation;
    without a terminal, pass --yes.
    With --replication-factor, the JSON output is a list of moves, as for `partition reassign`.
    """
    from streamctl.commands.topic.changes import TopicChanges

    changes = TopicChanges(settings, unset, partitions, replication_factor)
    _check_usage(changes, wait=wait)
    outcome, moves, differences = _change(invocation, name, changes, yes=yes, dry_run=dry_run)
    if outcome is not None or any(move.error is None for move in moves or ()):
        note(_changed_text(name, differences, moves=moves, dry_run=dry_run))
    if moves is not None:
        _follow(invocation, name, moves, wait=wait, dry_run=dry_run)
    elif invocation.is_data and outcome is not None:
        emit(invocation, _outcome_fields(outcome))


def _check_usage(changes: TopicChanges, *, wait: bool) -> None:
    if not changes:
        raise click.UsageError("nothing to change: give --set, --unset, --partitions or --replication-factor")
    if both := sorted(changes.settings.keys() & set(changes.unset)):
        raise click.UsageError(f"cannot both --set and --unset {', '.join(both)}")
    if wait and changes.replication_factor is None:
        raise click.UsageError("--wait requires --replication-factor")


def _change(invocation: Invocation, name: str, changes: TopicChanges, *, yes: bool, dry_run: bool) -> Changed:
    """Change a topic, after asking if that would delete or strand stored records."""
    from streamctl.commands.topic.changes import change_topic, check_change
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import configuration_facts

    losses = ask(invocation, lambda cluster: check_change(cluster, name, changes))
    shows = asking(invocation, configuration_facts, [name])
    confirm_losses(invocation, losses, f"Change topic '{name}'?", yes=yes or dry_run, shows=shows)
    return ask(invocation, lambda cluster: change_topic(cluster, name, changes, validate_only=dry_run))


def _changed_text(
    name: str, differences: Sequence[str], *, moves: Sequence[PlannedMove] | None, dry_run: bool
) -> str:
    """Summarize the changes, except for replica moves, which are shown in a table."""
    if not differences and moves is None:
        return f"Nothing to change in topic '{name}'."
    what = f": {', '.join(differences)}" if differences else ""
    return f"{'Would change' if dry_run else 'Changed'} topic '{name}'{what}."


def _follow(
    invocation: Invocation, name: str, moves: Sequence[PlannedMove], *, wait: bool, dry_run: bool
) -> None:
    """Show the replica moves that a change of replication factor needs, and with `wait`, wait for them.

    Raises CommandError if any move could not start.
    """
    from streamctl.commands.partition.moves import until_all_moved
    from streamctl.commands.partition.planned import check_plan, show_plan, warn_if_truncated
    from streamctl.connection import ask
    from streamctl.reports.moves import moves_in_progress

    async def until_done(cluster: Cluster) -> None:
        in_progress = [each.move.topic_partition for each in await moves_in_progress(cluster, [name])]
        mine = [each for each in in_progress if each.topic == name]
        await until_all_moved(invocation, cluster, moves, wanted=mine)

    show_plan(invocation, moves, is_dry=dry_run)
    if dry_run:
        warn_if_truncated(moves)
    elif wait:
        ask(invocation, until_done)
    check_plan(moves)


@topic.command("add-partitions")
@_topic
@click.argument("partitions", type=click.IntRange(1, MAX_ID), metavar="TOTAL")
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def add_partitions(
    invocation: Invocation, /, *, name: str, partitions: int, yes: bool, dry_run: bool
) -> None:
    """Raise the number of partitions of TOPIC to TOTAL. This may change the partition of each key.

    A compacted topic that has records needs confirmation; without a terminal, pass --yes.
    """
    from streamctl.commands.topic.changes import TopicChanges

    changes = TopicChanges({}, (), partitions, None)
    outcome = _change(invocation, name, changes, yes=yes, dry_run=dry_run).outcome
    note(f"Topic '{name}' {'would have' if dry_run else 'has'} {counted(partitions, 'partition')}.")
    if invocation.is_data and outcome is not None:
        emit(invocation, _outcome_fields(outcome))


@topic.command()
@click.argument("names", metavar="TOPIC|PATTERN...", nargs=-1, required=True, shell_complete=complete_topic)
@yes_option
@dry_run_option
@list_options
@pass_invocation
def delete(invocation: Invocation, /, *, names: tuple[str, ...], yes: bool, dry_run: bool) -> None:
    """Delete topics and all their records. Asks for confirmation on a terminal.

    \b
    streamctl topic delete flights
    streamctl topic delete 'test-*' --dry-run    preview

    A name may contain the wildcards `*`, `?` or `[...]`. Quote it so that the shell does not expand them.
    A pattern leaves out the cluster's own topics, unless it starts with `__` as they do.

    A topic with tier=on first uploads what the bucket lacks, so that `backup restore` can bring it all back.
    """
    from streamctl.commands.topic.changes import check_deleted, deletion_question, deletion_table
    from streamctl.connection import ask, asking
    from streamctl.reports.affected_jobs import topic_deletion_warnings
    from streamctl.reports.facts import topic_facts
    from streamctl.selection.topic_names import listed

    topics = ask(invocation, lambda cluster: listed(cluster, names, to_change=True))
    for warning in ask(
        invocation, lambda cluster: topic_deletion_warnings(cluster, {it.name for it in topics})
    ):
        note(warning)
    chosen = [topic.name for topic in topics]
    if not dry_run:
        shows = asking(invocation, topic_facts, chosen)
        confirm_change(invocation, deletion_question(topics), yes=yes, shows=shows)
    outcomes = ask(invocation, lambda cluster: cluster.admin.delete_topics(chosen, validate_only=dry_run))
    deleted = [outcome for outcome in outcomes if not outcome.HasField("error")]
    if dry_run or invocation.is_data:
        data = [_outcome_fields(outcome) for outcome in deleted]
        emit(invocation, data, deletion_table(topics), names=[outcome.name for outcome in deleted])
    note(_deletion_summary(deleted, dry_run=dry_run))
    check_deleted(outcomes)


def _deletion_summary(deleted: list[TopicOutcome], *, dry_run: bool) -> str:
    what = f"topic '{deleted[0].name}'" if len(deleted) == 1 else counted(len(deleted), "topic")
    return f"{'Would delete' if dry_run else 'Deleted'} {what}."


def _outcome_fields(outcome: TopicOutcome) -> dict[str, Cell]:
    return {
        "name": outcome.name,
        "id": id_text(outcome.topic_id) if outcome.topic_id else None,
        "partitions": outcome.partitions,
        "replication_factor": outcome.replication_factor,
        "min_insync_replicas": outcome.min_insync_replicas,
    }
