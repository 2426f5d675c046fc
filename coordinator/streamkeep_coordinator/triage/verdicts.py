"""Decides which machines are set aside, and when they return.

A machine is set aside only by contrast: a minority of the machines must explain all the trouble that is
reported. Trouble that most share, or missing evidence, therefore changes nothing. The shards of one machine
share its verdict. A machine that an operator has set aside stays so, and counts towards the minority.

All times are in seconds of running time. This module performs no I/O.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from typing import NamedTuple

from streamkeep_common.image.set_aside import is_manual, is_minority
from streamkeep_coordinator.triage.evidence import COORDINATOR, Evidence, Findings, Link, Machine, Patients
from streamkeep_coordinator.triage.wording import describe_disk, describe_links, doubts
from streamkeep_proto.v1.metadata_pb2 import BROKEN_LINK, SLOW_DISK, SetAside
from streamkeep_proto.v1.vitals_pb2 import LINK_FAILURE_UNSPECIFIED, LINK_SILENT, Doubt, LinkVitals

HOLD_S, MAX_HOLD_S = 30.0, 960.0
"""How long a machine must be well before it returns. This doubles with each relapse."""
RELAPSE_S = 300.0
"""A verdict is a relapse if the machine returned this recently."""


class Verdicts(NamedTuple):
    """What to do now."""

    changes: dict[int, SetAside | None]
    """The new mark of each broker whose standing changes, or None if it returns. Those come first."""
    doubts: list[Doubt]
    suspects_coordinator: bool = False
    """Whether half of the machines find this coordinator silent on all connections, so it should resign."""
    successor: int = 0
    """A coordinator to which most machines can connect while they cannot to this one, or 0."""
    stranded: Collection[int] = ()
    """The brokers that can connect to neither, and would therefore be fenced after a hand-over."""


class _Suspicion(NamedTuple):
    """A sort key for the machines at the ends of doubtful links. The greatest is the likeliest culprit."""

    is_only_explanation: bool
    """Some trouble involves no other machine: with its heartbeats, its metadata, or between its shards."""
    doubtful_links: int
    is_aside: bool
    has_degraded_disk: bool
    fewest_leaders: int
    highest_id: tuple[int, str]


class Triage:
    """Judges the brokers' measurements. `timeout_s` is the session timeout."""

    def __init__(self, timeout_s: float) -> None:
        self._evidence = Evidence(timeout_s)
        self._well_since: dict[Machine, float] = {}
        self._returned: dict[Machine, tuple[float, float]] = {}
        """When each machine last returned, and after which hold."""

    def decide(self, patients: Patients, now: float, *, own_lag_s: float = 0.0) -> Verdicts:
        """Return the verdicts. Call this a few times a second. `own_lag_s` is this coordinator's lag."""
        found = self._evidence.weigh(patients, now, own_lag_s=own_lag_s)
        machines = {each.machine for each in patients.values()}
        unexplained = doubts(patients, found)
        silent = [link for link, each in found.doubtful.items() if _is_silent(each)]
        should_resign = bool(found.broken) and _implicate_coordinator(patients, silent, machines)
        successor, stranded = _successor(patients, found, machines)
        if _implicate_coordinator(patients, found.doubtful, machines):
            others = {link: each for link, each in found.doubtful.items() if link.target != COORDINATOR}
            found = found._replace(doubtful=others)
        suspects = _suspects(patients, found)
        is_clear = is_minority(suspects, machines)
        manual = {each.machine for each in patients.values() if is_manual(each.mark)}
        accused = _accuse(patients, found, suspects, machines) if is_clear else {}
        accused = _fit_beside(manual, accused, machines)
        assert not accused or is_minority(accused, machines), "only a minority is accused"
        unwell = {patients[each].machine for each in found.ailing}.union(
            suspects, *(() if is_clear else (_ends(patients, link) for link in found.doubtful))
        )
        self._well_since = {each: self._well_since.get(each, now) for each in machines - unwell}
        changes = self._changes(patients, accused, manual, machines, now)
        return Verdicts(changes, unexplained, should_resign, successor, stranded)

    def _changes(
        self,
        patients: Patients,
        accused: dict[Machine, SetAside],
        manual: set[Machine],
        machines: set[Machine],
        now: float,
    ) -> dict[int, SetAside | None]:
        aside = {each.machine: each.mark for each in patients.values() if each.mark is not None}
        back = {
            machine
            for machine, mark in aside.items()
            if machine not in accused
            and machine not in manual
            and now - self._well_since.get(machine, math.inf) >= mark.hold_ms / 1000
        }
        if accused and not is_minority((aside.keys() - back) | accused.keys(), machines):
            back = aside.keys() - accused.keys() - manual  # make room for the better explanation
        assert back.isdisjoint([*accused, *manual]), "no machine returns against a verdict or an operator"
        assert not accused or is_minority((aside.keys() - back) | accused.keys(), machines), (
            "a verdict leaves most machines in service"
        )
        for machine in back:
            self._returned[machine] = now, aside[machine].hold_ms / 1000
        for machine, mark in accused.items():
            mark.hold_ms = (
                aside[machine].hold_ms if machine in aside else round(1e3 * self._hold_s(machine, now))
            )
        changes: dict[int, SetAside | None] = {
            key: None for key, each in patients.items() if each.mark is not None and each.machine in back
        }
        for key, each in patients.items():
            if each.machine in accused and _is_news(accused[each.machine], each.mark):
                changes[key] = accused[each.machine]
        return changes

    def _hold_s(self, machine: Machine, now: float) -> float:
        returned_at, held_s = self._returned.get(machine, (-math.inf, 0.0))
        return min(2 * held_s, MAX_HOLD_S) if now - returned_at < RELAPSE_S else HOLD_S


def _is_silent(report: LinkVitals) -> bool:
    """Return whether more fails than connecting. If not, sessions that were ended could not be reopened."""
    return report.failure in (LINK_SILENT, LINK_FAILURE_UNSPECIFIED) and not report.old_connection_works


def _implicate_coordinator(patients: Patients, links: Iterable[Link], machines: Collection[Machine]) -> bool:
    """Return whether these links lead to the coordinator from several machines, and from at least half."""
    sources = {patients[each.source].machine for each in links if each.target == COORDINATOR}
    return len(sources) > 1 and not is_minority(sources, machines)


def _successor(patients: Patients, found: Findings, machines: Collection[Machine]) -> tuple[int, list[int]]:
    """Return a standby at which most machines, whose links to this one are broken, could open sessions.

    Also return the brokers that could not.
    """
    reached_by: defaultdict[int, set[Machine]] = defaultdict(set)
    for patient in (patients[each.source] for each in found.broken if each.target == COORDINATOR):
        for standby in patient.vitals.reachable_standbys:
            reached_by[standby].add(patient.machine)
    best = max(reached_by, key=lambda each: len(reached_by[each]), default=0)
    if 2 * len(reached_by[best]) <= len(machines):
        return 0, []
    failing = (each.source for each in found.doubtful if each.target == COORDINATOR)
    return best, [each for each in failing if best not in patients[each].vitals.reachable_standbys]


def _fit_beside(
    manual: set[Machine], accused: dict[Machine, SetAside], machines: set[Machine]
) -> dict[Machine, SetAside]:
    """Return the first verdicts that still make a minority with the machines that are set aside by hand."""
    fitting: dict[Machine, SetAside] = {}
    for machine, mark in accused.items():
        if machine not in manual and is_minority({*manual, *fitting, machine}, machines):
            fitting[machine] = mark
    return fitting


def _is_news(verdict: SetAside, mark: SetAside | None) -> bool:
    """Return whether a verdict changes a mark. A broken link outweighs a slow disk, which can keep up."""
    return mark is None or (mark.cause, verdict.cause) == (SLOW_DISK, BROKEN_LINK)


def _ends(patients: Patients, link: Link) -> frozenset[Machine]:
    return frozenset(patients[each].machine for each in (link.source, link.target) if each != COORDINATOR)


def _suspects(patients: Patients, found: Findings) -> list[Machine]:
    """Return few machines without which nothing is in doubt, the likeliest culprit first."""
    doubted = {_ends(patients, link) for link in found.doubtful}
    doubted |= {frozenset([patients[each].machine]) for each in found.unheard}
    if not doubted:
        return []
    aside = {each.machine for each in patients.values() if each.mark is not None}
    slow = {patients[each].machine for each in found.degraded}
    leaders: Counter[Machine] = Counter()
    for each in patients.values():
        leaders[each.machine] += each.leaders
    suspects: list[Machine] = []
    while doubted and is_minority(suspects, leaders):
        degrees = Counter(machine for ends in doubted for machine in ends)
        suspicions = {
            each: _Suspicion(
                is_only_explanation=frozenset([each]) in doubted,
                doubtful_links=degree,
                is_aside=each in aside,
                has_degraded_disk=each in slow,
                fewest_leaders=-leaders[each],
                highest_id=each[::-1],
            )
            for each, degree in degrees.items()
        }
        suspects.append(max(suspicions, key=suspicions.__getitem__))
        doubted = {ends for ends in doubted if suspects[-1] not in ends}
    return suspects


def _accuse(
    patients: Patients, found: Findings, suspects: list[Machine], machines: set[Machine]
) -> dict[Machine, SetAside]:
    """Return the suspects with broken links and then, within a minority, the machines with degraded disks."""
    accused: dict[Machine, SetAside] = {}
    blamed = {each.machine for each in patients.values() if each.mark and each.mark.cause == BROKEN_LINK}
    # Mere doubt must not shift the blame to a link's other end: a verdict makes the other brokers busy.
    unexplained = [link for link in found.broken if blamed.isdisjoint(_ends(patients, link))]
    for at, machine in enumerate(suspects):
        own = [
            link
            for link in found.doubtful
            if machine in (ends := _ends(patients, link)) and ends.isdisjoint(suspects[:at])
        ]
        if not set(own).isdisjoint(found.broken if machine in blamed else unexplained):
            accused[machine] = SetAside(cause=BROKEN_LINK, reason=describe_links(own, found))
    for broker_id, disk in found.degraded.items():
        machine = patients[broker_id].machine
        if is_minority({*suspects, *accused, machine}, machines):
            accused.setdefault(machine, SetAside(cause=SLOW_DISK, reason=describe_disk(broker_id, disk)))
    return accused
