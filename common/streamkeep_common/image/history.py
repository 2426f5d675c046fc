"""Tells whether a position that a broker has seen belongs to the history of a metadata image.

Raft never takes back a committed entry, but a restore of the coordinators' directories does. The restored
quorum then writes other entries under the same indexes, and even under the same terms. Its first act is an
election, though, so the time at which each term began tells the two histories apart.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from streamkeep_common.errors import MetadataRolledBackError
from streamkeep_common.image.apply import apply
from streamkeep_common.image.delta import ImageDelta
from streamkeep_common.image.model import ClusterImage
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry, MetadataPosition, TermStart

MAX_TERMS = 1_000
"""How many terms an image remembers. A position from before these can be checked only roughly."""


def apply_entry(image: ClusterImage, entry: MetadataEntry) -> tuple[ClusterImage, ImageDelta]:
    """Like `apply`, but also remember the entry if it begins a term."""
    after, delta = apply(image, entry.records, entry.index)
    if image.terms and image.terms[-1].term == entry.term:
        return after, delta
    after = replace(after, terms=(*image.terms, _start(after, entry.term, entry.time_ms))[-MAX_TERMS:])
    return after, replace(delta, after=after)


def with_terms(image: ClusterImage, terms: Sequence[TermStart], last_term: int) -> ClusterImage:
    """Return the image of a snapshot with the snapshot's `terms`, which an earlier release did not store."""
    known = tuple(TermStart.FromString(each.SerializeToString()) for each in terms[-MAX_TERMS:])
    return replace(image, terms=known or (_start(image, last_term, time_ms=0),))


def position_of(image: ClusterImage) -> MetadataPosition:
    """Return the position of the last entry that the image contains."""
    last = image.terms[-1] if image.terms else TermStart()
    return MetadataPosition(
        cluster_epoch=image.cluster_epoch, index=image.index, term=last.term, term_time_ms=last.time_ms
    )


def recency(position: MetadataPosition) -> tuple[int, int]:
    """Return a key that sorts the positions of one cluster from the oldest to the newest."""
    return position.cluster_epoch, position.index


def check_history(image: ClusterImage, seen: MetadataPosition) -> None:
    """Raise MetadataRolledBackError unless `image` comes from a log that has the entry at `seen`.

    A position from another cluster epoch passes, because a forced recovery may lose entries.
    """
    if not seen.cluster_epoch or seen.cluster_epoch != image.cluster_epoch:
        return
    if image.index < seen.index:
        found = f"the coordinators' log ends at index {image.index}"
    elif _has_diverged(image.terms, seen):
        found = "the coordinators' log has a different entry there"
    else:
        return
    raise MetadataRolledBackError(
        f"the cluster's metadata has gone back in time, as after a restore from a backup: this broker has "
        f"seen it up to index {seen.index} (term {seen.term}), but {found}"
    )


def first_id_since_recovery(image: ClusterImage) -> int:
    """Return a producer id above all that were allocated before the last forced recovery, or 0 if there has
    been none.
    """
    if image.cluster_epoch <= 1:
        return 0
    since = (each.next_producer_id for each in image.terms if each.cluster_epoch == image.cluster_epoch)
    return next(since, image.next_producer_id)


def recovery_time_ms(image: ClusterImage) -> int:
    """Return when the earliest known term since the last forced recovery began, or 0 without one."""
    if image.cluster_epoch <= 1:
        return 0
    return next((each.time_ms for each in image.terms if each.cluster_epoch == image.cluster_epoch), 0)


def _has_diverged(terms: Sequence[TermStart], seen: MetadataPosition) -> bool:
    start = next((each for each in reversed(terms) if each.index <= seen.index), None)
    if start is None:
        return bool(terms) and terms[0].term < seen.term
    are_times_known = bool(start.time_ms and seen.term_time_ms)
    return start.term != seen.term or (are_times_known and start.time_ms != seen.term_time_ms)


def _start(image: ClusterImage, term: int, time_ms: int) -> TermStart:
    return TermStart(
        term=term,
        index=image.index,
        time_ms=time_ms,
        cluster_epoch=image.cluster_epoch,
        next_producer_id=image.next_producer_id,
    )
