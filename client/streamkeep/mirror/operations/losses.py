"""Says what a failover or a switchover would not keep, in the words of its warnings. This module performs no
I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.group_offsets import CopiedGroups
from streamkeep.mirror.operations.plans import listed
from streamkeep.mirror.planning import State
from streamkeep.mirror.points import left_out, voided_partitions
from streamkeep.mirror.state import LinkState
from streamkeep.mirror.status import hidden_groups_errors
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.image.access import Acl, acl_from_record
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.mirror_state_pb2 import StoredPoint
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint

ACLS_BEHIND_MS: Final = 5_000
"""How much older than the restore point the copied ACLs can be while the link keeps up."""

_CONNECT_OFFSETS: Final = "__connect_offsets"
_NOT_COPYING: Final = (State.STOPPED, State.SOURCE_GONE, State.UNSELECTED, State.PAUSED)
_WITHOUT_MIRROR: Final = (State.CREATING, State.MISSING, State.CONFLICT)


def failover_warnings(
    state: LinkState, mirrors: Sequence[TopicInfo], *, is_whole_link: bool
) -> Iterator[str]:
    """Yield a warning for each way in which a failover of `mirrors` loses more than the link's lag says."""
    names, reported = (
        {each.name for each in mirrors},
        {each.topic: each.state for each in state.status.topics},
    )
    reported |= {each.name: State.PAUSED for each in mirrors if state.control_of(each).is_paused}
    stale = {name: each for name, each in reported.items() if name in names and each in _NOT_COPYING}
    absent = {name: each for name, each in reported.items() if name not in names and each in _WITHOUT_MIRROR}
    if stale:
        yield f"the link had stopped copying {_with_states(stale)}, so their records may be out of date"
    if absent and is_whole_link:
        yield f"the link has no mirror of {_with_states(absent)}, so the failover does not include them"
    yield from _point_warnings(state, mirrors, stale)
    yield from left_out_warnings(state, mirrors)
    yield from (f"the link says: {each}" for each in hidden_groups_errors(state, mirrors))
    if state.status.HasField("acls_ms") and (extra := list(map(acl_from_record, state.acls.extra))):
        yield (
            "only the destination has these ACLs, which the source has revoked or never had; they are in "
            f"force until you remove them: {listed(extra)}"
        )
    if _CONNECT_OFFSETS in names:
        yield (
            "connectors resume at the restore point. A PostgreSQL source that had read further stops, and "
            "names the command that copies its tables again"
        )


def _with_states(states: Mapping[str, str]) -> str:
    return listed(f"{topic} ({state})" for topic, state in states.items())


def _points(state: LinkState, mirrors: Iterable[TopicInfo]) -> list[tuple[TopicInfo, StoredPoint]]:
    return [(each, point) for each in mirrors if (point := state.point_of(each)) is not None]


def _point_warnings(state: LinkState, mirrors: Sequence[TopicInfo], stale: Collection[str]) -> Iterator[str]:
    points = _points(state, mirrors)
    newest_ms = max((point.asked_ms for _, point in points), default=0)
    if older := [
        each.name for each, point in points if point.asked_ms < newest_ms and each.name not in stale
    ]:
        yield f"the restore point of {listed(older)} is older than the others', so transactions may be split"
    if relayed := [each.name for each, point in points if point.is_from_mirror]:
        yield (
            f"the source of {listed(relayed)} was itself a mirror, so it is unknown how many records are "
            "missing, and transactions may be incomplete"
        )
    if cut := [
        TopicPartition(each.name, at) for each, point in points for at in voided_partitions(point, each)
    ]:
        yield f"the link had cut or emptied {listed(cut)}, so records of any age may be missing there"
    is_behind = state.status.HasField("acls_ms") and state.status.acls_ms < newest_ms - ACLS_BEHIND_MS
    if is_behind or (state.acls.acls and not points):
        yield "the link had not copied the latest ACLs, so rules that the source had revoked may be in force"


def left_out_warnings(state: LinkState, mirrors: Sequence[TopicInfo]) -> Iterator[str]:
    """Yield warnings about the source's records that an operator has told the link not to copy."""
    counts = {each.name: sum(left_out(point, each).values()) for each, point in _points(state, mirrors)}
    if total := sum(counts.values()):
        late = listed(name for name, count in counts.items() if count)
        yield (
            f"the destination lacks the first {total:,} offsets of {late}, which precede the link's `start`; "
            "a reversed link deletes them in the source too"
        )
    names = {each.name for each in mirrors}
    if skips := {
        each.topic: each.skipped_offsets
        for each in state.status.topics
        if each.topic in names and each.skipped_offsets
    }:
        yield f"an operator has made the link skip {sum(skips.values()):,} offsets of {listed(skips)}"


def moved_group_warnings(copied: CopiedGroups) -> Iterator[str]:
    """Yield warnings about the groups that are ahead in a destination below feature level 11."""
    if copied.moved:
        yield (
            f"the groups {listed(copied.moved)} have read further in the mirrors, and continue from there; "
            "use `streamctl group reset` if they should go back"
        )
    if copied.rewound:
        yield (
            f"the groups {listed(copied.rewound)} go back to the source's offsets; below feature level 11, "
            "it is unknown whether they have committed later ones in the mirrors"
        )


def queue_warnings(
    copied: CopiedGroups, points: Iterable[RestorePoint], moved: Collection[str]
) -> Iterator[str]:
    """Yield warnings about the work queues that do not move whole with the topics named in `moved`."""
    if copied.partial_queues:
        yield (
            f"the queues {listed(copied.partial_queues)} resume at their lowest unfinished jobs, so "
            "finished jobs may run again: their state is too large, or a cluster is below feature level 11, "
            "which also loses pauses and the handling of dead letters"
        )
    if copied.kept_queues:
        yield (
            f"the queues {listed(copied.kept_queues)} keep the state that they have in the destination, "
            "where workers have finished jobs; jobs that were finished only in the source run again"
        )
    queues = (group for point in points for group in point.groups if group.queue_state.dead_letters_id)
    if apart := {each.queue.dead_letters for each in queues}.difference(moved):
        yield f"the dead letters in {listed(apart)} do not move with their queues"


def missing_topic_warnings(config: LinkConfig, found: Collection[str]) -> Iterator[str]:
    """Yield a warning if the link file names topics that are not among those `found` in either cluster."""
    if missing := config.named_topics.difference(found):
        yield f"the link file names {listed(missing)}, which the source does not have or ACLs hide"


def optional_topic_warnings(topics: Iterable[str]) -> Iterator[str]:
    """Yield a warning for each optional topic that the link has not copied."""
    for each in topics:
        yield f"the link does not copy {each}, so the destination's registry may lack its records' schemas"


def leftover_group_warnings(groups: Collection[str]) -> Iterator[str]:
    """Yield a warning about groups that have offsets in a topic only in the destination."""
    if groups:
        yield (
            f"the groups or queues {listed(groups)} have offsets that only the destination has; if they were "
            "deleted in the source, delete them in the destination too, or they resume at those offsets"
        )


def revoked_acls_warnings(acls: Collection[Acl], live: str) -> Iterator[str]:
    """Yield a warning about rules that only the cluster named `live` has; the other may have revoked them."""
    if acls:
        yield (
            f"only {live} has these ACLs, and the link from there will copy them; remove those that were "
            f"revoked: {listed(acls)}"
        )


def uncopied_acls_warnings(acls: Collection[Acl], demoted: str) -> Iterator[str]:
    """Yield a warning about rules that only the cluster named `demoted` has, and that no link will remove."""
    if acls:
        yield (
            f"these ACLs were never copied from {demoted}, and stay there; grant them in the live cluster "
            f"too, or remove them: {listed(acls)}"
        )
