"""`streamctl produce`: send lines, JSON or framed bytes as records."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from streamctl.commands.produce.options import FRAMINGS, LINES, ProduceOptions
from streamctl.completion import topics as complete_topic
from streamctl.contexts.registry_flags import optional_registry, registry_flags
from streamctl.invocation import F, Invocation, cluster_options, named_values, pass_invocation
from streamctl.text import counted
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamctl.commands.produce.producing import RecordSender
    from streamctl.formats.rows import RowsReader
    from streamkeep import Producer
    from streamkeep_proto.v1.coordinator_pb2 import TopicInfo

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


def _header(
    _context: click.Context, _parameter: click.Parameter, values: tuple[str, ...]
) -> tuple[tuple[str, bytes], ...]:
    return tuple(
        (name, os.fsencode(value)) for text in values for name, value in named_values([text]).items()
    )


def _separator(_context: click.Context, _parameter: click.Parameter, value: str | None) -> bytes | None:
    from streamctl.formats.format_string import FormatError, unescaped

    if value is None:
        return None
    if not value:
        raise click.BadParameter("must not be empty; omit -K for records without a key")
    try:
        return unescaped(value)
    except FormatError as error:
        raise click.BadParameter(str(error)) from error


def _key(_context: click.Context, _parameter: click.Parameter, value: str | None) -> bytes | None:
    if value == "":
        raise click.BadParameter("must not be empty; omit -k for records without a key")
    return None if value is None else os.fsencode(value)


def _due(
    _context: click.Context, _parameter: click.Parameter, text: str | None
) -> datetime | timedelta | None:
    from streamkeep_common.settings.durations import parse_duration_ms

    if text is None:
        return None
    with suppress(ValueError, OverflowError):
        if (delay_ms := parse_duration_ms(text)) is not None:
            return timedelta(milliseconds=delay_ms)
        if (time := datetime.fromisoformat(text)).tzinfo is not None:
            return time
    raise click.BadParameter("expected a delay such as 3d, or a time with an offset: 2030-01-31T09:00:00Z")


HELP = """\
Send lines to a topic.

Each line of stdin, without its newline, becomes the value of one record. With -K, the text before the
separator is the key; with -k, all records have the same key. Records with equal keys go to the same
partition. The number of records acknowledged, which means that they are on disk, is reported on stderr.
UTF-16 input is converted to UTF-8, and a byte order mark is dropped.

With --json, each line has the fields key, value, headers, partition, timestamp_ms and topic. Only value is
required; null is a tombstone. Headers are a list of {"name": "from", "value": "EWR"}. Binary data goes in
key_base64 and value_base64. The topic field is used only if TOPIC is omitted. By default a record has no key,
has the current time, and is partitioned by its key.

A record keeps the timestamp in its line, from which an explicit retention_ms counts. To copy a topic, use the
same partitions and retention_ms as the original, as `topic create --like` does. Lines whose keys belong in
other partitions are refused, unless you pass --repartition or --keep-partitions. What `consume` has decoded
is copied as it was stored, unless you have edited it or pass --schema.

With --schema, each value is JSON as `consume` prints it, and is encoded with that subject's Avro, Protobuf or
JSON Schema from the context's schema registry. Bytes are base64, and times are ISO 8601. A value is stored
exactly or refused: an unknown field, or a number that would be rounded, makes the line invalid.
Without --schema, if the registry has the subject TOPIC-value, each value must already be encoded with one of
its versions. The same holds for keys and TOPIC-key.

The command stops at the first invalid line and reports its number. All earlier lines are delivered.

\b
seq 100000 | streamctl produce numbers
printf 'UA:517\\nAA:542\\n' | streamctl produce -K : flights
streamctl produce --file day.txt -z zstd log
streamctl produce --file a.json --framing whole -k a docs
echo '{"key": "UA", "value": null}' |
  streamctl produce --json flights
streamctl produce --schema jobs-value --file a.jsonl jobs
streamctl topic create copy --like flights
streamctl consume -e -o json flights |
  streamctl produce --json copy
"""


def _schema_options(command: F) -> F:
    for prefix, part in (("key-", "keys"), ("", "values")):
        for name, metavar, kind, text in (
            ("message", "NAME", str, f"The Protobuf message type of the {part}, if the schema has several."),
            ("schema-version", "N", click.IntRange(min=1), f"The version for the {part}.  [default: latest]"),
            ("schema", "SUBJECT", str, f"The {part} are JSON; encode them with this subject's schema."),
        ):
            command = click.option(f"--{prefix}{name}", metavar=metavar, type=kind, help=text)(command)
    return command


@click.command(help=HELP)
@click.argument("topic", required=False, shell_complete=complete_topic)
@click.option(
    "--file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Read from this file instead of stdin.",
)
@click.option(
    "-k",
    "--key",
    callback=_key,
    metavar="TEXT",
    help="Use this key for every record, overriding any key in the input.",
)
@click.option(
    "-K",
    "--key-separator",
    callback=_separator,
    metavar="TEXT",
    help="Separator between key and value; accepts escapes such as \\t and \\xHH, like `consume -f`.",
)
@click.option(
    "--json",
    "is_json",
    is_flag=True,
    help="Each line is a record as `consume -o json` writes it, with key, headers, partition and time.",
)
@click.option(
    "--framing",
    type=click.Choice(FRAMINGS),
    default=LINES,
    show_default=True,
    metavar="FORM",
    help="How the input is split into records. lines: at newlines; whole: the input is one record; "
    "length: each value is prefixed with its length in four big-endian bytes, -1 for null; "
    "keyed-length: each key and each value has such a prefix.",
)
@click.option(
    "--crlf/--no-crlf",
    default=None,
    help="Strip the carriage return of Windows line endings.  [default: strip]",
)
@click.option(
    "--skip-bad-lines",
    "skip_bad",
    is_flag=True,
    help="Skip and count lines that are too long or invalid.  [default: stop at the first]",
)
@click.option(
    "-p",
    "--partition",
    type=click.IntRange(min=0),
    help="Send every record to this partition, overriding the input.",
)
@click.option(
    "--repartition",
    is_flag=True,
    help="With --json: partition by key, ignoring the partition field.",
)
@click.option(
    "--keep-partitions",
    is_flag=True,
    help="With --json: accept a record whose key belongs in another partition than the one that it names.",
)
@click.option(
    "-H",
    "--header",
    "headers",
    multiple=True,
    callback=_header,
    metavar="NAME=VALUE",
    help="Add this header to every record; may be repeated.",
)
@click.option(
    "--due",
    callback=_due,
    metavar="WHEN",
    help="A queue runs these jobs no earlier than this: a delay such as 3d, or a time such as "
    "2030-01-31T09:00:00Z.",
)
@click.option(
    "-z",
    "--compression",
    type=click.Choice(CODECS),
    metavar="CODEC",
    default="none",
    show_default=True,
    help=f"Compression codec for batches: {', '.join(CODECS)}.",
)
@_schema_options
@click.option(
    "--no-schema-check",
    is_flag=True,
    help="Do not check keys and values against the topic's schema, as when the registry is down.",
)
@registry_flags
@cluster_options
@pass_invocation
def produce(invocation: Invocation, /, *, file: Path | None, **asked: Any) -> None:
    """Run the command; its help text is HELP."""
    from streamctl.ui.interrupts import run

    sending = ProduceOptions(**asked)
    sending.check()
    if sending.schema or sending.key_schema:
        from streamctl.commands.produce.schemas import with_schemas

        sending = with_schemas(invocation, sending)
    with nullcontext(sys.stdin.buffer) if file is None else file.open("rb") as source:
        sender = run(_produce(invocation, sending, optional_registry(invocation), source.fileno()))
    if invocation.is_data:
        outcome = {"topic": sending.topic, "acknowledged": sender.acknowledged, "skipped": sender.skipped}
        emit(invocation, outcome)


async def _produce(
    invocation: Invocation, sending: ProduceOptions, registry: Mapping[str, str], descriptor: int
) -> RecordSender:
    from streamctl.commands.produce.producing import RecordSender
    from streamctl.commands.produce.retention import RetentionWatch
    from streamctl.connection import connected
    from streamctl.ui.input import size_of
    from streamctl.ui.progress import bytes_bar
    from streamkeep.producer.producer import RelayProducer
    from streamkeep_common.seams.real.clock import RealClock

    async with connected(invocation) as cluster:
        retention = RetentionWatch(RealClock().now_ms)

        async def find(name: str) -> TopicInfo:
            topic = await cluster.topic(name)
            retention.learn(topic)
            return topic

        destination = sending.destination(find)
        if sending.topic is not None:
            destination.check(len((await find(sending.topic)).partitions))
        timeout_ms = round(invocation.stall_timeout_s * 1_000)
        producer = RelayProducer(
            cluster.client, compression=sending.compression, delivery_timeout_ms=timeout_ms
        )
        await producer.start()
        if os.isatty(descriptor):
            note(sending.typing_hint)
        reader = sending.reader()
        # The registry is unavailable while its own topic fails over, so it gets the time of a request.
        check = sending.schema_check(
            registry, destination, reader.noun, round(invocation.request_timeout_s * 1_000)
        )
        with bytes_bar(size_of(descriptor)) as advance:
            sender = RecordSender(
                producer,
                sending.with_encoding(reader),
                destination,
                skip_bad=sending.skip_bad,
                retention=retention,
                advance=advance,
                due=sending.due,
                check=check,
            )
            await _send_all(sender, producer, descriptor, reader)
        return sender


async def _send_all(
    sender: RecordSender, producer: Producer[bytes, bytes], descriptor: int, reader: RowsReader
) -> None:
    """Send the input as records. Even after an error or Ctrl-C, flush the producer and print a summary."""
    import asyncio

    from streamctl.commands.produce.producing import LEAVE_TIMEOUT_MS
    from streamkeep.producer.producer import close_quietly

    is_cut_short = False
    try:
        await sender.send_all(descriptor)
    except asyncio.CancelledError:
        is_cut_short = True
        raise
    finally:
        await close_quietly(producer, timeout_ms=LEAVE_TIMEOUT_MS)
        note(_summary(sender, is_cut_short=is_cut_short))
        _warn_about_missing_keys(reader)


def _summary(sender: RecordSender, *, is_cut_short: bool) -> str:
    skipped = f", {counted(sender.skipped, 'bad line')} skipped" if sender.skipped else ""
    is_open = is_cut_short and sender.unknown > 0
    unknown = f"; up to {sender.unknown} more may have been written" if is_open else ""
    return f"{counted(sender.acknowledged, 'record')} acknowledged{skipped}{unknown}"


def _warn_about_missing_keys(reader: RowsReader) -> None:
    """Warn if input lines lacked the -K key separator, and so were sent without a key.

    Without this warning, a mistyped separator would go unnoticed.
    """
    from streamctl.formats.lines import LineRows

    if isinstance(reader, LineRows) and reader.without_separator:
        note(f"{counted(reader.without_separator, 'line')} had no separator, and so no key")
