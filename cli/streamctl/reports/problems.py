"""The problems that `cluster health`, `group explain` and the console report, and their output."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from streamctl.reports.table import Table


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem, and the `name` of what it affects. `kind` is a category such as broker or partition."""

    kind: str
    name: str
    problem: str


@dataclass(frozen=True, slots=True)
class Lasting(Problem):
    """A problem that stays until somebody acts, so that there is no use in waiting for it to end."""


@dataclass(frozen=True, slots=True)
class Notice(Lasting):
    """Something that is worth listing, but is normal in a working cluster, and so leaves it healthy."""


@dataclass(frozen=True, slots=True)
class TopicsNotice(Notice):
    """A notice that names `topics`. A user who may not describe all of them sees only `unnamed`, if any."""

    topics: Sequence[str]
    unnamed: str = ""

    def without_names(self) -> Problem | None:
        return Notice(self.kind, self.name, self.unnamed) if self.unnamed else None


@dataclass(frozen=True, slots=True)
class Damage(Problem):
    """Damaged logs of `topics`. A user who may not describe all of them learns only that there is damage."""

    topics: Sequence[str]

    def without_names(self) -> Problem:
        return Problem(self.kind, self.name, "damaged in topics that you may not describe")


def faults(found: Sequence[Problem]) -> list[Problem]:
    """Return the problems that make a cluster unhealthy."""
    return [each for each in found if not isinstance(each, Notice)]


def notices(found: Sequence[Problem]) -> list[Problem]:
    return [each for each in found if isinstance(each, Notice)]


def passing(found: Sequence[Problem]) -> list[Problem]:
    """Return the problems that may end by themselves, as they do after a restart."""
    return [each for each in found if not isinstance(each, Lasting)]


def health_fields(found: Sequence[Problem]) -> dict[str, object]:
    return {
        "healthy": not faults(found),
        "problems": [_fields(each) for each in faults(found)],
        "notices": [_fields(each) for each in notices(found)],
    }


def _fields(found: Problem) -> dict[str, str]:
    return {"kind": found.kind, "name": found.name, "problem": found.problem}


def problems_table(found: Sequence[Problem]) -> Table:
    return Table(("WHAT", "NAME", "PROBLEM"), [(each.kind, each.name, each.problem) for each in found])
