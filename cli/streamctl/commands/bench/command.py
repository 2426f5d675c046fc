"""`streamctl bench`: measure a cluster's performance from this machine."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, TypeVar

import click

from streamctl.completion import topics as complete_topic
from streamctl.invocation import Invocation, Seconds, cluster_options, pass_invocation
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.bench.figures import Measured
    from streamctl.commands.bench.measurement import Measurement
    from streamkeep.producer.options import Compression

F = TypeVar("F", bound=Callable[..., Any])

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
MAX_SIZE_BYTES = 1 << 20
MARK_BYTES = 16
FULL_BUFFER = (
    "These times include waiting in a full producer buffer; use `streamctl bench latency` to "
    "time individual records."
)

_topic = click.argument("topic", metavar="TOPIC", shell_complete=complete_topic)
_records = click.option(
    "--records", type=click.IntRange(1), help="Send this many records, regardless of --seconds."
)
_rate = click.option(
    "--rate", type=click.FloatRange(0, min_open=True), metavar="N", help="Maximum records per second."
)
_compression = click.option(
    "-z",
    "--compression",
    type=click.Choice(CODECS),
    default="none",
    show_default=True,
    help="Compression codec for batches.",
)


def _seconds(default: int) -> Callable[[F], F]:
    return click.option(
        "--seconds",
        type=Seconds(0.1, 86_400),
        default=default,
        show_default=True,
        help="How long to run, in seconds.",
    )


def _size(least: int) -> Callable[[F], F]:
    return click.option(
        "--size",
        type=click.IntRange(least, MAX_SIZE_BYTES),
        default=100,
        show_default=True,
        help="Size of each record's value, in bytes.",
    )


@click.group(cls=NounGroup)
def bench() -> None:
    """Measure the cluster's throughput and latency."""


@bench.command()
@_topic
@_seconds(10)
@_records
@_size(1)
@_rate
@_compression
@cluster_options
@pass_invocation
def produce(
    invocation: Invocation,
    /,
    *,
    topic: str,
    seconds: float,
    records: int | None,
    size: int,
    rate: float | None,
    compression: Compression,
) -> None:
    """Measure write throughput by sending random records to TOPIC. The records are not deleted afterwards.

    \b
    streamctl topic create speed
    streamctl bench produce speed --size 1000
    streamctl bench consume speed

    The reported times run from sending a chunk of 1,000 records until all of them are acknowledged. With
    --rate, a chunk holds at most a tenth of a second's records.
    """

    async def work(cluster: Cluster, measurement: Measurement) -> None:
        from streamctl.commands.bench import runs

        load = runs.Load(size, seconds, records, rate, compression)
        await runs.produce(
            cluster, measurement, topic, load, timeout_ms=round(invocation.stall_timeout_s * 1_000)
        )

    _run(invocation, topic, work)
    if rate is None:
        note(FULL_BUFFER)


@bench.command()
@_topic
@click.option("--records", type=click.IntRange(1), help="Stop after this many records.  [default: all]")
@cluster_options
@pass_invocation
def consume(invocation: Invocation, /, *, topic: str, records: int | None) -> None:
    """Measure read throughput by consuming TOPIC. Byte counts refer to the batches as they are stored.

    The reported times are how long the consumer waited for each batch.
    """

    async def work(cluster: Cluster, measurement: Measurement) -> None:
        from streamctl.commands.bench import runs

        await runs.consume(cluster, measurement, topic, records)

    _run(invocation, topic, work, writes=False)


@bench.command()
@_topic
@_seconds(10)
@_records
@_size(MARK_BYTES)
@click.option(
    "--rate",
    type=click.FloatRange(0, min_open=True),
    default=100,
    show_default=True,
    metavar="N",
    help="Maximum records per second.",
)
@_compression
@cluster_options
@pass_invocation
def latency(
    invocation: Invocation,
    /,
    *,
    topic: str,
    seconds: float,
    records: int | None,
    size: int,
    rate: float,
    compression: Compression,
) -> None:
    """Measure latency by writing records to TOPIC one at a time and reading them back.

    Each record is timed from sending until it is acknowledged, and until it is consumed. The next record is
    sent once the previous one is acknowledged.
    """

    async def work(cluster: Cluster, measurement: Measurement) -> None:
        from streamctl.commands.bench import runs

        load = runs.Load(size, seconds, records, rate, compression)
        await runs.latency(
            cluster, measurement, topic, load, timeout_ms=round(invocation.stall_timeout_s * 1_000)
        )

    _run(invocation, topic, work)


def _run(
    invocation: Invocation,
    topic: str,
    work: Callable[[Cluster, Measurement], Awaitable[None]],
    *,
    writes: bool = True,
) -> None:
    """Run a benchmark and show its results, even if Ctrl-C interrupts it."""
    from streamctl.commands.bench.measurement import Measurement
    from streamctl.connection import ask
    from streamkeep_common.seams.real.clock import RealClock

    if writes:
        _refuse_if_it_has_a_schema(invocation, topic)
    measurement = Measurement(RealClock())

    async def measure(cluster: Cluster) -> None:
        from streamctl.commands.bench.runs import find_setup

        measurement.setup = setup = await find_setup(cluster, topic)
        note(setup.write_summary() if writes else setup.topic_summary())
        try:
            await work(cluster, measurement)
        except ExceptionGroup as group:
            raise group.exceptions[0] from None

    try:
        ask(invocation, measure)
    except KeyboardInterrupt:
        if measurement.has_begun:
            note("Interrupted; the results so far follow.")
            _show(invocation, measurement.measured())
        raise
    _show(invocation, measurement.measured())


def _refuse_if_it_has_a_schema(invocation: Invocation, topic: str) -> None:
    """The topic's readers could not decode a benchmark's random records."""
    from streamctl.contexts.registry_flags import optional_registry
    from streamctl.contexts.topic_schemas import TopicSchemas
    from streamctl.errors import CommandError, ExitCode

    registry, timeout_ms = optional_registry(invocation), round(invocation.request_timeout_s * 1_000)
    if registry and TopicSchemas(registry, f"{topic}-value", timeout_ms=timeout_ms).exist:
        raise CommandError(
            f"topic '{topic}' has a schema, which random records do not fit; measure with a topic of its own",
            ExitCode.USAGE,
        )


def _show(invocation: Invocation, measured: Measured) -> None:
    emit(invocation, measured.fields(), *measured.tables())
