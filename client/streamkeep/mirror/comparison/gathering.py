"""Reads the facts about a link's two clusters, for the link's leader and for the commands alike."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Set
from contextlib import contextmanager
from dataclasses import replace

from streamkeep._cluster.client import Client
from streamkeep.admin.users import password_ids
from streamkeep.mirror.catalog import admin_of, groups_with_members, offsets_of
from streamkeep.mirror.companions import Selection
from streamkeep.mirror.comparison.facts import Access, Facts, GroupOffsets, Groups
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.planning import UNUSED_DETAIL, State, TopicPlan, settings_in
from streamkeep.mirror.progress.points import partitions_of, selected_groups
from streamkeep.mirror.progress.state import LinkState, read_checkpoints
from streamkeep.mirror.sources.source import Source, SourcePartition
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import AuthorizationFailedError, StreamkeepError
from streamkeep_common.settings.topic import DELETE
from streamkeep_common.topics import SCHEMAS_TOPIC
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint


async def gather(
    config: LinkConfig,
    source: Source,
    destination: Client,
    state: LinkState,
    plans: Mapping[str, TopicPlan],
    *,
    due: RestorePoint,
    take_latest: Callable[[], Awaitable[RestorePoint]],
    reads_access: bool,
    topics: Collection[str] = (),
) -> Facts:
    """Read the destination, and then the source with `take_latest`. `due` is an earlier reading of it.
    Only `topics` are read, if any are given.
    """
    wanted = {name: each for name, each in plans.items() if not topics or name in topics}
    mirrors = {name: each.pair[1] for name, each in wanted.items() if each.pair is not None}

    # The destination comes first, so that nothing which it has copied can be newer than `latest`.
    due = selected_groups(config, due)
    with _reading("destination"):
        copied = await _copied_offsets(config, destination, state, mirrors)
        also = await _selected_group_names(config, destination) if mirrors else []
        groups = await read_groups(destination, due, also)

    old = [each.source for each in wanted.values() if each.source is not None and each.may_grow]
    with _reading("source"):
        latest = selected_groups(config, await take_latest())
        retained_from = await _retained_from(source, destination, latest, copied, mirrors)
        selection = await _selection(config, source, plans, wanted.keys(), latest)
        old_sources = await source.take_point(old) if old else RestorePoint()
    facts = Facts(
        config=config,
        plans=plans,
        due=due,
        latest=latest,
        copied=copied,
        retained_from=retained_from,
        groups=groups,
        selection=selection,
        old_sources=old_sources,
    )
    return await _with_access(facts, source, destination) if reads_access else facts


@contextmanager
def _reading(cluster: str) -> Iterator[None]:
    """Note on an error of the block which of the two clusters it comes from."""
    try:
        yield
    except StreamkeepError as error:
        error.add_note(f"in the {cluster}")
        raise


async def _copied_offsets(
    config: LinkConfig, destination: Client, state: LinkState, mirrors: Mapping[str, TopicInfo]
) -> dict[TopicPartition, range]:
    """Return the offsets that each mirror partition has without a hole."""
    checkpoints = await read_checkpoints(destination, config.name, state, mirrors.values())
    starts = await offsets_of(destination, checkpoints, "earliest")
    ends = await offsets_of(destination, checkpoints, "latest")
    return {each: range(max(starts[each], it.intact_from), ends[each]) for each, it in checkpoints.items()}


async def _selected_group_names(config: LinkConfig, destination: Client) -> list[str]:
    """Return the destination's groups that the link selects, including those that the source lacks."""
    listed = await admin_of(destination).list_groups()
    return [each.group for each in listed if config.selects_group(each.share_group or each.group)]


async def _retained_from(
    source: Source,
    destination: Client,
    latest: RestorePoint,
    copied: Mapping[TopicPartition, range],
    mirrors: Mapping[str, TopicInfo],
) -> dict[TopicPartition, int]:
    """Where a mirror begins later than its source, find the source's first record that has not expired."""
    retained_from = {}
    for each, point in partitions_of(latest):
        if each in copied and point.log_start_offset < copied[each].start:
            offset = await _first_retained(source, each, mirrors[each.topic], destination.clock.now_ms())
            retained_from[each] = copied[each].start if offset is None else offset
    return retained_from


async def _selection(
    config: LinkConfig, source: Source, plans: Mapping[str, TopicPlan], wanted: Set[str], latest: RestorePoint
) -> Selection:
    """Divide the topics that have not been promoted into those that would move, and those that would stay."""
    unmoved = {name for name, each in plans.items() if each.source is not None and not each.is_promoted}
    staying = unmoved - wanted - {SCHEMAS_TOPIC}  # A mirror of the registry serves its schemas too.
    letters = {each.queue.dead_letters for each in latest.groups if each.queue.dead_letters}
    staying |= {each for each in letters if not config.selects_topic(each)}  # These may not exist yet.
    return await source.selection(unmoved - staying, staying, {it.group for it in latest.groups})


async def _with_access(facts: Facts, source: Source, destination: Client) -> Facts:
    """Add both clusters' ACLs and users. A user who may not read them still gets the other facts."""
    try:
        with _reading("destination"):
            ours = Access(await admin_of(destination).list_acls(), await password_ids(destination))
        with _reading("source"):
            theirs = Access(await source.list_acls(), await source.password_ids())
        return replace(facts, access=(theirs, ours))
    except AuthorizationFailedError:
        return replace(facts, is_access_denied=True)


async def mark_unused_registry(
    config: LinkConfig, source: Source, cluster_id: str, plans: dict[str, TopicPlan]
) -> dict[str, TopicPlan]:
    """Return `plans`, noting if the registry's topic cannot be copied but has never had a record. Call it
    after taking a restore point: no record in that point can then have a schema's id.
    """
    plan = plans.get(SCHEMAS_TOPIC)
    if plan is None or plan.state is not State.CONFLICT or SCHEMAS_TOPIC in config.named_topics:
        return plans
    topic = plan.source
    if topic is None or config.source.is_kafka or not topic.is_writable or topic.partitions != 1:
        return plans
    partition = SourcePartition(TopicPartition(SCHEMAS_TOPIC, 0), topic.topic_id, cluster_id)
    try:
        is_unused = await source.offset_at(partition, 0) is None and await source.log_start(partition) == 0
    except StreamkeepError:  # It may have schemas, so the conflict stays an error.
        return plans
    return plans | {SCHEMAS_TOPIC: plan._replace(detail=UNUSED_DETAIL)} if is_unused else plans


async def read_groups(destination: Client, point: RestorePoint, also: Collection[str] = ()) -> Groups:
    """Read the groups of `point` in the destination, and the offsets of those in `also`.

    One that cannot be read for a lasting reason counts as absent, and so as different.
    """
    admin, names = admin_of(destination), {each.group for each in point.groups}
    offsets: GroupOffsets = {}
    for group, found in (await admin.list_group_offsets(sorted({*names, *also}))).items():
        if not isinstance(found, StreamkeepError):
            offsets |= {(group, partition): each.offset for partition, each in found.items()}
        elif found.retriable:
            raise found
        else:
            names.discard(group)
    queues = {}
    for name in sorted(names & {each.group for each in point.groups if each.HasField("queue_state")}):
        try:
            queues[name] = await admin.describe_queue(name)
        except StreamkeepError as error:
            if error.retriable:
                raise
    return Groups(offsets, await groups_with_members(destination, sorted(names)), queues)


async def _first_retained(
    source: Source, partition: TopicPartition, mirror: TopicInfo, now_ms: int
) -> int | None:
    """Return the offset of the source's first record that its retention is not about to delete.

    After a failback the two logs have other segments, so either may drop an expired record first.
    """
    settings, peer = settings_in(mirror), mirror.mirror
    age_ms = int(settings["retention_ms"]) if DELETE in settings["cleanup_policy"] else -1
    return await source.offset_at(
        SourcePartition(partition, peer.peer_topic_id, peer.peer_cluster_id),
        0 if age_ms < 0 else max(0, now_ms - age_ms),
    )
