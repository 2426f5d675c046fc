"""Formats the traceback of a job's error for its dead letter. This module performs no I/O."""

from __future__ import annotations

from traceback import format_exception
from types import TracebackType

from streamkeep._topics.dead_letters import MAX_FACT_CHARACTERS

_PART_CHARACTERS = 1_000
"""A frame or a message is cut to this length, so that a long message does not displace the frames."""
_OF_CHILD = "_streamkeep_traceback"


def traceback_of(error: BaseException) -> str:
    """Return the end of the traceback, without local variables, or "" if nothing was raised."""
    if (of_child := error.__dict__.get(_OF_CHILD)) is not None:
        return str(of_child)
    if error.__traceback__ is None and error.__cause__ is None:
        return ""
    try:
        parts = format_exception(type(error), error, _from_handler(error.__traceback__))
    except Exception as failure:  # An exception's own `__getattr__` may raise. It still needs a letter.
        return f"<formatting the traceback raised {type(failure).__name__}>"
    text = "".join(
        each if len(each) <= _PART_CHARACTERS else f"{each[:_PART_CHARACTERS]}...\n" for each in parts
    )
    if len(text) <= MAX_FACT_CHARACTERS:
        return text
    return "...\n" + text[4 - MAX_FACT_CHARACTERS :].partition("\n")[2]


def _from_handler(trace: TracebackType | None) -> TracebackType | None:
    """Skip the frames through which the SDK has called the handler, unless there are no others."""
    first = trace
    while first is not None and str(first.tb_frame.f_globals.get("__name__")).startswith("streamkeep."):
        first = first.tb_next
    return first or trace


def set_traceback(error: BaseException, text: str) -> None:
    """Give an error that stands for one in a child process the result of `traceback_of` there."""
    error.__dict__[_OF_CHILD] = text
