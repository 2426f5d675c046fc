"""Health's findings as data: who may see each, and how they are printed. This module performs no I/O.

`health_kinds.py` declares the kinds. Code that treats some findings differently looks at their kind or their
subject, and never at their wording.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import NamedTuple

from streamctl.reports.table import Table
from streamkeep_common.errors import AuthorizationFailedError, StreamkeepError
from streamkeep_common.findings import Finding, Kind, Severity

EVERY = "*"
"""The name in a problem which says that a check has failed. Nothing of these kinds can have this name."""
RELAYED = "{report}"
"""The template of a finding that a server or a connector has worded, because only it has the facts."""


class Wording(NamedTuple):
    """What one case of a kind says instead. None leaves that part as it is."""

    template: str | None = None
    step: str | None = None


class Audience(Enum):
    """Who may see a finding that was made with somebody else's credentials, such as the console's."""

    CALLER = auto()
    """Nobody. Such a check must run with each user's own credentials."""
    EVERYONE = auto()
    CLUSTER = auto()
    """Those who may describe the cluster."""
    TOPICS = auto()
    """Those who may describe the finding's topics."""
    CLUSTER_AND_TOPICS = auto()
    """Those who may describe both."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthKind(Kind):
    """A kind of finding about a cluster's health. `Strictness` says which make the cluster unhealthy."""

    category: str
    """What its findings are about, such as a broker or a partition."""
    step: str = ""
    """The template of what to do next, which follows the sentence after a semicolon."""
    cases: Mapping[str, Wording] = field(default_factory=dict, compare=False)
    audience: Audience = Audience.CALLER
    is_passing: bool = False
    """Whether it may end by itself, as after a restart, so that `cluster health --wait` waits for that."""
    is_denied: bool = False
    """Whether it says only that the caller's role may not make a check."""
    without_topics: str = ""
    """The whole message for those who may describe the cluster, but not the topics. It can end with `{step}`
    if that names no topic. If it is empty, they see nothing.
    """

    def of(self, name: object, *cases: str, topics: Iterable[str] = (), **values: object) -> Problem:
        """Return a finding about the subject `name`, in the wording of these `cases`, applied in order.

        `topics` are all that its name or message can reveal.
        """
        template, step = self.template, self.step
        for each in (self.cases[case] for case in cases):
            template = template if each.template is None else each.template
            step = step if each.step is None else each.step
        worded = replace(self, template=f"{template}; {step}" if step else template)
        finding = worded(topic=None, partition=None, group=None, item=name, offsets=None, **values)
        without_topics = self.without_topics.replace("{step}", step)
        return Problem(self, finding, tuple(topics), self.is_passing, self.is_denied, without_topics)

    def of_failure(self, name: object, error: StreamkeepError, *cases: str, **values: object) -> Problem:
        """Return the finding that a check has failed, with the error as its `reason`."""
        found = self.of(name, *cases, topics=(), reason=error.message or error, **values)
        return replace(found, is_denied=isinstance(error, AuthorizationFailedError))


@dataclass(frozen=True, slots=True)
class Problem:
    """One of health's findings. `kind`, `name`, `problem` and `code` are the fields of its JSON form."""

    health_kind: HealthKind
    finding: Finding
    topics: tuple[str, ...]
    is_passing: bool
    is_denied: bool
    without_topics: str

    @property
    def kind(self) -> str:
        return self.health_kind.category

    @property
    def name(self) -> str:
        return self.finding.item or ""

    @property
    def problem(self) -> str:
        return self.finding.text

    @property
    def code(self) -> str:
        return self.finding.code

    @property
    def is_notice(self) -> bool:
        """Whether it is worth listing although the cluster serves. A warning is a notice too."""
        return self.finding.severity is not Severity.ERROR

    @property
    def is_warning(self) -> bool:
        """Whether it is a notice which says that protection is gone, or soon will be."""
        return self.finding.severity is Severity.WARNING

    @property
    def command(self) -> str:
        """The remedy that the console offers for copying, or "" if it was made without one."""
        return dict(self.finding.values).get("command", "")

    def value(self, name: str) -> str:
        """Return one of the values that it was made with."""
        return dict(self.finding.values)[name]

    def as_seen_with(self, *, topics: Collection[str], cluster: bool) -> Problem | None:
        """Return what is left of it for a user who may describe these `topics`, and perhaps the `cluster`."""
        kind = self.health_kind
        sees_topics = bool(self.topics) and all(each in topics for each in self.topics)
        is_allowed = {
            Audience.CALLER: False,
            Audience.EVERYONE: True,
            Audience.CLUSTER: cluster,
            Audience.TOPICS: sees_topics,
            Audience.CLUSTER_AND_TOPICS: cluster and sees_topics,
        }
        if is_allowed[kind.audience]:
            return self
        if cluster and self.without_topics:
            reworded = replace(self.finding, kind=replace(kind, template=self.without_topics))
            return replace(self, finding=reworded, topics=())
        return None


@dataclass(frozen=True, slots=True)
class Cause:
    """A reason for one group's lag, as `group explain` gives it. It is printed like a `Problem`."""

    kind: str
    name: str
    problem: str


@dataclass(frozen=True, slots=True)
class Strictness:
    """Which warnings make a cluster unhealthy, as every problem does."""

    fails_for_warnings: bool = False
    fails_for_denials: bool = False
    """Whether that includes the warnings about checks that the caller's role may not make."""
    exempt_codes: Collection[str] = ()
    exempt_names: Collection[str] = ()

    def failing_warnings(self, found: Sequence[Problem]) -> list[Problem]:
        if not self.fails_for_warnings:
            return []
        counted = (each for each in warnings(found) if self.fails_for_denials or not each.is_denied)
        return [each for each in counted if not self._exempts(each)]

    def _exempts(self, warning: Problem) -> bool:
        return warning.code in self.exempt_codes or warning.name in self.exempt_names


def faults(found: Sequence[Problem]) -> list[Problem]:
    """Return the problems that make a cluster unhealthy at any strictness."""
    return [each for each in found if not each.is_notice]


def notices(found: Sequence[Problem]) -> list[Problem]:
    return [each for each in found if each.is_notice]


def warnings(found: Sequence[Problem]) -> list[Problem]:
    return [each for each in found if each.is_warning]


def passing(found: Sequence[Problem]) -> list[Problem]:
    """Return the problems that may end by themselves, as they do after a restart."""
    return [each for each in found if each.is_passing]


def health_fields(found: Sequence[Problem], strictness: Strictness) -> dict[str, object]:
    return {
        "healthy": not faults(found) and not strictness.failing_warnings(found),
        "problems": [problem_fields(each) for each in faults(found)],
        "notices": [problem_fields(each) for each in notices(found)],
        "warnings": [problem_fields(each) for each in warnings(found)],
        "unchecked": [problem_fields(each) for each in found if each.is_denied],
    }


def problem_fields(found: Problem) -> dict[str, str]:
    return {"kind": found.kind, "name": found.name, "problem": found.problem, "code": found.code}


def problems_table(found: Sequence[Problem | Cause]) -> Table:
    return Table(("WHAT", "NAME", "PROBLEM"), [(each.kind, each.name, each.problem) for each in found])
