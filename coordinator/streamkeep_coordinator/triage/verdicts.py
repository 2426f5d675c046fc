"""Decides which machines are set aside, and when they return.

A machine is set aside only by contrast: a minority of the machines must explain all the trouble that is
reported. Trouble that most share, or missing evidence, therefore changes nothing. The shards of one machine
share its verdict.

All times are in seconds of running time. This module performs no I/O.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from streamkeep_coordinator.triage.evidence import COORDINATOR, Evidence, Findings, Link, Machine, Patients
from streamkeep_coordinator.triage.wording import describe_disk, describe_links, doubts
from streamkeep_proto.v1.metadata_pb2 import BROKEN_LINK, SLOW_DISK, SetAside
from streamkeep_proto.v1.vitals_pb2 import Doubt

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
    """Whether the links of half of the machines to this coordinator are in doubt, so it should resign."""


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
        cut_off = {patients[each.source].machine for each in found.doubtful if each.target == COORDINATOR}
        if is_own_fault := len(cut_off) > 1 and not is_minority(cut_off, machines):
            found = found._replace(doubtful=[each for each in found.doubtful if each.target != COORDINATOR])
        suspects = _suspects(patients, found)
        is_clear = is_minority(suspects, machines)
        accused = _accuse(patients, found, suspects, machines) if is_clear else {}
        unwell = {patients[each].machine for each in found.ailing}.union(
            suspects, *(() if is_clear else (_ends(patients, link) for link in found.doubtful))
        )
        self._well_since = {each: self._well_since.get(each, now) for each in machines - unwell}
        changes = self._changes(patients, accused, machines, now)
        return Verdicts(changes, doubts(patients, found), is_own_fault and bool(found.broken))

    def _changes(
        self, patients: Patients, accused: dict[Machine, SetAside], machines: set[Machine], now: float
    ) -> dict[int, SetAside | None]:
        aside = {each.machine: each.mark for each in patients.values() if each.mark is not None}
        back = {
            machine
            for machine, mark in aside.items()
            if now - self._well_since.get(machine, math.inf) >= mark.hold_ms / 1000
        }
        if accused and not is_minority((aside.keys() - back) | accused.keys(), machines):
            back = aside.keys() - accused.keys()  # make room for the better explanation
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


def is_minority(some: Collection[Machine], machines: Collection[Machine]) -> bool:
    """Return whether these are fewer than half of the machines."""
    return 2 * len(some) < len(machines)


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
        guilt = {
            each: (
                frozenset([each]) in doubted,
                degree,
                each in aside,
                each in slow,
                -leaders[each],
                each[::-1],
            )
            for each, degree in degrees.items()
        }
        suspects.append(max(guilt, key=guilt.__getitem__))
        doubted = {ends for ends in doubted if suspects[-1] not in ends}
    return suspects


def _accuse(
    patients: Patients, found: Findings, suspects: list[Machine], machines: set[Machine]
) -> dict[Machine, SetAside]:
    """Return the suspects with broken links and then, within a minority, the machines with degraded disks."""
    accused: dict[Machine, SetAside] = {}
    for at, machine in enumerate(suspects):
        own = [
            link
            for link in found.doubtful
            if machine in (ends := _ends(patients, link)) and ends.isdisjoint(suspects[:at])
        ]
        if not set(own).isdisjoint(found.broken):
            accused[machine] = SetAside(cause=BROKEN_LINK, reason=describe_links(own))
    for broker_id, disk in found.degraded.items():
        machine = patients[broker_id].machine
        if is_minority({*suspects, *accused, machine}, machines):
            accused.setdefault(machine, SetAside(cause=SLOW_DISK, reason=describe_disk(broker_id, disk)))
    return accused
