"""`streamctl broker inventory` and `coordinator rebuild`, for a cluster that has lost all coordinators."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from streamctl.commands.server.coordinator_data import bucket_choice, bucket_option, confirm_recovery
from streamctl.errors import CommandError
from streamctl.invocation import Invocation, dry_run_option, local_options, pass_invocation, yes_option
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.findings import note_findings
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamkeep_common.findings import Finding
    from streamkeep_common.inventory import Inventory
    from streamkeep_coordinator.metadata.rebuild import Rebuilt

MAX_FILE_BYTES = 256 << 20
SIGNS_SHOWN = 10


@click.command()
@click.argument(
    "directories",
    metavar="LOG_DIR...",
    nargs=-1,
    required=True,
    type=click.Path(exists=True, file_okay=False, path_type=Path),
)
@local_options
@pass_invocation
def inventory(invocation: Invocation, /, *, directories: tuple[Path, ...]) -> None:
    """List the logs in a broker's log directories, for `coordinator rebuild`. Nothing is modified.

    \b
    streamctl broker inventory /var/lib/streamkeep -o json > broker-1.json
    """
    from streamkeep_common.inventory import to_json

    found = [each for path in directories for each in _of_directory(path)]
    columns = ("DIRECTORY", "CLUSTER", "EPOCH", "BROKER", "LOGS")
    rows = [
        (each.path, each.cluster_id, each.cluster_epoch, each.broker_id, len(each.logs)) for each in found
    ]
    emit(invocation, [to_json(each) for each in found], Table(columns, rows))


@click.command()
@click.argument(
    "sources", metavar="SOURCE...", nargs=-1, required=True, type=click.Path(exists=True, path_type=Path)
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    required=True,
    help="Empty data directory for the new coordinator.",
)
@click.option(
    "--id", "coordinator_id", type=click.IntRange(1, 2**31 - 1), default=1, show_default=True, help="Its id."
)
@click.option("--address", required=True, metavar="HOST:PORT", help="Its address.")
@click.option(
    "--allow-incomplete", is_flag=True, help="Rebuild although replicas or partitions seem to be missing."
)
@bucket_option
@dry_run_option
@yes_option
@local_options
@pass_invocation
def rebuild(
    invocation: Invocation,
    /,
    *,
    sources: tuple[Path, ...],
    data_dir: Path,
    coordinator_id: int,
    address: str,
    allow_incomplete: bool,
    bucket: str | None,
    dry_run: bool,
    yes: bool,
) -> None:
    """Rebuild the topics from the brokers' log directories after all coordinators were lost.

    Stop the brokers first. Each SOURCE is a log directory, or a file from `streamctl broker inventory -o
    json`. Name every directory of every broker: the logs in any other are set aside when its broker starts.
    The command refuses if it can tell that logs are missing, but it cannot always tell.

    Records, group offsets, queues and transactions are kept. Topic settings, the cluster's defaults, users,
    ACLs, quotas and mirror states are lost. Rebuilt topics keep all their records until you set their
    retention. If a coordinator's directory survives, even an old one, `coordinator recover` keeps the
    settings that it knows. Tiered topics wait until you adopt or ignore the bucket, which their logs name.

    \b
    streamctl coordinator rebuild --data-dir /var/lib/coordinator --address c1:7101 broker-*.json
    """
    import random

    from streamkeep_common.tier.names import new_token
    from streamkeep_common.tier.recovery import choose
    from streamkeep_coordinator.metadata import rebuild as rebuilding

    _check_address(address)
    inventories = [each for source in sources for each in _of_source(source)]
    rebuilt = rebuilding.rebuild(inventories, ignores_bucket=bucket == "ignore")
    if (store := rebuilt.store) is not None:
        token = new_token(random.SystemRandom())
        choose(store, bucket_choice(bucket, store.choice), cluster_id=rebuilt.cluster_id, token=token)
    _show(invocation, rebuilt, _findings(rebuilt, inventories))
    _check_complete(rebuilt, allow_incomplete=allow_incomplete)
    if dry_run:
        note("Nothing was changed.")
        return
    confirm_recovery("Are these all the brokers, and are all coordinators permanently lost?", yes=yes)
    _write(rebuilt, data_dir.absolute(), coordinator_id, address)


def _check_address(address: str) -> None:
    from streamkeep_common.settings.types import MemberList

    try:
        members = MemberList().parse(f"1@{address}")
    except ValueError:
        members = ()
    if len(members) != 1 or not address:
        raise click.BadParameter(f"'{address}' is not HOST:PORT", param_hint="--address")


def _of_directory(path: Path) -> list[Inventory]:
    """Return the inventories of a log directory, and of the shards inside it that hold replicas."""
    from streamkeep_broker.log.directories.inventory import take_inventory
    from streamkeep_broker.log.directories.shard_directories import shards_with_logs
    from streamkeep_common.seams.real.disk import RealDisk

    disk, path = RealDisk(read_only=True), path.absolute()
    return [take_inventory(disk, each) for each in (path, *shards_with_logs(disk, path).values())]


def _of_source(path: Path) -> list[Inventory]:
    from streamkeep_common.inventory import from_json

    if path.is_dir():
        return _of_directory(path)
    with path.open("rb") as file:
        text = file.read(MAX_FILE_BYTES)
    try:
        listed = json.loads(text)
        if not isinstance(listed, list) or not listed:
            raise ValueError("it lists no log directory")
        return [from_json(each) for each in listed]
    except (ValueError, RecursionError) as error:
        raise CommandError(f"{path} is not from `streamctl broker inventory -o json`: {error}") from None


def _show(invocation: Invocation, rebuilt: Rebuilt, details: list[Finding]) -> None:
    topics = [
        {
            "name": topic.name,
            "partitions": topic.partitions,
            "replicas": topic.replica_count,
            "replication_factors": topic.replication_factors,
            "missing_partitions": topic.missing,
        }
        for topic in rebuilt.topics
    ]
    brokers = sorted(rebuilt.directories)
    data = {"cluster_id": rebuilt.cluster_id, "cluster_epoch": rebuilt.cluster_epoch, "brokers": brokers}
    rows = [(each.name, each.partitions, each.replication_factors) for each in rebuilt.topics]
    emit(
        invocation,
        data
        | {
            "topics": topics,
            "signs_of_omission": rebuilt.signs_of_omission,
            "details": [each.to_json() for each in details],
        },
        Table(("TOPIC", "PARTITIONS FOUND", "REPLICATION FACTOR FOUND"), rows),
    )
    note(f"Found {counted(len(topics), 'topic')} on these brokers: {', '.join(map(str, brokers))}.")
    note_findings(details)


def _findings(rebuilt: Rebuilt, inventories: list[Inventory]) -> list[Finding]:
    from streamctl.commands.server import recovery_findings as kinds
    from streamkeep_common.tier.recovery import bucket_findings

    orphaned = sum(each.orphaned for each in inventories)
    is_older = any(each.may_lack_notes for each in inventories)
    return [
        kinds.SIZES_UNKNOWN(),
        *(kinds.ORIGIN_UNKNOWN(topic=each.name) for each in rebuilt.topics if each.has_lost_origin),
        *(kinds.TOPIC_RENAMED(topic=name, why=why) for name, why in rebuilt.renamed.items()),
        *([kinds.ORPHANS_LEFT_OUT(logs=counted(orphaned, "orphaned log"))] if orphaned else []),
        *([kinds.BUCKET_UNKNOWN()] if is_older and rebuilt.store is None else bucket_findings(rebuilt.store)),
        *(kinds.MAY_BE_TIERED(topic=each.name) for each in rebuilt.topics if each.may_be_tiered),
    ]


def _check_complete(rebuilt: Rebuilt, *, allow_incomplete: bool) -> None:
    signs = rebuilt.signs_of_omission
    for sign in signs[:SIGNS_SHOWN]:
        note(f"{sign}.")
    if signs and not allow_incomplete:
        raise CommandError(
            f"{counted(len(signs), 'sign')} of missing logs, so nothing was changed. Name every log "
            "directory of every broker. If the others are gone for good, or the cause is an unfinished move "
            "or deletion, pass --allow-incomplete"
        )


def _write(rebuilt: Rebuilt, path: Path, coordinator_id: int, address: str) -> None:
    import random

    from streamkeep_common.seams.real.clock import RealClock
    from streamkeep_common.seams.real.disk import RealDisk
    from streamkeep_coordinator.storage.rebuilt import write_rebuilt

    write_rebuilt(
        RealDisk(),
        path,
        random.SystemRandom(),
        rebuilt.records(),
        cluster_id=rebuilt.cluster_id,
        cluster_epoch=rebuilt.cluster_epoch,
        coordinator_id=coordinator_id,
        address=address,
        now_ms=RealClock().now_ms(),
    )
    note(
        f"Coordinator {coordinator_id} is the only one of cluster {rebuilt.cluster_id} in epoch "
        f"{rebuilt.cluster_epoch}. Start it and the brokers. Create the users and ACLs again first, since a "
        "link copies the ACLs as soon as the settings are back. Then set each topic's cleanup policy and "
        "retain_for, next the lost defaults with `streamctl cluster defaults`, and only then each topic's "
        "retention. Finally end the remaining holds on deletion with `streamctl backup apply-retention`."
    )
