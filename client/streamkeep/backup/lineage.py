"""Decides whether the folders of several clusters hold one history of backups. This module performs no I/O.

A whole restore makes the backup's cluster the *predecessor* of the restored one, whose backups say so.
A rehearsal looks the same, until its predecessor shows that it is alive. Only a long silence shows a loss.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Final

from streamkeep.backup.reports import BackupInfo
from streamkeep.backup.stored import time_text
from streamkeep_common.limits import MAX_PREDECESSORS
from streamkeep_proto.v1.metadata_pb2 import Predecessor

LOST_AFTER_MS: Final = 7 * 86_400_000
"""For how long a successor must have made backups before its predecessor's silence counts as a loss."""


@dataclass(frozen=True, slots=True)
class ClusterBackups:
    """What the backups in one folder say about their cluster."""

    folder: str
    """Its key in the archive, which ends with a slash."""
    name: str
    """The name by which a successor knows it."""
    newest: BackupInfo
    is_empty: bool
    """Whether every backup is known to be empty."""
    predecessors: Sequence[Predecessor] = ()
    uploaded_ms: int = 0
    """When it last uploaded records. This is known only for a predecessor, and in its own folder."""


@dataclass(frozen=True, slots=True)
class Lineage:
    """One history: the folders of a cluster and of its predecessors, oldest first."""

    folders: list[str]
    empty: list[ClusterBackups] = field(default_factory=list)
    """The other clusters, which never had a record, like a replacement that has not been restored yet."""
    rivals: list[ClusterBackups] = field(default_factory=list)
    """All clusters of the history, oldest first, while the last one may still be a rehearsal."""


def lineage_of(clusters: Collection[ClusterBackups]) -> Lineage | None:
    """Return the one history that these clusters form, or None if they are separate."""
    members = [each for each in clusters if not each.is_empty] or list(clusters)
    if len({each.name for each in members}) < len(members):
        return None  # Somebody has duplicated a folder.
    for last in members:
        others = [each for each in members if each is not last]
        if all(_has_replaced(last, each) for each in others):
            return _ending_with(last, others, clusters)
    return None


def _ending_with(
    last: ClusterBackups, replaced: Collection[ClusterBackups], clusters: Collection[ClusterBackups]
) -> Lineage:
    by_name = {each.name: each for each in replaced}
    names = dict.fromkeys(each.folder for each in last.predecessors)
    ordered = [*(by_name[each] for each in names if each in by_name), last]
    folders = [each.folder for each in ordered]
    empty = [each for each in clusters if each.folder not in folders]
    return Lineage(folders, empty, ordered if replaced and _may_be_a_rehearsal(last) else [])


def _has_replaced(successor: ClusterBackups, other: ClusterBackups) -> bool:
    """A cluster that has made a backup or an upload since its restore was not lost: that was a rehearsal."""
    alive_ms = max(other.newest.time_ms, other.uploaded_ms)
    return any(each.folder == other.name and alive_ms <= each.replaced_ms for each in successor.predecessors)


def _may_be_a_rehearsal(successor: ClusterBackups) -> bool:
    return successor.newest.time_ms - successor.predecessors[-1].replaced_ms < LOST_AFTER_MS


def is_recorded(predecessors: Sequence[Predecessor], folder: str, backup_name: str) -> bool:
    """Return whether restoring this backup changes nothing in a cluster that has these predecessors.

    Another backup of the last one does, since a rehearsal's cluster may later replace it in earnest.
    """
    if any(each.folder == folder for each in predecessors[:-1]):
        return True
    return any((each.folder, each.backup) == (folder, backup_name) for each in predecessors[-1:])


def with_predecessor(earlier: Sequence[Predecessor], replaced: Predecessor) -> list[Predecessor]:
    """Return the predecessors of a cluster that replaces one which had the `earlier` ones."""
    return [*earlier, replaced][-MAX_PREDECESSORS:]


def describe_choices(clusters: Collection[ClusterBackups]) -> str:
    """Describe separate clusters, so that the operator can choose one."""
    return "; ".join(_describe(each) for each in sorted(clusters, key=lambda each: each.folder))


def _describe(cluster: ClusterBackups) -> str:
    newest = cluster.newest
    size = "no records" if newest.is_empty else f"{newest.size_bytes:,} bytes"
    content = "damaged" if newest.problem else size
    origin = f", and was restored from {cluster.predecessors[-1].folder}/" if cluster.predecessors else ""
    is_later = cluster.uploaded_ms > newest.time_ms
    uploads = f", and has uploaded until {time_text(cluster.uploaded_ms)}" if is_later else ""
    return f"{cluster.folder} ends with {newest.name} ({content}){origin}{uploads}"
