"""Restores a backup: it creates mirrors, appends the records under their offsets, and promotes them.

The topics' mirror records and log ends are the only state, so an interrupted restore is simply run again.
Nothing is appended beyond the restore point, so unlike a failover, a restore has nothing to cut.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import aclosing, closing
from functools import partial

from streamkeep.admin.admin import Admin
from streamkeep.admin.mirror_topics import create_mirror
from streamkeep.backup import plans
from streamkeep.backup.archive import Archive, Backup, Meter, in_parallel
from streamkeep.backup.loading import Loading
from streamkeep.backup.pieces import Piece
from streamkeep.backup.reports import BackupError, Progress, RestoreReport, no_progress
from streamkeep.backup.tiers import tier_url
from streamkeep.client import Client
from streamkeep.mirror.acls import ACLS_AT_A_TIME
from streamkeep.mirror.appending import MirrorAppends
from streamkeep.mirror.catalog import describe_topics
from streamkeep.mirror.operations.groups import move_groups
from streamkeep.mirror.operations.plans import (
    DEFAULT_SKIP,
    MAX_SKIP,
    Report,
    change_to,
    listed,
    partitions_in,
)
from streamkeep.mirror.operations.steps import (
    admin_of,
    apply,
    for_each,
    offsets_of,
    reaches_log_start,
    with_retries,
)
from streamkeep.mirror.state import LinkState
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import UnavailableError
from streamkeep_common.image.access import acl_from_record, quota_from_record
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_PROMOTING, TOPIC_WRITABLE


async def restore_backup(
    client: Client,
    archive: Archive,
    name: str | None = None,
    *,
    at_ms: int | None = None,
    topics: Collection[str] = (),
    rename_to: str | None = None,
    latest: bool = False,
    skip_missing: bool = False,
    skip: int = DEFAULT_SKIP,
    dry_run: bool = False,
    progress: Progress = no_progress,
) -> RestoreReport:
    """Restore the backup `name`, or the newest one up to `at_ms`, into the client's cluster.

    Without `topics`, this restores all topics, and the ACLs and quotas. `rename_to` renames a single
    topic. `latest` adds the records that were uploaded after the backup, and may divide transactions. New
    records begin `skip` offsets after the restored ones.

    Raises BackupError if a topic exists already, or if an object is missing or damaged and `skip_missing` is
    false. An interrupted call can be repeated. It never writes to the archive.
    """
    if not 0 <= skip <= MAX_SKIP:
        raise ValueError(f"skip must be from 0 to {MAX_SKIP}, not {skip}")
    backup = await archive.find(name, at_ms=at_ms)
    names = plans.new_names(backup.info, topics, rename_to)
    report = RestoreReport(backup.info, warnings=list(backup.info.warnings))
    if latest:
        backup, grown = await backup.with_added_partitions(set(names.values()))
        report.warnings += (plans.growth_warning(*each) for each in grown.items())
    restore = _Restore(client, backup, names, plans.link_name(backup.info, latest=latest), report)
    await restore.plan(latest=latest)
    if not topics and report.topics:
        await _restore_access(admin_of(client), backup, report, dry_run=True)
    if report.topics:
        pieces = await restore.pieces(latest=latest, skip_missing=skip_missing)
        if not dry_run:
            promoting = await restore.load(pieces, skip_missing=skip_missing, progress=progress)
            await restore.move_groups(promoting)
            if not topics:
                await _restore_access(admin_of(client), backup, report, dry_run=False)
            await restore.promote(promoting, skip)
    if not topics and backup.stored.users:
        report.users = sorted(set(backup.stored.users).difference(await admin_of(client).list_users()))
    return report


class _Restore:
    """One run of a restore. `names` has the name in the backup of each topic, by its name in the cluster."""

    def __init__(
        self, client: Client, backup: Backup, names: Mapping[str, str], link: str, report: RestoreReport
    ) -> None:
        self._client = client
        self._backup = backup
        self._names = names
        self._link = link
        self._report = report
        self._existing: dict[str, TopicInfo] = {}
        self._is_tiered = False

    async def plan(self, *, latest: bool) -> None:
        """Find the topics that remain to be restored. Raises BackupError if a name is taken."""
        report, stored = self._report, self._backup.stored
        self._existing = await describe_topics(self._client, lambda each: each.name in self._names)
        self._is_tiered = bool(await tier_url(self._client))
        done = plans.finished_topics(stored, self._names, self._existing, self._link)
        report.topics, report.unchanged_topics = sorted(self._names.keys() - done), sorted(done)
        names = {name: self._names[name] for name in report.topics}
        report.groups = [each.group for each in plans.groups_point(stored, names).groups]
        now_ms = self._client.clock.now_ms()
        report.warnings += plans.warnings(stored, names, now_ms, latest=latest, is_tiered=self._is_tiered)

    async def pieces(self, *, latest: bool, skip_missing: bool) -> dict[TopicPartition, list[Piece]]:
        """Return the objects to read, by partition in the cluster."""
        found: dict[TopicPartition, list[Piece]] = {}

        async def find(each: TopicPartition) -> None:
            found[each] = await self._backup.pieces(self._source(each), may_lack_manifest=skip_missing)
            if latest:
                found[each] = await self._backup.with_later_pieces(self._source(each), found[each])
            for absence in await self._backup.absences(self._source(each), found[each]):
                if not skip_missing:
                    raise BackupError(absence, advice="Put the object back, or add --skip-missing.")
                self._report.warnings.append(absence)

        counts = {each.topic: len(each.partitions) for each in self._backup.stored.point.topics}
        names = self._report.topics
        await in_parallel(
            find, [TopicPartition(it, at) for it in names for at in range(counts[self._names[it]])]
        )
        return found

    async def load(
        self, pieces: Mapping[TopicPartition, list[Piece]], *, skip_missing: bool, progress: Progress
    ) -> list[TopicInfo]:
        """Create the topics and append their records. Returns them in the state `promoting`."""
        client, report = self._client, self._report
        for name in (each for each in report.topics if each not in self._existing):
            starts = {
                each.partition: it[0].start_offset for each, it in pieces.items() if each.topic == name and it
            }
            new = plans.new_topic(
                self._backup.stored,
                self._names[name],
                name,
                self._link,
                starts=starts,
                now_ms=client.clock.now_ms(),
            )
            await create_mirror(client, new if self._is_tiered else plans.without_tier(new))
        topics = await with_retries(client, self._describe)
        copying = [each for each in topics if each.mirror.state == TOPIC_MIRROR]
        partitions = partitions_in(copying)
        meter = Meter(sum(piece.size_bytes for each in partitions for piece in pieces[each]), progress)
        async with aclosing(MirrorAppends(client)) as appends:
            loading = Loading(client, self._backup, appends, meter, report.missing if skip_missing else None)
            await in_parallel(
                lambda each: loading.run(each, partitions[each], self._source(each), pieces[each]), partitions
            )
        changes = [change_to(TOPIC_PROMOTING, each) for each in copying]
        for topic, change in zip(copying, changes, strict=True):
            for each in partitions_in([topic]):
                change.branches.add(partition=each.partition, offset=loading.ends[each])
        return await apply(client, copying, changes) + [each for each in topics if each not in copying]

    async def move_groups(self, promoting: Sequence[TopicInfo]) -> None:
        point = plans.groups_point(self._backup.stored, {it.name: self._names[it.name] for it in promoting})
        moved = Report()
        await with_retries(
            self._client,
            partial(
                move_groups,
                self._client,
                [point],
                promoting,
                LinkState(),
                moved,
                is_exact=False,
                dry_run=False,
            ),
        )
        if failed := {each.group for each in point.groups}.difference(moved.groups):
            why = "; ".join(moved.warnings) or "they have members"
            raise BackupError(
                f"the offsets of {listed(failed)} cannot be restored: {why}",
                advice="The topics are still read-only. Stop or delete these groups, and run this again.",
            )
        self._report.warnings += moved.warnings

    async def promote(self, promoting: Sequence[TopicInfo], skip: int) -> None:
        """Abort the transactions that were open at the restore point, skip offsets and allow writes."""
        partitions = partitions_in(promoting)
        branches = {
            (topic.name, it.partition): it.offset for topic in promoting for it in topic.mirror.branches
        }

        async def close(appends: MirrorAppends, each: TopicPartition) -> int:
            topic = partitions[each]
            with closing(await appends.open(each, topic.topic_id, topic.mirror.version)) as appender:
                if appender.end_offset < branches[each]:
                    raise BackupError(
                        f"{each} has lost restored records", advice="Delete the topic, and restore it again."
                    )
                start_offset = self._backup.partitions[self._source(each)].log_start_offset
                if not await reaches_log_start(self._client, appender, start_offset):
                    raise UnavailableError(
                        f"{each} has not yet dropped the deleted records below offset {start_offset}",
                        advice="The topics are still read-only. If this cluster is making a backup, wait for "
                        "it. Then run the restore again.",
                    )
                await appender.abort_open_transactions()
                appender.skip_to(branches[each] + skip)
                return (await appender.flush()).end_offset

        async with aclosing(MirrorAppends(self._client)) as appends:
            ends = await for_each(self._client, partitions, partial(close, appends))
        changes = [change_to(TOPIC_WRITABLE, each) for each in promoting]
        for topic, change in zip(promoting, changes, strict=True):
            for each in partitions_in([topic]):
                change.promotions.add(partition=each.partition, offset=ends[each])
        await apply(self._client, promoting, changes)
        await offsets_of(self._client, partitions, "latest")

    async def _describe(self) -> list[TopicInfo]:
        wanted = set(self._report.topics)
        topics = await describe_topics(self._client, lambda each: each.name in wanted)
        await self._client.metadata.refresh(at_once=True)  # It may still have a deleted topic of such a name.
        views = await self._client.metadata.topics(topics, timeout_s=self._client.request_timeout_s)
        known = {
            name for name, each in topics.items() if getattr(views[name], "topic_id", b"") == each.topic_id
        }
        if absent := wanted - known:
            raise UnavailableError(f"the cluster does not list {listed(absent)} yet")
        if done := plans.finished_topics(self._backup.stored, self._names, topics, self._link):
            raise BackupError(
                f"another restore has just finished {listed(done)}", advice="Run this one again."
            )
        return list(topics.values())

    def _source(self, partition: TopicPartition) -> TopicPartition:
        return TopicPartition(self._names[partition.topic], partition.partition)


async def _restore_access(admin: Admin, backup: Backup, report: RestoreReport, *, dry_run: bool) -> None:
    """Add the ACLs, and the quotas of those who have none. A dry run checks that this is allowed."""
    acls, quotas = [acl_from_record(each) for each in backup.stored.acls], backup.stored.quotas
    for start in range(0, len(acls), ACLS_AT_A_TIME):
        await admin.add_acls(acls[start : start + ACLS_AT_A_TIME], validate_only=dry_run)
    limited = {(each.principal, each.client_id) for each in await admin.list_quotas()} if quotas else set()
    added = [each for each in quotas if (each.principal, each.client_id) not in limited]
    for quota in added:
        await admin.set_quota(quota_from_record(quota), validate_only=dry_run)
    report.acls, report.quotas = len(acls), len(added)
