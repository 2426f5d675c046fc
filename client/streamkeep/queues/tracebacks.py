"""Formats the traceback of a job's error for its dead letter. This module performs no I/O.

An error that the handler has caught shows only its frames and its type. Its message and notes can hold the
secret that the handler meant to hide, and dead letters are kept forever.
"""

from __future__ import annotations

import re
import traceback
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from traceback import FrameSummary, StackSummary
from types import TracebackType

from streamkeep._topics.dead_letters import MAX_FACT_CHARACTERS

_PART_CHARACTERS = 1_000
"""A frame or a message is cut to this length, so that a long message does not displace the frames."""
_MAX_ERRORS = 20
_NEAR_ERRORS = 3
"""The errors beyond this many get only the room that the handler's frames leave."""
_GAP = "  ...\n"
_OF_CHILD = "_streamkeep_traceback"
_OF_GROUP = "_streamkeep_frames_of_group"
_CAUSE = "\nThe above exception was the direct cause of the following exception:\n\n"
_CONTEXT = "\nDuring handling of the above exception, another exception occurred:\n\n"
_INSTALLED = re.compile(r"[\\/](?:site|dist)-packages[\\/]([^\\/]+)")
_STANDARD_LIBRARY = str(Path(traceback.__file__).parent), "<frozen "
_REMOTE_FRAME = re.compile(r'^[ |]+File "(.+)", line (\d{1,9}), in (\S+)$', re.MULTILINE)

# The ranks of a traceback's parts. If it is too long, the last ones are left out first.
_ESSENTIAL, _OWN, _BORDER, _INNER = range(4)


@dataclass(frozen=True, slots=True)
class _Part:
    text: str
    rank: int
    distance: int
    """Orders the parts of one rank: those at the ends of a stack, and of the latest errors, come first."""


def traceback_of(error: BaseException) -> str:
    """Return the traceback, without local variables, or "" if nothing was raised."""
    if (of_child := error.__dict__.get(_OF_CHILD)) is not None:
        return str(of_child)
    if error.__traceback__ is None and error.__cause__ is None:
        return ""
    try:
        return _fitted(list(_chain(error, [], is_caught=False)))
    except Exception as failure:  # An exception's own `__getattr__` may raise. It still needs a letter.
        return f"<formatting the traceback raised {type(failure).__name__}>"


def set_traceback(error: BaseException, text: str) -> None:
    """Give an error that stands for one in a child process the result of `traceback_of` there."""
    error.__dict__[_OF_CHILD] = text


def keep_frames(error: BaseException, group: BaseException) -> None:
    """Give an error that stands for its group the frames through which that was raised."""
    error.__dict__[_OF_GROUP] = _frames(group)


def follows_another(error: BaseException) -> bool:
    """Return whether the handler has raised this error for one that it caught, which only the log shows."""
    if _OF_CHILD in error.__dict__:
        return "__notes__" in error.__dict__  # The note is the child's whole traceback.
    return _earlier(error) is not None


def _earlier(error: BaseException) -> BaseException | None:
    return error.__cause__ if error.__suppress_context__ else error.__context__


def _chain(error: BaseException, seen: list[BaseException], *, is_caught: bool) -> Iterator[_Part]:
    """Yield the parts for the errors that led to this one, for itself, and for those in its group."""

    def is_next(other: BaseException) -> bool:
        return len(seen) < _MAX_ERRORS and all(other is not each for each in seen)

    distance, rank = len(seen), _best_rank(len(seen))
    seen.append(error)
    if (earlier := _earlier(error)) is not None and is_next(earlier):
        yield from _chain(earlier, seen, is_caught=True)
        yield _Part(_CONTEXT if error.__cause__ is None else _CAUSE, _best_rank(distance + 1), distance + 1)
    yield from _stack(_frames(error), distance)
    lines = [f"{_name(type(error))}\n"] if is_caught else traceback.format_exception_only(error)
    limit = _PART_CHARACTERS // 4 if distance else _PART_CHARACTERS
    yield _Part(_cut(lines[0], limit), rank, distance)
    for index, line in enumerate(lines[1:], 1):
        yield _Part(_cut(line, _PART_CHARACTERS // 4), max(rank, _OWN), distance + len(lines) - index)
    members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    for number, member in enumerate(members, 1):
        if is_next(member):
            heading = f"\nException {number} of {len(members)} in the group:\n\n"
            yield _Part(heading, _best_rank(len(seen)), len(seen))
            yield from _chain(member, seen, is_caught=is_caught)


def _best_rank(distance: int) -> int:
    return _ESSENTIAL if not distance else _OWN if distance <= _NEAR_ERRORS else _INNER


def _name(kind: type) -> str:
    is_plain = kind.__module__ in ("builtins", "__main__")
    return kind.__qualname__ if is_plain else f"{kind.__module__}.{kind.__qualname__}"


def _frames(error: BaseException) -> list[FrameSummary]:
    if type(error).__name__ in ("RemoteTraceback", "_RemoteTraceback"):  # A process pool sends only text.
        found = _REMOTE_FRAME.findall(str(error))
        return [FrameSummary(file, int(number), function) for file, number, function in found]
    return [*error.__dict__.get(_OF_GROUP, ()), *traceback.extract_tb(_from_handler(error.__traceback__))]


def _from_handler(trace: TracebackType | None) -> TracebackType | None:
    """Skip the frames through which the SDK has called the handler, unless there are no others."""
    first, sdk = trace, ("streamkeep.", "streamkeep_django.")
    while first is not None and str(first.tb_frame.f_globals.get("__name__")).startswith(sdk):
        first = first.tb_next
    return first or trace


def _stack(frames: list[FrameSummary], distance: int) -> Iterator[_Part]:
    """Yield the parts for one error's frames. Those at the border between two libraries outrank the others,
    because a program that is installed looks like a library.
    """
    if frames:
        yield _Part("Traceback (most recent call last):\n", _best_rank(distance), distance)
    libraries = [None, *(_library(each.filename) for each in frames), None]
    first_own = libraries.index("") - 1 if "" in libraries else 0
    for index, frame in enumerate(frames):
        before, library, after = libraries[index : index + 3]
        rank = _OWN if not library else _INNER if before == library == after else _BORDER
        rank = max(_best_rank(distance), _ESSENTIAL if index in (first_own, len(frames) - 1) else rank)
        text = _cut(StackSummary().format_frame_summary(frame), _PART_CHARACTERS)
        yield _Part(text, rank, distance + min(index, len(frames) - 1 - index))


def _library(filename: str) -> str:
    """Return the name of the library that a file belongs to, or "" if it belongs to none."""
    if installed := _INSTALLED.search(filename):
        return installed[1]
    return "python" if filename.startswith(_STANDARD_LIBRARY) else ""


def _cut(text: str, limit: int) -> str:
    return text if len(text) <= limit else f"{text[:limit]}...\n"


def _fitted(parts: list[_Part]) -> str:
    """Join as many of the parts as fit into a header, and mark where others are left out."""
    kept, room = set(), MAX_FACT_CHARACTERS - len(_GAP)
    for index, part in sorted(enumerate(parts), key=lambda each: (each[1].rank, each[1].distance)):
        if (room := room - len(part.text) - len(_GAP)) < 0:
            break
        kept.add(index)
    return "".join(
        part.text if index in kept else _GAP
        for index, part in enumerate(parts)
        if index in kept or index - 1 in kept or not index
    )
