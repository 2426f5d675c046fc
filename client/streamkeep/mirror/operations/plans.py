"""Plans and validates a switchover, failover or failback, and defines the report that describes it. This
module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from streamkeep.mirror import codes, companions
from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.progress.points import partitions_of, point_of_partition
from streamkeep.mirror.progress.state import LinkState
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.findings import Finding, Severity, listed, merged, messages
from streamkeep_common.image.access import acl_from_record
from streamkeep_common.mirroring import MIRROR_STATES, state_name
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import (
    TOPIC_FROZEN,
    TOPIC_MIRROR,
    TOPIC_PROMOTING,
    TOPIC_WRITABLE,
    TopicState,
)
from streamkeep_proto.v1.mirror_state_pb2 import StoredPoint
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint, RestorePoint

DEFAULT_SKIP: Final = 10_000_000
"""How many offsets a failover skips, so that new records do not reuse the offsets of lost ones."""
MAX_SKIP: Final = 2**32
ACLS_BEHIND_MS: Final = 5_000
"""How much older than the restore point the copied ACLs can be while the link keeps up."""

_CONNECT_OFFSETS: Final = "__connect_offsets"

Positions = dict[tuple[str, int], int]
"""A topic's committed offsets, keyed by group name and partition number. The entries with the group name ""
hold the partitions' end offsets.
"""


class MirrorOperationError(StreamkeepError):
    """Raised when a switchover, failover, failback or drill cannot continue because of the state of the two
    clusters.
    """

    advice = "`streamctl mirror status` shows the state of the link's topics."
    details: Sequence[Finding] = ()
    """The findings that are the reason, if any."""


def refuse(findings: Iterable[Finding]) -> None:
    """Raise MirrorOperationError if any of the findings is an error."""
    if errors := [each for each in findings if each.severity is Severity.ERROR]:
        reasons = "; ".join(f"{text} [{kind.code}]" for kind, text in merged(errors))
        error = MirrorOperationError(reasons, advice=errors[0].kind.advice)
        error.details = errors
        raise error


@dataclass(frozen=True, slots=True)
class PartitionChange:
    """How a switchover, failover or failback changes one partition.

    The log ended at `end_offset` and keeps the offsets below `kept_offset`. `saved_records` is the number of
    committed records that are copied to `<topic>.diverged` before the log is truncated. In a failback,
    `expired_offsets` counts the offsets that should have been saved, but which the log had already deleted.
    """

    topic_partition: TopicPartition
    end_offset: int
    kept_offset: int
    saved_records: int = 0
    expired_offsets: int = 0


@dataclass(slots=True)
class Report:
    """What a switchover, failover or failback has done or, in a dry run, would do."""

    topics: list[str] = field(default_factory=list)
    """The topics whose state changes."""
    unchanged_topics: list[str] = field(default_factory=list)
    """The topics that were already in the requested state."""
    partitions: list[PartitionChange] = field(default_factory=list)
    point_time_ms: int | None = None
    """When the source took the restore point that the operation uses, in ms since 1970-01-01 UTC."""
    groups: list[str] = field(default_factory=list)
    """The consumer groups whose offsets are set: copied from the source cluster or, in a failback, rewound
    there.
    """
    active_groups: list[str] = field(default_factory=list)
    """The groups whose offsets cannot be set, because they have members in the destination cluster or, in a
    failback, in the source cluster.
    """
    pause_ms: int | None = None
    """For a switchover, how long neither cluster accepted writes."""
    warnings: list[str] = field(default_factory=list)
    """The messages of the `details` that are more than notices."""
    details: list[Finding] = field(default_factory=list)

    def add(self, findings: Iterable[Finding]) -> None:
        """Add findings. Each replaces an earlier one with its code and subject, as after a retry."""
        self.details = list({codes.subject_of(each): each for each in (*self.details, *findings)}.values())
        self.details.sort(key=lambda each: each.kind in companions.KINDS)  # What stays behind comes last.
        self.warnings = messages(self.details, Severity.WARNING, Severity.ERROR)

    @property
    def saved_records(self) -> int:
        """The total number of committed records that are copied to `<topic>.diverged` before truncation."""
        return sum(each.saved_records for each in self.partitions)


def change_to(state: TopicState.ValueType, topic: TopicInfo) -> MirrorChange:
    """Return a request to set the topic's mirror state to `state`. The request is rejected if the mirror
    state has changed since `topic` was described.
    """
    return MirrorChange(topic_id=topic.topic_id, expected_version=topic.mirror.version, state=state)


def select_topics(link: str, of_link: Mapping[str, TopicInfo], wanted: Collection[str]) -> list[TopicInfo]:
    """Return the link's topics that are named in `wanted`, or all of them if `wanted` is empty."""
    if not of_link:
        raise MirrorOperationError(
            f"the destination cluster has no topics of a mirror link named {link}",
            advice="Check the link's name and direction: `streamctl mirror list` shows a cluster's links.",
        )
    if unknown := set(wanted) - of_link.keys():
        raise MirrorOperationError(f"link {link} does not mirror {listed(unknown)}")
    return [topic for name, topic in of_link.items() if not wanted or name in wanted]


def is_cut(mirror: TopicInfo) -> bool:
    """Return whether an unfinished failover has already recorded where `mirror` is truncated. If so, the
    failover must be finished, and copying cannot simply resume.
    """
    return mirror.mirror.state == TOPIC_PROMOTING and bool(mirror.mirror.branches)


def is_halfway(mirror: TopicInfo, link: str) -> bool:
    """Return whether copying into a mirror of `link` was stopped for a promotion, and can simply resume."""
    return (mirror.mirror.state, mirror.mirror.link) == (TOPIC_PROMOTING, link) and not is_cut(mirror)


def point_to_keep(stored: StoredPoint | None, mirror: TopicInfo, partition: int) -> PartitionPoint | None:
    """Return the partition's entry in `stored`, a snapshot of the source's offsets, or None if there is no
    valid entry. A partition that is newer than the snapshot counts as empty.
    """
    if stored is not None and partition >= len(stored.point.topics[0].partitions):
        return PartitionPoint()
    return point_of_partition(stored, mirror, partition)


def first_new_offset(kept_offset: int, used_offset: int, skip: int) -> int:
    """Return the offset at which a failover continues a log that it has kept up to `kept_offset`.

    The gap of `skip` offsets is for lost records. If those that are known, up to `used_offset`, would take
    most of it, as after an earlier failover, it begins after them. A `skip` of 0 asks for no gap at all.
    """
    is_filled = skip > 0 and 2 * (used_offset - kept_offset) >= skip
    return (used_offset if is_filled else kept_offset) + skip


def plan_failback(
    sources: Mapping[str, TopicInfo], promoted: Collection[TopicInfo], *, is_whole_link: bool
) -> tuple[list[tuple[TopicInfo, TopicInfo]], Report]:
    """Plan the reversal of mirroring after a failover. Returns pairs of topics, and a report for the user.

    `sources` has the original cluster's topics by name, and `promoted` has the topics that took over. In each
    pair, the first topic is in the original cluster and will mirror the second, promoted one. Raises
    MirrorOperationError if a pair cannot be reversed.
    """
    report, pairs = Report(), []
    for topic in promoted:
        if (source := sources.get(topic.name)) is None:
            report.add([codes.TOPIC_CREATED(topic=topic.name)])
        elif source.mirror.state in MIRROR_STATES:
            report.unchanged_topics.append(topic.name)
        else:
            check_may_demote(source, topic)
            pairs.append((source, topic))
    if is_whole_link:
        stay = sources.keys() - {each.name for each in promoted}
        report.add(
            codes.TOPIC_STAYS(topic=it) for it in sorted(stay) if sources[it].mirror.state == TOPIC_WRITABLE
        )
    return pairs, report


def plan_keeping_source(
    sources: Mapping[str, TopicInfo], promoted: Collection[TopicInfo]
) -> tuple[list[tuple[TopicInfo, TopicInfo]], Report]:
    """Plan a failback that keeps the source live. Returns pairs of topics, and a report for the user.

    In each pair, the first topic is in the destination, and will again mirror the second, which is in the
    source. Raises MirrorOperationError if a pair cannot be joined like that.
    """
    report, pairs = Report(), []
    for topic in promoted:
        source = sources.get(topic.name)
        if topic.mirror.state == TOPIC_MIRROR:
            report.unchanged_topics.append(topic.name)
        elif topic.mirror.state == TOPIC_PROMOTING:
            raise MirrorOperationError(
                f"a failover or a switchover of {topic.name} was interrupted",
                advice="Finish that command first.",
            )
        elif source is None or source.mirror.state != TOPIC_WRITABLE:
            raise MirrorOperationError(
                f"the source cluster has no writable topic {topic.name} to keep",
                advice="If the source is frozen, make it writable with `streamctl mirror switchover --cancel "
                "--force`. If it is a mirror, move the writers to it with a switchover.",
            )
        else:
            _check_joinable(topic, source)
            pairs.append((topic, source))
    return pairs, report


def plan_failover(selected: Collection[TopicInfo]) -> tuple[list[TopicInfo], Report]:
    """Plan a failover. Returns the topics in `selected` that still have to be made writable, and the initial
    report for the user.
    """
    if frozen := [each.name for each in selected if each.mirror.state == TOPIC_FROZEN]:
        raise MirrorOperationError(
            f"a switchover or a failback has frozen {listed(frozen)} (closed them to writes) in this cluster",
            advice="Run the switchover or failback again to finish it, or use `streamctl mirror switchover "
            "--cancel`.",
        )
    mirrors = [each for each in selected if each.mirror.state in MIRROR_STATES]
    writable = [each.name for each in selected if each.mirror.state == TOPIC_WRITABLE]
    return mirrors, Report([each.name for each in mirrors], writable)


def check_may_demote(source: TopicInfo, promoted: TopicInfo) -> None:
    """Raise MirrorOperationError unless mirroring can be reversed, so that `source` becomes a mirror of
    `promoted`. `promoted` must have been made writable later than `source`, and have at least as many
    partitions.
    """
    if promoted.mirror.state != TOPIC_WRITABLE:
        raise MirrorOperationError(
            f"topic {promoted.name} is in the state {state_name(promoted.mirror.state)} in the destination "
            f"cluster, so there is no failover to fail back from",
            advice="`streamctl topic describe` shows its state in each cluster. If a failover, failback or "
            "switchover was interrupted, run that command again.",
        )
    lead = promoted.mirror.generation - source.mirror.generation
    if lead < 0 or (lead == 0 and not has_left(promoted, source)):
        raise MirrorOperationError(
            f"topic {source.name} was made writable in the source cluster later than in the destination, so "
            "this failback might truncate the live cluster",
            advice="First find out which cluster the clients use. Then name that one as the source, with or "
            "without --reverse, and add --keep-source.",
        )
    _check_joinable(source, promoted)


def _check_joinable(old: TopicInfo, live: TopicInfo) -> None:
    """Raise MirrorOperationError unless `old` can become a mirror of `live`, a topic of the other cluster."""
    if not has_left(live, old) and not has_left(old, live):
        raise MirrorOperationError(
            f"topic {old.name} of the source cluster is not the topic that the destination has copied",
            advice="If the topic was deleted and created again, leave it out by listing only the other "
            "topics with --topic. Otherwise check the link file's source.",
        )
    if len(old.partitions) > len(live.partitions):
        raise MirrorOperationError(
            f"topic {old.name} has {len(old.partitions)} partitions in the cluster that would become the "
            f"mirror, but only {len(live.partitions)} in the live one",
            advice="Add the missing partitions in the live cluster with "
            f"`streamctl topic add-partitions {old.name} {len(old.partitions)}`, and try again.",
        )


def has_left(topic: TopicInfo, other: TopicInfo) -> bool:
    """Return whether `topic` was promoted from a mirror of `other`, so that its branches say where the two
    logs part.
    """
    theirs = (other.mirror.origin_id or other.topic_id, other.topic_id)
    return bool(topic.mirror.branches) and (topic.mirror.origin_id, topic.mirror.peer_topic_id) == theirs


def left_last(live: TopicInfo, old: TopicInfo) -> bool:
    """Return whether the two logs part at the branches of `live`, and not at those of `old`."""
    is_later = live.mirror.generation >= old.mirror.generation
    return has_left(live, old) and (is_later or not has_left(old, live))


def reinstatement(topic: TopicInfo, link: str, above: int, *, keeps_branches: bool = False) -> MirrorChange:
    """Return a request that makes `topic` writable, and ranks it above a copy with the generation `above`.

    Unless `keeps_branches`, the topic becomes its own peer. That marks the branches of an earlier promotion
    as outdated, since the other cluster may have left this log after them.
    """
    change = change_to(TOPIC_WRITABLE, topic)
    change.link, change.generation = link, above + 1
    change.peer_topic_id = b"" if keeps_branches else topic.topic_id
    return change


def has_ended_since(stored: StoredPoint | None, frozen: TopicInfo) -> bool:
    """Return whether the offset snapshot `stored` is final: it was taken after the source topic `frozen` was
    closed to writes, and with no transaction open.
    """
    points = () if stored is None else stored.point.topics[0].partitions
    return len(points) == len(frozen.partitions) and all(
        point.leader_epoch >= partition.leader_epoch and point.stable_offset == point.end_offset
        for point, partition in zip(points, frozen.partitions, strict=True)
    )


def cut_label(operation: str, topic: TopicInfo) -> str:
    """Return a label that identifies an operation's truncation of a topic. The label stays the same if the
    operation is repeated.
    """
    return f"{operation}-{topic.topic_id.hex()[-8:]}-{topic.mirror.version}"


def plan_switchover(sources: Mapping[str, TopicInfo], mirrors: Collection[TopicInfo]) -> list[TopicInfo]:
    """Return the topics in `mirrors` whose switchover is not complete yet.

    `sources` has the source cluster's topics by name. Raises MirrorOperationError if a topic cannot be
    switched over.
    """
    check_not_cut(mirrors)
    moving = []
    for mirror in mirrors:
        source, is_promoted = sources.get(mirror.name), mirror.mirror.state not in MIRROR_STATES
        if is_promoted and (source is None or source.mirror.state in MIRROR_STATES):
            continue
        if source is None or source.mirror.state in MIRROR_STATES:
            refuse(
                [codes.TOPIC_STOPPED(topic=mirror.name, why="the source has no writable topic of this name")]
            )
        elif source.topic_id != mirror.mirror.peer_topic_id:
            kind = codes.TOPIC_NOT_COPIED if is_promoted else codes.TOPIC_STOPPED
            refuse([kind(topic=mirror.name, why="the source's topic is not the one that was copied")])
        elif is_promoted:
            check_promoted(source, mirror)
        moving.append(mirror)
    return moving


def judge_switchover(
    findings: Iterable[Finding], compared: Collection[str], moving: Collection[str]
) -> list[Finding]:
    """Return the findings as the warnings of a switchover of the topics `moving`. Raises MirrorOperationError
    if it would lose something. The mirrors in `compared` may include some that the link has only just made.
    """
    # These are in no way made worse by the switchover.
    findings = codes.rated(findings, Severity.WARNING, {codes.TOPIC_MISSING, codes.SOURCE_GROWING})
    # Excluding the registry is how an operator answers the refusal `schemas-not-copied`.
    findings = codes.rated(findings, Severity.NOTICE, {companions.SCHEMAS_APART})
    new = sorted(set(compared).difference(moving))
    findings += (codes.MIRROR_TOO_NEW(topic=each) for each in new)
    # A switchover reads the groups from the source itself, so it does not matter what the link has of them.
    findings = [each for each in findings if (each.kind, each.item) != (codes.GROUPS_HIDDEN, codes.LINK_USER)]
    findings = [each for each in findings if each.kind is not codes.QUEUE_PARTIAL]
    refuse(findings)
    return [each for each in findings if each.code != codes.MOVE_UNFINISHED.code]  # That is this very move.


def failover_findings(
    compared: Iterable[Finding], state: LinkState, mirrors: Collection[TopicInfo]
) -> Iterator[Finding]:
    """Yield each way in which a failover of `mirrors` loses more than the link's lag says, given the link's
    last comparison. A failover cannot wait for anything, so it goes on even after an error.
    """
    compared = [each for each in compared if each.kind not in {*codes.SETTLED_BY_A_MOVE, codes.QUEUE_PARTIAL}]
    yield from compared
    stopped = {
        each.topic for each in compared if each.kind in (codes.TOPIC_STOPPED, codes.SCHEMAS_NOT_COPIED)
    }
    asked_ms = {each.name: point.asked_ms for each in mirrors if (point := state.point_of(each)) is not None}
    newest_ms = max(asked_ms.values(), default=0)
    for name in (each for each in asked_ms if asked_ms[each] < newest_ms and each not in stopped):
        yield codes.POINT_OLDER(topic=name)
    if state.status.HasField("acls_ms"):
        yield from (codes.ACL_EXTRA(item=acl_from_record(each)) for each in state.acls.extra)
    is_behind = state.status.HasField("acls_ms") and state.status.acls_ms < newest_ms - ACLS_BEHIND_MS
    if is_behind or (state.acls.acls and not asked_ms):
        yield codes.ACLS_BEHIND()
    if any(each.name == _CONNECT_OFFSETS for each in mirrors):
        yield codes.CONNECTORS_RESUME()


def unfinished_copies(
    of_link: Iterable[TopicInfo], state: LinkState, mirrors: Collection[TopicInfo]
) -> Iterator[Finding]:
    """Yield the link's mirrors that stay behind in a failover of `mirrors`, and have no restore point."""
    moving = {each.name for each in mirrors}
    for each in of_link:
        if each.name not in moving and each.mirror.state in MIRROR_STATES and state.point_of(each) is None:
            yield codes.COPY_UNFINISHED(topic=each.name)


def check_inactive(active: Collection[str]) -> None:
    """Raise MirrorOperationError if any groups still have members in the source."""
    refuse(codes.GROUP_IN_USE(group=each) for each in active)


def check_promoted(source: TopicInfo, promoted: TopicInfo) -> None:
    """Raise MirrorOperationError unless `promoted` took over from `source` in a planned switchover, and
    `source` is still closed to writes.
    """
    ends = {each.partition: each.offset for each in promoted.mirror.promotions}
    is_exact = all(ends.get(each.partition) == each.offset for each in promoted.mirror.branches)
    if source.mirror.state != TOPIC_FROZEN or not is_exact:
        raise MirrorOperationError(
            f"topic {source.name} was promoted by a failover, so the two clusters may have different records",
            advice="Run `streamctl mirror failback` first.",
        )
    check_may_demote(source, promoted)


def plan_cancellation(
    link: str, sources: Mapping[str, TopicInfo], wanted: Collection[str]
) -> tuple[list[TopicInfo], Report]:
    """Plan the cancellation of a switchover. Returns the source topics that must be reopened for writes, and
    a report for the user.

    `wanted` names some of the `sources`, or is empty for all of them.
    """
    if unknown := set(wanted) - sources.keys():
        raise MirrorOperationError(f"link {link} does not mirror {listed(unknown)}")
    selected = [each for name, each in sources.items() if not wanted or name in wanted]
    frozen = [each for each in selected if (each.mirror.state, each.mirror.link) == (TOPIC_FROZEN, link)]
    moved = [each.name for each in selected if each.mirror.state in MIRROR_STATES]
    if moved and (wanted or not frozen):
        raise _too_late(moved)
    writable = [each.name for each in selected if each.mirror.state == TOPIC_WRITABLE]
    return frozen, Report([each.name for each in frozen], writable)


def check_not_promoted(mirrors: Iterable[TopicInfo]) -> None:
    """Raise MirrorOperationError if it is too late to resume mirroring, because a topic has already been made
    writable or truncated by a failover.
    """
    if late := [each.name for each in mirrors if each.mirror.state not in MIRROR_STATES or is_cut(each)]:
        raise _too_late(late)


def _too_late(topics: Iterable[str]) -> MirrorOperationError:
    return MirrorOperationError(
        f"it is too late to cancel, because the destination has promoted {listed(topics)}",
        advice="If a switchover or failover was interrupted, run it again to finish it. To move the "
        "writers back afterwards, run a switchover in the other direction.",
    )


def check_not_cut(mirrors: Iterable[TopicInfo]) -> None:
    """Raise MirrorOperationError if a failover was interrupted after it had truncated one of the mirrors."""
    if cut := [each.name for each in mirrors if is_cut(each)]:
        raise MirrorOperationError(
            f"a failover of {listed(cut)} was interrupted", advice="Run `streamctl mirror failover` again."
        )


def check_complete(frozen: Iterable[TopicInfo], promoting: Iterable[TopicInfo], state: LinkState) -> None:
    """Raise MirrorOperationError unless a switchover can finish without losing records.

    `frozen` lists the source topics, now closed to writes, and `promoting` lists their mirrors. `state` is
    the saved mirroring progress, which must show that every record has been copied.
    """
    sources = {each.name: each for each in frozen}
    for mirror in promoting:
        stored = state.point_of(mirror)
        points = [point_of_partition(stored, mirror, each.partition) for each in mirror.partitions]
        if (
            mirror.mirror.state != TOPIC_PROMOTING
            or None in points
            or not has_ended_since(stored, sources[mirror.name])
        ):
            raise MirrorOperationError(
                f"topic {mirror.name} changed in the destination cluster during the switchover",
                advice="Run the switchover again, or make the source writable with --cancel.",
            )


def positions_of(point: RestorePoint, config: LinkConfig) -> dict[str, Positions]:
    """Return, by topic, the end offsets and committed offsets in the snapshot `point`. Only the groups that
    `config` selects are included.
    """
    positions: dict[str, Positions] = {each.topic: {} for each in point.topics}
    for (topic, number), partition in partitions_of(point):
        positions[topic]["", number] = partition.end_offset
    for group in (each for each in point.groups if config.selects_group(each.group)):
        for offsets in group.topics:
            positions[offsets.topic] |= {
                (group.group, each.partition): each.offset for each in offsets.partitions
            }
    return positions


def check_unchanged(before: Mapping[str, Positions], after: Mapping[str, Positions]) -> None:
    """Raise MirrorOperationError if any topic's end offsets or group offsets differ between `before` and
    `after`, two readings of a Kafka source. A difference means that clients are still using the topic.
    """
    if changed := [topic for topic, positions in before.items() if after.get(topic) != positions]:
        raise MirrorOperationError(
            f"clients are still using {listed(changed)} in Kafka",
            advice="Stop all of their producers and consumers, and run the switchover again.",
        )
