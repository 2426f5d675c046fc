"""Commands that delete topics, without losing records that the bucket has yet to get.

A topic with `tier=on` is first *closed*: its leaders refuse new records, upload the rest, and mark their
pointers as final. The last of those removes the topic. All of that is in the metadata log, so a restart or an
election only delays it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final

from streamkeep_common.errors import (
    InternalTopicError,
    InvalidRequestError,
    TimedOutError,
    UnknownTopicError,
    to_proto,
)
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.image.features import CLOSING_FEATURE_LEVEL
from streamkeep_common.tier.keeping import has_erasure_deadline
from streamkeep_common.tier.names import topic_folder_name
from streamkeep_coordinator.metadata.decision import Decision, Draft
from streamkeep_coordinator.metadata.find import find_topic
from streamkeep_coordinator.metadata.outcomes import outcome_of, success
from streamkeep_proto.v1.coordinator_pb2 import DeleteTopicsRequest, DeleteTopicsResponse, TopicOutcome
from streamkeep_proto.v1.metadata_pb2 import (
    MetadataRecord,
    TierFolderRecord,
    TopicClosedRecord,
    TopicRemovedRecord,
)

MAX_CLOSED_MS: Final = 7 * 86_400_000
"""A deletion waits for the delete delay, after which no undo was promised, but no longer than this."""


def delete_topics(
    image: ClusterImage, request: DeleteTopicsRequest, *, now_ms: int
) -> Decision[DeleteTopicsResponse]:
    """Delete or close the topics that the request lists by name or id.

    The outcome of a topic that is only closed has its id and a TimedOutError.
    """
    draft = Draft(image)

    def by_name(name: str) -> TopicOutcome:
        return _delete(draft, find_topic(draft.image, name), now_ms, is_dry=request.validate_only)

    def by_id(topic_id: bytes) -> TopicOutcome:
        if (topic := draft.image.topics.get(topic_id)) is None:
            raise UnknownTopicError(f"there is no topic with id {topic_id.hex()}")
        return _delete(draft, topic, now_ms, is_dry=request.validate_only)

    outcomes = [outcome_of(name, partial(by_name, name)) for name in request.names]
    outcomes += [outcome_of("", partial(by_id, topic_id)) for topic_id in request.topic_ids]
    return draft.decide(DeleteTopicsResponse(outcomes=outcomes), validate_only=request.validate_only)


def _delete(draft: Draft, topic: TopicImage, now_ms: int, *, is_dry: bool) -> TopicOutcome:
    if topic.internal:
        raise InternalTopicError(f"{topic.name} is an internal topic and cannot be deleted")
    outcome, left = success(topic), partitions_left(draft.image, topic)
    give_up = f"to give up what the bucket lacks, run `streamctl topic alter {topic.name} --set tier=off`"
    if left and draft.image.feature_level < CLOSING_FEATURE_LEVEL:
        raise InvalidRequestError(
            f"{topic.name} cannot be deleted below feature level {CLOSING_FEATURE_LEVEL}, which uploads its "
            f"last records first",
            advice=f"Finish the upgrade with `streamctl cluster upgrade`; or, {give_up} first.",
        )
    if not left or is_dry:
        draft.write(*_removal(draft.image, topic, now_ms))
        return outcome
    if not topic.closed_at_ms:
        closed = TopicClosedRecord(topic_id=topic.topic_id, closed_at_ms=max(now_ms, 1))
        draft.write(MetadataRecord(topic_closed=closed))
    error = TimedOutError(
        f"{topic.name} takes no more records, and will be deleted once they are in the bucket, which waits "
        f"for {left} of {len(topic.partitions)} partitions",
        advice=f"See `streamctl tier status`; {give_up}.",
    )
    outcome.error.CopyFrom(to_proto(error))
    return outcome


def partitions_left(image: ClusterImage, topic: TopicImage) -> int:
    """Count the partitions whose uploads a deletion waits for. A mirror's records are in its source."""
    if image.tier_store is None or topic.settings.get("tier") != "on" or topic.is_mirror:
        return 0
    return len(topic.partitions) - sum(each.is_final for each in topic.tiers.values())


def finished_removals(
    image: ClusterImage, topic_ids: Iterable[bytes], now_ms: int
) -> Iterator[MetadataRecord]:
    """Yield the records that remove those of these topics that are closed, and wait for nothing more."""
    for topic in filter(None, map(image.topics.get, topic_ids)):
        if topic.closed_at_ms and not partitions_left(image, topic):
            yield from _removal(image, topic, now_ms)


def end_deletions(image: ClusterImage, *, now_ms: int, may_give_up: bool) -> Decision[list[str]]:
    """Remove the topics that `due_topics` returns, and return the names of those that may lose records."""
    draft, due = Draft(image), due_topics(image, now_ms=now_ms, may_give_up=may_give_up)
    for topic in due:
        draft.write(*_removal(image, topic, now_ms))
    return draft.decide([each.name for each in due if partitions_left(image, each)])


def due_topics(image: ClusterImage, *, now_ms: int, may_give_up: bool) -> list[TopicImage]:
    """Return the closed topics that wait for nothing more, or with `may_give_up` have waited too long."""
    limit_ms = min(image.tier_store.delete_delay_ms if image.tier_store else 0, MAX_CLOSED_MS)
    return [
        each
        for each in image.topics.values()
        if each.closed_at_ms
        and (not partitions_left(image, each) or (may_give_up and now_ms - each.closed_at_ms >= limit_ms))
    ]


def _removal(image: ClusterImage, topic: TopicImage, now_ms: int) -> Iterator[MetadataRecord]:
    """Yield the records that remove a topic, and remember its folder if it may have one."""
    if topic.tiers:
        may_wait = image.feature_level >= CLOSING_FEATURE_LEVEL and not has_erasure_deadline(topic.settings)
        folder = TierFolderRecord(
            folder=topic_folder_name(topic.name, topic.topic_id),
            deleted_at_ms=max(now_ms, 1),
            waits_for_backup=may_wait,
        )
        yield MetadataRecord(tier_folder=folder)
    yield MetadataRecord(topic_removed=TopicRemovedRecord(topic_id=topic.topic_id))
