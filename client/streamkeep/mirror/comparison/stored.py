"""Converts findings to and from the form in which a link stores them. This module performs no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from streamkeep.mirror import codes, companions
from streamkeep.mirror.progress.state import LinkState
from streamkeep_common.findings import Finding, Kind, Severity
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.mirror_state_pb2 import StoredFinding

MAX_OF_A_KIND: Final = 50
MAX_VALUE_LENGTH: Final = 500
"""These two limits keep a stored comparison within one batch."""


def to_stored(findings: Iterable[Finding]) -> list[StoredFinding]:
    """Return the stored form of the first findings of each kind, and of one that names the rest."""
    counts: Counter[str] = Counter()
    kept = []
    for each in findings:
        counts[each.code] += 1
        if counts[each.code] <= MAX_OF_A_KIND + 1:
            kept.append(
                each if counts[each.code] <= MAX_OF_A_KIND else codes.FINDINGS_OMITTED(item=each.code)
            )
    return [
        StoredFinding(
            code=each.code,
            severity=each.severity,
            topic=each.topic,
            partition=each.partition,
            group=each.group,
            item=each.item,
            start_offset=None if each.offsets is None else each.offsets.start,
            end_offset=0 if each.offsets is None else each.offsets.stop,
            values={name: value[:MAX_VALUE_LENGTH] for name, value in each.values},
        )
        for each in kept
    ]


def stored_findings(state: LinkState, topics: Mapping[str, TopicInfo]) -> list[Finding]:
    """Return the link's last comparison, without the topics that were deleted or promoted since."""
    mirrors = {name for name, each in topics.items() if each.mirror.state in MIRROR_STATES}
    if not state.comparison.time_ms:
        return [codes.NOT_COMPARED()] if mirrors else []

    def still_applies(finding: Finding) -> bool:
        if finding.kind is codes.SOURCE_GROWING:
            return finding.topic in topics.keys() - mirrors
        is_of_link = finding.topic is None or finding.kind in companions.KINDS
        return bool(mirrors) if is_of_link else finding.topic in mirrors

    return list(filter(still_applies, map(_from_stored, state.comparison.findings)))


def left_ahead(state: LinkState, topics: Iterable[TopicInfo]) -> Iterator[Finding]:
    """Yield the groups that were ahead when a failover promoted these topics, which no offset shows later."""
    for topic in (each for each in topics if each.mirror.state not in MIRROR_STATES):
        stored, point = state.ahead.get(topic.name), state.point_of(topic)
        if stored is not None and point is not None and stored.time_ms == point.asked_ms:
            for each in map(_from_stored, stored.findings):
                yield replace(each, kind=codes.GROUP_WAS_AHEAD) if each.kind is codes.GROUP_AHEAD else each


def _from_stored(stored: StoredFinding) -> Finding:
    def finding(kind: Kind) -> Finding:
        subject = {
            name: getattr(stored, name) if stored.HasField(name) else None
            for name in ("topic", "partition", "group", "item")
        }
        offsets = range(stored.start_offset, stored.end_offset) if stored.HasField("start_offset") else None
        return Finding(kind, **subject, offsets=offsets, values=tuple(sorted(stored.values.items())))

    with suppress(KeyError):  # A link of another release may have other codes or values.
        if (known := finding(codes.KINDS[stored.code])).text:
            return known
    severity = Severity(stored.severity) if stored.severity in set(Severity) else Severity.ERROR
    return finding(Kind(stored.code, severity, "the link has a finding that only its own release can show"))
