"""The state of a job on the worker that holds it, and the changes that it may undergo.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Generic, Literal, TypeVar

Status = Literal[
    "leased", "staged", "dying", "acknowledged", "dead", "released", "postponed", "retried", "lost"
]
""""staged" means that a transaction is committing the job's acknowledgement, and "dying" that its dead letter
is being written.
"""

TRANSITIONS: Mapping[Status, frozenset[Status]] = {
    "leased": frozenset({"staged", "dying", "acknowledged", "released", "postponed", "retried", "lost"}),
    "staged": frozenset({"leased", "acknowledged", "released", "retried", "lost"}),
    "dying": frozenset({"dead", "released", "lost"}),
}
"""The statuses that can follow each status in which the worker holds the job. The others are final."""

L = TypeVar("L")
R = TypeVar("R")


class JobState(Generic[L, R]):
    """What a worker knows about one delivery of a job. Only its methods change it.

    status          changes along TRANSITIONS.
    is_interrupted  the handler was told to stop, so its result is ignored.
    verdict         the outcome that the handler has asked for, if any.
    """

    __slots__ = ("is_interrupted", "lease", "status", "verdict")

    def __init__(self, lease: L) -> None:
        self.lease = lease
        self.status: Status = "leased"
        self.is_interrupted = False
        self.verdict: R | None = None

    def move(self, status: Status) -> None:
        if status not in TRANSITIONS.get(self.status, ()):
            raise AssertionError(f"a job that is {self.status} cannot become {status}")
        self.status = status

    def interrupt(self) -> None:
        self.is_interrupted = True

    def request(self, verdict: R) -> None:
        self.verdict = verdict
