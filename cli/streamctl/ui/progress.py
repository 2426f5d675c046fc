"""Shows the progress of long work on stderr: a bar on a terminal, and otherwise an occasional line."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from time import monotonic  # noqa: TID251 - the person who watches lives in real time
from typing import TYPE_CHECKING

import click

from streamctl.escaping import escape_line
from streamctl.text import seconds_text, size_text
from streamctl.ui.output import is_colourful, note, terminal_width

if TYPE_CHECKING:
    from streamkeep_common.progress import OnProgress

Advance = Callable[[int], None]

BYTES, FILE_BYTES = "bytes", "file bytes"
"""A bar shows the first in MiB, like a cluster's other sizes, and the second in MB."""
FIRST_LINE_S, LINE_EVERY_S = 10.0, 30.0

_CLEAR_LINE = "\x1b[K"


@contextmanager
def show_progress(label: str, unit: str = BYTES) -> Iterator[OnProgress]:
    """Yield a function that takes the work done and its total, and shows them with the rate and the time
    left. Nothing is shown before its first call. `unit` is a plural, such as "records".
    """
    if is_colourful(sys.stderr):
        with _bar(escape_line(label), unit) as draw:
            yield draw
    else:
        yield _Lines(escape_line(label), unit).report


class _Lines:
    """Writes a line now and then, with the rate since the previous one. Short work writes none."""

    def __init__(self, label: str, unit: str) -> None:
        self._label = label
        self._unit = unit
        self._due_s = monotonic() + FIRST_LINE_S
        self._since: tuple[float, int] | None = None

    def report(self, done: int, total: int) -> None:
        now_s = monotonic()
        if self._since is None:
            self._since = now_s, done
        since_s, done_before = self._since
        if now_s >= max(self._due_s, since_s + 1):
            note(self._text(done, total, (done - done_before) / (now_s - since_s)))
            self._since, self._due_s = (now_s, done), now_s + LINE_EVERY_S

    def _text(self, done: int, total: int, rate: float) -> str:
        text = f"{self._label}: {_amount(done, self._unit)}"
        if total:
            text += f" of {_amount(total, self._unit)}"
        if self._unit not in {BYTES, FILE_BYTES}:
            text += f" {self._unit}"
        if total:
            text += f" ({min(done * 100 // total, 100)} %)"
        if rate > 0:
            text += f", {_amount(rate, self._unit)}/s"
            if total > done:
                text += f", {seconds_text((total - done) / rate)} left"
        return text


def _amount(number: float, unit: str) -> str:
    if unit in {BYTES, FILE_BYTES}:
        return size_text(number)
    return format(number, ".2g" if number < 10 else ",.0f")


@contextmanager
def _bar(label: str, unit: str) -> Iterator[OnProgress]:
    from rich import progress as rich
    from rich.console import Console

    amounts = (
        (rich.DownloadColumn(binary_units=unit == BYTES),)
        if unit in {BYTES, FILE_BYTES}
        else (rich.MofNCompleteColumn(), rich.TextColumn(unit))
    )
    bar = rich.Progress(
        rich.TextColumn("{task.description}", markup=False),
        rich.BarColumn(bar_width=None),
        *amounts,
        rich.TransferSpeedColumn() if unit == FILE_BYTES else rich.TextColumn("{task.fields[rate]}"),
        rich.TimeRemainingColumn(compact=True),
        console=Console(stderr=True),
        transient=True,
        expand=True,
    )

    def draw(done: int, total: int) -> None:
        if not bar.tasks:
            bar.add_task(label, completed=done, total=total or None, rate="")
            bar.start()
        (task,) = bar.tasks
        rate = f"{_amount(task.speed, unit)}/s" if task.speed else ""
        bar.update(task.id, completed=done, total=total or None, rate=rate)

    try:
        yield draw
    finally:
        if bar.tasks:
            bar.stop()


@contextmanager
def progress_bar(label: str, total: int | None, unit: str) -> Iterator[Advance]:
    """Like `show_progress`, for a caller that knows only each step's size. Without a total, show nothing."""
    if not total:
        yield lambda _amount: None
        return
    done = 0

    def advance(amount: int) -> None:
        nonlocal done
        done += amount
        report(done, total)

    with show_progress(label, unit) as report:
        advance(0)
        yield advance


def bytes_bar(total_bytes: int | None) -> AbstractContextManager[Advance]:
    """Return the `progress_bar` for reading an input of this size."""
    return progress_bar("read", total_bytes, FILE_BYTES)


@contextmanager
def status_line(*, is_logged: bool = False) -> Iterator[Callable[[str], None]]:
    """Yield a function that redraws one line on stderr, if that is a terminal. Clear the line on exit.

    It is for work without a measurable total. With `is_logged`, other streams get the line now and then.
    """
    due_s = monotonic() + FIRST_LINE_S

    def log(text: str) -> None:
        nonlocal due_s
        if is_logged and monotonic() >= due_s:
            due_s = monotonic() + LINE_EVERY_S
            note(escape_line(text))

    if not is_colourful(sys.stderr):
        yield log
        return

    def show(text: str) -> None:
        room = (terminal_width(sys.stderr) or 0) - 1
        click.echo(f"{escape_line(text)[:room]}{_CLEAR_LINE}\r", err=True, nl=False)

    try:
        yield show
    finally:
        show("")
