"""The status of mirror links, as JSON fields and as tables."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from streamctl.reports.table import Alarming, Cell, Table
from streamctl.reports.unknown import or_unknown
from streamkeep.mirror import codes
from streamkeep.mirror.status import MirrorStatus, MirrorTopicStatus
from streamkeep_common.findings import merged

_CALM_STATES = ("running", "copying", "promoted", "creating")


def summary_fields(link: MirrorStatus) -> dict[str, Any]:
    """Return the JSON fields of one mirror link for `mirror list`."""
    return {
        "name": link.name,
        "source": link.source,
        "state": link.state,
        "processes": link.processes,
        "lag_s": link.lag_s,
    }


def summary_table(links: Sequence[MirrorStatus]) -> Table:
    """Return a table with one row for each mirror link."""
    rows: list[list[Cell]] = [
        [
            each.name,
            each.source or None,
            _state(each.state),
            each.processes,
            len(each.topics),
            _lag(each.lag_s),
        ]
        for each in links
    ]
    return Table(("LINK", "SOURCE", "STATE", "PROCESSES", "TOPICS", "LAG"), rows, optional=("SOURCE",))


def status_fields(link: MirrorStatus) -> dict[str, Any]:
    """Return the output of `mirror status -o json`."""
    return {
        **summary_fields(link),
        "reported_s": link.reported_s,
        "topics": [_topic_fields(each) for each in link.topics],
        "errors": list(link.errors),
        "active_groups": list(link.active_groups),
        "details": [each.to_json() for each in link.details],
    }


def status_tables(link: MirrorStatus) -> list[Table]:
    """Return the tables of `mirror status`: the link's summary, its topics, and any problems."""
    rows: list[list[Cell]] = [
        [
            each.topic,
            _state(each.state),
            each.partitions,
            _lag(each.lag_s),
            None if each.state == "promoted" else or_unknown(each.lag_records),
            each.holes,
            each.cuts,
        ]
        for each in link.topics
    ]
    columns = ("TOPIC", "STATE", "PARTITIONS", "LAG", "RECORDS BEHIND", "HOLES", "CUTS")
    tables = [summary_table([link]), Table(columns, rows, optional=("PARTITIONS", "CUTS", "HOLES"))]
    notes = findings(link)
    return [*tables, Table(("NOTE",), [[each] for each in notes])] if notes else tables


def findings(link: MirrorStatus) -> list[str]:
    """Return messages for a mirror link's errors and any records, settings or offsets it did not copy."""
    compared = {
        text: f"{text} [{kind.code}]"
        for kind, text in merged(link.details)
        if kind is not codes.TOPIC_PROMOTED
    }
    found = [*(each for each in link.errors if each not in compared), *compared.values()]
    for topic in link.topics:
        name = topic.topic
        if topic.detail and not any(topic.detail in each for each in compared):
            found.append(f"{name}: {topic.detail}")
        found += [f"{name}-{number}: {error}" for number, error in topic.stopped.items()]
        if topic.holes:
            found.append(f"{name}: the source deleted {topic.lost_offsets:,} offsets before they were copied")
    named = {each.group for each in link.details}
    return found + [
        f"group {each} has members here, so its offsets are not copied"
        for each in link.active_groups
        if each not in named
    ]


def _topic_fields(topic: MirrorTopicStatus) -> dict[str, Any]:
    return {
        "topic": topic.topic,
        "state": topic.state,
        "detail": topic.detail or None,
        "partitions": topic.partitions,
        "lag_s": topic.lag_s,
        "lag_records": topic.lag_records,
        "holes": topic.holes,
        "lost_offsets": topic.lost_offsets,
        "skipped_offsets": topic.skipped_offsets,
        "cuts": topic.cuts,
        "stopped": [{"partition": number, "error": error} for number, error in topic.stopped.items()],
        "unmapped_settings": list(topic.unmapped_settings),
    }


def _state(state: str) -> str:
    return state if state in _CALM_STATES else Alarming(state)


def _lag(lag_s: float | None) -> str | None:
    return None if lag_s is None else f"{lag_s:,.1f} s"
