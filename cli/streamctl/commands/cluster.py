"""`streamctl cluster`: describe and initialize the cluster, and raise its feature level."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import click

from streamctl.commands.cluster_restore.command import restore
from streamctl.commands.defaults import defaults
from streamctl.commands.grow.command import grow
from streamctl.commands.health import health
from streamctl.commands.prepare.command import prepare
from streamctl.commands.quorum.command import parse_members
from streamctl.commands.rebalance.command import rebalance
from streamctl.commands.set_aside import set_aside
from streamctl.errors import CommandError
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation
from streamctl.reports.set_aside import state_text
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.coordinator_pb2 import (
        DescribeClusterResponse,
        DescribeFeaturesResponse,
        UpgradeFeaturesResponse,
    )
    from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse


@click.group(cls=NounGroup)
def cluster() -> None:
    """Describe, initialize, rebalance and upgrade the cluster, check its health and set its defaults."""


cluster.add_command(defaults)
cluster.add_command(health)
cluster.add_command(prepare)
cluster.add_command(restore)
cluster.add_command(grow)
cluster.add_command(rebalance)
cluster.add_command(set_aside)


@cluster.command(cls=WatchedCommand)
@watch_option
@cluster_options
@pass_invocation
def describe(invocation: Invocation, /, *, watch_s: float | None) -> None:
    """Show the coordinators, the brokers, and the number of topics and partitions.

    VERSION is empty for a server that is down.
    Without a quorum, it shows one coordinator's view and warns that it may be stale.
    """
    query_and_show(invocation, watch_s, _described, lambda described: _show(invocation, *described))


def _show(invocation: Invocation, found: DescribeClusterResponse, quorum: DescribeQuorumResponse) -> None:
    from streamctl.reports.quorum import stale_warning

    emit(invocation, _fields(found, quorum), *_tables(found, quorum))
    if found.stale or quorum.stale:
        note(stale_warning(quorum))


async def _described(cluster: Cluster) -> tuple[DescribeClusterResponse, DescribeQuorumResponse]:
    import asyncio

    from streamkeep_common.errors import StreamkeepError
    from streamkeep_common.methods import DESCRIBE_CLUSTER
    from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterRequest

    found, quorum = await asyncio.gather(cluster.admin.describe_cluster(), cluster.quorum())
    active = next((each.address for each in found.coordinators if each.active), "")
    if active and any(not (each.fenced or each.version) for each in found.brokers):
        try:  # Only the active coordinator knows the brokers' versions.
            ask = cluster.client.coordinators.ask_one
            found = await ask(active, DESCRIBE_CLUSTER, DescribeClusterRequest(), timeout_s=2)
        except StreamkeepError as error:
            cluster.warn(f"the brokers' versions are unknown: {error}")
    return found, quorum


def _fields(found: DescribeClusterResponse, quorum: DescribeQuorumResponse) -> dict[str, object]:
    from streamctl.reports.quorum import member_fields

    return {
        "cluster_id": found.cluster_id,
        "cluster_epoch": found.cluster_epoch,
        "metadata_index": found.metadata_index,
        "term": found.term,
        "stale": found.stale or quorum.stale,
        "feature_level": found.feature_level,
        "supported_feature_level": found.supported_feature_level,
        "topics": found.topics,
        "partitions": found.partitions,
        "offline_partitions": found.offline_partitions,
        "coordinators": [
            {
                **member_fields(member),
                "voter": member.voter,
                "active": member.coordinator_id == quorum.active_id,
            }
            for member in quorum.members
        ],
        "brokers": [
            {
                "id": b.broker_id,
                "epoch": b.broker_epoch,
                "address": b.address,
                "rack": b.rack or None,
                "state": "fenced" if b.fenced else "up",
                "version": b.version or None,
            }
            for b in found.brokers
        ],
    }


def _tables(found: DescribeClusterResponse, quorum: DescribeQuorumResponse) -> list[Table]:
    from streamctl.reports.quorum import members_table

    whole = (found.cluster_id, found.cluster_epoch, found.term, found.metadata_index, _feature_levels(found))
    counts = (found.topics, found.partitions, found.offline_partitions)
    brokers = [
        (
            b.broker_id,
            b.address,
            state_text(b),
            b.broker_epoch,
            b.rack or None,
            b.version or None,
        )
        for b in found.brokers
    ]
    return [
        Table(("CLUSTER", "EPOCH", "TERM", "INDEX", "FEATURES"), [whole]),
        Table(("TOPICS", "PARTITIONS", "OFFLINE"), [counts]),
        members_table(quorum.members),
        Table(("BROKER", "ADDRESS", "STATE", "EPOCH", "RACK", "VERSION"), brokers),
    ]


def _feature_levels(found: DescribeClusterResponse) -> str:
    """Describe the cluster's feature level, and the level that `cluster upgrade` would reach if higher."""
    if found.supported_feature_level <= found.feature_level:
        return f"level {found.feature_level}"
    return f"level {found.feature_level}, upgradable to {found.supported_feature_level}"


@cluster.command()
@click.argument("members", metavar="ID@HOST:PORT...", nargs=-1, required=True)
@cluster_options
@pass_invocation
def init(invocation: Invocation, /, *, members: tuple[str, ...]) -> None:
    """Create a cluster from coordinators that are running with empty data directories.

    List every coordinator; they become the initial voters. None of them may already belong to a cluster. The
    request goes to the first one that responds, or to --bootstrap. The current context is used if all its
    addresses are among them.
    """
    from streamctl.connection import ask

    first = parse_members(members)
    if not invocation.bootstrap and not _has_context_for(invocation, first):
        invocation = replace(invocation, bootstrap=",".join(address for _, address in first))
    made = ask(invocation, lambda cluster: cluster.admin.initialize_cluster(first))
    note(f"Created cluster {made.cluster_id} with {counted(len(first), 'coordinator')}.")
    if invocation.is_data:
        voters = [{"id": number, "address": address} for number, address in first]
        emit(invocation, {"cluster_id": made.cluster_id, "voters": voters})


def _has_context_for(invocation: Invocation, members: list[tuple[int, str]]) -> bool:
    """Return whether the selected context is for these coordinators, and not for some other cluster."""
    from streamctl.contexts.target import find_target

    try:
        context = find_target(invocation).context
    except CommandError:  # The members' addresses need no context file, so a broken one does not matter.
        return False
    known = {each.strip() for each in context.bootstrap.split(",")} if context else set()
    return bool(known) and known <= {address for _, address in members}


@cluster.command()
@click.option(
    "--level",
    type=click.IntRange(1),
    help="Target feature level.  [default: the highest that every process supports]",
)
@dry_run_option
@cluster_options
@pass_invocation
def upgrade(invocation: Invocation, /, *, level: int | None, dry_run: bool) -> None:
    """Raise the feature level, once every process runs the new version.

    This cannot be undone: afterwards, the cluster may write data that the previous version cannot read.
    Without --level, it names the processes that run an older version than streamctl or another process, and
    fails if they keep it from raising the level at all.
    """
    from streamctl.connection import ask

    outdated = "" if level else _outdated(ask(invocation, lambda cluster: cluster.admin.describe_features()))
    upgraded = ask(
        invocation, lambda cluster: cluster.admin.upgrade_features(level=level or 0, validate_only=dry_run)
    )
    if outdated and upgraded.level == upgraded.previous_level:
        raise CommandError(f"the feature level stays at {upgraded.level}. {outdated}")
    note(f"{_upgraded(upgraded, is_dry=dry_run)} {outdated}".rstrip())
    if invocation.is_data:
        emit(invocation, {"previous_level": upgraded.previous_level, "level": upgraded.level})


def _outdated(found: DescribeFeaturesResponse) -> str:
    """Name the processes that support fewer levels than others or streamctl do, or return "" if none does."""
    from streamkeep_common.image.features import MAX_FEATURE_LEVEL

    newest = max([MAX_FEATURE_LEVEL, *(each.max_level for each in found.processes)])
    names = [
        f"{each.role} {each.id} at {each.address}" for each in found.processes if each.max_level < newest
    ]
    if not names:
        return ""
    return f"To reach level {newest}, first upgrade or remove {', '.join(names)}."


def _upgraded(answer: UpgradeFeaturesResponse, *, is_dry: bool) -> str:
    if answer.level == answer.previous_level:
        return f"The cluster is already at feature level {answer.level}."
    done = "Would raise" if is_dry else "Raised"
    return f"{done} the feature level from {answer.previous_level} to {answer.level}."


@cluster.command()
@cluster_options
@pass_invocation
def features(invocation: Invocation, /) -> None:
    """Show the feature level, what each level adds, and which processes block the next level.

    To raise the feature level, run `cluster upgrade`.
    """
    from streamctl.connection import ask

    found = ask(invocation, lambda cluster: cluster.admin.describe_features())
    data = {
        "level": found.level,
        "supported_level": found.supported_level,
        "processes": [
            {
                "role": each.role,
                "id": each.id,
                "address": each.address,
                "min_level": each.min_level,
                "max_level": each.max_level,
            }
            for each in found.processes
        ],
        "levels": [{"level": each.level, "documentation": each.documentation} for each in found.levels],
    }
    processes = [
        (each.role, each.id, each.address, each.min_level, each.max_level) for each in found.processes
    ]
    levels = [(each.level, _level_status(each.level, found), each.documentation) for each in found.levels]
    emit(
        invocation,
        data,
        Table(("PROCESS", "ID", "ADDRESS", "MIN LEVEL", "MAX LEVEL"), processes),
        Table(("LEVEL", "STATUS", "ADDS"), levels),
    )


def _level_status(level: int, found: DescribeFeaturesResponse) -> str:
    if level <= found.level:
        return "in use"
    return "available" if level <= found.supported_level else "not supported by all"
