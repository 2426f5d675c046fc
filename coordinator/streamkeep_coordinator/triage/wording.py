"""Puts the evidence about links and disks into words for operators.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from streamkeep_coordinator.triage.evidence import COORDINATOR, Findings, Link, Patients
from streamkeep_proto.v1.vitals_pb2 import (
    CALL_ROUTE,
    CLOSED_RECORD_PORT,
    DOUBTFUL_DISK,
    DOUBTFUL_LINK,
    RECORD_ROUTE,
    DiskVitals,
    Doubt,
    Route,
)

MAX_PAIRS = 4
"""The most pairs of servers in one text. A verdict must stay small, to pass where large packets do not."""
MAX_PATH = 200

_PORTS = {
    frozenset([RECORD_ROUTE]): " (record port)",
    frozenset([CALL_ROUTE]): " (gRPC port)",
    frozenset([RECORD_ROUTE, CALL_ROUTE]): " (gRPC and record ports)",
}


def describe_links(links: Iterable[Link]) -> str:
    """Say who cannot reach whom, and by which route."""
    routes: dict[tuple[int, int], set[Route.ValueType]] = {}
    for link in sorted(links):
        routes.setdefault((link.source, link.target), set()).add(link.route)
    texts = [
        f"broker {source} cannot exchange large messages with the active coordinator"
        if target == COORDINATOR
        else f"broker {source} cannot reach broker {target}{_PORTS.get(frozenset(each), '')}"
        for (source, target), each in routes.items()
    ]
    more = [f"and {len(texts) - MAX_PAIRS} more"] if len(texts) > MAX_PAIRS else []
    return ", ".join(texts[:MAX_PAIRS] + more)


def describe_disk(broker_id: int, disk: DiskVitals) -> str:
    """Say which disk is slow, and by how much."""
    path = disk.path[:MAX_PATH] or f"directory {disk.directory_id[:16].hex()}"
    best = f"{disk.usual_flush_us / 1000:.1f} ms" if disk.usual_flush_us else "under 1 ms"  # the clock's step
    return (
        f"broker {broker_id} has a slow disk: a flush of {path} takes {disk.flush_us / 1000:.0f} ms, "
        f"and at best took {best}"
    )


def doubts(patients: Patients, found: Findings) -> list[Doubt]:
    """Return the trouble that no broker's mark explains."""
    aside = {key for key, each in patients.items() if each.mark is not None}
    result = []
    if links := [each for each in found.broken if aside.isdisjoint((each.source, each.target))]:
        ends = {end for each in links for end in (each.source, each.target)} - {COORDINATOR}
        result.append(Doubt(kind=DOUBTFUL_LINK, broker_ids=sorted(ends), text=describe_links(links)))
    for broker_id, disk in found.slow.items():
        if broker_id not in aside:
            result.append(
                Doubt(kind=DOUBTFUL_DISK, broker_ids=[broker_id], text=describe_disk(broker_id, disk))
            )
    return [*result, *_closed_record_ports(patients)]


def _closed_record_ports(patients: Patients) -> Iterator[Doubt]:
    refused: dict[int, list[int]] = {}
    for source, patient in sorted(patients.items()):
        for link in patient.vitals.links if patient.mark is None else ():
            if link.record_port_closed and link.broker_id in patients:
                refused.setdefault(link.broker_id, []).append(source)
    for target, sources in sorted(refused.items()):
        who = f"broker {sources[0]}" if len(sources) == 1 else f"{len(sources)} brokers"
        text = f"{who} could not connect to the record port of broker {target}, so records travel over gRPC"
        yield Doubt(kind=CLOSED_RECORD_PORT, broker_ids=[target], text=text)
