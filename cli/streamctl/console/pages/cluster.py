"""The console's page for brokers, their log directories, reassignments and the quorum of coordinators."""

from __future__ import annotations

from streamctl.console.listing import MISSING, Grid, Shown, size
from streamctl.console.routing import Section, Values
from streamctl.console.snapshot import Snapshot
from streamctl.console.summaries import findings, worst_first
from streamctl.console.visit import Visit
from streamctl.reports.backup_health import backup_age_text
from streamctl.reports.moves import moves_in_progress, moves_table
from streamctl.reports.quorum import members_table
from streamctl.reports.set_aside import SET_ASIDE
from streamctl.reports.tier import topics_table
from streamctl.reports.unknown import UNKNOWN
from streamkeep_proto.v1.broker_pb2 import LogDir, LogDirState
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo

section = Section("Cluster", "/cluster", "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01")


@section.page("/cluster", "cluster.html")
async def cluster(visit: Visit) -> Values:
    snapshot = await visit.snapshot()
    moving = [each.name for each in snapshot.topics.values() if each.is_moving and not snapshot.is_stale]
    moves = await moves_in_progress(visit.cluster, moving) if moving else []
    return {
        "findings": worst_first(each for each in findings(snapshot) if each.href == section.path),
        "online": sum(not each.fenced for each in snapshot.brokers),
        "quorum": snapshot.quorum,
        "brokers": visit.listing(_brokers(snapshot), "brokers"),
        "disks": visit.listing(_disks(snapshot), "disks"),
        "tier": snapshot.tier,
        "last_backup": backup_age_text(snapshot.tier) if snapshot.tier else "",
        "tiered": visit.listing(topics_table(snapshot.tier.partitions if snapshot.tier else ()), "tiered"),
        "moves": visit.listing(moves_table(moves), "moves"),
        "coordinators": visit.listing(
            members_table([] if snapshot.is_stale else snapshot.quorum.members), "coordinators"
        ),
    }


def _brokers(snapshot: Snapshot) -> Grid:
    rows = [
        (
            each.broker_id,
            UNKNOWN if snapshot.is_stale else _state(each),
            *(each.rack, each.address, each.leaders, each.replicas),
        )
        for each in sorted(snapshot.brokers, key=lambda each: (each.rack, each.broker_id))
    ]
    return Grid(("BROKER", "STATE", "RACK", "ADDRESS", "LEADERS", "REPLICAS"), rows, ("ADDRESS", "RACK"))


def _state(broker: BrokerInfo) -> str:
    if broker.fenced:
        return "fenced"
    return SET_ASIDE if broker.HasField("set_aside") else "draining" if broker.draining else "online"


def _disks(snapshot: Snapshot) -> Grid:
    rows = [
        (
            *(broker, LogDirState.Name(each.state).lower().replace("_", "-"), each.path),
            *(
                size(sum(replica.size_bytes for replica in each.replicas)),
                size(each.free_bytes),
                _fullness(each),
            ),
        )
        for broker, dirs in sorted(snapshot.log_dirs.items())
        for each in dirs
    ]
    return Grid(("BROKER", "STATE", "PATH", "LOGS", "FREE", "DISK USED"), rows, ("PATH", "FREE"))


def _fullness(log_dir: LogDir) -> Shown:
    if not log_dir.total_bytes:
        return MISSING
    percent = round(100 * (1 - log_dir.free_bytes / log_dir.total_bytes))
    return Shown(f"{percent}%", percent, percent=percent)
