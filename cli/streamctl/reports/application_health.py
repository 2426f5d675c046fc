"""Finds the Streams applications that have stopped, or have left records out of their results."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import Problem
from streamctl.reports.stopped_applications import stopped_applications
from streamctl.text import counted, seconds_text
from streamkeep import CommittedOffset, TopicPartition
from streamkeep.streams.engine.offset_metadata import metadata_of
from streamkeep_common.errors import AuthorizationFailedError, UnknownGroupError
from streamkeep_common.topics import late_topic

if TYPE_CHECKING:
    from streamctl.cluster import Cluster

_FINDINGS = {
    "late": ("late record", kinds.APPLICATION_LATE_RECORDS_LOST),
    "skipped": ("skipped record", kinds.APPLICATION_SKIPPED_RECORDS),
    "dead letters": ("dead letter", kinds.APPLICATION_DEAD_LETTERS),
}


async def application_notices(cluster: Cluster, names: Sequence[str]) -> list[Problem]:
    """Return the notices of those applications whose groups the user may describe, running or not."""
    committed = await cluster.admin.list_group_offsets(names)
    now_ms = cluster.client.clock.now_ms()
    found: list[Problem] = [
        kinds.APPLICATION_UNCHECKED.of(name, reason=error.message or error)
        for name, error in committed.failed.items()
        if not isinstance(error, UnknownGroupError | AuthorizationFailedError)
    ]
    for name, offsets in sorted(committed.succeeded.items()):
        found += of_application(name, offsets.values(), now_ms)
    found += await stopped_applications(cluster, committed.succeeded)
    return found + await _with_late_records(cluster, names)


async def _with_late_records(cluster: Cluster, names: Sequence[str]) -> list[Problem]:
    existing = {each.name for each in await cluster.admin.list_topics()}
    apps = {TopicPartition(late_topic(name), 0): name for name in names if late_topic(name) in existing}
    if not apps:
        return []
    starts = (await cluster.admin.list_offsets(dict.fromkeys(apps, "earliest"))).values_or_raise()
    ends = (await cluster.admin.list_offsets(dict.fromkeys(apps, "latest"))).values_or_raise()
    return [
        kinds.APPLICATION_LATE_RECORDS.of(name, topics=[each.topic], late=each.topic)
        for each, name in sorted(apps.items())
        if starts[each].offset < ends[each].offset
    ]


def of_application(name: str, offsets: Iterable[CommittedOffset], now_ms: int) -> Iterator[Problem]:
    records, last_ms = Counter[str](), Counter[str]()
    for offset in offsets:
        for kind, loss in metadata_of(offset).losses.items():
            if loss.is_recent(now_ms):
                records[kind] += loss.records
                last_ms[kind] = max(last_ms[kind], min(loss.last_ms, now_ms))
    for kind, (noun, notice) in _FINDINGS.items():
        if records[kind]:
            age = seconds_text((now_ms - last_ms[kind]) / 1_000)
            yield notice.of(name, amount=counted(records[kind], noun), age=age)
