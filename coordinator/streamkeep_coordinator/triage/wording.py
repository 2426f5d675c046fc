"""Puts the evidence about links and disks into words for operators.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from streamkeep_common.image.set_aside import is_manual
from streamkeep_coordinator.triage.evidence import COORDINATOR, Findings, Link, Patients
from streamkeep_proto.v1.vitals_pb2 import (
    CALL_ROUTE,
    CLOSED_RECORD_PORT,
    DOUBTFUL_DISK,
    DOUBTFUL_LINK,
    LINK_REFUSED,
    LINK_SILENT,
    LINK_UNRESOLVED,
    LINK_UNTRUSTED,
    NO_DESCRIPTORS,
    RECORD_ROUTE,
    UNRESOLVED_NAMES,
    DiskVitals,
    Doubt,
    LinkVitals,
)

MAX_PAIRS = 4
"""The most pairs of servers in one text. A verdict must stay small, to pass where large packets do not."""
MAX_PATH = 200
MAX_NAME = 253

_PORTS = {
    frozenset([RECORD_ROUTE]): " (record port)",
    frozenset([CALL_ROUTE]): " (gRPC port)",
    frozenset([RECORD_ROUTE, CALL_ROUTE]): " (gRPC and record ports)",
}
_CAUSES = {  # the most telling first
    LINK_UNTRUSTED: "a certificate or login is rejected",
    LINK_UNRESOLVED: "its name does not resolve",
    LINK_REFUSED: "the connection is refused",
    LINK_SILENT: "it is silent",
}


def describe_links(links: Iterable[Link], found: Findings) -> str:
    """Say who cannot reach whom, by which route, and why. The links must be doubtful."""
    pairs: dict[tuple[int, int], dict[Link, LinkVitals]] = {}
    for link in sorted(links):
        pairs.setdefault((link.source, link.target), {})[link] = found.doubtful[link]
    texts = [_describe_pair(*pair, reports) for pair, reports in pairs.items()]
    more = [f"and {len(texts) - MAX_PAIRS} more"] if len(texts) > MAX_PAIRS else []
    return ", ".join(texts[:MAX_PAIRS] + more)


def _describe_pair(source: int, target: int, reports: Mapping[Link, LinkVitals]) -> str:
    failures = {each.failure for each in reports.values()}
    failure = next((each for each in _CAUSES if each in failures), None)
    cause = "" if failure is None else f" because {_CAUSES[failure]}"
    if failure == LINK_SILENT and any(each.old_connection_works for each in reports.values()):
        cause += " on new connections"
    elif target == COORDINATOR and failure in (None, LINK_SILENT):  # although heartbeats arrive
        return f"broker {source} cannot exchange large messages with the active coordinator"
    peer = "the active coordinator" if target == COORDINATOR else f"broker {target}"
    ports = _PORTS.get(frozenset(each.route for each in reports), "")
    return f"broker {source} cannot reach {peer}{ports}{cause}"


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
    aside = {key for key, each in patients.items() if each.mark is not None and not is_manual(each.mark)}
    result = []
    if links := [each for each in found.broken if aside.isdisjoint((each.source, each.target))]:
        ends = {end for each in links for end in (each.source, each.target)} - {COORDINATOR}
        result.append(Doubt(kind=DOUBTFUL_LINK, broker_ids=sorted(ends), text=describe_links(links, found)))
    for broker_id, disk in found.slow.items():
        if broker_id not in aside:
            result.append(
                Doubt(kind=DOUBTFUL_DISK, broker_ids=[broker_id], text=describe_disk(broker_id, disk))
            )
    return [*result, *_closed_record_ports(patients), *_unresolved_names(patients), *_shortages(patients)]


def _unresolved_names(patients: Patients) -> Iterator[Doubt]:
    if sources := sorted(key for key, each in patients.items() if each.vitals.unresolved_name):
        name = patients[sources[0]].vitals.unresolved_name[:MAX_NAME]
        text = (
            f"names do not resolve for {_who(sources)}, such as {name}: check DNS, and restart no server "
            "meanwhile, because only running ones have the last known addresses"
        )
        yield Doubt(kind=UNRESOLVED_NAMES, broker_ids=sources, text=text)


def _shortages(patients: Patients) -> Iterator[Doubt]:
    for broker_id, patient in sorted(patients.items()):
        if patient.vitals.lacks_descriptors:
            text = (
                f"broker {broker_id} is out of file descriptors, so it accepts no connections: raise its "
                "limit on open files, or find the client that holds so many connections"
            )
            yield Doubt(kind=NO_DESCRIPTORS, broker_ids=[broker_id], text=text)


def _who(broker_ids: list[int]) -> str:
    return f"broker {broker_ids[0]}" if len(broker_ids) == 1 else f"{len(broker_ids)} brokers"


def _closed_record_ports(patients: Patients) -> Iterator[Doubt]:
    refused: dict[int, list[int]] = {}
    for source, patient in sorted(patients.items()):
        for link in patient.vitals.links if patient.mark is None else ():
            if link.record_port_closed and link.broker_id in patients:
                refused.setdefault(link.broker_id, []).append(source)
    for target, sources in sorted(refused.items()):
        who = _who(sources)
        text = f"{who} could not connect to the record port of broker {target}, so records travel over gRPC"
        yield Doubt(kind=CLOSED_RECORD_PORT, broker_ids=[target], text=text)
