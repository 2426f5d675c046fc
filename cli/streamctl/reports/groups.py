"""Describes a consumer group: its members, their assignments, its committed offsets and its lag."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from streamctl.errors import CommandError, ExitCode, did_you_mean
from streamctl.reports import share_groups
from streamctl.reports.denials import warn_of_hidden
from streamctl.reports.listings import groups_at_hand, readable_groups, warn_if_none_visible
from streamctl.reports.problems import problems_table
from streamctl.reports.table import Table
from streamctl.reports.unknown import or_unknown
from streamctl.selection.partition_offsets import PartitionOffsets, find_offsets
from streamctl.text import seconds_text
from streamkeep import CommittedOffset, StreamkeepError, TopicPartition
from streamkeep.admin.queues import unfinished_jobs
from streamkeep.admin.share_groups import is_share_group
from streamkeep_common.errors import UnknownGroupError
from streamkeep_common.offset_gaps import count_outside, known_gaps
from streamkeep_common.queues import PROTOCOL_TYPE as QUEUE_PROTOCOL_TYPE
from streamkeep_common.topics import INTERNAL_PREFIX
from streamkeep_proto.v1.broker_pb2 import LogDirReplica
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.groups_pb2 import GroupInfo, GroupListing, GroupState, MemberInfo, TopicPartitions
from streamkeep_proto.v1.queues_pb2 import QueueInfo

if TYPE_CHECKING:
    from streamctl.cluster import Cluster


@dataclass(frozen=True, slots=True)
class PartitionLag:
    """A consumer group's progress in one partition.

    `committed` is the next offset to read, or None if nothing is committed. `end` and `earliest` are None if
    the partition has no leader or its leader did not respond.
    """

    topic: str
    partition: int
    member: str | None
    """The id of the member that owns the partition, or None if it is unassigned."""
    committed: int | None
    earliest: int | None
    end: int | None
    has_leader: bool = True
    trailing_markers: int = 0
    """The number of transaction markers after the partition's last record.

    They have offsets, but do not count as lag.
    """
    commit_time_ms: int = 0
    """The time of the commit, or 0 if there is none or it is unknown."""
    gaps: Sequence[range] = ()
    """The offsets that failovers and restores have skipped, which do not count as lag either."""
    sparse_end: int = 0
    """Below this offset, some offsets may have no record to read, because of transactions or compaction."""

    @property
    def lag(self) -> int | None:
        """The number of records left to read. Without a committed offset, all records count."""
        if self.end is None or self.earliest is None:
            return None
        return count_outside(
            self.gaps, self._next_offset, self.end - self.trailing_markers, end_offset=self.end
        )

    @property
    def is_bound(self) -> bool:
        """Whether `lag` is only an upper bound."""
        return bool(self.lag) and self.sparse_end > self._next_offset

    @property
    def position(self) -> int:
        """A number that grows by one with each record that the group finishes."""
        return count_outside(self.gaps, 0, self._next_offset, end_offset=self.end or 0)

    @property
    def _next_offset(self) -> int:
        return max(self.earliest or 0, self.committed or 0)

    def fields(self) -> dict[str, object]:
        """Return the JSON fields for `group lag`."""
        return {
            "topic": self.topic,
            "partition": self.partition,
            "member": self.member,
            "committed": self.committed,
            "end": self.end,
            "lag": self.lag,
        }


@dataclass(frozen=True, slots=True)
class ShareLag(PartitionLag):
    """A queue's or a share group's progress in one partition. `committed` is its lowest unfinished offset."""

    unfinished: int | None = None

    @property
    def lag(self) -> int | None:
        """The number of unfinished records. Many records after `committed` may be finished."""
        return self.unfinished

    @property
    def position(self) -> int:
        return (self.end or 0) - (self.unfinished or 0)


def share_lags(partitions: Iterable[PartitionLag], queues: Iterable[QueueInfo]) -> list[PartitionLag]:
    """Return the partitions with the progress of these queues, which is unknown in those that they lack."""
    progress = share_groups.progress_in(queues)

    def with_progress(each: PartitionLag) -> PartitionLag:
        lag = ShareLag(each.topic, each.partition, None, None, each.earliest, each.end, each.has_leader)
        lag = replace(lag, sparse_end=each.sparse_end)
        if (found := progress.get(TopicPartition(each.topic, each.partition))) is None:
            return lag
        return replace(
            lag, committed=found.start_offset, unfinished=found.lag if found.HasField("lag") else None
        )

    return list(map(with_progress, partitions))


@dataclass(frozen=True, slots=True)
class GroupView:
    """A group and its lag in every partition of the topics that it reads or has committed offsets for."""

    info: GroupInfo
    partitions: Sequence[PartitionLag]
    queues: Sequence[QueueInfo] = ()
    """Only a share group has queues."""
    redriven: int = 0
    """A queue's unfinished jobs that were dead letters, and so belong to none of the partitions."""

    @property
    def lag(self) -> int:
        """The total lag of the partitions whose leaders responded."""
        return sum(each.lag or 0 for each in self.partitions) + self.redriven

    @property
    def is_bound(self) -> bool:
        return any(each.is_bound for each in self.partitions)

    @property
    def whole_lag(self) -> int | None:
        """The total lag, or None if that of any partition is unknown."""
        return self.lag if self.is_measured else None

    @property
    def is_measured(self) -> bool:
        """Whether `lag` covers every partition. Nothing shows those of a group without members or offsets."""
        return bool(self.partitions or self.info.members) and all(
            each.lag is not None for each in self.partitions
        )

    def fields(self) -> dict[str, object]:
        return {
            "group": self.info.group,
            "state": state_text(self.info.state),
            "partitions": [each.fields() for each in self.partitions],
        }


def queue_view(info: GroupInfo, partitions: Sequence[PartitionLag], queue: QueueInfo) -> GroupView:
    """Return the view of a queue's group, whose lag is its unfinished jobs.

    Its committed offsets do not tell those, because they stay at the oldest job that waits.
    """
    lags = share_lags(partitions, [queue])
    in_topic = sum(each.lag for each in queue.partitions)
    return GroupView(info, lags, redriven=0 if queue.is_incomplete else unfinished_jobs(queue) - in_topic)


def unit_of(info: GroupInfo) -> str:
    """Return what a group's lag counts."""
    return "job" if info.protocol_type == QUEUE_PROTOCOL_TYPE else "record"


def assigned_to(info: GroupInfo) -> list[TopicPartition]:
    """Return the partitions that a group's members read, or are about to."""
    assigned = [each for member in info.members for each in partitions_of((*member.assigned, *member.target))]
    # Connect's workers subscribe to an internal topic only to form a group, and do not consume it.
    return [each for each in assigned if not each.topic.startswith(INTERNAL_PREFIX)]


async def describe_group(cluster: Cluster, name: str) -> GroupView:
    """Describe a group. Raises CommandError, suggesting a similar name, if it does not exist."""
    info = (await cluster.admin.describe_groups([name]))[name]
    if isinstance(info, UnknownGroupError):
        raise await unknown_group(cluster, name)
    if isinstance(info, StreamkeepError):
        raise info
    if is_share_group(info):
        return await _describe_share_group(cluster, info)
    committed = (await cluster.admin.list_group_offsets([name]))[name]
    if isinstance(committed, StreamkeepError):
        raise committed
    queue = await cluster.admin.describe_queue(name) if info.protocol_type == QUEUE_PROTOCOL_TYPE else None
    names = {each.topic for each in (*assigned_to(info), *committed)}
    topics = await _topics(cluster, names if queue is None else {queue.definition.topic})
    if not topics:
        await warn_of_hidden(cluster, "The group's partitions", "their topics")
    lags = await _lags_in(cluster, topics, info, committed)
    return GroupView(info, lags) if queue is None else queue_view(info, lags, queue)


async def _lags_in(
    cluster: Cluster,
    topics: Sequence[TopicInfo],
    info: GroupInfo,
    committed: Mapping[TopicPartition, CommittedOffset],
) -> list[PartitionLag]:
    """Return a group's lag in every partition of these topics."""
    owners = {each: member for member in info.members for each in partitions_of(member.assigned)}
    leaders = _leaders(topics)
    found = await find_offsets(cluster, [each for each, leader in leaders.items() if leader])
    lags = [_lag(each, owners.get(each), committed.get(each), found.get(each)) for each in sorted(leaders)]
    return await in_records(cluster, lags, topics)


async def in_records(
    cluster: Cluster, partitions: Iterable[PartitionLag], topics: Sequence[TopicInfo]
) -> list[PartitionLag]:
    """Add what is known of the offsets that hold no record to lags that so far count offsets."""
    gaps, by_name = gaps_in(topics), {each.name: each for each in topics}
    lags = {TopicPartition(each.topic, each.partition): each for each in partitions}
    lags = {name: replace(each, gaps=gaps.get(name, ())) for name, each in lags.items()}
    behind = {each: lag.end for each, lag in lags.items() if lag.lag and lag.end is not None}
    record_ends = await cluster.admin.list_offsets(dict.fromkeys(behind, "latest"), skip_markers=True)
    for each, end in record_ends.succeeded.items():
        lags[each] = replace(lags[each], trailing_markers=max(0, behind[each] - end.offset))
    for each, replica in (await _leader_replicas(cluster, behind, _leaders(topics))).items():
        sparse_end = sparse_end_of(by_name[each.topic], replica, behind[each])
        lags[each] = replace(lags[each], sparse_end=sparse_end)
    return list(lags.values())


def sparse_end_of(topic: TopicInfo, leader: LogDirReplica | None, end: int) -> int:
    """Return a partition's `PartitionLag.sparse_end`. Unless its leader tells, any offset may be empty."""
    is_compacted = any(each.name == "cleanup_policy" and "compact" in each.value for each in topic.settings)
    return end if leader is None or is_compacted else leader.markers_end


async def _leader_replicas(
    cluster: Cluster, wanted: Collection[TopicPartition], leaders: Mapping[TopicPartition, int]
) -> dict[TopicPartition, LogDirReplica | None]:
    brokers = {leaders[each] for each in wanted if leaders.get(each)}
    answers = await cluster.admin.describe_all_log_dirs(brokers) if brokers else {}
    replicas = {
        (broker, each.topic, each.partition): each
        for broker, directories in answers.items()
        if not isinstance(directories, StreamkeepError)
        for directory in directories
        for each in directory.replicas
    }
    return {each: replicas.get((leaders[each], *each)) for each in wanted if each in leaders}


async def warn_of_partial_lag(cluster: Cluster, view: GroupView) -> None:
    """Warn a user from whom topics may be hidden. Brokers do not say whether the group reads any of those."""
    if view.partitions:  # Otherwise `describe_group` has warned.
        await warn_of_hidden(cluster, "Further partitions and their lag", "their topics")


async def _describe_share_group(cluster: Cluster, info: GroupInfo) -> GroupView:
    queues = await share_groups.queues_of(cluster, info.group)
    topics = await _topics(cluster, {each.definition.topic for each in queues})
    leaders = _leaders(topics)
    found = await find_offsets(cluster, [each for each, leader in leaders.items() if leader])
    lags = [_lag(each, None, None, found.get(each)) for each in sorted(leaders)]
    return GroupView(info, share_lags(await in_records(cluster, lags, topics), queues), queues)


async def list_groups(cluster: Cluster) -> list[GroupListing]:
    """List the groups and queues, with each share group in place of its queues."""
    listed = await readable_groups(cluster)
    await warn_if_none_visible(cluster, listed, "Groups")
    return without_share_queues(listed)


def without_share_queues(listed: Sequence[GroupListing]) -> list[GroupListing]:
    shares = {each.group for each in listed if is_share_group(each)}
    return [each for each in listed if each.share_group not in shares]


def gaps_in(topics: Iterable[TopicInfo]) -> dict[TopicPartition, list[range]]:
    """Return the offsets that failovers and restores have skipped, for the partitions that have any."""
    return {
        TopicPartition(topic.name, number): gaps
        for topic in topics
        for number, gaps in known_gaps(topic.mirror, len(topic.partitions)).items()
    }


async def _topics(cluster: Cluster, names: Collection[str]) -> Sequence[TopicInfo]:
    return await cluster.admin.describe_topics(sorted(names)) if names else ()


def _leaders(topics: Iterable[TopicInfo]) -> dict[TopicPartition, int]:
    """Return the leader of each partition of these topics, or 0 for none. Unknown topics have none."""
    return {
        TopicPartition(topic.name, each.partition): each.leader
        for topic in topics
        for each in topic.partitions
    }


def _lag(
    each: TopicPartition,
    owner: MemberInfo | None,
    committed: CommittedOffset | None,
    offsets: PartitionOffsets | StreamkeepError | None,
) -> PartitionLag:
    """Return a group's progress in one partition. `offsets` is None if the partition has no leader."""
    known = offsets if isinstance(offsets, PartitionOffsets) else None
    return PartitionLag(
        each.topic,
        each.partition,
        None if owner is None else owner.member_id,
        None if committed is None else committed.offset,
        None if known is None else known.earliest,
        None if known is None else known.latest,
        has_leader=offsets is not None,
        commit_time_ms=0 if committed is None else committed.commit_time_ms,
    )


async def unknown_group(cluster: Cluster, name: str) -> CommandError:
    """Return the error for a group that does not exist."""
    known = [each.group for each in await groups_at_hand(cluster)]
    hint = did_you_mean(name, known) or "; `streamctl group list` shows those that you may see"
    return CommandError(f"group '{name}' does not exist{hint}", ExitCode.NOT_FOUND)


def partitions_of(topics: Iterable[TopicPartitions]) -> list[TopicPartition]:
    """Flatten protobuf TopicPartitions into a list of partitions."""
    return [TopicPartition(topic.topic, number) for topic in topics for number in topic.partitions]


def state_text(state: GroupState.ValueType) -> str:
    """Return the state's display name, such as `stable`."""
    return GroupState.Name(state).removeprefix("GROUP_").lower()


def type_text(protocol_type: str, *, is_classic: bool) -> str | None:
    """Return a group's type, such as `consumer` or `classic:connect`, or None if it has only offsets."""
    return f"classic:{protocol_type}" if is_classic else protocol_type or None


def member_names(members: Iterable[MemberInfo]) -> dict[str, str]:
    """Map member ids to display names: the instance id, or the client id and a short member id."""
    return {
        each.member_id: each.instance_id or f"{each.client_id or 'member'}/{_short_id(each)}"
        for each in members
    }


def _short_id(member: MemberInfo) -> str:
    """Return the first eight characters of a member id, without the client id that classic groups prepend."""
    return member.member_id.removeprefix(f"{member.client_id}-")[:8]


def lag_table(view: GroupView) -> Table:
    """Return a table with one row per partition."""
    names = member_names(view.info.members)
    rows = [
        (
            each.topic,
            each.partition,
            None if each.member is None else names[each.member],
            each.committed,
            or_unknown(each.end),
            or_unknown(each.lag),
        )
        for each in view.partitions
    ]
    return Table(("TOPIC", "PARTITION", "MEMBER", "COMMITTED", "END", "LAG"), rows, optional=["MEMBER"])


def group_fields(view: GroupView) -> dict[str, object]:
    """Return the JSON fields for `group describe`."""
    return {
        **view.fields(),
        "type": type_text(view.info.protocol_type, is_classic=view.info.HasField("classic")),
        "assignor": view.info.assignor,
        "group_epoch": view.info.group_epoch,
        "lag": view.whole_lag,
        "members": [member_fields(member) for member in view.info.members],
        "queues": [share_groups.queue_fields(each) for each in view.queues],
        "configs": [{"name": name, "value": value} for name, value in sorted(view.info.configs.items())],
    }


def detail_tables(view: GroupView, now_ms: int) -> list[Table]:
    """Return the tables that follow the summary in `group describe`."""
    members, queues = members_table(view.info.members), share_groups.queues_table(view.queues)
    problems = problems_table(list(share_groups.queue_problems(view.queues, now_ms)))
    return [each for each in (members, lag_table(view), queues, configs_table(view), problems) if each.rows]


def configs_table(view: GroupView) -> Table:
    return Table(("CONFIG", "VALUE"), sorted(view.info.configs.items()))


def group_table(view: GroupView) -> Table:
    """Return a one-row summary of the group."""
    info = view.info
    lag = or_unknown(view.whole_lag)
    row = (info.group, state_text(info.state), info.assignor, info.group_epoch, len(info.members), lag)
    kind = type_text(info.protocol_type, is_classic=info.HasField("classic"))
    columns = ("GROUP", "STATE", "ASSIGNOR", "EPOCH", "MEMBERS", "LAG", "TYPE")
    return Table(columns, [(*row, kind)], optional=["TYPE"])


def member_fields(member: MemberInfo) -> dict[str, object]:
    return {
        "member": member.member_id,
        "instance": member.instance_id or None,
        "client": member.client_id,
        "address": member.client_address or None,
        "rack": member.rack or None,
        "epoch": member.member_epoch,
        "partitions": _partition_names(member.assigned),
        "releasing": _partition_names(member.releasing),
        "silent_ms": member.silent_ms,
        "processing_ms": member.processing_ms,
    }


def members_table(members: Sequence[MemberInfo]) -> Table:
    names = member_names(members)
    rows = [
        (
            names[each.member_id],
            each.client_address or None,
            seconds_text(each.processing_ms / 1_000) if each.processing_ms else None,
            " ".join(_partition_names(each.assigned)) or None,
        )
        for each in members
    ]
    return Table(("MEMBER", "ADDRESS", "BUSY", "PARTITIONS"), rows)


def _partition_names(topics: Iterable[TopicPartitions]) -> list[str]:
    return [f"{topic}:{number}" for topic, number in partitions_of(topics)]
