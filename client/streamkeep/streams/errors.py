"""The errors of a streams application."""

from __future__ import annotations

from typing import NamedTuple

from streamkeep_common.errors import StreamkeepError


class Refusal(NamedTuple):
    """One reason why a program must not run, what to do about it, and the `FILE:LINE` that it concerns."""

    problem: str
    advice: str
    line: str = ""

    @property
    def located(self) -> str:
        return f"{self.line}: {self.problem}" if self.line else self.problem


class TopologyError(StreamkeepError):
    """Raised when an application's steps are incompatible with each other, with its topics, or with the state
    that earlier runs stored. At a start, it lists all reasons, each with the program's file and line.
    """

    advice = "Nothing was changed."
    refusals: tuple[Refusal, ...] = ()


class ProcessingError(StreamkeepError):
    """Raised when a record cannot be decoded or encoded, or when a user's function raises an exception.
    `__cause__` is the original error.
    """

    advice = (
        "The record was not committed and is read again at the next start. If the input's fields have "
        "changed, accept both forms: give a new field a default, and read a renamed one under both names. "
        "To continue without such records, pass App(errors='skip') or the name of a dead-letter topic."
    )


class StateError(StreamkeepError):
    """Raised when state would not read back unchanged after being stored, or when stored state cannot be
    read."""

    advice = "Declare the value's type with value= or state= on the step that produces it."


class NotReadyError(StreamkeepError):
    """Raised by a query for state that is still being restored or loaded, or whose application has
    stopped."""

    retriable = True
    advice = "Try again later, or wait with app.wait_until_ready()."


class NotOwnerError(NotReadyError):
    """Raised by a query for a key or a partition whose task runs in another process."""

    advice = "Ask the process that table.owner(key) or table.owners() names. Tasks move in a rebalance."
