"""`streamctl consume`: print the records of topics as bytes."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import click

from streamctl.commands.consume.options import FRAMINGS, ConsumeOptions
from streamctl.completion import groups as complete_group
from streamctl.completion import topics as complete_topic
from streamctl.contexts.registry_flags import registry_flags
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation, Seconds, cluster_options, pass_invocation
from streamctl.ui.output import note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.consume.consuming import Sink, Spans
    from streamctl.contexts.schema_registry import Serializers
    from streamctl.formats.matching import Pattern
    from streamctl.selection.last_records import Offsets
    from streamctl.selection.offset_grammar import OffsetRange
    from streamctl.selection.topic_choice import TopicChoice
    from streamkeep import Consumer


def _expression(_context: click.Context, _parameter: click.Parameter, value: str | None) -> Pattern | None:
    try:
        if value is not None and not value.isascii() and value.isprintable():
            from streamctl.formats.text_search import TextPattern

            return TextPattern(value)  # As bytes, [Ä] would match Ö, and ü would miss JSON's \u00fc.
        return None if value is None else re.compile(os.fsencode(value))
    except re.error as error:
        raise click.BadParameter(f"'{value}' is not a regular expression: {error}") from error


HELP = """\
Print the records of a topic.

Starts at the beginning and then waits for new records. -O end prints only new records, -e stops at the
current end, and --idle-timeout stops when no more records arrive. The records of each partition are printed
in order. A time is ms since 1970, 2013-01-31, 2013-01-31T08:00:00Z, or relative to now, as in @-90s or
@-1h30m; it is UTC unless it has an offset. With a range, the command exits at the end of the range. -o json
prints one line of JSON per record, and -o yaml one list item. Both preserve binary data, and the stored
bytes of what a registry has decoded, so `produce --json` recreates the same records from the JSON. On a
terminal, control characters in records are escaped; a pipe or a file gets the exact bytes.

You can name several topics. A name with *, ? or [...] is a shell-style pattern. While the command waits, it
also reads new partitions, and new topics that match a pattern, from their beginning.

\b
streamctl consume flights --exit-at-end -f '%p %o %k %s\\n'
streamctl consume flights -O end
streamctl consume flights --since 1h
streamctl consume flights -O @-1h:end
streamctl consume flights -O -10 -e -p 0
streamctl consume 'log-*' -O -10
streamctl consume -r '^(in|out)$' --until @-1h
streamctl consume flights -e --grep-key '^UA$'
streamctl consume flights -g delays
"""


@click.command(help=HELP)
@click.argument("topics", metavar="TOPIC...", nargs=-1, required=True, shell_complete=complete_topic)
@click.option(
    "-r",
    "--regex",
    "is_regex",
    is_flag=True,
    help="Each TOPIC is a regular expression, which may match anywhere in a name.",
)
@click.option("--from-beginning", is_flag=True, help="The same as -O start, which is the default.")
@click.option(
    "-O",
    "--offset",
    metavar="WHERE",
    help="start, end, N, -N (the last N of each partition), @TIME, @-1h, or a range A:B.  [default: start]",
)
@click.option(
    "--since",
    metavar="TIME",
    help="Start at the first record at or after this time: 1h (ago), 2013-01-31, or ms since 1970.",
)
@click.option(
    "--until",
    metavar="WHERE",
    help="Stop before this position in each partition: any -O position, or a time such as 1h or 2013-01-31.",
)
@click.option(
    "-e", "--exit-at-end", is_flag=True, help="Stop at the current end instead of waiting for new records."
)
@click.option(
    "--idle-timeout",
    "idle_timeout_s",
    type=Seconds(min=0.1, max=86_400),
    metavar="SECONDS",
    help="While waiting for new records, stop if none arrives for this long.  [default: wait forever]",
)
@click.option("-c", "-n", "--count", type=click.IntRange(min=0), help="Stop after this many records.")
@click.option(
    "-p",
    "--partition",
    "partitions",
    type=click.IntRange(min=0),
    multiple=True,
    help="Read only this partition; may be repeated.",
)
@click.option(
    "--grep",
    "value_pattern",
    callback=_expression,
    metavar="REGEX",
    help="Print only records whose value matches this Python regular expression, applied to bytes.",
)
@click.option(
    "--grep-key", "key_pattern", callback=_expression, metavar="REGEX", help="Like --grep, for the key."
)
@click.option(
    "--grep-header",
    "header_pattern",
    callback=_expression,
    metavar="REGEX",
    help="Like --grep, for each header as name=value.",
)
@click.option(
    "-f",
    "--format",
    "form",
    metavar="FORMAT",
    help="%s value, %k key, %t topic, %p partition, %o offset, %T timestamp in ms, %h headers, %S and %K"
    " sizes, %y record type; \\n \\t \\xHH.  [default: %s\\n]",
)
@click.option(
    "--parse-json",
    is_flag=True,
    help="With -o json or yaml: embed each value as JSON instead of as a string. A value that is not JSON"
    " appears as value_base64.",
)
@click.option(
    "--raw",
    "is_raw",
    is_flag=True,
    help="Do not decode keys and values through the context's schema registry. --framing implies this.",
)
@click.option(
    "--decode",
    is_flag=True,
    help="With -f, -o json or -o yaml: also decode through the registry in STREAMCTL_REGISTRY_FILE, as in "
    "the Helm chart's pods.",
)
@click.option(
    "--plain-unions",
    is_flag=True,
    help="Never wrap a record of an Avro union in its type's name, even if another has the same fields.",
)
@click.option(
    "--record-type",
    is_flag=True,
    help="Show the name of each value's type in the schema registry: before the value, or as record_type in "
    "JSON and YAML.",
)
@click.option("--null", metavar="TEXT", help="Text to print for a null key or value.  [default: nothing]")
@click.option(
    "--framing",
    type=click.Choice(FRAMINGS),
    help="Instead of lines, prefix each value (length), or each key and value (keyed-length), with "
    "its length in four big-endian bytes, -1 for null. `produce --framing` reads this format.",
)
@click.option(
    "-g",
    "--group",
    shell_complete=complete_group,
    metavar="GROUP",
    help="Join this consumer group, resume from its committed offsets, and commit the records "
    "printed. -O and --since apply to partitions without a committed offset.",
)
@click.option(
    "--rack",
    default="",
    metavar="NAME",
    help="This client's rack. Partitions with an in-sync replica in that rack are read from that "
    "replica.  [default: read from leaders]",
)
@click.option(
    "--isolation",
    type=click.Choice(("read_committed", "read_uncommitted")),
    default="read_committed",
    metavar="LEVEL",
    show_default=True,
    help="read_committed leaves out aborted records, and a partition ends at its first open transaction."
    " read_uncommitted prints everything.",
)
@registry_flags
@cluster_options
@pass_invocation
def consume(invocation: Invocation, /, **asked: Any) -> None:
    """Read records from topics and write them to the chosen output. `asked` holds the command's options."""
    from streamctl.ui.interrupts import run

    reading = ConsumeOptions(**asked)
    offset_range, choice = reading.offset_range(), reading.choice()
    sink = reading.sink(invocation)
    read = _consume if reading.group is None else _consume_in_group
    with _reporting_count(sink), _blaming_registry(reading.serializers(invocation)):
        run(read(invocation, reading, choice, offset_range, sink), for_reader=True)


@contextmanager
def _reporting_count(sink: Sink) -> Iterator[None]:
    """Print the number of records consumed when the block ends normally or is interrupted by Ctrl-C."""
    try:
        yield
    except KeyboardInterrupt:
        note(sink.summary())
        raise
    note(sink.summary())


@contextmanager
def _blaming_registry(serializers: Serializers) -> Iterator[None]:
    """Fail with the real cause if reading stalls because records wait for their schema."""
    from streamctl.stalls import StalledError

    try:
        yield
    except StalledError:
        if outage := getattr(serializers["value_serializer"], "outage", ""):
            hint = "records cannot be decoded without it; --raw prints them as they are stored"
            raise CommandError(f"{outage}; {hint}", ExitCode.UNAVAILABLE) from None
        raise


async def _consume(
    invocation: Invocation,
    reading: ConsumeOptions,
    choice: TopicChoice,
    offset_range: OffsetRange,
    sink: Sink,
) -> None:
    from streamctl.commands.consume.consuming import find_spans, read_spans
    from streamctl.connection import connected
    from streamkeep import Consumer

    async with (
        connected(invocation) as cluster,
        Consumer(
            cluster.client,
            rack=reading.rack,
            isolation=reading.isolation,
            idle_timeout_ms=reading.idle_timeout_ms,
            null_headers=invocation.is_data,
            **reading.serializers(invocation),
        ) as consumer,
    ):
        counts = await _partition_counts(cluster)
        choice.check(counts)
        partitions = choice.select(counts)
        timeout_s = invocation.stall_timeout_s
        spans = await find_spans(
            consumer, partitions, offset_range, until_end=reading.exit_at_end, stall_timeout_s=timeout_s
        )
        if spans.stops is None:
            _note_waiting(choice, spans)
            _suggest_idle_timeout(invocation, reading)
            await _follow(cluster, consumer, choice, spans.starts, sink)
        elif partitions:
            await read_spans(consumer, spans.starts, spans.stops, sink, stall_timeout_s=timeout_s)
        else:
            raise CommandError(f"no topic matches {choice.text}", ExitCode.NOT_FOUND)


async def _consume_in_group(
    invocation: Invocation,
    reading: ConsumeOptions,
    choice: TopicChoice,
    offset_range: OffsetRange,
    sink: Sink,
) -> None:
    """Consume as a member of a group."""
    from streamctl.commands.consume.group_consuming import consume_with_group, group_start, subscribed
    from streamctl.connection import connected
    from streamkeep import Consumer

    start = group_start(offset_range.start)
    async with (
        connected(invocation) as cluster,
        Consumer(
            cluster.client,
            group=reading.group or "",
            start=start,
            rack=reading.rack,
            isolation=reading.isolation,
            idle_timeout_ms=reading.idle_timeout_ms,
            null_headers=invocation.is_data,
            **reading.serializers(invocation),
        ) as consumer,
    ):
        choice.check(await _partition_counts(cluster))
        named = subscribed(reading.topics, is_regex=reading.is_regex)
        await consume_with_group(cluster, consumer, named, sink, until_end=reading.exit_at_end)


async def _partition_counts(cluster: Cluster) -> dict[str, int]:
    return {topic.name: topic.partitions for topic in await cluster.admin.list_topics()}


async def _follow(
    cluster: Cluster, consumer: Consumer, choice: TopicChoice, starts: Offsets, sink: Sink
) -> None:
    from streamctl.commands.consume.following import PartitionDiscovery, follow

    discovery = PartitionDiscovery(
        consumer,
        choice,
        partition_counts=lambda: _partition_counts(cluster),
        refresh=cluster.client.metadata.refresh,
        known=starts,
    )
    await follow(consumer, starts, sink, discovery)


def _note_waiting(choice: TopicChoice, spans: Spans) -> None:
    """Tell the user that the command is waiting, if there are no records to print yet."""
    if not spans.starts:
        note(f"no topic matches {choice.text} yet: waiting for one")
    elif spans.are_empty:
        note("waiting for new records")


def _suggest_idle_timeout(invocation: Invocation, reading: ConsumeOptions) -> None:
    """Suggest --idle-timeout to a user who passed --timeout, and probably expected it to end an idle read."""
    if invocation.timeout is not None and reading.idle_timeout_s is None:
        seconds = f"{invocation.timeout:g}"
        note(
            f"--timeout applies to requests; use --idle-timeout {seconds} to stop after {seconds} s "
            "without records"
        )
