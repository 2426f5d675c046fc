"""`streamctl coordinator log dump` and `coordinator recover`, which work directly on a data directory."""

from __future__ import annotations

import sys
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from streamctl.errors import CommandError
from streamctl.escaping import escape_line
from streamctl.invocation import Invocation, dry_run_option, local_options, pass_invocation, yes_option
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.findings import note_findings
from streamctl.ui.output import confirm, emit, emit_item, note

if TYPE_CHECKING:
    from streamkeep_common.findings import Finding
    from streamkeep_common.tier.recovery import Choice
    from streamkeep_coordinator.storage.force import ForcedRecovery
    from streamkeep_coordinator.storage.inspect import Item

_existing_directory = click.Path(exists=True, file_okay=False, path_type=Path)

bucket_option = click.option(
    "--bucket",
    type=click.Choice(["adopt", "ignore"]),
    help="Adopt the newer state in the cluster's bucket, or ignore it and continue in a new folder.  "
    "[default: leave it alone until `streamctl tier adopt` or `ignore`]",
)


@click.group(cls=NounGroup)
def log() -> None:
    """Inspect a coordinator's files."""


@log.command()
@click.argument("data_dir", type=_existing_directory)
@click.option("--records", is_flag=True, help="Show the records of entries and snapshots, too.")
@local_options
@pass_invocation
def dump(invocation: Invocation, /, *, data_dir: Path, records: bool) -> None:
    """Show everything in a coordinator's DATA_DIR: identity, log, hard state, snapshots.

    Prints one line per item, with its file and byte position; -o json prints only JSON lines. Damage is also
    reported on stderr and makes the exit code 1. Nothing is modified. While the coordinator is running, the
    end of its log may appear unfinished.
    """
    from streamkeep_common.seams.real.disk import RealDisk
    from streamkeep_coordinator.storage.inspect import Kind, inspect

    found = damaged = 0
    for item in inspect(RealDisk(read_only=True), data_dir.absolute()):
        _write(invocation, item, with_records=records)
        found += 1
        damaged += item.kind is Kind.DAMAGE
    if not found:
        raise click.UsageError(f"{data_dir} contains no coordinator data")
    if damaged:
        regions = counted(damaged, "damaged region")
        raise CommandError(
            f"{data_dir} has {regions}; a coordinator that detects this damage restarts empty, and must "
            "copy the metadata from the other coordinators"
        )


def _write(invocation: Invocation, item: Item, *, with_records: bool) -> None:
    from streamctl.formats.metadata_text import item_fields, item_line, record_lines
    from streamkeep_coordinator.storage.inspect import Kind

    if item.kind is Kind.DAMAGE:
        note(item_line(item))
    if invocation.is_data:
        emit_item(invocation, item_fields(item, with_records=with_records))
    elif item.kind is not Kind.DAMAGE:
        click.echo(escape_line(item_line(item)))
        for line in record_lines(item) if with_records else ():
            click.echo(f"  {escape_line(line)}")


@click.command()
@click.option(
    "--force-new-cluster", is_flag=True, help="Confirm that the other coordinators are permanently lost."
)
@click.option(
    "--data-dir", type=_existing_directory, required=True, help="Data directory of the surviving coordinator."
)
@click.option("--address", default="", metavar="HOST:PORT", help="Its new address.  [default: unchanged]")
@click.option(
    "--after-epoch",
    type=click.IntRange(0),
    default=0,
    metavar="EPOCH",
    help="The cluster's latest epoch, if it was recovered since this directory was copied.",
)
@bucket_option
@dry_run_option
@yes_option
@local_options
@pass_invocation
def recover(
    invocation: Invocation,
    /,
    *,
    force_new_cluster: bool,
    data_dir: Path,
    address: str,
    after_epoch: int,
    bucket: str | None,
    dry_run: bool,
    yes: bool,
) -> None:
    """Recover the cluster from one coordinator after a majority was lost, or after a restore.

    This is a last resort, for when the lost coordinators can never be started again. The coordinator that
    owns this directory, which must be stopped, becomes the only one. Its whole log is treated as committed,
    so the latest metadata changes may be missing, and changes that were never acknowledged may appear. The
    cluster keeps its id and gets a new epoch. Coordinators of the old epoch are rejected, so that they cannot
    bring back conflicting decisions. Each partition then waits for its replicas and elects the longest log.
    Brokers set aside the logs that the recovered metadata does not know. Topics delete nothing by the
    recovered settings until you run `streamctl backup apply-retention`.

    If several coordinators are left, pick the one whose last entry has the highest term, and of those the
    highest index (`streamctl coordinator log dump` shows both). Start it, empty the directories of the
    others, and add them with `streamctl quorum add`.
    """
    if not force_new_cluster:
        raise click.UsageError(
            "this creates a new cluster from one coordinator's data, and loses any changes that only "
            "the others had; pass --force-new-cluster if the other coordinators are permanently lost"
        )
    planned = _recover(data_dir, address, after_epoch, bucket, dry_run=True)
    _show(invocation, planned)
    if dry_run:
        note("Nothing was changed.")
        return
    confirm_recovery("Recover by force? This cannot be undone.", yes=yes)
    done = _recover(data_dir, address, after_epoch, bucket, dry_run=False)
    note(
        f"Coordinator {done.coordinator_id} is the only one of cluster {done.cluster_id} in epoch"
        f" {done.cluster_epoch}. Start it, then add others with `streamctl quorum add`."
    )


def confirm_recovery(question: str, *, yes: bool) -> None:
    """Ask before a recovery. Unlike other commands, one never goes ahead unasked without a terminal."""
    if not yes and not sys.stdin.isatty():
        raise click.UsageError("cannot ask for confirmation without a terminal; pass --yes")
    confirm(question, yes=yes)


def bucket_choice(bucket: str | None, undecided: Choice) -> Choice:
    from streamkeep_proto.v1.metadata_pb2 import BUCKET_ADOPTED, BUCKET_IGNORED

    return {None: undecided, "adopt": BUCKET_ADOPTED, "ignore": BUCKET_IGNORED}[bucket]


def _recover(
    data_dir: Path, address: str, after_epoch: int, bucket: str | None, *, dry_run: bool
) -> ForcedRecovery:
    import random

    from streamkeep_common.seams.real.clock import RealClock
    from streamkeep_common.seams.real.disk import RealDisk
    from streamkeep_coordinator.storage.force import recover_by_force
    from streamkeep_proto.v1.metadata_pb2 import BUCKET_UNDECIDED

    path = data_dir.absolute()
    now_ms = RealClock().now_ms()
    return recover_by_force(
        RealDisk(),
        path,
        random.SystemRandom(),
        now_ms=now_ms,
        address=address,
        after_epoch=after_epoch,
        bucket=bucket_choice(bucket, BUCKET_UNDECIDED),
        dry_run=dry_run,
    )


def _show(invocation: Invocation, planned: ForcedRecovery) -> None:
    lost = [
        {"id": member.coordinator_id, "address": member.address, "voter": member.voter}
        for member in planned.former
        if member.coordinator_id != planned.coordinator_id
    ]
    details = _findings(planned)
    data = asdict(replace(planned, former=[], store=None)) | {
        "lost": lost,
        "details": [it.to_json() for it in details],
    }
    del data["former"], data["store"], data["renamed_topics"]
    columns = ("CLUSTER", "NEW EPOCH", "COORDINATOR", "ADDRESS", "TERM", "LAST INDEX", "COMMITTED")
    cells = (planned.coordinator_id, planned.address, planned.term, planned.last_index)
    row = (planned.cluster_id, planned.cluster_epoch, *cells, planned.committed_index)
    emit(invocation, data, Table(columns, [row]))
    note_findings(details)


def _findings(planned: ForcedRecovery) -> list[Finding]:
    from streamctl.commands.server import recovery_findings as kinds
    from streamkeep_common.minimum_level import MIN_FEATURE_LEVEL
    from streamkeep_common.tier.recovery import bucket_findings

    others = (each for each in planned.former if each.coordinator_id != planned.coordinator_id)
    return [
        *(kinds.COORDINATOR_DROPPED(item=each.coordinator_id, address=each.address) for each in others),
        kinds.PARTITIONS_DROPPED(),
        kinds.OFFSETS_REUSED(),
        kinds.DELETION_HELD(),
        *([kinds.ENTRIES_COMMITTED(entries=planned.uncommitted)] if planned.uncommitted else []),
        *([kinds.LEVEL_RAISED(level=MIN_FEATURE_LEVEL)] if planned.raises_feature_level else []),
        *(kinds.NAME_RESERVED(item=old, new_name=new) for old, new in planned.renamed_topics.items()),
        *bucket_findings(planned.store),
    ]
