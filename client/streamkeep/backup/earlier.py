"""What a new backup learns from the earlier ones in its bucket."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import aclosing
from dataclasses import dataclass

from streamkeep.backup.archive import Archive, Backup
from streamkeep.backup.reports import BackupError
from streamkeep.backup.stored import accounts_for_mirrors
from streamkeep.backup.verdicts import Verdict
from streamkeep_common.client_log import get_logger
from streamkeep_common.topics import DIVERGED_SUFFIX
from streamkeep_proto.v1.backup_pb2 import WholeBackup
from streamkeep_proto.v1.metadata_pb2 import Predecessor
from streamkeep_proto.v1.restore_points_pb2 import RestorePoint

_logger = get_logger(__name__)


@dataclass(frozen=True, slots=True)
class Earlier:
    """What each backup hands on to the next, so that it outlasts their expiry."""

    predecessors: Sequence[Predecessor]
    last_whole: WholeBackup | None
    """None if that is unknown, because a backup cannot be read."""

    def lost_mirrors(self, mirrors: Collection[str]) -> list[str]:
        """Return those of the cluster's mirrors that the last whole backup had, or may have had."""
        if self.last_whole is None:
            return sorted(mirrors)
        return sorted(set(mirrors).intersection(self.last_whole.topics))


async def read_earlier(archive: Archive, folder: str, predecessors: Sequence[Predecessor]) -> Earlier:
    """Read the newest backups of the cluster that has this `folder` and has recorded these `predecessors`.

    That usually takes only the newest one.
    """
    is_known = True
    topics: set[str] = set()
    try:
        folders = [*(f"{each.folder}/" for each in predecessors if f"{each.folder}/" != folder), folder]
        listed = {each: await archive.backups_in(each) for each in folders}
        async with aclosing(archive.judged(listed)) as readings:
            async for _, verdict, backup in readings:
                if backup is None:
                    is_known = False
                    continue
                # A rebuild of the metadata loses the cluster's own record.
                predecessors = predecessors or backup.stored.predecessors
                if (last_whole := _last_whole(backup, verdict)) is None:
                    continue
                topics.update(last_whole.topics)
                if accounts_for_mirrors(backup.stored):
                    return Earlier(predecessors, WholeBackup(topics=sorted(topics)))
    except BackupError as error:
        _logger.warning("could not read the earlier backups: %s", error.message)
        is_known = False
    return Earlier(predecessors, WholeBackup(topics=sorted(topics)) if is_known or topics else None)


def _last_whole(backup: Backup, verdict: Verdict) -> WholeBackup | None:
    if verdict is Verdict.BEFORE_RESTORE:
        return None
    if verdict is Verdict.WHOLE:
        return WholeBackup(topics=sorted(backup.info.topics))
    scope = backup.stored.scope
    return scope.last_whole if scope.HasField("last_whole") else None


async def has_gone_on_without(
    archive: Archive, folder: str, moved: Collection[str], point: RestorePoint
) -> bool:
    """Return whether the cluster has taken records between a backup that lacked `moved` topics and `point`.

    Its backups are then more than what a failback has left. If they stayed partial, every copy and restore
    would pass over those records, in favour of a whole backup that grows ever older.
    """
    try:
        async with aclosing(archive.read_leniently(await archive.backups_in(folder))) as backups:
            async for backup in backups:
                if isinstance(backup, Backup) and _lacks_only_mirrors(backup):
                    is_after_move = not set(moved) <= set(backup.info.topics)
                    return is_after_move and _has_grown(backup.stored.point, point)
    except BackupError as error:
        _logger.warning("could not read the earlier backups: %s", error.message)
    return False


def _lacks_only_mirrors(backup: Backup) -> bool:
    scope = backup.stored.scope
    return not scope.has_hidden_topics and set(scope.left_out) <= set(scope.mirrors)


def _has_grown(before: RestorePoint, after: RestorePoint) -> bool:
    """Return whether a topic has new records, other than those that a failback has cut from a mirror."""
    ends = {each.topic_id: sum(it.end_offset for it in each.partitions) for each in before.topics}
    return any(
        sum(it.end_offset for it in each.partitions) > ends.get(each.topic_id, 0)
        for each in after.topics
        if not each.topic.endswith(DIVERGED_SUFFIX)
    )


async def other_clusters_with_records(archive: Archive, folder: str) -> list[str]:
    """Return the folders whose backups have records, unless `folder` is one. A failure is only logged."""
    try:
        found = [each.folder for each in await archive.clusters() if not each.is_empty]
    except BackupError as error:
        _logger.warning("could not read the backups of other clusters: %s", error.message)
        return []
    return [] if folder in found else found
