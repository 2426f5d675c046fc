"""The offsets that all of a topic's failovers and restores have skipped, for counting its records.

The history may be incomplete or outdated, so it never decides what is read, truncated or deleted.
`mirroring.skipped_offsets` has the gaps on which such decisions can rely.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from streamkeep_common.mirroring import MIRROR_STATES, actual_gap, skipped_offsets
from streamkeep_proto.v1.metadata_pb2 import GapHistory, MirrorRecord, OffsetGap

MAX_GAPS: Final = 4096
MAX_FAILOVERS: Final = 4
"""A history has room for the gaps of this many failovers or restores. A switchover leaves no gaps."""


def known_gaps(mirror: MirrorRecord, partitions: int) -> dict[int, list[range]]:
    """Return the skipped offsets of each partition that has any, in ascending order."""
    gaps: dict[int, list[range]] = {}
    for each in _all_gaps(mirror, partitions):
        gaps.setdefault(each.partition, []).append(range(each.start_offset, each.end_offset))
    return gaps


def count_outside(gaps: Iterable[range], start: int, end: int, *, end_offset: int) -> int:
    """Count the offsets from `start` up to `end` that a partition ending at `end_offset` has not skipped."""
    actual = (actual_gap(each, end_offset=end_offset) for each in gaps)
    return max(0, end - start) - sum(max(0, min(end, each.stop) - max(start, each.start)) for each in actual)


def history_for_copy(mirror: MirrorRecord, partitions: int) -> GapHistory | None:
    """Return the history for a mirror or a backup of this topic, or None if the topic was never promoted."""
    if not mirror.generation:
        return None
    return bounded(
        GapHistory(gaps=_all_gaps(mirror, partitions), is_complete=_is_complete(mirror)), partitions
    )


def bounded(history: GapHistory, partitions: int) -> GapHistory:
    """Return the newest gaps for which a topic with this many partitions has room."""
    room = min(MAX_GAPS, MAX_FAILOVERS * partitions)
    kept = [each for each in history.gaps[-room:] if each.partition < partitions]
    return GapHistory(gaps=kept, is_complete=history.is_complete and len(kept) == len(history.gaps))


def may_precede_unknown_gap(mirror: MirrorRecord, offsets: Mapping[int, int]) -> bool:
    """Return whether a gap that `known_gaps` lacks may follow any of these offsets."""
    if not offsets or _is_complete(mirror):
        return False
    is_earlier = (offsets.get(each.partition, each.offset) < each.offset for each in mirror.promotions)
    return mirror.state in MIRROR_STATES or any(is_earlier)


def _is_complete(mirror: MirrorRecord) -> bool:
    own_promotions = 0 if mirror.state in MIRROR_STATES else 1
    return mirror.source_gaps.is_complete or mirror.generation <= own_promotions


def _all_gaps(mirror: MirrorRecord, partitions: int) -> list[OffsetGap]:
    """Return the source's gaps up to where this log left the source's, followed by its own."""
    copied, ends = mirror.source_gaps.gaps, {each.partition: each.offset for each in mirror.branches}
    if mirror.state in MIRROR_STATES:
        return [each for each in copied if each.end_offset <= ends.get(each.partition, each.end_offset)]
    own = skipped_offsets(mirror, partitions)
    return [each for each in copied if each.end_offset <= own.get(each.partition, range(0)).start] + [
        OffsetGap(partition=partition, start_offset=gap.start, end_offset=gap.stop)
        for partition, gap in own.items()
        if gap
    ]
