"""Builds the status that a mirror link stores in its destination cluster, and the `MirrorStatus` that
operators see. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from copy import copy
from dataclasses import dataclass, field, replace
from itertools import islice

from streamkeep.mirror import codes
from streamkeep.mirror.comparison.compare import compare
from streamkeep.mirror.planning import (
    DELETED_DETAIL,
    OF_MIRRORS,
    UNUSED_DETAIL,
    State,
    TopicPlan,
    is_compacted,
    reported,
    settings_in,
    state_in_status,
)
from streamkeep.mirror.progress.points import Progress, left_out, voided_partitions
from streamkeep.mirror.progress.state import LinkState
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.findings import Finding, Severity, messages
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.mirror_state_pb2 import (
    MirrorCheckpoint,
    StoredPoint,
    StoredStatus,
    StoredTopicStatus,
)
from streamkeep_proto.v1.restore_points_pb2 import TopicPoint

MAX_STOPPED = 20
"""The most stopped partitions of one topic whose errors are stored."""

_USUAL_LAG_S = 5.0
_HEALTHY = (State.COPYING, State.PROMOTED)
_WITHOUT_LAG = (State.PROMOTED, State.SOURCE_GROWING, State.MISSING)
_OF_STATES = (
    codes.TOPIC_MISSING,
    codes.TOPIC_NOT_COPIED,
    codes.MIRROR_UNSEEN,
    codes.TOPIC_STOPPED,
    codes.MOVE_UNFINISHED,
)
"""The findings that a topic's state shows, and which `errors` therefore does not repeat."""

_GROWING = "the old source is still writable, and has records that this cluster lacks"
_PAUSED = "an operator has paused the topic; `streamctl mirror resume` continues copying it"
_RECOPYING = "partitions were cut, emptied or deleted, and lack older records until they are copied again"
_RELAYED = "the source is itself a mirror, so the lag is unknown; see the status of the link into the source"
_EXPIRING = (
    "the lag exceeds delete_retention_ms, so the link may have to empty this mirror and copy it again; back "
    "it up first if the source is at risk"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class MirrorTopicStatus:
    """The mirroring status of one topic. docs/reference/link-file.md explains the values of `state`."""

    topic: str
    state: str
    detail: str = ""
    partitions: int = 0
    lag_s: float | None = None
    """The mirror's lag in seconds: a failover now would keep all records that the source had this long ago.
    None if that is not known, or if the topic is not a mirror.
    """
    lag_records: int | None = None
    """The number of offsets by which the mirror was behind when the link last reported. None if that is
    unknown, as while no process runs the link.
    """
    holes: int = 0
    """The number of times that the source deleted records before they were copied."""
    lost_offsets: int = 0
    """The total number of offsets that the source deleted before they were copied."""
    cuts: int = 0
    """The number of times that a mirror partition was truncated or restarted from scratch."""
    stopped: Mapping[int, str] = field(default_factory=dict)
    """The errors of partitions that are not being copied, by partition number."""
    unmapped_settings: tuple[str, ...] = ()
    """The settings of a Kafka topic that have no counterpart in Streamkeep, as NAME=VALUE."""
    skipped_offsets: int = 0
    """The number of offsets that were left out at an operator's request, with `start` or with a skip."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MirrorStatus:
    """The status of a mirror link, read from its destination cluster. It is available even if the link is not
    running.
    """

    name: str
    source: str
    processes: int
    """The number of running processes."""
    reported_s: float | None
    """How long ago the link last stored its status. None if it never has."""
    topics: tuple[MirrorTopicStatus, ...]
    errors: tuple[str, ...]
    """The errors that keep the mirror link from reading the source's offsets, or from copying topics, groups
    or ACLs, and the differences between the clusters that are errors.
    """
    active_groups: tuple[str, ...]
    """Groups whose offsets are not copied because they have members in the destination cluster."""
    details: tuple[Finding, ...] = ()
    """The findings of the link's latest comparison of the two clusters."""

    @property
    def lag_s(self) -> float | None:
        """The greatest lag among the link's topics, or None if the lag of any is unknown. A failover would
        lose at most this many seconds of their writes.
        """
        lags = [each.lag_s for each in self.topics if each.state not in _WITHOUT_LAG]
        known = [each for each in lags if each is not None]
        return max(known, default=None) if len(known) == len(lags) else None

    @property
    def state(self) -> str:
        """The link's overall state: "running", "degraded" (running, but with errors or with topics that are
        not being copied), "stopped", or "promoted" (all its topics have been made writable).
        """
        states = {each.state for each in self.topics}
        if {each.state for each in self.topics if each.detail != DELETED_DETAIL} == {State.PROMOTED}:
            return "promoted"
        if not self.processes:
            return "stopped"
        return "degraded" if self.errors or states.difference(_HEALTHY) else "running"


def topic_status(
    name: str,
    plan: TopicPlan,
    source_point: TopicPoint | None,
    progress: Mapping[TopicPartition, Progress],
    *,
    before: StoredTopicStatus | None,
    is_growing: bool,
) -> StoredTopicStatus:
    """Return the mirroring status to store for a topic. `source_point` has the source's latest offsets, and
    `progress` says how far each partition has been copied. A mirror whose progress is not read, such as a
    paused one, keeps the counts of the status `before`.
    """
    state, detail = state_in_status(plan)
    status = StoredTopicStatus(topic=name, state=state, detail=detail)
    status.unmapped_settings.extend(plan.source.unmapped_settings if plan.source is not None else ())
    if plan.state is State.PROMOTED and is_growing:
        status.state, status.detail = State.SOURCE_GROWING, _GROWING
    if plan.mirror is None or plan.state not in OF_MIRRORS:
        return status
    found = (progress.get(TopicPartition(name, number)) for number in range(len(plan.mirror.partitions)))
    known = {number: each for number, each in enumerate(found) if each is not None}
    _add_counts(status, [each.checkpoint for each in known.values()] or [before or StoredTopicStatus()])
    if plan.state is not State.COPYING:
        return status
    errors = {number: each.checkpoint.error for number, each in known.items() if each.checkpoint.error}
    status.stopped.update(dict(islice(errors.items(), MAX_STOPPED)))
    if errors and status.state == State.COPYING:
        status.state, status.detail = State.STOPPED, f"{len(errors)} of its partitions cannot be copied"
    if source_point is not None and known.keys() >= set(range(len(source_point.partitions))):
        status.lag_records = sum(
            max(0, point.end_offset - max(point.log_start_offset, known[number].end_offset))
            for number, point in enumerate(source_point.partitions)
        )
    return status


def after_failback(status: StoredStatus, topics: Collection[str], *, has_mirrors: bool) -> StoredStatus:
    """Return a link's last status in the live cluster, once the old source has mirrors of these `topics`.

    If the link has no mirrors left there, it is over, and so are its errors and the topics that it awaited.
    """
    result = copy(status)
    del result.topics[:]
    if not has_mirrors:
        del result.errors[:]
    for each in status.topics:
        if each.topic in topics and each.state == State.SOURCE_GROWING:
            result.topics.add(topic=each.topic, state=State.PROMOTED)
        elif has_mirrors or each.state not in (State.CREATING, State.MISSING, State.CONFLICT):
            result.topics.append(each)
    return result


def _add_counts(status: StoredTopicStatus, counts: Iterable[MirrorCheckpoint | StoredTopicStatus]) -> None:
    for each in counts:
        status.cuts += each.cuts
        status.holes += each.holes
        status.lost_offsets += each.lost_offsets
        status.skipped_offsets += each.skipped_offsets


def link_status(
    name: str, state: LinkState, topics: Mapping[str, TopicInfo], *, processes: int, now_ms: int
) -> MirrorStatus:
    """Combine a link's stored status with the current state of its `topics` in the destination cluster."""
    stored, details = reported(state.status, topics), compare(state, topics)
    stored = {topic: each for topic, each in stored.items() if each.detail != UNUSED_DETAIL}
    errors = messages((each for each in details if each.kind not in _OF_STATES), Severity.ERROR)
    found = [_topic(each, stored[each], topics.get(each), state, now_ms) for each in sorted(stored)]
    return MirrorStatus(
        name=name,
        source=state.status.source,
        processes=processes,
        reported_s=_age_s(state.status.time_ms, now_ms) if state.status.time_ms else None,
        topics=tuple(found if processes else map(_without_process, found)),
        errors=(*state.status.errors, *errors),
        active_groups=tuple(state.status.active_groups),
        details=tuple(details),
    )


def _without_process(status: MirrorTopicStatus) -> MirrorTopicStatus:
    """Correct what the last process has stored: nothing is copied, and nobody looks at the source."""
    state = State.STOPPED.value if status.state == State.COPYING else status.state
    return replace(status, state=state, lag_records=None)


def _topic(
    name: str, stored: StoredTopicStatus, topic: TopicInfo | None, state: LinkState, now_ms: int
) -> MirrorTopicStatus:
    status = MirrorTopicStatus(
        topic=name,
        state=stored.state,
        detail=stored.detail,
        partitions=len(topic.partitions) if topic is not None else 0,
        lag_records=stored.lag_records if stored.HasField("lag_records") else None,
        holes=stored.holes,
        lost_offsets=stored.lost_offsets,
        cuts=stored.cuts,
        stopped=dict(sorted(stored.stopped.items())),
        unmapped_settings=tuple(stored.unmapped_settings),
        skipped_offsets=stored.skipped_offsets,
    )
    if topic is None or topic.mirror.state not in MIRROR_STATES:
        return status
    if state.control_of(topic).is_paused and status.state != State.PROMOTING:
        status = replace(status, state=State.PAUSED.value, detail=_PAUSED, lag_records=None, stopped={})
    point = state.point_of(topic)
    if point is None:
        was_cut = topic.mirror.last_cut_version > max(1, state.seed_of(topic).mirror_version)
        return _recopying(status) if was_cut or _was_replaced(topic, state) else status
    skipped = status.skipped_offsets + sum(map(len, left_out(point, topic).values()))
    return _with_lag(replace(status, skipped_offsets=skipped), point, topic, now_ms)


def _was_replaced(mirror: TopicInfo, state: LinkState) -> bool:
    """Return whether the link's last restore point of this source topic is that of a deleted mirror."""
    old = state.points.get(mirror.name, StoredPoint())
    is_same_source = any(each.topic_id == mirror.mirror.peer_topic_id for each in old.point.topics)
    return is_same_source and old.topic_id != mirror.topic_id


def _recopying(status: MirrorTopicStatus) -> MirrorTopicStatus:
    status = replace(status, lag_records=None)
    return (
        replace(status, state=State.RECOPYING.value, detail=_RECOPYING)
        if status.state == State.COPYING
        else status
    )


def _with_lag(
    status: MirrorTopicStatus, point: StoredPoint, mirror: TopicInfo, now_ms: int
) -> MirrorTopicStatus:
    """Return `status` with the age of `point`, unless that says nothing about what a failover would keep."""
    if voided_partitions(point, mirror):
        return _recopying(status)
    if point.is_from_mirror:
        return replace(status, detail=status.detail or _RELAYED, lag_records=None)
    lag_s, settings = _age_s(point.asked_ms, now_ms), settings_in(mirror)
    is_expiring = is_compacted(settings) and lag_s > max(
        _USUAL_LAG_S, int(settings["delete_retention_ms"]) / 1_000
    )
    if is_expiring and status.state in (State.COPYING, State.PAUSED, State.UNSELECTED):
        status = replace(status, detail="; ".join(filter(None, (status.detail, _EXPIRING))))
    return replace(status, lag_s=lag_s)


def _age_s(time_ms: int, now_ms: int) -> float:
    return max(0, now_ms - time_ms) / 1_000
