"""Restores a backup: it creates mirrors, appends the records under their offsets, and promotes them.

The topics' mirror records and log ends are the only state, so an interrupted restore is simply run again.
Nothing is appended beyond the restore point, so unlike a failover, a restore has nothing to cut.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import aclosing, closing
from functools import partial
from uuid import UUID

from streamkeep._cluster.client import Client
from streamkeep.backup import findings, groups, plans, tiers, units
from streamkeep.backup import topics as mirrors
from streamkeep.backup.archive import Archive, Backup, Meter, in_parallel
from streamkeep.backup.choosing import Choice, choose_backup
from streamkeep.backup.cluster_wide import ClusterWide
from streamkeep.backup.later import with_later_uploads
from streamkeep.backup.loading import Loading
from streamkeep.backup.pieces import Piece
from streamkeep.backup.reports import BackupError, Progress, RestoreReport, no_progress
from streamkeep.mirror.catalog import admin_of, describe_topics, for_each, offsets_of, with_retries
from streamkeep.mirror.durability import durability_of
from streamkeep.mirror.logs.appending import MirrorAppends
from streamkeep.mirror.logs.exposure import exposure
from streamkeep.mirror.operations.plans import DEFAULT_SKIP, MAX_SKIP, change_to
from streamkeep.mirror.operations.steps import apply, reaches_log_start
from streamkeep.mirror.progress.points import group_names, partitions_in
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import UnavailableError
from streamkeep_common.findings import Finding, Severity, listed, messages
from streamkeep_common.image.access import acl_from_record
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.tier.leases import is_leased
from streamkeep_common.tier.recovery import HELD, is_held
from streamkeep_proto.v1.coordinator_pb2 import NewTopic, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import HOLD_RESTORE, TOPIC_MIRROR, TOPIC_PROMOTING, TOPIC_WRITABLE

Pieces = Mapping[TopicPartition, list[Piece]]


async def restore_backup(
    client: Client,
    archive: Archive,
    name: str | None = None,
    *,
    at_ms: int | None = None,
    topics: Collection[str] = (),
    topic_id: UUID | str | None = None,
    from_manifests: bool = False,
    rename_to: str | None = None,
    latest: bool = False,
    skip_missing: bool = False,
    skip: int = DEFAULT_SKIP,
    dry_run: bool = False,
    progress: Progress = no_progress,
) -> RestoreReport:
    """Restore the backup `name`, or the newest one up to `at_ms`, into the client's cluster.

    Without `topics`, this restores all topics, the ACLs, the quotas and any users, and passes over partial
    backups if there is a whole one. An empty cluster also gets the defaults. From then on, the cluster's
    backups continue the history of the restored one.

    Without `name` and `at_ms`, it adds the records and topics that were uploaded after the backup. If those
    may divide transactions, it raises BackupError instead. `latest` adds them in any case.

    `rename_to` renames a single topic. New records begin `skip` offsets after the restored ones.
    The topics' retention stays suspended until `apply_retention`.

    If the newest backup lacks the `topics`, they come from the newest that has them. If none has, or with
    `from_manifests`, they come from their uploads, without settings and groups. The report names the other
    topics that had the same name, and `topic_id` chooses among them.

    Raises BackupError, before any change, if a topic has records already, if one of the groups is running, or
    if an object is missing and `skip_missing` is false. An interrupted call can be repeated. It never writes
    to the archive.
    """
    if not 0 <= skip <= MAX_SKIP:
        raise ValueError(f"skip must be from 0 to {MAX_SKIP}, not {skip}")
    names = plans.new_names(topics, rename_to)
    choice = Choice(
        name=name,
        at_ms=at_ms,
        topics=topics,
        topic_id=None if topic_id is None else UUID(str(topic_id)).bytes,
        from_manifests=from_manifests,
        skip_missing=skip_missing,
    )
    existing = await describe_topics(client, lambda each: not names or each.name in names)
    successors = {names[new]: each for new, each in existing.items() if names}
    backup = await choose_backup(archive, choice, successors, await tiers.describe_tier(client))
    # Half-filled topics can only be finished as they were begun.
    earlier = plans.unfinished_choice(backup.info, existing.values())
    if latest or (name is None and at_ms is None and earlier is not False):
        latest = latest or bool(earlier)
        backup = await with_later_uploads(
            archive, backup, names, existing, latest=latest, skip_missing=skip_missing
        )
    report = new_report(backup)
    names = names or {each: each for each in backup.info.topics}
    restore = _Restore(
        client, backup, names, plans.link_name(backup.info.name, latest=backup.is_continued), report
    )
    await restore.choose_topics()
    pieces = await restore.plan(skip_missing=skip_missing, is_whole=not topics)
    if not dry_run:
        await restore.run(pieces, skip, skip_missing=skip_missing, is_whole=not topics, progress=progress)
    report.warnings = messages(report.details, Severity.WARNING)
    return report


def new_report(backup: Backup) -> RestoreReport:
    """Begin a report with what is known of the backup."""
    details = [*backup.findings, *(findings.NOTED_AT_CREATION(what=each) for each in backup.info.warnings)]
    if backup.info.is_empty and not backup.is_continued:
        details.append(findings.EMPTY(item=backup.info.name))
    return RestoreReport(
        backup.info,
        details=details,
        is_from_manifests=not backup.is_stored,
        has_later_uploads=backup.is_continued,
    )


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
        self._cluster_wide = ClusterWide(client, backup, report)
        self._begun: set[str] = set()
        self._empty: dict[str, TopicInfo] = {}
        self._wanted: dict[str, NewTopic] = {}

    async def choose_topics(self) -> None:
        """Find the topics that remain to be restored. Raises BackupError if a name is taken."""
        existing = await describe_topics(self._client, lambda each: each.name in self._names)
        self._empty = plans.foreign_topics(self._backup.stored, self._names, existing, self._link)
        foreign = self._empty.values()
        if taken := [each for each in foreign if not plans.may_be_replaced(each, self._link)]:
            raise plans.taken_error(taken)
        if taken := await mirrors.with_records(self._client, foreign):
            raise plans.taken_error(taken)
        if self._backup.info.is_empty:
            # A cluster's own empty backup has nothing for the topics that it still has. Taking them over
            # would make a registry write a record, which then stops the restore of the right backup.
            for name, topic in list(self._empty.items()):
                if (topic.topic_id, topic.mirror.state) == (self._backup.topic_ids.get(name), TOPIC_WRITABLE):
                    del self._empty[name]
        own = existing.keys() - self._empty.keys()
        self._begun = {name for name in own if existing[name].mirror.state in MIRROR_STATES}
        done = own - self._begun
        self._report.topics, self._report.unchanged_topics = sorted(self._names.keys() - done), sorted(done)

    async def plan(self, *, skip_missing: bool, is_whole: bool) -> Pieces:
        """Complete the report without changing anything, and return the objects to read."""
        cluster_wide = self._cluster_wide
        pieces: Pieces = {}
        # Once the topics are finished, ACLs and users may have been removed on purpose.
        if self._report.topics:
            pieces = await self.check(skip_missing=skip_missing, is_whole=is_whole)
            await self.check_readers(with_acls=is_whole)
            await cluster_wide.plan_defaults(is_whole=is_whole)
            if is_whole:
                await cluster_wide.add_access(dry_run=True)
                await cluster_wide.plan_users()
        if is_whole:
            await cluster_wide.name_missing_users()
            await cluster_wide.plan_predecessor()
        return pieces

    async def run(
        self, pieces: Pieces, skip: int, *, skip_missing: bool, is_whole: bool, progress: Progress
    ) -> None:
        """Carry out the plan."""
        cluster_wide = self._cluster_wide
        if not self._report.topics:
            await cluster_wide.record_predecessor()
            return
        await cluster_wide.set_defaults()
        promoting = await self.load(pieces, skip_missing=skip_missing, progress=progress)
        await self.move_groups(promoting, is_whole=is_whole)
        if is_whole:
            await cluster_wide.add_access(dry_run=False)
        await cluster_wide.add_users()
        await cluster_wide.record_predecessor()
        await self.promote(promoting, skip)

    async def check(self, *, skip_missing: bool, is_whole: bool) -> Pieces:
        """Raise whatever could refuse the restore, complete its plan, and return the objects to read."""
        client, report, stored = self._client, self._report, self._backup.stored
        names = {name: self._names[name] for name in report.topics}
        point = plans.groups_point(stored, names, is_whole=is_whole)
        report.groups = sorted(group_names(point))
        report.details += await groups.check_share_groups(client, point)
        await groups.check_groups(admin_of(client), point)
        report.details += await groups.check_queues(client, point)
        pieces = await self._pieces(skip_missing=skip_missing)
        is_tiered = await self._check_bucket(pieces)
        starts: dict[str, dict[int, int]] = {name: {} for name in names}
        for each in (each for each in pieces if pieces[each]):
            starts[each.topic][each.partition] = pieces[each][0].start_offset
        for name, source in names.items():
            new = plans.new_topic(stored, source, name, self._link, starts=starts[name])
            if source in self._backup.unsaved_topics:
                new.deletion_hold.cause = HOLD_RESTORE
            self._wanted[name] = new if is_tiered else plans.without_tier(new)
        copies = await mirrors.check_topics(client, list(self._wanted.values()), self._empty)
        now_ms, same = client.clock.now_ms(), [name for name in names if names[name] == name]
        renamed = set(names.values()).difference(same)
        report.details += [
            *plans.topic_findings(stored, names, now_ms, is_tiered=is_tiered),
            *(findings.REPLACED(topic=each) for each in self._empty),
            *plans.durability_findings(stored, names, copies),
            *await units.affected_by_restore(client, self._backup, same, renamed),
            *plans.retention_findings(stored, names),
        ]
        return pieces

    async def check_readers(self, *, with_acls: bool) -> None:
        """Report who gains access to the records, because they get another name or another cluster."""
        stored = self._backup.stored
        acls = [acl_from_record(each) for each in stored.acls]
        moves = (
            bool(acls)
            and (await admin_of(self._client).describe_cluster()).cluster_id != stored.point.cluster_id
        )
        originals = {it: self._names[it] for it in self._report.topics if moves or self._names[it] != it}
        self._report.details += await exposure(
            self._client, originals, former=acls, added=acls if with_acls else ()
        )

    async def _check_bucket(self, pieces: Pieces) -> bool:
        """Return whether the cluster has a bucket. Raises an error if tiered topics cannot be filled now."""
        if not await tiers.tier_url(self._client):
            return False
        described = await tiers.describe_tier(self._client)
        if is_held(described.store):
            raise BackupError(HELD, advice="Nothing was changed. Then run the restore again.")
        for each, own in pieces.items() if is_leased(described.store, described.time_ms) else ():
            start_offset = self._backup.partitions[self._source(each)].log_start_offset
            if own and own[0].start_offset < start_offset:
                raise UnavailableError(
                    f"{each} cannot drop the deleted records below offset {start_offset} while this cluster "
                    "is making a backup",
                    advice="Nothing was changed. Wait for the backup, and run the restore again.",
                )
        return True

    async def _pieces(self, *, skip_missing: bool) -> Pieces:
        """Return the objects to read, by partition in the cluster."""
        found: dict[TopicPartition, list[Piece]] = {}
        advice = "Put the object back, or add --skip-missing."
        if self._backup.is_continued:
            advice += (
                f" If it was uploaded after the backup, --name {self._backup.info.name} does without it."
            )

        async def find(each: TopicPartition) -> None:
            found[each] = await self._backup.pieces(self._source(each), may_lack_manifest=skip_missing)
            for absence, piece in (await self._backup.absences(self._source(each), found[each])).items():
                if not skip_missing:
                    raise BackupError(absence, advice=advice)
                self._report.details.append(self._skipped(absence, piece))

        counts = {each.topic: len(each.partitions) for each in self._backup.stored.point.topics}
        names = self._report.topics
        await in_parallel(
            find, [TopicPartition(it, at) for it in names for at in range(counts[self._names[it]])]
        )
        return found

    async def load(self, pieces: Pieces, *, skip_missing: bool, progress: Progress) -> list[TopicInfo]:
        """Create the topics and append their records. Returns them in the state `promoting`."""
        client, report = self._client, self._report
        missing = [each for name, each in self._wanted.items() if name not in self._begun]
        await mirrors.create_topics(client, missing, self._empty)
        topics = await with_retries(client, self._describe)
        copying = [each for each in topics if each.mirror.state == TOPIC_MIRROR]
        for topic in copying:
            await mirrors.configure(client, topic, self._wanted[topic.name])
        partitions = partitions_in(copying)
        skipped: dict[str, Piece] = {}
        meter = Meter(sum(piece.size_bytes for each in partitions for piece in pieces[each]), progress)
        async with aclosing(MirrorAppends(client)) as appends:
            loading = Loading(client, self._backup, appends, meter, skipped if skip_missing else None)
            await in_parallel(
                lambda each: loading.run(each, partitions[each], self._source(each), pieces[each]), partitions
            )
        report.missing += skipped
        found = [self._skipped(*each) for each in skipped.items()]
        # Brokers may have come or gone since the plan, and an empty topic may have been created again.
        copies = {each.name: durability_of(each) for each in topics}
        found += plans.durability_findings(self._backup.stored, self._names, copies)
        report.details += [each for each in found if each not in report.details]
        changes = [change_to(TOPIC_PROMOTING, each) for each in copying]
        for topic, change in zip(copying, changes, strict=True):
            for each in partitions_in([topic]):
                change.branches.add(partition=each.partition, offset=loading.ends[each])
        return await apply(client, copying, changes) + [each for each in topics if each not in copying]

    async def move_groups(self, promoting: Sequence[TopicInfo], *, is_whole: bool) -> None:
        names = {it.name: self._names[it.name] for it in promoting}
        point = plans.groups_point(self._backup.stored, names, is_whole=is_whole)
        work = partial(groups.set_groups, self._client, point, promoting)
        found = await with_retries(self._client, work)
        self._report.details += [each for each in found if each not in self._report.details]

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
                        advice="The topics still cannot be used. If this cluster is making a backup, wait "
                        "for it. Then run the restore again.",
                    )
                await appender.abort_open_transactions()
                appender.skip_to(branches[each] + skip)
                return (await appender.flush()).end_offset

        async with aclosing(MirrorAppends(self._client)) as appends:
            ends = await for_each(self._client, partitions, partial(close, appends))
        changes = [change_to(TOPIC_WRITABLE, each) for each in promoting]
        for topic, change in zip(promoting, changes, strict=True):
            if (held := plans.held_retention(self._backup.stored, self._names[topic.name])) is not None:
                change.held_retention.CopyFrom(held)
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
        if taken := plans.foreign_topics(self._backup.stored, self._names, topics, self._link):
            raise plans.taken_error(taken.values())
        if done := [name for name, each in topics.items() if each.mirror.state not in MIRROR_STATES]:
            raise BackupError(
                f"another restore has just finished {listed(done)}", advice="Run this one again."
            )
        return list(topics.values())

    def _skipped(self, why: str, piece: Piece) -> Finding:
        topic, number = piece.partition
        name = topic if topic in self._names else next(iter(self._names))  # only one is ever renamed
        offsets = range(piece.start_offset, piece.stop_offset)
        return findings.OBJECT_SKIPPED(topic=name, partition=number, offsets=offsets, why=why)

    def _source(self, partition: TopicPartition) -> TopicPartition:
        return TopicPartition(self._names[partition.topic], partition.partition)
