"""Finds the stored records that a change of a topic would delete, or whose keys it would strand.

This is the rule by which all commands and the console decide whether to ask first. What cannot be checked
counts as a loss.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from streamctl.cluster import Cluster
from streamctl.reports.removed_readers import removal_losses
from streamctl.text import counted, seconds_text, setting_text, size_text
from streamkeep import AtTime, StreamkeepError, TopicPartition
from streamkeep.admin.settings import chosen_settings, overrides_in
from streamkeep.backup.retention import partition_sizes
from streamkeep_common.errors import AuthorizationFailedError
from streamkeep_common.holds import ends_hold, stops_compaction
from streamkeep_common.image.defaults import BUILT_IN, resolve
from streamkeep_common.image.model import Defaults, TopicImage
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.settings.tightening import Tightening, tightenings
from streamkeep_common.settings.topic import COMPACT, NO_CLEANUP, TOPIC_SETTINGS, TopicSettings, retained_for
from streamkeep_common.topics import KEEP_EVERYTHING, is_internal
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings, TopicInfo
from streamkeep_proto.v1.settings_pb2 import FROM_CLUSTER

SOON_MS = 12 * 3_600_000
"""A record that a new age limit reaches within this time counts as deleted by it, since nobody may look
again before then.
"""


class _Change(NamedTuple):
    """A topic, and the settings that it or the cluster would state afterwards."""

    topic: TopicInfo
    stated: Mapping[str, str]
    ends_hold: bool = False

    def tightenings(self) -> Iterator[Tightening]:
        hold = self.topic.deletion_hold
        suspended = dict(KEEP_EVERYTHING) if hold.cause else {}
        if stops_compaction(hold):
            suspended["cleanup_policy"] = NO_CLEANUP
        before = _known(chosen_settings(self.topic)) | suspended
        after = _known(self.stated) | ({} if self.ends_hold else suspended)
        old, new = TopicSettings.of(before), TopicSettings.of(after)
        return tightenings(old, new, newly_stated=after.keys() - before.keys())


async def losses_of_change(
    cluster: Cluster, topic: TopicInfo, change: AlterTopicSettings, *, partitions: int | None = None
) -> list[str]:
    """Return a sentence for each loss. Raises the error with which the cluster would refuse the change."""
    stated, losses = chosen_settings(topic), []
    if partitions is not None:
        await cluster.admin.add_partitions(topic.name, partitions, validate_only=True)
    if change.set or change.unset:
        answers = await cluster.admin.alter_settings_of_topics([change], validate_only=True)
        answers.outcomes.values_or_raise()
        stated = await _stated_after(cluster, topic, change)
        losses += await _deletions(cluster, [_Change(topic, stated, ends_hold(change, overrides_in(topic)))])
        losses += await removal_losses(cluster, topic, retained_for(stated))
    if partitions is not None and partitions > len(topic.partitions):
        losses += await _stranded_keys(cluster, topic, stated)
    return losses


async def losses_of_defaults(cluster: Cluster, given: Mapping[str, str], unset: Collection[str]) -> list[str]:
    """Return a sentence for each loss that a valid change of the cluster's defaults would cause."""
    described = await cluster.admin.describe_topic_settings()
    kept = {it.name: it.value for it in described.values() if it.source == FROM_CLUSTER}
    defaults = Defaults({name: kept[name] for name in kept.keys() - set(unset)} | _canonical(given))
    changes = [
        _Change(each, resolve(TopicImage(b"", each.name, overrides=overrides_in(each)), defaults).settings)
        for each in await cluster.admin.describe_topics()
        if not is_internal(each.name) and each.mirror.state not in MIRROR_STATES
    ]
    return await _deletions(cluster, changes)


async def _stated_after(cluster: Cluster, topic: TopicInfo, change: AlterTopicSettings) -> dict[str, str]:
    stated = chosen_settings(topic) | _canonical(change.set)
    if removed := overrides_in(topic).keys() & set(change.unset):
        # Whether such a default is stated makes no difference, because the override did not wait either.
        described = await cluster.admin.describe_topic_settings(topic.name)
        stated |= {name: described[name].default_value for name in removed}
    return stated


def _known(settings: Mapping[str, str]) -> dict[str, str]:
    """Leave out the settings that only a newer cluster has."""
    return {name: value for name, value in settings.items() if name in TOPIC_SETTINGS}


def _canonical(settings: Mapping[str, str]) -> dict[str, str]:
    return {name: TOPIC_SETTINGS[name].canonical(text) for name, text in _known(settings).items()}


async def _deletions(cluster: Cluster, changes: Sequence[_Change]) -> list[str]:
    # Topics that are tightened alike share their requests, since a default can reach thousands.
    alike: dict[Tightening, list[_Change]] = {}
    for change in changes:
        for each in change.tightenings():
            alike.setdefault(each, []).append(change)
    losses: list[str] = []
    for tightening, tightened in alike.items():
        amounts = await _concerned(cluster, [each.topic for each in tightened], tightening)
        losses += (
            _deletion_text(each, tightening, amounts[each.topic.name])
            for each in tightened
            if each.topic.name in amounts
        )
    return losses


def _deletion_text(change: _Change, tightening: Tightening, amount: str) -> str:
    name = tightening.setting
    old, new = (
        "no limit" if (value := each.get(name, BUILT_IN[name])) == "-1" else setting_text(name, value)
        for each in (chosen_settings(change.topic), change.stated)
    )
    if old != new:
        cause = f"Changing {name} from {old} to {new}"
    elif change.topic.deletion_hold.cause:
        cause = f"Once the hold on deletion ends, {name}={new}"
    else:
        cause = f"Setting {name}={new}"
    return f"{cause} {tightening.effect}. Topic '{change.topic.name}' {amount}."


async def _concerned(cluster: Cluster, topics: Sequence[TopicInfo], tightening: Tightening) -> dict[str, str]:
    """Say how much of each topic is concerned, and leave out those of which nothing is."""
    if tightening.size_bytes is not None:
        return await _oversized(cluster, topics, tightening.size_bytes)
    if tightening.age_ms is None:
        return await _stored(cluster, topics)
    cutoff_ms = cluster.client.clock.now_ms() + SOON_MS - tightening.age_ms
    amounts = await _stored(cluster, topics, before_ms=max(0, cutoff_ms))
    age = seconds_text(tightening.age_ms / 1_000)
    return {name: f"{amount} older than {age}, now or within hours" for name, amount in amounts.items()}


async def _stored(
    cluster: Cluster, topics: Sequence[TopicInfo], *, before_ms: int | None = None
) -> dict[str, str]:
    """Say how many records each topic has, up to its partitions' first records from `before_ms` on."""
    names = [TopicPartition(it.name, each.partition) for it in topics for each in it.partitions]
    starts = await cluster.admin.list_offsets(dict.fromkeys(names, "earliest"))
    ends = await cluster.admin.list_offsets(dict.fromkeys(names, "latest"), skip_markers=True)
    stops = ends
    if before_ms is not None:
        stops = await cluster.admin.list_offsets(dict.fromkeys(names, AtTime(before_ms)))
    counts, unknown = dict.fromkeys((each.name for each in topics), 0), set()
    for name in names:
        start, end, stop = starts[name], ends[name], stops[name]
        if (
            isinstance(start, StreamkeepError)
            or isinstance(end, StreamkeepError)
            or isinstance(stop, StreamkeepError)
        ):
            unknown.add(name.topic)
        else:
            counts[name.topic] += max(0, (stop.offset if stop.offset >= 0 else end.offset) - start.offset)
    amounts = {name: f"has up to {counted(count, 'record')}" for name, count in counts.items() if count}
    return amounts | dict.fromkeys(unknown, "did not answer for all partitions, and may have records")


async def _oversized(cluster: Cluster, topics: Sequence[TopicInfo], limit_bytes: int) -> dict[str, str]:
    stored = await _stored(cluster, topics)
    topics = [each for each in topics if each.name in stored]
    try:
        sizes = await partition_sizes(cluster.client, topics) if topics and cluster.sees_servers else {}
    except AuthorizationFailedError:
        sizes = {}
    amounts = {}
    for topic in topics:
        names = [TopicPartition(topic.name, each.partition) for each in topic.partitions]
        if not all(each in sizes for each in names):
            amounts[topic.name] = f"{stored[topic.name]}, of unknown size"
        elif excess := sum(max(0, sizes[each] - limit_bytes) for each in names):
            amounts[topic.name] = f"has {size_text(excess)} beyond that size"
    return amounts


async def _stranded_keys(cluster: Cluster, topic: TopicInfo, stated: Mapping[str, str]) -> list[str]:
    # The settings are empty for a user who may add partitions, but not describe the topic's configs.
    if topic.settings and COMPACT not in stated.get("cleanup_policy", ""):
        return []
    return [
        f"Topic '{name}' {'is' if topic.settings else 'may be'} compacted, and {amount}. With more "
        "partitions, most keys move to another one and leave their old records behind, which neither updates "
        "nor tombstones remove."
        for name, amount in (await _stored(cluster, [topic])).items()
    ]
