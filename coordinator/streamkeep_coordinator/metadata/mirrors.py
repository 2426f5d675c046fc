"""Commands that change the cross-cluster mirroring state of topics, and a check for read-only topics.

A *mirror* is a read-only copy of a topic in another cluster, and a *link* is the process that copies it. A
*cut* truncates a mirror's partition at an offset. A *promotion* makes a mirror writable.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from copy import copy
from typing import TypeVar

from streamkeep_common.errors import (
    InternalTopicError,
    InvalidRequestError,
    InvalidTopicNameError,
    StaleMirrorVersionError,
    UnknownPartitionError,
    UnknownTopicError,
)
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.image.defaults import BUILT_IN
from streamkeep_common.limits import ID_BYTES
from streamkeep_common.mirroring import (
    MIRROR_STATES,
    OWN_PRODUCER_IDS,
    first_own_producer_id,
    read_only_error,
    state_name,
)
from streamkeep_common.offset_gaps import bounded
from streamkeep_common.topics import check_topic_name
from streamkeep_common.waiting import AGE_LIMITS, WAIT_MS, is_unset
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.holds import hold_after_mirroring, hold_records
from streamkeep_coordinator.metadata.limits import MAX_NEW_PARTITIONS_PER_REQUEST, MAX_TEXT
from streamkeep_coordinator.metadata.partition_changes import Change, partition_change_records
from streamkeep_coordinator.metadata.tier_pointers import cut_pointers
from streamkeep_proto.v1.coordinator_pb2 import AlterMirrorsRequest, AlterMirrorsResponse, MirrorChange
from streamkeep_proto.v1.metadata_pb2 import (
    CUT_DIVERGED,
    CUT_RESTART,
    TOPIC_FROZEN,
    TOPIC_MIRROR,
    TOPIC_PROMOTING,
    TOPIC_WRITABLE,
    CutKind,
    MetadataRecord,
    MirrorBranch,
    MirrorCut,
    MirrorPromotion,
    MirrorRecord,
    OffsetGap,
    ProducerIdsRecord,
    SettingRecord,
    TopicState,
)

MAX_OFFSET = 2**62
"""The highest offset that a request to change a topic's mirroring state may contain. It is far below 2**63,
so that the log can still grow from there.
"""

MAX_GENERATION = 2**32 - 1

MAX_ENTRY_BYTES = 2 << 20
"""The maximum total size of the mirroring records that one request writes. They must fit in one log entry."""

_NEXT_STATES = {
    TOPIC_WRITABLE: {TOPIC_WRITABLE, TOPIC_FROZEN},
    TOPIC_FROZEN: {TOPIC_WRITABLE, TOPIC_FROZEN, TOPIC_MIRROR},
    TOPIC_MIRROR: {TOPIC_WRITABLE, TOPIC_FROZEN, TOPIC_MIRROR, TOPIC_PROMOTING},
    TOPIC_PROMOTING: {TOPIC_WRITABLE, TOPIC_FROZEN, TOPIC_MIRROR, TOPIC_PROMOTING},
}

Position = TypeVar("Position", MirrorCut, MirrorBranch, MirrorPromotion)


def alter_mirrors(image: ClusterImage, request: AlterMirrorsRequest) -> Decision[AlterMirrorsResponse]:
    """Change the mirroring state of all the request's topics, or raise an error and change none.

    Every partition of these topics gets a new leader epoch, which fences earlier writers. If the change
    truncates a mirror or makes it writable, the epoch also separates the records written before the change
    from those written after it.
    """
    if len(request.change_id) not in {0, ID_BYTES}:
        raise InvalidRequestError(f"change_id has {len(request.change_id)} bytes, not {ID_BYTES}")
    topics = _find_topics(image, request.changes)
    draft, response = _drafted(image, request, topics, with_gaps=True)
    if response.ByteSize() > MAX_ENTRY_BYTES:  # A failover matters more than exact counts.
        draft, response = _drafted(image, request, topics, with_gaps=False)
    if response.ByteSize() > MAX_ENTRY_BYTES:
        raise InvalidRequestError(
            "the change is too large for one metadata entry: change fewer topics at once"
        )
    return draft.decide(response, validate_only=request.validate_only)


def _drafted(
    image: ClusterImage, request: AlterMirrorsRequest, topics: Sequence[TopicImage], *, with_gaps: bool
) -> tuple[Draft, AlterMirrorsResponse]:
    draft, mirrors = Draft(image), []
    for topic, change in zip(topics, request.changes, strict=True):
        if request.change_id and topic.mirror is not None and topic.mirror.change_id == request.change_id:
            mirrors.append(topic.mirror)  # the request is a retry, and its first attempt was applied
            continue
        mirror = _changed(topic, change)
        mirror.change_id = request.change_id
        if change.HasField("held_retention"):
            mirror.held_retention.CopyFrom(change.held_retention)
            mirror.DiscardUnknownFields()
        if with_gaps:
            _add_gaps(mirror, topic, change, len(topic.partitions))
        mirrors.append(mirror)
        new_epochs = [Change(each, each.leader_and_isr, new_leader_epoch=True) for each in topic.partitions]
        draft.write(MetadataRecord(mirror=mirror), *partition_change_records(topic.topic_id, new_epochs))
        draft.write(*_limits_for_waiting(topic, draft.image.topics[topic.topic_id]))
        draft.write(*cut_pointers(topic, change.cuts))
        draft.write(*hold_records(topic, hold_after_mirroring(topic, change)))
    if any(each.state == TOPIC_MIRROR for each in mirrors):
        draft.write(*separate_producer_ids(image))
    return draft, AlterMirrorsResponse(mirrors=mirrors)


def _limits_for_waiting(before: TopicImage, after: TopicImage) -> list[MetadataRecord]:
    """Keep what a promoted mirror's readers have not read, if its cluster has a default for an age limit.

    The limit cannot stay unset there, and so stops waiting. It is set to the longest wait instead.
    """
    return [
        MetadataRecord(
            setting=SettingRecord(
                topic_id=after.topic_id, name=name, value=str(int(BUILT_IN[name]) + WAIT_MS)
            )
        )
        for name in AGE_LIMITS
        if is_unset(name, before.settings) and not is_unset(name, after.settings)
    ]


def new_mirror(topic: TopicImage, partitions: int, change: MirrorChange) -> MetadataRecord:
    """Return the metadata record that makes a topic being created a mirror of another cluster's topic."""
    if change.state != TOPIC_MIRROR or change.promotions:
        raise InvalidRequestError(
            f"the mirror state of new topic {topic.name} must be 'mirror', without promotion offsets (the "
            "offsets at which a mirror becomes writable)"
        )
    _check_names(change)
    empty = MirrorRecord(
        topic_id=topic.topic_id, state=TOPIC_MIRROR, origin_id=change.origin_id or topic.topic_id
    )
    mirror = _next_record(topic.name, empty, change, [1] * partitions)
    _add_gaps(mirror, topic, change, partitions)
    return MetadataRecord(mirror=mirror)


def separate_producer_ids(image: ClusterImage) -> list[MetadataRecord]:
    """Return the metadata records that move this cluster's next producer id far from other clusters' ids.

    A producer that fails over to another cluster could otherwise share its id with a producer there. The list
    is empty if the id has already been moved.
    """
    if image.next_producer_id >= OWN_PRODUCER_IDS.start:
        return []
    first = first_own_producer_id(image.cluster_id)
    return [MetadataRecord(producer_ids=ProducerIdsRecord(next_producer_id=first))]


def check_may_change(topic: TopicImage, mirror_version: int) -> None:
    """Check that the caller may add partitions to the topic, or change settings that mirroring copies.

    Ordinary callers pass 0 as `mirror_version`, and get ReadOnlyTopicError if the topic is read-only. The
    mirroring process passes the version of the topic's mirroring state that it last saw, and gets
    StaleMirrorVersionError if the state has changed since.
    """
    if mirror_version:
        _check_version(topic, mirror_version)
    elif topic.mirror is not None and topic.mirror.state != TOPIC_WRITABLE:
        raise read_only_error(topic.name, topic.mirror)


def _find_topics(image: ClusterImage, changes: Sequence[MirrorChange]) -> list[TopicImage]:
    topics: dict[bytes, TopicImage] = {}
    for change in changes:
        topic = image.topics.get(change.topic_id)
        if topic is None:
            raise UnknownTopicError(f"there is no topic with id {change.topic_id[:ID_BYTES].hex()}")
        if topic.internal:
            raise InternalTopicError(
                f"{topic.name} is an internal topic and cannot be mirrored or frozen (closed to writes)"
            )
        if topic.topic_id in topics:
            raise InvalidRequestError(f"the request changes topic {topic.name} twice")
        topics[topic.topic_id] = topic
    if sum(len(topic.partitions) for topic in topics.values()) > MAX_NEW_PARTITIONS_PER_REQUEST:
        raise InvalidRequestError(
            f"one request can change the mirror state of at most {MAX_NEW_PARTITIONS_PER_REQUEST} partitions"
        )
    return list(topics.values())


def _changed(topic: TopicImage, change: MirrorChange) -> MirrorRecord:
    """Validate a requested change to an existing topic's mirroring state, and return the new state."""
    _check_version(topic, change.expected_version)
    _check_names(change)
    before = topic.mirror or MirrorRecord(topic_id=topic.topic_id, origin_id=topic.topic_id)
    if change.state not in TopicState.values():
        raise InvalidRequestError(f"unknown topic state {change.state}")
    if change.state not in _NEXT_STATES[before.state]:
        raise InvalidRequestError(
            f"topic {topic.name} cannot go from the state {state_name(before.state)} to "
            f"{state_name(change.state)}"
        )
    if change.replaces_origin and (before.state, change.state) == (TOPIC_FROZEN, TOPIC_MIRROR):
        before = copy(before)
        before.origin_id = change.origin_id or topic.topic_id
    if change.origin_id not in {b"", before.origin_id}:
        raise InvalidRequestError(
            f"cannot change the mirror state of topic {topic.name}: the request is for an unrelated topic, "
            f"first created with id {change.origin_id.hex()}, but this one was first created with id "
            f"{before.origin_id.hex()}"
        )
    is_promotion = before.state in MIRROR_STATES and change.state not in MIRROR_STATES
    expected = len(topic.partitions) if is_promotion else 0
    if len(change.promotions) != expected:
        raise InvalidRequestError(
            f"the request for topic {topic.name} has {len(change.promotions)} entries in 'promotions', not "
            f"{expected}: give one per partition when a topic stops being a mirror, and none otherwise"
        )
    return _next_record(topic.name, before, change, [each.leader_epoch + 1 for each in topic.partitions])


def _next_record(
    name: str, before: MirrorRecord, change: MirrorChange, epochs: Sequence[int]
) -> MirrorRecord:
    """Return a topic's mirroring state after `change`. `epochs` has each partition's next leader epoch."""
    link = change.link or before.link
    if not link and change.state != TOPIC_WRITABLE:
        raise InvalidRequestError(f"the change to topic {name} must name a mirror link in 'link'")
    if change.cuts and change.state not in MIRROR_STATES:
        raise InvalidRequestError(f"topic {name} can be truncated only while it is a mirror")
    if unknown := {cut.kind for cut in change.cuts} - set(CutKind.values()):
        raise InvalidRequestError(f"cannot truncate topic {name}: unknown 'kind' value {min(unknown)}")
    cuts = [
        MirrorCut(
            partition=each.partition, offset=each.offset, kind=each.kind, leader_epoch=epochs[each.partition]
        )
        for each in _checked(name, change.cuts, len(epochs))
    ]
    promotions = [
        MirrorPromotion(partition=each.partition, offset=each.offset, leader_epoch=epochs[each.partition])
        for each in _checked(name, change.promotions, len(epochs))
    ]
    mirrors_again = change.state == TOPIC_MIRROR and before.state != TOPIC_MIRROR
    branches = [*(() if mirrors_again else before.branches), *_checked(name, change.branches, len(epochs))]
    record = MirrorRecord(
        topic_id=before.topic_id,
        state=change.state,
        version=before.version + 1,
        link=link,
        peer_cluster_id=change.peer_cluster_id or before.peer_cluster_id,
        peer_topic_id=change.peer_topic_id or before.peer_topic_id,
        origin_id=before.origin_id,
        cuts=[*_uncovered(before.cuts, cuts), *cuts],
        branches={each.partition: each for each in branches}.values(),
        promotions=promotions or before.promotions,
        last_cut_version=before.version + 1 if cuts else before.last_cut_version,
    )
    _add_history(record, before, change, epochs)
    record.DiscardUnknownFields()  # a newer client's field in the metadata log would stop every process
    return record


def _add_history(
    record: MirrorRecord, before: MirrorRecord, change: MirrorChange, epochs: Sequence[int]
) -> None:
    """Set `generation` and `demotion_epochs` in `record`, a topic's new mirroring state.

    `generation` counts the times that the topic has stopped being a mirror. `demotion_epochs` are its
    partitions' leader epochs at the time it became a mirror.
    """
    was_mirror, is_mirror = before.state in MIRROR_STATES, record.state in MIRROR_STATES
    generation = max(before.generation, change.generation)
    record.generation = min(generation + 1, MAX_GENERATION) if was_mirror and not is_mirror else generation
    if is_mirror:
        record.demotion_epochs.extend(before.demotion_epochs if was_mirror else epochs)


def _add_gaps(record: MirrorRecord, topic: TopicImage, change: MirrorChange, partitions: int) -> None:
    """Set `source_gaps` in `record`, the topic's new mirroring state.

    Older clients send none. If they make the topic follow another log, its recorded gaps are forgotten,
    because that log may have records there.
    """
    if change.HasField("source_gaps"):
        record.source_gaps.CopyFrom(bounded(change.source_gaps, partitions))
        record.DiscardUnknownFields()
        _check_gaps(topic.name, record.source_gaps.gaps)
    elif (before := topic.mirror) is not None and before.HasField("source_gaps"):
        has_same_source = before.state in MIRROR_STATES and change.generation <= before.generation
        if has_same_source or record.state not in MIRROR_STATES:
            record.source_gaps.CopyFrom(before.source_gaps)


def _check_gaps(name: str, gaps: Iterable[OffsetGap]) -> None:
    ends: dict[int, int] = {}
    for each in gaps:
        if not ends.get(each.partition, 0) <= each.start_offset < each.end_offset <= MAX_OFFSET:
            raise InvalidRequestError(
                f"the gaps of {name}-{each.partition} must be ascending ranges of offsets that do not overlap"
            )
        ends[each.partition] = each.end_offset


def _uncovered(earlier: Iterable[MirrorCut], new: Iterable[MirrorCut]) -> list[MirrorCut]:
    """Return the `earlier` log truncations (cuts) of a mirror that the `new` ones do not make redundant.

    An earlier truncation is redundant if a new one of the same partition removes at least the same records.
    """
    by_partition = {cut.partition: cut for cut in new}

    def is_covered(cut: MirrorCut) -> bool:
        later = by_partition.get(cut.partition)
        if later is None:
            return False
        removes_as_much = cut.kind != CUT_RESTART and later.kind in {cut.kind, CUT_DIVERGED}
        return later.kind == CUT_RESTART or (removes_as_much and later.offset <= cut.offset)

    return [cut for cut in earlier if not is_covered(cut)]


def _checked(name: str, positions: Sequence[Position], partitions: int) -> Sequence[Position]:
    """Validate a list of per-partition offsets in a mirroring change of topic `name`, and return the list.

    Each partition must exist and appear only once, and each offset must be from 0 to MAX_OFFSET.
    """
    for each in positions:
        if each.partition >= partitions:
            raise UnknownPartitionError(f"topic {name} has no partition {each.partition}")
        if not 0 <= each.offset <= MAX_OFFSET:
            raise InvalidRequestError(f"offset {each.offset} of {name}-{each.partition} is out of range")
    if len({each.partition for each in positions}) < len(positions):
        raise InvalidRequestError(f"the change names a partition of topic {name} twice")
    return positions


def _check_version(topic: TopicImage, expected: int) -> None:
    if topic.mirror_version != expected:
        raise StaleMirrorVersionError(
            f"topic {topic.name} is at mirror version {topic.mirror_version}, not {expected}: its mirroring "
            "state has changed since the request was prepared"
        )


def _check_names(change: MirrorChange) -> None:
    if change.link:
        try:
            check_topic_name(change.link)
        except InvalidTopicNameError as error:
            raise InvalidRequestError(
                f"the name of a mirror link must follow the rules for topic names: {error.message}"
            ) from None
    if len(change.peer_cluster_id) > MAX_TEXT or not change.peer_cluster_id.isprintable():
        raise InvalidRequestError(f"peer_cluster_id must have at most {MAX_TEXT} printable characters")
    for field, value in (("peer_topic_id", change.peer_topic_id), ("origin_id", change.origin_id)):
        if len(value) not in {0, ID_BYTES}:
            raise InvalidRequestError(f"{field} has {len(value)} bytes, not {ID_BYTES}")
