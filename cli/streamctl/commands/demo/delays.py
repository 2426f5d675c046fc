"""`demo --streams`: a Streams application aggregates flight delays by carrier as the flights arrive."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict, astuple

from streamctl.commands.demo.flights import Tally, load_departures
from streamctl.commands.demo.run import PARTITIONS, TOPIC, temporary_cluster
from streamctl.errors import CommandError
from streamctl.invocation import Invocation
from streamctl.reports.table import Table
from streamctl.ui.output import emit, is_colourful, note
from streamctl.ui.table import render
from streamkeep import Admin, Client, Producer
from streamkeep.streams import App, View, count, mean
from streamkeep_common.progress import ProgressDeadline
from streamkeep_common.seams.real.clock import RealClock

RESULTS = "delays"
_FRAME_S = 0.1
_FLIGHTS_PER_FRAME = 500
_STALL_S = 30.0
_INTRODUCTION = """\
The application below computes the mean delay of each carrier. It creates two
topics for itself: `.keyed` brings a carrier's flights to one task, and `.state`
stores the running totals, so that they survive a crash."""


class Flight(Struct):
    carrier: str
    dep_delay: int | None


class Delays(Struct):
    departures: int
    mean_departure_delay_minutes: float | None


def delays_app() -> App:
    app = App("demo")
    by_carrier = app.stream(TOPIC, value=Flight).key_by(lambda flight: flight.carrier)
    by_carrier.agg(departures=count(), mean_departure_delay_minutes=mean(lambda flight: flight.dep_delay)).to(
        RESULTS
    )
    return app


async def show_delays(invocation: Invocation) -> None:
    """Run the Streams demo. Raises CommandError if its totals differ from those computed without Streams."""
    flights, app = load_departures().values, delays_app()
    async with temporary_cluster(RealClock()) as cluster, Client(cluster.coordinators) as client:
        await Admin(client).create_topic(TOPIC, partitions=PARTITIONS)
        await Admin(client).create_topic(RESULTS, partitions=1, settings={"cleanup_policy": "compact"})
        note(f"\n{_INTRODUCTION}\n\n{app.describe()}\n")
        running = asyncio.create_task(asyncio.to_thread(app.run, cluster.coordinators))
        try:
            with View(cluster.coordinators, RESULTS, key=str, value=Delays) as view:
                found = await _stream(client, flights, view, running)
        finally:
            app.stop()
            await running
    tally = Tally()
    tally.add(flights)
    emit(invocation, [{"carrier": carrier, **asdict(each)} for carrier, each in found.items()], _table(found))
    if found != {carrier: Delays(each.departures, each.mean_delay_minutes) for carrier, each in tally.rows()}:
        raise CommandError("the totals do not match the input file; please report this as a bug")
    note(f"\n{len(flights):,} departures were each counted once; the totals match the input file.")


async def _stream(
    client: Client, flights: Sequence[bytes], view: Mapping[str, Delays], running: asyncio.Task[Any]
) -> dict[str, Delays]:
    """Produce the flight records, redrawing a table of the delays in `view`, and return the final delays.

    Stops when the Streams application has counted every flight, has ended, or makes no more progress.
    """
    sent, deadline = 0, ProgressDeadline(_STALL_S, RealClock())
    async with Producer(client) as producer:
        with _live_table() as draw:
            while True:
                if some := flights[sent : sent + _FLIGHTS_PER_FRAME]:
                    await producer.send_many(TOPIC, some)
                    sent += len(some)
                await client.clock.sleep(_FRAME_S)
                found = dict(sorted(view.items(), key=lambda row: (-row[1].departures, row[0])))
                draw(_table(found))
                counted = sum(each.departures for each in found.values())
                deadline.observe("flights", counted)
                if counted >= len(flights) or running.done() or deadline.has_passed:
                    return found


def _table(found: Mapping[str, Delays]) -> Table:
    return Table(
        ("CARRIER", "DEPARTURES", "MEAN DELAY IN MINUTES"),
        [(carrier, *astuple(each)) for carrier, each in found.items()],
    )


@contextmanager
def _live_table() -> Iterator[Callable[[Table], None]]:
    """Yield a function that redraws the table in place on stderr, if that is a terminal."""
    if not is_colourful(sys.stderr):
        yield lambda _table: None
        return
    from rich.console import Console
    from rich.live import Live

    with Live(console=Console(stderr=True, highlight=False), transient=True, auto_refresh=False) as live:
        yield lambda table: live.update(render(table), refresh=True)
