"""The shape of one generated consumer program, and the way in which it fails."""

from __future__ import annotations

import random
from dataclasses import dataclass

READS = ("records", "batches", "next_batches", "until")
PLAIN_COMMITS = ("each step", "explicit offsets", "on_revoked", "background", "finally")
TRANSACTIONAL_COMMITS = ("named at begin", "named late", "chosen offsets")
CLOSES = ("async with", "finally", "caught, then closed", "supervisor")

RAISED = {"exception": LookupError, "ctrl-c": KeyboardInterrupt, "exit": SystemExit}
"""Faults that the program's own code raises."""
AT_RECORDS = (*RAISED, "break", "seek back")
AT_AWAITS = ("cancel", "timeout", "kill")
IN_CALLBACKS = ("undecodable", "undecodable, caught", "ctrl-c in serializer", "ctrl-c in interceptor", "hook")
HANDLERS = ("except", "except, finally", "except, with", "nested handlers", "suppress")
"""Exceptions that the loop catches itself, in each of these ways, before it leaves with `break`."""
FAULTS = (*HANDLERS, *AT_RECORDS, *AT_AWAITS, *IN_CALLBACKS)

_STOP_THE_LOOP = ("ctrl-c", "exit", "ctrl-c in serializer", "ctrl-c in interceptor")
"""If one of these ends a task, asyncio stops its event loop, which the whole simulation shares."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The fault strikes at the `countdown`th record, await or callback. "" is a program that never fails."""

    reads: str
    commits: str
    closes: str = "async with"
    fault: str = ""
    countdown: int = 0

    @property
    def is_transactional(self) -> bool:
        return self.commits in TRANSACTIONAL_COMMITS

    @classmethod
    def draw(cls, rng: random.Random, *, is_transactional: bool) -> Plan:
        fault = rng.choice((*FAULTS, *AT_AWAITS))
        closes = rng.choice(CLOSES[:-1] if fault in _STOP_THE_LOOP else CLOSES)
        commits = rng.choice(TRANSACTIONAL_COMMITS if is_transactional else PLAIN_COMMITS)
        countdown = rng.randint(1, 25 if fault in AT_AWAITS else 4)
        if fault in HANDLERS:  # A commit() of the program's own after such a loop covers the failed record.
            return cls("records", commits if is_transactional else "on_revoked", closes, fault, countdown)
        return cls(rng.choice(READS), commits, closes, fault, countdown)
