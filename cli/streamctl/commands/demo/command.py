"""`streamctl demo`: demonstrates that no acknowledged record is lost when a broker is killed."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.errors import CommandError
from streamctl.invocation import Invocation, local_options, pass_invocation
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.output import emit

if TYPE_CHECKING:
    from streamctl.commands.demo.run import Outcome


@click.command()
@click.option("--streams", is_flag=True, help="Show stream processing instead: delays by carrier, live.")
@click.option(
    "--console", is_flag=True, help="Keep flights flowing instead, and show them in the web console."
)
@local_options
@pass_invocation
def demo(invocation: Invocation, /, *, streams: bool, console: bool) -> None:
    """Stream a month of real flights through a cluster, kill a leader, and check every record.

    Starts three coordinators and three brokers in a temporary directory, sends the 27,004 departures from New
    York in January 2013 to a topic with three replicas, and kills a broker with -9 halfway through. A
    consumer group of two reads the topic concurrently, and a third member joins it. The demo reports how long
    writes stalled, compares the records read with those sent, and stops the cluster. It takes a few seconds
    and leaves nothing behind. The exit code is 1 if a record is missing or duplicated.
    """
    from streamctl.commands.demo.run import run_demo
    from streamctl.ui.interrupts import run

    if streams and console:
        raise click.UsageError("--streams and --console cannot be used together")
    if console:
        from streamctl.commands.console import require_console

        require_console()
        from streamctl.commands.demo.traffic import show_console

        run(show_console())
        return
    if streams:
        from streamctl.commands.streams.loading import require_streams

        require_streams()
        from streamctl.commands.demo.delays import show_delays

        run(show_delays(invocation))
        return
    outcome = run(run_demo())
    show(invocation, outcome)
    if not outcome.is_complete:
        raise CommandError(
            f"{outcome.missing} demo records are missing and {outcome.surplus} are duplicated; "
            "please report this as a bug"
        )


def show(invocation: Invocation, outcome: Outcome) -> None:
    """Print the demo's results: the delays by airline, the effect of the broker kill, and any losses."""
    sent, read, broker_kill = len(outcome.sent), len(outcome.read), outcome.broker_kill
    carriers = [
        {
            "carrier": carrier,
            "departures": tally.departures,
            "mean_departure_delay_minutes": tally.mean_delay_minutes,
        }
        for carrier, tally in outcome.tally.rows()
    ]
    data = {
        "sent": sent,
        "read": read,
        "missing": outcome.missing,
        "surplus": outcome.surplus,
        "complete": outcome.is_complete,
        "killed_broker": broker_kill.broker,
        "sent_before_kill": broker_kill.sent_before,
        "writes_stalled_s": round(broker_kill.stall_s, 3),
        "third_member_waited_s": None if outcome.joined_s is None else round(outcome.joined_s, 3),
        "read_again": outcome.read_again,
        "carriers": carriers,
    }
    rows = [tuple(fields.values()) for fields in carriers]
    emit(invocation, data, Table(("CARRIER", "DEPARTURES", "MEAN DELAY IN MINUTES"), rows))
    if not invocation.is_data:
        _tell(outcome)


def _tell(outcome: Outcome) -> None:
    """Print the demo's summary, including how the cluster coped with a killed broker."""
    sent, broker_kill = len(outcome.sent), outcome.broker_kill
    click.echo(
        f"\nAfter {broker_kill.sent_before:,} departures, broker {broker_kill.broker} was killed with -9."
        f" It led {counted(broker_kill.led_partitions, 'partition')}.\n"
        f"Writes resumed after {broker_kill.stall_s:.2f} s."
    )
    if outcome.joined_s is not None:
        click.echo(
            f"A third consumer joined the group and got its first record after {outcome.joined_s:.2f} s."
        )
    if outcome.read_again:
        click.echo(
            f"{outcome.read_again:,} were read twice: a consumer lost its partition before it committed."
        )
    if outcome.is_complete:
        click.echo(f"{sent:,} of {sent:,} came through, each exactly once.")
    else:
        click.echo(f"{sent - outcome.missing:,} of {sent:,} came through; {outcome.surplus:,} too many.")
