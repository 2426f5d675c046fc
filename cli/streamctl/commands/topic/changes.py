"""Creates, alters and deletes topics. This module is imported lazily, because it loads the SDK."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from streamctl.cluster import Cluster
from streamctl.commands.partition.planned import PlannedMove, resize
from streamctl.errors import CommandError, exit_code_for
from streamctl.reports.balance import shared_machines
from streamctl.reports.setting_losses import losses_of_change
from streamctl.reports.table import Table
from streamctl.text import counted, setting_text
from streamctl.ui.output import note
from streamkeep.admin.settings import overrides_in
from streamkeep_common.balance import siblings
from streamkeep_common.errors import StreamkeepError, from_proto
from streamkeep_common.holds import ends_hold
from streamkeep_common.settings import TOPIC_SETTINGS
from streamkeep_common.settings.topic import RETAIN_FOR
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings, TopicInfo, TopicListing, TopicOutcome

_MAX_NAMES_IN_PROMPT = 10
"""The maximum number of topic names in the confirmation prompt of `topic delete`."""


class TopicChanges(NamedTuple):
    """The changes that `topic alter` was asked to make. None or an empty value means no change."""

    settings: Mapping[str, str]
    unset: tuple[str, ...]
    partitions: int | None
    replication_factor: int | None

    def __bool__(self) -> bool:
        return any(change for change in self)


class Changed(NamedTuple):
    """The result of altering a topic.

    `moves` lists the replica moves, and is None unless a new replication factor was requested. `differences`
    has entries such as `retention_ms 7d -> 1d`.
    """

    outcome: TopicOutcome | None
    moves: list[PlannedMove] | None
    differences: list[str]


async def check_change(
    cluster: Cluster, name: str, changes: TopicChanges, *, keeps_hold: bool = False
) -> list[str]:
    """Validate the new settings and partition count, and return the losses that need confirmation."""
    change = AlterTopicSettings(name=name, set=changes.settings, unset=changes.unset, keeps_hold=keeps_hold)
    return await losses_of_change(cluster, await cluster.topic(name), change, partitions=changes.partitions)


async def change_topic(
    cluster: Cluster, name: str, changes: TopicChanges, *, validate_only: bool, keeps_hold: bool = False
) -> Changed:
    """Change the settings, then the partition count, and then the replication factor.

    Call `check_change` first, so that an invalid partition count leaves the settings alone.
    """
    before = await cluster.topic(name)
    admin = cluster.admin
    outcome = moves = None
    ended: list[str] = []
    if changes.settings or changes.unset:
        change = AlterTopicSettings(
            name=name, set=changes.settings, unset=changes.unset, keeps_hold=keeps_hold
        )
        answers = await admin.alter_settings_of_topics([change], validate_only=validate_only)
        outcome = answers.outcomes.values_or_raise()[name]
        if before.deletion_hold.cause and ends_hold(change, overrides_in(before)):
            ended = ["the hold on deletion ends"]
    if changes.partitions is not None:
        outcome = await admin.add_partitions(name, changes.partitions, validate_only=validate_only)
    if changes.replication_factor is not None:
        moves = await resize(cluster, name, changes.replication_factor, validate_only=validate_only)
    described = await admin.describe_topic_settings(name) if changes.unset else {}
    defaults = {each.name: each.default_value for each in described.values()}
    return Changed(outcome, moves, differences(before, changes, defaults) + ended)


def differences(before: TopicInfo, changes: TopicChanges, defaults: Mapping[str, str]) -> list[str]:
    """Describe each setting or partition count that changes, as in `retention_ms 7d -> 1d`.

    `defaults` has the values to which settings return. Settings that this version of streamctl does not
    know are omitted.
    """
    names = sorted({*changes.settings, *changes.unset})
    changed, overrides = [], overrides_in(before)
    for setting in [TOPIC_SETTINGS[name] for name in names if name in TOPIC_SETTINGS]:
        name = setting.name
        new = setting.canonical(changes.settings[name]) if name in changes.settings else defaults[name]
        old = next((each.value for each in before.settings if each.name == name), setting.default or "")
        if old != new:
            changed.append(
                f"{name} {setting_text(name, old) or '(empty)'} -> {setting_text(name, new) or '(empty)'}"
            )
        elif (name in changes.settings) != (name in overrides):
            source = "from its default" if name in overrides else "as an override"
            changed.append(f"{name} stays {setting_text(name, new)} (now {source})")
    if changes.partitions is not None and changes.partitions != len(before.partitions):
        changed.append(f"partitions {len(before.partitions)} -> {changes.partitions}")
    return changed


class NewTopic(NamedTuple):
    """The options of a new topic. None means unspecified, and `settings` has only the overrides."""

    partitions: int | None
    replication_factor: int | None
    settings: Mapping[str, str]

    def like(self, other: TopicInfo) -> NewTopic:
        """Return these options with the unspecified ones copied from the existing topic `other`.

        Only the settings that `other` overrides are copied, not its defaults. The replication factor leaves
        out replicas that a reassignment is removing, and stays unspecified while `other` is yet to grow.
        """
        first = other.partitions[0]
        replicas = len(first.replicas) - len(first.removing_replicas)
        return NewTopic(
            self.partitions or len(other.partitions),
            self.replication_factor or (None if other.replica_goal > replicas else replicas),
            overrides_in(other) | dict(self.settings),
        )


async def create_topic(
    cluster: Cluster, name: str, wanted: NewTopic, *, like: str | None, validate_only: bool
) -> TopicOutcome:
    """Create a topic. Raises CommandError if the topic `like` does not exist."""
    if like is not None:
        given, wanted = wanted.settings, wanted.like(await cluster.topic(like))
        if (names := wanted.settings.get(RETAIN_FOR)) and RETAIN_FOR not in given:
            cluster.warn(f"Topic '{name}' also gets retain_for={names}, and keeps all that they do not read.")
    outcome = await cluster.admin.create_topic(
        name,
        partitions=wanted.partitions or 0,
        replication_factor=wanted.replication_factor or 0,
        settings=wanted.settings,
        validate_only=validate_only,
    )
    if outcome.replication_factor > 1 and not validate_only:
        await _warn_of_shared_machines(cluster, name)
    return outcome


async def _warn_of_shared_machines(cluster: Cluster, name: str) -> None:
    with suppress(StreamkeepError):  # The topic exists, even if its creator may not describe the cluster.
        brokers = (await cluster.admin.describe_cluster()).brokers
        topics = await cluster.admin.describe_topics([name]) if siblings(brokers) else []
        if warning := shared_machines(brokers, topics):
            note(f"Warning: {warning.problem}.")


def deletion_question(topics: Sequence[TopicListing]) -> str:
    partitions = counted(sum(topic.partitions for topic in topics), "partition")
    if len(topics) == 1:
        return f"Delete topic '{topics[0].name}', {partitions} with all records?"
    names = ", ".join(topic.name for topic in topics[:_MAX_NAMES_IN_PROMPT])
    more = f" and {len(topics) - _MAX_NAMES_IN_PROMPT} more" if len(topics) > _MAX_NAMES_IN_PROMPT else ""
    return f"Delete {len(topics)} topics, {partitions} with all records: {names}{more}?"


def deletion_table(topics: Sequence[TopicListing]) -> Table:
    return Table(("TOPIC", "PARTITIONS"), [(topic.name, topic.partitions) for topic in topics])


def check_deleted(outcomes: Sequence[TopicOutcome]) -> None:
    """Raise an error if any of the topics could not be deleted. The successful deletions are not undone."""
    failed = [outcome for outcome in outcomes if outcome.HasField("error")]
    if not failed:
        return
    errors = [from_proto(outcome.error) for outcome in failed]
    if len(outcomes) == 1:
        raise errors[0]
    raise CommandError(
        f"{len(failed)} of {len(outcomes)} topics could not be deleted; {failed[0].name}: {errors[0]}",
        exit_code_for(errors),
    )
