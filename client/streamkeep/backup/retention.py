"""Ends the holds on deletion that restores, recoveries and rebuilds leave, and says what that deletes."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from streamkeep._cluster.client import Client
from streamkeep.admin.mirror_topics import alter_mirrors
from streamkeep.admin.tier import TierAdmin
from streamkeep.backup import findings
from streamkeep.backup.archive import in_parallel
from streamkeep.backup.plans import held_limits
from streamkeep.backup.reports import BackupError
from streamkeep.mirror.catalog import admin_of, describe_topics, offsets_of
from streamkeep.mirror.operations.plans import change_to
from streamkeep.mirror.planning import is_compacted, settings_in
from streamkeep.mirror.progress.points import partitions_in
from streamkeep.offsets import AtTime
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError, UnknownGroupError
from streamkeep_common.findings import Finding, listed
from streamkeep_common.holds import hold_of, stops_compaction
from streamkeep_common.mirroring import without_skipped
from streamkeep_common.offset_gaps import known_gaps
from streamkeep_common.settings.topic import DELETE, retained_for
from streamkeep_common.share_groups import share_queue_name
from streamkeep_common.topics import KEEP_EVERYTHING
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import HOLD_REBUILD, HOLD_RESTORE, TOPIC_WRITABLE, DeletionHold


async def apply_retention(
    client: Client, topics: Collection[str] = (), *, keep: bool = False, dry_run: bool = False
) -> dict[str, dict[str, str]]:
    """End the hold on deletion of these topics (default: all writable ones), and return their retention.

    A restored topic gets the limits that it had in its backup, unless it has been given others. With `keep`,
    the topics get no limits instead. Raises BackupError for a topic that has no hold.
    """
    held = await _held_topics(client, topics)
    if not dry_run:
        changes = [_ending(each, keep=keep) for each in held]
        (await admin_of(client).alter_settings_of_topics(changes)).outcomes.values_or_raise()
        for each in held:
            if each.mirror.HasField("held_retention"):
                await alter_mirrors(client, [change_to(TOPIC_WRITABLE, each)])
    return {each.name: _limits(each) for each in held}


async def preview_retention(
    client: Client, topics: Collection[str] = (), *, keep: bool = False
) -> list[Finding]:
    """Return what `apply_retention` would let the brokers delete now, or why that is unknown."""
    held = await _held_topics(client, topics)
    found = [
        findings.COMPACTION_RESUMES(topic=each.name)
        for each in held
        if stops_compaction(hold_of(each)) and is_compacted(settings_in(each))
    ]
    if keep:
        return found
    found += (findings.STAYS_UNLIMITED(topic=each.name) for each in held if _lacks_settings(each))
    expired: dict[str, list[Finding]] = {each.name: [] for each in held}

    async def look_up(topic: TopicInfo) -> None:
        try:
            expired[topic.name] = await _too_old(client, topic)
        except StreamkeepError as error:
            expired[topic.name] = [findings.DELETION_UNKNOWN(topic=topic.name, why=error.message)]

    await in_parallel(look_up, [each for each in held if int(_limits(each)["retention_ms"]) >= 0])
    sized = [each for each in held if int(_limits(each)["retention_bytes"]) >= 0]
    return [*found, *(it for each in expired.values() for it in each), *await _too_large(client, sized)]


async def _held_topics(client: Client, names: Collection[str]) -> list[TopicInfo]:
    if isinstance(names, str):
        raise TypeError("topics must be a collection of names, not one string")
    wanted = set(names)
    found = await describe_topics(
        client, lambda it: it.name in wanted if wanted else it.state == TOPIC_WRITABLE
    )
    held = [each for each in found.values() if hold_of(each).cause]
    if others := wanted.difference(each.name for each in held):
        raise BackupError(
            f"no restore has suspended the retention of {listed(others)}, nor has a recovery or a rebuild",
            advice="`streamctl cluster health` lists the topics for which one has.",
        )
    return held


def _limits(topic: TopicInfo) -> dict[str, str]:
    """Return the limits by which the topic deletes records after its hold."""
    values = settings_in(topic) | held_limits(topic)
    deletes = DELETE in values["cleanup_policy"]
    return {name: values[name] if deletes else unlimited for name, unlimited in KEEP_EVERYTHING.items()}


def _lacks_settings(topic: TopicInfo) -> bool:
    is_unlimited = _limits(topic) == KEEP_EVERYTHING and settings_in(topic)["cleanup_policy"] == DELETE
    is_from_manifests = hold_of(topic) == DeletionHold(cause=HOLD_RESTORE)  # A backup would give it limits.
    return is_unlimited and (is_from_manifests or topic.deletion_hold.cause == HOLD_REBUILD)


def _ending(topic: TopicInfo, *, keep: bool) -> AlterTopicSettings:
    unlimited = {} if _limits(topic) == KEEP_EVERYTHING else KEEP_EVERYTHING
    settings = unlimited if keep else held_limits(topic)
    return AlterTopicSettings(name=topic.name, set=settings, deletion_hold=DeletionHold())


async def _too_old(client: Client, topic: TopicInfo) -> list[Finding]:
    """Find each partition's first records that are older than `retention_ms`, and wait for no group."""
    partitions = partitions_in([topic])
    cutoff = AtTime(max(0, client.clock.now_ms() - int(_limits(topic)["retention_ms"])))
    starts, ends = (
        await offsets_of(client, partitions, "earliest"),
        await offsets_of(client, partitions, "latest"),
    )
    kept, gaps = await offsets_of(client, partitions, cutoff), known_gaps(topic.mirror, len(partitions))
    stops = {each: ends[each] if kept[each] < 0 else kept[each] for each in partitions}
    for group in retained_for(settings_in(topic)):
        committed = await _committed(client, group, topic.name)
        stops = {each: min(stop, committed.get(each, 0)) for each, stop in stops.items()}
    return [
        findings.TOO_OLD(topic=each.topic, partition=each.partition, offsets=offsets)
        for each in partitions
        for offsets in _without_gaps(
            range(starts[each], stops[each]), gaps.get(each.partition, ()), end_offset=ends[each]
        )
    ]


def _without_gaps(offsets: range, gaps: Collection[range], *, end_offset: int) -> list[range]:
    """Return the runs of `offsets` that no restore or failover has skipped."""
    runs = [offsets] if offsets else []
    for gap in gaps:
        runs = [rest for run in runs for rest in without_skipped(run, gap, end_offset=end_offset)]
    return runs


async def _committed(client: Client, group: str, topic: str) -> dict[TopicPartition, int]:
    """Return the offsets of a group or, if it has none, those that it has as a share group of the topic."""
    with suppress(UnknownGroupError):
        for name in (group, share_queue_name(group, topic)):
            if found := (await admin_of(client).list_group_offsets([name])).values_or_raise()[name]:
                return {each: committed.offset for each, committed in found.items()}
    return {}


async def _too_large(client: Client, topics: Collection[TopicInfo]) -> list[Finding]:
    try:
        sizes, why = (
            await partition_sizes(client, topics) if topics else {},
            "not every leader has reported its size",
        )
    except StreamkeepError as error:
        sizes, why = {}, error.message
    found = []
    for topic in topics:
        limit, partitions = int(_limits(topic)["retention_bytes"]), partitions_in([topic])
        if not partitions.keys() <= sizes.keys():
            found.append(findings.DELETION_UNKNOWN(topic=topic.name, why=why))
        elif excess := sum(max(0, sizes[each] - limit) for each in partitions):
            found.append(findings.TOO_LARGE(topic=topic.name, excess=f"{excess:,}"))
    return found


async def partition_sizes(client: Client, topics: Collection[TopicInfo]) -> dict[TopicPartition, int]:
    """Return the size of each partition whose leader answers, with its records in the bucket."""
    admin = TierAdmin(client, request_timeout_ms=round(client.request_timeout_s * 1_000))
    tiered = {it.name for it in topics if it.is_tiered and not is_compacted(settings_in(it))}
    leaders = {
        (it.name, each.partition): each.leader
        for it in topics
        if it.name not in tiered
        for each in it.partitions
    }
    sizes = {
        TopicPartition(each.topic, each.partition): each.size_bytes
        for broker, directories in (await admin.describe_all_log_dirs()).items()
        if not isinstance(directories, StreamkeepError)
        for directory in directories
        for each in directory.replicas
        if leaders.get((each.topic, each.partition)) == broker
    }
    for each in (await admin.describe_tier(sorted(tiered))).partitions if tiered else ():
        if each.pending_bytes is not None and each.state != "waiting":
            sizes[TopicPartition(each.topic, each.partition)] = each.uploaded_bytes + each.pending_bytes
    return sizes
