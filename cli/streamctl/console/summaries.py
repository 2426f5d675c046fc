"""Builds the sentences and table cells with which several console pages describe problems, rates and lag.

This module performs no I/O.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from streamctl.console.charts import sparkline
from streamctl.console.history import LAG, RATE, History
from streamctl.console.listing import (
    MISSING,
    NOT_KNOWN,
    Grid,
    Shown,
    group_url,
    links,
    rate_text,
    topic_url,
    url,
)
from streamctl.console.rendering import number_text, plural, sentence
from streamctl.console.snapshot import GroupSummary, Snapshot, TopicSummary
from streamctl.reports import health_kinds as kinds
from streamctl.reports.collecting_sinks import SINK_GROUP_PREFIX
from streamctl.reports.problems import EVERY, Problem, faults, notices, warnings
from streamctl.reports.table import Table
from streamctl.reports.topics import Shortfall
from streamctl.reports.unknown import UNKNOWN, total_text
from streamctl.text import seconds_text

_PARTITION_STATES = {
    Shortfall.NO_LEADER: (
        "bad",
        "has no leader",
        "have no leader",
        "Records there can be neither read nor written.",
    ),
    Shortfall.UNDER_MIN_ISR: (
        "bad",
        "has too few in-sync replicas",
        "have too few in-sync replicas",
        "Writes there fail.",
    ),
    Shortfall.UNDER_REPLICATED: (
        "warn",
        "is under-replicated",
        "are under-replicated",
        "Reads and writes still work.",
    ),
}
"""The problem states of a partition, worst first.

Each has its severity (which sets its color), its wording for one and for several partitions, and a
description of its effect.
"""
_SHORTFALLS = {
    kinds.NO_LEADER: Shortfall.NO_LEADER,
    kinds.UNDER_MIN_ISR: Shortfall.UNDER_MIN_ISR,
    kinds.UNDER_REPLICATED: Shortfall.UNDER_REPLICATED,
    kinds.REPLICAS_SET_ASIDE: Shortfall.UNDER_REPLICATED,
}
_VERBS = {
    kinds.BROKER_FENCED: " is ",
    kinds.BROKER_OVERLOADED: " is ",
    kinds.BROKER_UNRESPONSIVE: " ",
    kinds.COORDINATOR_UNREACHABLE: " is ",
    kinds.LOG_DIR_NOT_ONLINE: " is ",
}
"""What joins a subject and its message into a sentence. The other kinds get a colon."""
_WORKLOADS = {
    "connector": ("Connector", "bad", "/connector", "/connectors"),
    "mirror": ("Mirror link", "bad", "/mirror", "/mirrors"),
    "transaction": ("Topic", "warn", "", "/transactions"),
    "queue": ("Queue", "warn", "/queue", "/queues"),
    "schedule": ("Schedule", "warn", "", "/queues"),
}
"""For each kind of workload: the noun before a name, the severity, the page of one, and the page of all."""
_MAX_OF_A_KIND = 5
_TONES = ("bad", "warn", "idle")
"""The severities of findings, worst first. The last is that of notices."""


class Finding(NamedTuple):
    """A problem to show in the console: its severity (`tone`), a sentence, and a link to the related page."""

    tone: str
    text: str
    href: str
    label: str
    command: str = ""
    is_warning: bool = False
    """Whether it is a notice which says that protection is gone, or soon will be."""


def findings(snapshot: Snapshot) -> list[Finding]:
    """Return the cluster's problems, with one sentence for all partitions in the same state."""
    servers = [
        ranked(_of_sickness(each) or _of_server(each), each)
        for each in snapshot.problems
        if each.health_kind not in _SHORTFALLS
    ]
    behind = [each for each in furthest_behind(snapshot.groups.values()) if each.is_falling_behind]
    losing = _of_groups([each for each in behind if each.loses_ground], "warn", "falling behind")
    stuck = _of_groups([each for each in behind if not each.loses_ground], "idle", "stuck")
    return [*servers, *_of_partitions(snapshot), *losing, *stuck]


def ranked(shown: Finding, problem: Problem) -> Finding:
    """Show a notice as one, with its rank, whatever its subject."""
    return shown._replace(tone="idle", is_warning=problem.is_warning) if problem.is_notice else shown


def worst_first(found: Iterable[Finding]) -> list[Finding]:
    return sorted(found, key=lambda each: (_TONES.index(each.tone), not each.is_warning))


def _of_groups(groups: Sequence[GroupSummary], tone: str, state: str) -> Iterator[Finding]:
    for each in groups[:3]:
        yield Finding(tone, progress_sentence(each), group_url(each.name), "Explain")
    if len(groups) > 3:
        yield Finding(tone, f"{plural(len(groups), 'group')} in all are {state}.", "/groups", "Groups")


def workload_findings(problems: Sequence[Problem]) -> Iterator[Finding]:
    """Yield the first few findings of each rank and kind of workload, and a count if there are more."""
    yield from _of_workloads(faults(problems), "problem")
    for each in _of_workloads(warnings(problems), "warning"):
        yield each._replace(tone="idle", is_warning=True)
    others = [each for each in notices(problems) if not each.is_warning]
    yield from (each._replace(tone="idle") for each in _of_workloads(others, "notice"))


def _of_workloads(problems: Sequence[Problem], noun: str) -> Iterator[Finding]:
    for kind, (subject, tone, page, overview) in _WORKLOADS.items():
        own = [each for each in problems if each.kind == kind]
        for each in own[:_MAX_OF_A_KIND]:
            text = each.problem.rstrip(".")
            if each.name == EVERY:
                yield Finding("warn", f"The {kind}s {text}.", overview, "Details")
            else:
                href = url(page, name=each.name) if page else overview
                yield Finding(tone, f"{subject} {each.name}: {text}.", href, "Details")
        if len(own) > _MAX_OF_A_KIND:
            yield Finding(
                tone, f"There are {plural(len(own), f'{kind} {noun}')} in all.", overview, "View all"
            )


def _of_sickness(problem: Problem) -> Finding | None:
    text = problem.problem
    if problem.kind in ("link", "disk"):
        return Finding("idle", f"{text[:1].upper()}{text[1:]}.", "/cluster", "Cluster")
    if problem.kind == "replication":
        return Finding("idle", f"{text[:1].upper()}{text[1:]}.", url("/topics", sort="REPLICAS"), "Topics")
    if problem.health_kind is kinds.BROKER_SET_ASIDE:
        return Finding("warn", f"Broker {problem.name} is {text}.", "/cluster", "Cluster")
    return None


def _of_server(problem: Problem) -> Finding:
    if problem.health_kind is kinds.GROUPS_UNCHECKED:
        return Finding(
            "warn", f"Not all groups can be read: {problem.value('reason').rstrip('.')}.", "/groups", "Groups"
        )
    text = problem.problem.rstrip(".")
    if problem.kind == "quorum":
        return Finding("bad", f"There is {text}.", "/cluster", "Cluster")
    if problem.kind == "tier":
        return Finding("warn", f"Tiered storage, {problem.name}: {text}.", "/cluster", "Cluster")
    if problem.kind in ("rack", "machine"):
        opening = f"Topic {problem.name} has a" if problem.kind == "rack" else "Some"
        return Finding("warn", f"{opening} {text}.", "/cluster", "Cluster")
    if problem.kind in ("balance", "restore"):
        opening = f"The {problem.name} are" if problem.kind == "balance" else problem.name
        return Finding("idle", f"{opening} {text}.", "/cluster", "Cluster")
    subject = "Log directory" if problem.kind == "log-dir" else problem.kind.capitalize()
    verb = _VERBS.get(problem.health_kind, ": ")
    return Finding("bad", f"{subject} {problem.name}{verb}{text}.", "/cluster", "Cluster")


def _of_partitions(snapshot: Snapshot) -> Iterator[Finding]:
    for state, (tone, singular, several, effect) in _PARTITION_STATES.items():
        topics = _topics_with(state, snapshot)
        if not topics:
            continue
        is_one = len(set(topics)) == 1
        where = topics[0] if is_one else plural(len(set(topics)), "topic")
        phrase = singular if len(topics) == 1 else several
        text = f"{plural(len(topics), 'partition')} of {where} {phrase}. {effect}"
        href = topic_url(topics[0], "partitions") if is_one else url("/topics", sort="-STATE", internal=1)
        yield Finding(tone, text, href, "Partitions" if is_one else "Topics")


def topic_states(snapshot: Snapshot) -> dict[str, Shown]:
    """Return each topic's STATE cell, which shows its worst partition's state. Worse states sort last."""
    states = defaultdict(lambda: NOT_KNOWN if snapshot.is_stale else Shown("ok", 0, tone="good"))
    for rank, (state, (tone, *_)) in enumerate(reversed(_PARTITION_STATES.items()), 1):
        for topic in _topics_with(state, snapshot):
            states[topic] = Shown(state.value, rank, tone=tone)
    return states


def _topics_with(shortfall: Shortfall, snapshot: Snapshot) -> list[str]:
    """Return the topic of each partition that has this shortfall."""
    return [each.topics[0] for each in snapshot.problems if _SHORTFALLS.get(each.health_kind) is shortfall]


def furthest_behind(groups: Iterable[GroupSummary]) -> list[GroupSummary]:
    return sorted(groups, key=lambda each: (-(each.lag or 0), each.name))


def progress_sentence(group: GroupSummary) -> str:
    """Say how far behind a group is, and whether it is catching up."""
    subject = f"Group {group.name}"
    if group.lag is None:
        return f"The lag of group {group.name} is unknown, because offsets are missing or unreadable."
    amount = ("up to " if group.is_bound else "") + plural(group.lag, group.unit)
    if group.is_partial:
        lag = f"is {amount} behind in the topics that you may describe, and also "
        return f"{subject} {lag if group.topics else ''}reads topics that are hidden from you."
    if not group.lag:
        return f"{subject} has read all records."
    outlook = f", and its queue is {group.pace_state}" if group.pace_state else _outlook(group)
    return f"{subject} is {amount} behind{outlook}."


def _outlook(group: GroupSummary) -> str:
    if not group.members:
        return ", and has no members"
    if not group.is_overdue:
        is_sink = group.name.startswith(SINK_GROUP_PREFIX)
        # A job may have been sent long before it is due.
        calm = ", and is keeping up" if group.unit == "job" else ", all from the last minute"
        return ", which its sink is about to write" if is_sink else calm
    if (rates := group.rates) is None or group.obstacle:
        return f", and {group.obstacle}" if group.obstacle else ", some for over a minute"
    if group.is_falling_behind:
        return f", and falls further by {rate_text(rates.in_per_s - rates.out_per_s)} per second"
    if rates.catch_up_s is None:
        return ", and is not catching up"
    return f", and will catch up in {seconds_text(rates.catch_up_s)}"


def progress_cell(group: GroupSummary) -> Shown:
    if group.lag is None or group.is_partial:
        return NOT_KNOWN
    return Shown(group.pace_state, tone="idle") if group.pace_state else _progress(group)


def _progress(group: GroupSummary) -> Shown:
    if not group.lag or (group.members and not group.is_overdue):
        return Shown("keeping up" if group.lag else "caught up", tone="good")
    if not group.members:
        return Shown("stopped", tone="idle")
    if group.rates is None or group.obstacle:
        return Shown("stuck" if group.obstacle else "behind", tone="warn")
    if group.rates.catch_up_s is None:
        return Shown("falling behind" if group.is_falling_behind else "stalled", tone="warn")
    return Shown(f"{seconds_text(group.rates.catch_up_s)} to catch up", tone="idle")


def rate_cell(topic: TopicSummary, history: History) -> Shown:
    if topic.rate is None:
        return NOT_KNOWN
    return Shown(
        rate_text(topic.rate), topic.rate or 0, trend=partial(sparkline, history, (RATE, topic.name))
    )


def lag_cell(group: GroupSummary, history: History) -> Shown:
    if group.lag is None or (group.is_partial and not group.topics):
        return NOT_KNOWN
    trend = None if group.is_partial else partial(sparkline, history, (LAG, group.name))
    return Shown(number_text(group.lag), group.lag or 0, trend=trend)


def lag_total(groups: Collection[GroupSummary], snapshot: Snapshot) -> str:
    """Return the sum of these groups' lags, which is a lower bound if some could not be read."""
    is_unread = bool(snapshot.groups_error) or snapshot.is_stale
    is_hidden = any(each.is_partial for each in groups) if groups else snapshot.hides_groups
    return total_text((each.lag for each in groups), number_text, is_whole=not (is_unread or is_hidden))


def missing_groups(snapshot: Snapshot) -> str:
    """Return why the snapshot may lack groups, or "" if it has them all."""
    if snapshot.is_stale:
        return "The groups cannot be read now."
    if snapshot.groups_error:
        return sentence(snapshot.groups_error)
    return "Groups and their lag are left out where ACLs hide them." if snapshot.hides_groups else ""


def missing_topics(snapshot: Snapshot) -> str:
    """Return why the snapshot may lack topics, or "" if it has them all."""
    if snapshot.is_stale:
        return "The topics cannot be read now."
    return "Topics are left out if ACLs hide them." if snapshot.hides_topics else ""


def queues_grid(table: Table) -> Grid:
    """Make each queue's name, which is its first cell, a link to its page."""
    rows = [(Shown(str(name), href=url("/queue", name=name)), *rest) for name, *rest in table.rows]
    return Grid(table.columns, rows, (*table.optional, "LEASED", "WAITING", "BLOCKED"))


def groups_grid(groups: Iterable[GroupSummary], history: History) -> Grid:
    """Return one row per group, the furthest behind first."""
    rows = [
        (
            *(
                each.name,
                each.state,
                UNKNOWN if each.state == UNKNOWN else each.members,
                links(each.topics, topic_url),
            ),
            MISSING if each.rates is None else Shown(rate_text(each.rates.out_per_s), each.rates.out_per_s),
            *(lag_cell(each, history), progress_cell(each)),
        )
        for each in furthest_behind(groups)
    ]
    columns = ("GROUP", "STATE", "MEMBERS", "TOPICS", "READ/S", "LAG", "PROGRESS")
    return Grid(columns, rows, ("STATE", "MEMBERS", "TOPICS", "READ/S"))
