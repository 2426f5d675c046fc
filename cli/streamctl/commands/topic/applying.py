"""Creates and updates topics so that they match a topics file. Nothing that the file omits is changed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Literal, NamedTuple

from streamctl.cluster import Cluster
from streamctl.commands.topic.changes import NewTopic, TopicChanges, change_topic, check_change, create_topic
from streamctl.errors import CommandError, exit_code_for
from streamctl.text import counted
from streamkeep_common.errors import StreamkeepError, TopicExistsError, from_proto
from streamkeep_common.findings import listed
from streamkeep_common.holds import hold_of
from streamkeep_common.settings import TOPIC_SETTINGS
from streamkeep_common.topics import KEEP_EVERYTHING
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.settings_pb2 import FROM_TOPIC, SETTING_SOURCE_UNKNOWN


class Applied(NamedTuple):
    """What was done to one topic, or would be. `changes` has entries such as `partitions 3 -> 6`."""

    name: str
    action: Literal["create", "update", "unchanged"]
    changes: list[str]

    def sentence(self, *, dry_run: bool) -> str:
        done = f"Would {self.action}" if dry_run else f"{self.action.capitalize()}d"
        return f"{done} topic '{self.name}': {', '.join(self.changes)}."


class Plan(NamedTuple):
    """What applying a file would do, and the losses of stored records that need confirmation first."""

    topics: list[Applied]
    losses: list[str]


async def plan_topics(cluster: Cluster, topics: Mapping[str, NewTopic]) -> Plan:
    """Have the cluster check every change. Raises CommandError."""
    existing = {topic.name for topic in await cluster.admin.list_topics()}
    plan = Plan([], [])
    for name, wanted in topics.items():
        with _naming_topic(name, "Nothing was changed"):
            if name in existing and (changes := needed_changes(await _described(cluster, name), wanted)):
                plan.losses.extend(await check_change(cluster, name, changes, keeps_hold=True))
            plan.topics.append(
                await _apply(cluster, name, wanted, exists=name in existing, validate_only=True)
            )
    await _warn_of_holds(cluster, [name for name in topics if name in existing])
    return plan


async def apply_topics(cluster: Cluster, topics: Mapping[str, NewTopic]) -> list[Applied]:
    """Make the changes that `plan_topics` has checked. Raises CommandError."""
    existing = {topic.name for topic in await cluster.admin.list_topics()}
    applied = []
    for name, wanted in topics.items():
        with _naming_topic(name, "The topics before it were applied"):
            applied.append(await _apply(cluster, name, wanted, exists=name in existing, validate_only=False))
    return applied


@contextmanager
def _naming_topic(name: str, outcome: str) -> Iterator[None]:
    try:
        yield
    except StreamkeepError as error:
        text = f"topic '{name}': {error.message.rstrip('.')}. {outcome}"
        raise CommandError(text, exit_code_for([error])) from error


async def _described(cluster: Cluster, name: str) -> TopicInfo:
    topic = await cluster.topic(name)
    if topic.HasField("error"):
        raise from_proto(topic.error)
    return topic


async def _warn_of_holds(cluster: Cluster, names: list[str]) -> None:
    topics = await cluster.admin.describe_topics(names) if names else ()
    if held := [each.name for each in topics if hold_of(each).cause]:
        cluster.warn(
            f"The retention of {listed(held)} stays suspended, whatever the file says, until you run "
            "`streamctl backup apply-retention`."
        )


async def _apply(
    cluster: Cluster, name: str, wanted: NewTopic, *, exists: bool, validate_only: bool
) -> Applied:
    if not exists:
        try:
            made = await create_topic(cluster, name, wanted, like=None, validate_only=validate_only)
        except TopicExistsError:  # A client has just created it by using it.
            return await _update(cluster, name, wanted, validate_only=validate_only)
        shape = [counted(made.partitions, "partition"), f"RF {made.replication_factor}"]
        return Applied(name, "create", [*shape, *map("=".join, wanted.settings.items())])
    return await _update(cluster, name, wanted, validate_only=validate_only)


async def _update(cluster: Cluster, name: str, wanted: NewTopic, *, validate_only: bool) -> Applied:
    topic = await _described(cluster, name)
    changes = needed_changes(topic, wanted)
    if not changes:
        return Applied(name, "unchanged", [])
    _, moves, differences = await change_topic(
        cluster, name, changes, validate_only=validate_only, keeps_hold=True
    )
    if failed := [move.outcome.error for move in moves or () if move.error is not None]:
        raise from_proto(failed[0])
    if changes.replication_factor is not None:
        factors = "/".join(map(str, sorted(_replication_factors(topic))))
        differences.append(f"RF {factors} -> {changes.replication_factor}")
    return Applied(name, "update", differences or [*map("=".join, changes.settings.items())])


def needed_changes(topic: TopicInfo, wanted: NewTopic) -> TopicChanges:
    """Return what differs between a topic and its entry in the file. Raises InvalidSettingError.

    A value that the topic only takes from a default is set, so that it outlasts a change of that default.
    """
    current = {
        it.name: it.value for it in topic.settings if it.source in (FROM_TOPIC, SETTING_SOURCE_UNKNOWN)
    }
    settings = {
        name: text
        for name, text in wanted.settings.items()
        if current.get(name) != (TOPIC_SETTINGS[name].canonical(text) if name in TOPIC_SETTINGS else text)
    }
    if hold_of(topic).cause and not topic.deletion_hold.cause:  # Only its overrides keep its records.
        settings = {name: text for name, text in settings.items() if name not in KEEP_EVERYTHING}
    partitions = None if wanted.partitions == len(topic.partitions) else wanted.partitions
    factor = wanted.replication_factor or 0
    has_factor = _replication_factors(topic) == {factor} and topic.replica_goal <= factor
    return TopicChanges(settings, (), partitions, None if has_factor else wanted.replication_factor)


def _replication_factors(topic: TopicInfo) -> set[int]:
    return {len(each.replicas) - len(each.removing_replicas) for each in topic.partitions}
