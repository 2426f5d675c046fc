"""`streamctl log`: dump and verify segment files, which needs no broker, and restore their records."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from streamctl.commands.log_restore import restore
from streamctl.errors import CommandError
from streamctl.invocation import Invocation, local_options, pass_invocation
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, emit_item, json_text, note

if TYPE_CHECKING:
    from streamkeep_broker.log.directories.verify import Finding, StoredBatch

SEGMENT_PATTERN = "[0-9]" * 20 + ".log"

_path = click.argument("path", type=click.Path(exists=True, path_type=Path))


@click.group(cls=NounGroup)
def log() -> None:
    """Inspect, verify and restore segment files."""


log.add_command(restore)


@log.command()
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--records", is_flag=True, help="Show the records of each batch, too.")
@local_options
@pass_invocation
def dump(invocation: Invocation, /, *, file: Path, records: bool) -> None:
    """Show the batches of a segment FILE with their positions in bytes.

    Prints one line per batch and, with --records, one line of JSON per record; -o json prints only JSON
    lines. Damaged data is reported on stderr and makes the exit code 1.
    """
    from streamkeep_broker.log.directories.verify import Finding

    findings = 0
    for item in _items(file):
        if isinstance(item, Finding):
            note(str(item))
            findings += 1
        else:
            _write_batch(invocation, item, with_records=records)
    if findings:
        regions = counted(findings, "damaged region")
        raise CommandError(f"{file} has {regions}; run `streamctl log verify` for details")


def _real(path: Path) -> Path:
    """Follow links and `..`, because a log's journal is found by the name and parent of its directory."""
    real = path.resolve()
    return real if real.is_dir() or real.match(SEGMENT_PATTERN) else path.absolute()


def _items(file: Path) -> Iterator[StoredBatch | Finding]:
    from streamkeep_broker.log.directories.verify import inspect_segment
    from streamkeep_common.seams.real.disk import RealDisk

    try:
        yield from inspect_segment(RealDisk(read_only=True), _real(file))
    except ValueError as error:
        raise click.UsageError(str(error)) from error


def _write_batch(invocation: Invocation, stored: StoredBatch, *, with_records: bool) -> None:
    from streamctl.formats.batch_text import batch_fields, batch_line, record_fields

    if invocation.is_data:
        fields = batch_fields(stored.position, stored.batch)
        content = {"content": list(record_fields(stored.batch))} if with_records else {}
        emit_item(invocation, fields | content)
        return
    click.echo(batch_line(stored.position, stored.batch))
    if with_records:
        for fields in record_fields(stored.batch):
            click.echo(f"  {json_text(fields)}")


@log.command()
@_path
@local_options
@pass_invocation
def verify(invocation: Invocation, /, *, path: Path) -> None:
    """Check every checksum of a segment, of a partition's directory or of a whole log directory.

    Reports each problem with its file and byte position, and exits with 1 if there are any. A segment that a
    broker is currently writing may appear to have a torn write at its end.
    """
    from streamkeep_broker.log.directories.verify import verify_path
    from streamkeep_common.seams.real.disk import RealDisk

    if path.is_dir() and not any(path.rglob(SEGMENT_PATTERN)):
        raise click.UsageError(f"{path} contains no segment files (20 digits followed by .log)")
    try:
        findings = list(verify_path(RealDisk(read_only=True), _real(path)))
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    data = [finding._asdict() | {"path": str(finding.path)} for finding in findings]
    if findings or invocation.is_data:
        rows = [(f.position, f.offset, str(f.path), f.problem) for f in findings]
        emit(invocation, data, Table(("BYTE", "OFFSET", "FILE", "PROBLEM"), rows))
    if findings:
        regions = counted(len(findings), "damaged region")
        raise CommandError(f"{path} has {regions}; the records in the damaged parts cannot be read")
    note(f"No problems found in {path}.")
