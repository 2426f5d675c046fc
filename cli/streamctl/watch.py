"""`--watch`: repeats a query over one connection.

On a terminal, each result replaces the previous one. Otherwise the results are appended, so that a program
can read them as a sequence of documents.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, TypeVar

import click

from streamctl.errors import error_text, failure_caused_by
from streamctl.escaping import escape_line
from streamctl.invocation import Invocation, Seconds
from streamctl.ui.output import is_colourful, note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep import StreamkeepError

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

PAUSE_S = 2.0
_TO_TOP_AND_CLEAR = "\x1b[H\x1b[J"


class WatchedCommand(click.Command):
    """A command with a `--watch` option whose interval in seconds is optional.

    In `--watch orders`, "orders" remains an argument of the command.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        end = args.index("--") if "--" in args else len(args)
        expanded = [f"--watch={PAUSE_S:g}" if arg == "--watch" else arg for arg in args[:end]]
        return super().parse_args(ctx, expanded + args[end:])


class _WatchOption(click.Option):
    def get_help_record(self, ctx: click.Context) -> tuple[str, str]:  # noqa: ARG002 (of the base class)
        assert self.help is not None
        return "--watch[=SECONDS]", self.help


def watch_option(function: F) -> F:
    """Add --watch. The command receives `watch_s`, the refresh interval, or None to run once."""
    return click.option(
        "--watch",
        "watch_s",
        cls=_WatchOption,
        type=Seconds(min=0.1, max=86_400),
        help=f"Refresh at this interval until Ctrl-C.  [default: {PAUSE_S:g}]",
    )(function)


def query_and_show(
    invocation: Invocation,
    watch_s: float | None,
    find: Callable[[Cluster], Awaitable[T]],
    show: Callable[[T], None],
) -> None:
    """Query the cluster with `find` and print the result with `show`, once or, with --watch, repeatedly.

    Once the first query has succeeded, retriable errors are reported and watching continues. All other errors
    are raised. A result that lacks something is shown, and then counts as the error that caused the gap.
    """
    from dataclasses import replace

    from streamctl.connection import ask
    from streamctl.ui.interrupts import raising_on_signals

    async def work(cluster: Cluster) -> None:
        gaps: list[StreamkeepError] = []
        cluster = replace(cluster, on_gap=gaps.append)
        found = await find(cluster)
        with raising_on_signals():
            _separate_results(invocation, is_first=True, is_watched=watch_s is not None)
            show(found)
        if watch_s is not None:
            await _keep_refreshing(invocation, watch_s, lambda: find(cluster), show, gaps)
        elif gaps:
            raise failure_caused_by(gaps, _gaps_text(gaps))

    ask(invocation, work)


async def _keep_refreshing(
    invocation: Invocation,
    watch_s: float,
    find: Callable[[], Awaitable[T]],
    show: Callable[[T], None],
    gaps: list[StreamkeepError],
) -> None:
    import asyncio

    from streamctl.ui.interrupts import raising_on_signals
    from streamkeep import StreamkeepError

    while True:
        if gaps:
            note(escape_line(_gaps_text(gaps)))
        await asyncio.sleep(watch_s)
        gaps.clear()
        try:
            found = await find()
        except StreamkeepError as error:
            if not error.retriable:
                raise
            note(f"Refresh failed, will retry: {escape_line(error.message or str(error))}")
            continue
        with raising_on_signals():
            _separate_results(invocation, is_first=False, is_watched=True)
            show(found)
            sys.stdout.flush()


def _gaps_text(gaps: list[StreamkeepError]) -> str:
    return "the result is incomplete: " + " ".join(dict.fromkeys(map(error_text, gaps)))


def _separate_results(invocation: Invocation, *, is_first: bool, is_watched: bool) -> None:
    if is_watched and not invocation.is_data and is_colourful(sys.stdout):
        click.echo(_TO_TOP_AND_CLEAR, nl=False, color=True)
    elif not is_first and invocation.output in _BETWEEN:
        click.echo(_BETWEEN[invocation.output])


_BETWEEN = {"table": "", "yaml": "---"}
"""The separator between two results of --watch, by output format. JSON documents and names need none."""
