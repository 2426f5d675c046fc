"""`streamctl log restore`, which appends the records of a set-aside log to a topic."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import click

from streamctl.commands.backup import bucket_options, open_bucket_at
from streamctl.errors import CommandError
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep import Producer, TopicPartition
    from streamkeep_broker.log.directories.salvage import Salvage
    from streamkeep_common.records.decode import RecordColumns
    from streamkeep_common.seams.bucket import BucketOpener
    from streamkeep_proto.v1.coordinator_pb2 import TopicInfo

RECORDS_AT_ONCE = 2_000
"""How many records may be sent before the command waits for their acknowledgements."""


@dataclass(slots=True)
class _Copy:
    """The destination, and how far its records are acknowledged. `next_offset` is an offset in the source."""

    topic: str
    partition: int
    next_offset: int
    is_dry: bool
    is_forced: bool
    journal: Path | None
    opener: BucketOpener | None
    """Opens the bucket in which a tiered log continues, unless that is left out."""
    records: int = 0


@click.command()
@click.argument("directory", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.argument("topic")
@click.option(
    "--partition",
    type=click.IntRange(0, 2**31 - 1),
    help="The partition to append to.  [default: the number in the directory's name]",
)
@click.option(
    "--from-offset",
    type=click.IntRange(0),
    default=0,
    metavar="OFFSET",
    help="Leave out the log's earlier records.",
)
@click.option(
    "--journal",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Append instead the partition's records that this damaged journal has and DIRECTORY lacks.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Append although the partition has other records, or its retention would delete these.",
)
@click.option(
    "--local-only", is_flag=True, help="Leave out the records that a tiered log has only in its bucket."
)
@bucket_options
@dry_run_option
@cluster_options
@pass_invocation
def restore(
    invocation: Invocation,
    /,
    *,
    directory: Path,
    topic: str,
    partition: int | None,
    from_offset: int,
    journal: Path | None,
    force: bool,
    local_only: bool,
    tier_options: str,
    tier_credentials: str,
    dry_run: bool,
) -> None:
    """Append the records of a partition's DIRECTORY, such as an orphaned log, to TOPIC.

    Records keep their order, keys, headers and timestamps, and get new offsets. Deleted records and those of
    aborted and unfinished transactions are left out. The directory is not modified. The command refuses if
    the partition already has records beyond --from-offset, or if its retention would delete restored ones.
    A tiered log's earlier records are first downloaded from its bucket, into the temporary directory.

    \b
    streamctl log restore /var/lib/streamkeep/orders-3.*.orphaned orders --dry-run
    streamctl log restore /var/lib/streamkeep/orders-3.* orders --journal /var/lib/streamkeep/journal.broken
    """
    from streamctl.connection import ask

    number = _number_of(directory) if partition is None else partition
    opener = (
        None if local_only else partial(open_bucket_at, options=tier_options, credentials=tier_credentials)
    )
    copy = _Copy(topic, number, from_offset, dry_run, force, journal and journal.resolve(), opener)
    with TemporaryDirectory(prefix="streamctl-") as scratch:
        log = ask(invocation, lambda it: _run(invocation, it, directory.resolve(), copy, Path(scratch)))
    _show(invocation, log, copy)


def _show(invocation: Invocation, log: Salvage, copy: _Copy) -> None:
    data: dict[str, str | int] = {
        "topic": copy.topic,
        "partition": copy.partition,
        "records": copy.records,
        "start_offset": log.start_offset,
        "end_offset": log.end_offset,
        "undecided": log.undecided,
    }
    columns = ("TOPIC", "PARTITION", "RECORDS", "LOG START", "LOG END", "UNDECIDED")
    emit(invocation, data, Table(columns, [tuple(data.values())]))
    if log.undecided:
        note(
            f"Left out, because their transaction has no end here: {counted(log.undecided, 'record')}. "
            "`streamctl log dump --records` shows them."
        )
    if copy.journal:
        note("Records in the damaged parts of the journal cannot be restored.")
    if log.gaps:
        lost = ", ".join(f"{gap.start} to {gap[-1]}" for gap in log.gaps)
        note(f"The journal does not have offsets {lost}, so transactions around them may be incomplete.")
    verb = "Would append" if copy.is_dry else "Appended"
    note(f"{verb} {counted(copy.records, 'record')} to {copy.topic}:{copy.partition}.")


def _number_of(directory: Path) -> int:
    from streamkeep_broker.log.directories.partition_name import parse_directory_name, parse_set_aside_name

    name = directory.resolve().name
    parsed = parse_directory_name(name) or parse_set_aside_name(name)
    if parsed is None:
        raise click.UsageError(f"the name of {directory} has no partition number; pass --partition")
    return parsed.partition


async def _run(
    invocation: Invocation, cluster: Cluster, directory: Path, copy: _Copy, scratch: Path
) -> Salvage:
    from streamctl.commands.log_restore_tier import add_tiered_part
    from streamkeep import Producer
    from streamkeep_broker.log.directories.salvage import JournalSalvage, Salvage
    from streamkeep_common.seams.real.disk import RealDisk

    found = await cluster.admin.describe_topic(copy.topic)
    if found.internal:
        raise CommandError(f"{copy.topic} is an internal topic, which only brokers write")
    if copy.partition >= len(found.partitions):
        raise CommandError(
            f"{copy.topic} has no partition {copy.partition}; add partitions, or pass --partition"
        )
    disk = RealDisk(read_only=True)
    try:
        log = JournalSalvage(disk, directory, copy.journal) if copy.journal else Salvage(disk, directory)
    except ValueError as error:
        raise CommandError(str(error)) from None
    if copy.opener is not None and not copy.journal:
        await add_tiered_part(
            cluster, log, directory, from_offset=copy.next_offset, opener=copy.opener, scratch=scratch
        )
    await _check_destination(cluster, found, log, copy)
    timeout_ms = round(invocation.stall_timeout_s * 1_000)
    try:
        async with Producer(cluster.client, delivery_timeout_ms=timeout_ms) as producer:
            for chunk in _chunks(log, max(copy.next_offset, log.start_offset)):
                await _append(producer, chunk, copy)
    except BaseException:
        if not copy.is_dry:
            note(
                f"Stopped after {counted(copy.records, 'record')}. Continue with --from-offset "
                f"{copy.next_offset}; some of the records from there on may already be stored, and it then "
                "needs --force."
            )
        raise
    return log


async def _check_destination(cluster: Cluster, topic: TopicInfo, log: Salvage, copy: _Copy) -> None:
    """Refuse a copy that may repeat records, supersede newer ones, or expire at once."""
    from streamkeep import TopicPartition

    destination = TopicPartition(copy.topic, copy.partition)
    end = (await cluster.admin.list_offsets({destination: "latest"}))[destination]
    if isinstance(end, Exception):
        raise end
    objections = []
    if end.offset > copy.next_offset and await _has_records(
        cluster, destination, copy.next_offset, end.offset
    ):
        kept = "" if copy.journal else f" If the recovery kept them, pass --from-offset {end.offset}."
        objections.append(
            f"{copy.topic}:{copy.partition} already has records, up to offset {end.offset - 1}.{kept} If an "
            "earlier restore wrote them, they would be repeated. If they are newer, the restored records "
            "would supersede them in a table or a compacted topic"
        )
    settings = {each.name: each.value for each in topic.settings}
    if "delete" in settings["cleanup_policy"] and _outlives(log, copy.next_offset, settings):
        objections.append(
            f"the retention of {copy.topic} would soon delete some of these records; raise its retention_ms "
            "or retention_bytes first"
        )
    if objections and not (copy.is_forced or copy.is_dry):
        raise CommandError(f"nothing was appended: {'. Also, '.join(objections)}. --force appends anyway")
    for each in objections:
        note(f"Warning: {each}.")


async def _has_records(cluster: Cluster, partition: TopicPartition, start: int, end: int) -> bool:
    """Return whether these offsets hold or held more than transaction markers.

    After a recovery, a transaction host may send a marker again, to a partition that is now empty.
    """
    from streamkeep import Consumer
    from streamkeep.errors import OffsetOutOfRangeError

    async with Consumer(cluster.client, isolation="read_uncommitted") as consumer:
        try:
            await consumer.assign({partition: start})
            async with aclosing(consumer.batches(until={partition: end})) as batches:
                return await anext(batches, None) is not None
        except OffsetOutOfRangeError:
            return True


def _outlives(log: Salvage, from_offset: int, settings: Mapping[str, str]) -> bool:
    """Return whether the records from `from_offset` on are older or larger than the retention allows."""
    from streamkeep_common.seams.real.clock import RealClock

    retention_ms, retention_bytes = int(settings["retention_ms"]), int(settings["retention_bytes"])
    if retention_ms < 0 and retention_bytes < 0:
        return False
    now_ms, size_bytes = RealClock().now_ms(), 0
    for batch in log.committed():
        if batch.base_offset + batch.last_offset_delta >= from_offset:
            size_bytes += len(batch.records)
            if 0 <= retention_ms < now_ms - batch.max_timestamp_ms or 0 <= retention_bytes < size_bytes:
                return True
    return False


def _chunks(log: Salvage, from_offset: int) -> Iterator[list[tuple[RecordColumns, int]]]:
    """Yield lists of records, each given as its batch and its index there."""
    from streamkeep_common.limits import MIB
    from streamkeep_common.records.decode import decode_batch

    chunk: list[tuple[RecordColumns, int]] = []
    size_bytes = 0
    for batch in log.committed():
        columns = decode_batch(batch, check=False, null_headers=True)
        chunk += [(columns, index) for index in range(len(columns)) if columns.offsets[index] >= from_offset]
        size_bytes += sum(len(value or b"") for value in columns.values)
        if len(chunk) >= RECORDS_AT_ONCE or size_bytes >= 16 * MIB:
            yield chunk
            chunk, size_bytes = [], 0
    yield chunk


async def _append(
    producer: Producer[bytes, bytes], chunk: list[tuple[RecordColumns, int]], copy: _Copy
) -> None:
    if not chunk:
        return
    if not copy.is_dry:
        deliveries = await producer.send_many(
            copy.topic,
            [columns.values[index] for columns, index in chunk],
            keys=[None if columns.keys is None else columns.keys[index] for columns, index in chunk],
            headers=[columns.headers.get(index) for columns, index in chunk],
            timestamps_ms=[columns.timestamps_ms[index] for columns, index in chunk],
            partition=copy.partition,
        )
        await deliveries
    columns, index = chunk[-1]
    copy.records += len(chunk)
    copy.next_offset = columns.offsets[index] + 1
