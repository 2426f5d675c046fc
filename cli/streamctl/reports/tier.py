"""Presents tiered storage: its status, its health problems and the result of verifying its bucket."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict
from itertools import groupby
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.backup_health import backup_age_text, backup_problems, expects_backups
from streamctl.reports.problems import Problem, problem_fields
from streamctl.reports.table import Table
from streamctl.text import counted, duration_text, seconds_text, size_text
from streamkeep import StreamkeepError

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.admin.tier_status import PartitionTier, TierStatus
    from streamkeep.admin.tier_verification import TierVerification

UNKNOWN = "unknown"
_LASTING = ("unreadable", "sweep-stopped")


async def read_tier(cluster: Cluster) -> TierStatus | StreamkeepError:
    """Return the status, or why it is unknown."""
    try:
        return await cluster.admin.describe_tier()
    except StreamkeepError as error:
        return error


async def status_with_warnings(cluster: Cluster, topics: Sequence[str]) -> tuple[TierStatus, list[Problem]]:
    """Return the status of these topics, or else that of all, with the warnings about their backups."""
    status = await cluster.admin.describe_tier(topics)
    if topics or not expects_backups(status):
        return status, []
    return status, list(backup_problems(status, await cluster.admin.describe_topics()))


def tier_problems(status: TierStatus | StreamkeepError) -> Iterator[Problem]:
    """Yield the bucket's problems, and one problem for all partitions of a topic that are in one state."""
    if isinstance(status, StreamkeepError):
        yield kinds.TIER_UNCHECKED.of("bucket", reason=status.message or status)
        return
    if status.is_held:  # which is why every partition waits
        yield from (kinds.BUCKET_HELD.of("bucket", report=text) for text in status.bucket_problems)
        return
    yield from (kinds.BUCKET_UNUSABLE.of("bucket", report=text) for text in status.bucket_problems)
    if status.sweep_problem:
        yield kinds.SWEEP_FAILING.of("bucket", reason=status.sweep_problem)
    troubled = sorted((each for each in status.partitions if each.has_problem), key=_topic_and_state)
    for (topic, state), group in groupby(troubled, _topic_and_state):
        first, *others = group
        more = f" (and {counted(len(others), 'more partition')})" if others else ""
        kind = kinds.TIER_STOPPED if state in _LASTING or status.url is None else kinds.TIER_DELAYED
        yield kind.of(
            f"{topic}:{first.partition}", topics=[topic], state=state, detail=f"{first.detail}{more}"
        )


def _topic_and_state(partition: PartitionTier) -> tuple[str, str]:
    return partition.topic, partition.state


def status_fields(status: TierStatus, warnings: Sequence[Problem] = ()) -> dict[str, object]:
    return {
        "enabled": status.url is not None,
        "healthy": status.is_healthy,
        "url": status.url,
        "cluster_id": status.cluster_id,
        "folder": status.folder or None,
        "delete_delay_ms": status.delete_delay_ms,
        "last_backup_ms": status.last_backup_ms,
        "backup_interval_ms": status.backup_interval_ms,
        "brokers": [{"id": number, "problem": text or None} for number, text in status.brokers.items()],
        "partitions": [partition_fields(each) for each in status.partitions],
        "problems": [problem_fields(each) for each in tier_problems(status)],
        "warnings": [problem_fields(each) for each in warnings],
    }


def partition_fields(partition: PartitionTier) -> dict[str, object]:
    return asdict(partition) | {"detail": partition.detail or None}


def bucket_table(status: TierStatus) -> Table:
    usable = f"{sum(not problem for problem in status.brokers.values())} of {len(status.brokers)} brokers"
    row = (f"{status.url}/{status.folder}", usable, duration_text(status.delete_delay_ms or 0))
    return Table(("BUCKET", "USABLE BY", "DELETE DELAY", "LAST BACKUP"), [(*row, backup_age_text(status))])


def topics_table(partitions: Sequence[PartitionTier]) -> Table:
    """Return a row for each topic. A total is unknown if any of its parts is."""
    rows = []
    for topic, group in groupby(partitions, lambda each: each.topic):
        own = list(group)
        states = ", ".join(sorted({each.state for each in own} - {"ok"})) or "ok"
        rows.append((topic, len(own), *_amounts(own), states))
    return Table(("TOPIC", "PARTITIONS", "IN BUCKET", "ON DISK", "TO UPLOAD", "OVERDUE", "STATE"), rows)


def partitions_table(partitions: Sequence[PartitionTier]) -> Table:
    rows = [
        (
            f"{each.topic}:{each.partition}",
            *(each.start_offset, each.local_start_offset, each.uploaded_end_offset),
            *_amounts([each]),
            each.state,
        )
        for each in partitions
    ]
    offsets = ("START", "LOCAL START", "UPLOADED TO")
    return Table(("PARTITION", *offsets, "IN BUCKET", "ON DISK", "TO UPLOAD", "OVERDUE", "STATE"), rows)


def _amounts(partitions: Sequence[PartitionTier]) -> tuple[str, str, str, str]:
    overdue_ms = _all_known(each.overdue_ms for each in partitions)
    return (
        _total(each.uploaded_bytes for each in partitions),
        _total(each.fullest_replica_bytes for each in partitions),
        _total(each.pending_bytes for each in partitions),
        UNKNOWN if overdue_ms is None else seconds_text(max(overdue_ms) / 1000) if any(overdue_ms) else "no",
    )


def _total(sizes: Iterable[int | None]) -> str:
    known = _all_known(sizes)
    return UNKNOWN if known is None else size_text(sum(known))


def _all_known(values: Iterable[int | None]) -> list[int] | None:
    listed = list(values)
    return None if None in listed else [each or 0 for each in listed]


def verification_fields(found: TierVerification) -> dict[str, object]:
    return {**asdict(found), "intact": not found.faults, "faults": [each._asdict() for each in found.faults]}


def faults_table(found: TierVerification) -> Table:
    rows = [
        (
            None if each.topic is None else f"{each.topic}:{each.partition}",
            None if each.end_offset is None else f"{each.start_offset} to {each.end_offset - 1}",
            each.name,
            each.problem,
        )
        for each in found.faults
    ]
    return Table(("PARTITION", "OFFSETS", "OBJECT", "PROBLEM"), rows)


def verification_notes(found: TierVerification) -> Iterator[str]:
    checked = "sizes and checksums" if found.deep else "sizes, but not checksums (see --deep),"
    objects = f"{counted(found.objects, 'object')} ({size_text(found.size_bytes)})"
    yield f"Checked the {checked} of {objects} in {counted(found.partitions, 'partition')}."
    if found.unreferenced_objects:
        unused = (
            f"{counted(found.unreferenced_objects, 'other object')} ({size_text(found.unreferenced_bytes)})"
        )
        yield f"Not in use, and kept for the delete delay: {unused}."
    for folder in found.unknown_folders:
        yield f"{folder} belongs to no topic that this cluster knows, and will never be deleted by it."
